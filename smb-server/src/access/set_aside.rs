//! The permission to take an open file out of the way of its name.

use smb_backend::RelPath;
use smb_types::{AccessMask, NtStatus};

use super::{Asker, Reached, names::Checked};
use crate::error::Refusal;

/// The right to take a file out of the way of its name, while others have it open.
#[derive(Debug)]
pub(crate) struct MaySetAside {
    pub(crate) from: RelPath,
    pub(crate) to: RelPath,
    /// What replaces the file takes the name in one step.
    pub(crate) keeps_name: bool,
    pub(super) _checked: Checked,
}

impl Reached {
    /// No client speaks of such a file, but those that had it open before it lost its name.
    pub(super) fn set_aside(path: &RelPath) -> Self {
        Self {
            path: path.clone(),
            parent: None,
            closed_at: None,
            today: None,
        }
    }
}

impl Asker {
    /// Asks to take an open file out of the way of its name.
    ///
    /// # Errors
    /// ACCESS_DENIED.
    pub(crate) fn may_set_aside(
        &self,
        granted: AccessMask,
        from: &RelPath,
        to: &RelPath,
        keeps_name: bool,
    ) -> Result<MaySetAside, Refusal> {
        if !granted.contains(AccessMask::DELETE) || !to.is_set_aside() {
            return Err(Refusal::new(
                NtStatus::ACCESS_DENIED,
                "the open lacks DELETE",
            ));
        }
        Ok(MaySetAside {
            from: from.clone(),
            to: to.clone(),
            keeps_name,
            _checked: Checked,
        })
    }
}
