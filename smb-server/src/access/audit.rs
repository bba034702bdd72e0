//! What the SACL of a file wants audited (MS-DTYP 2.4.4.10).

use smb_backend::{BackendError, RelPath, Security};
use smb_proto::security::{AceFlags, AceKind};
use smb_types::AccessMask;

use super::{Asker, Token, map_generic};

impl Asker {
    /// The rights whose successful, or whose refused, use by this client is to be reported.
    /// `own`: the token of the user who has logged on, whichever identity the share forces.
    pub(crate) fn audited_rights(
        &self,
        security: &Security,
        own: &Token,
        is_denied: bool,
    ) -> AccessMask {
        let result = if is_denied {
            AceFlags::FAILED_ACCESS
        } else {
            AceFlags::SUCCESSFUL_ACCESS
        };
        let entries = self
            .descriptor(security)
            .sacl
            .into_iter()
            .flat_map(|list| list.entries);
        entries
            .filter(|ace| ace.flags.contains(result) && !ace.flags.contains(AceFlags::INHERIT_ONLY))
            .filter_map(|ace| match ace.kind {
                AceKind::Audit { mask, sid } if self.token.is(&sid) || own.is(&sid) => {
                    Some(map_generic(mask))
                }
                _ => None,
            })
            .collect()
    }

    /// What is kept about the rights to a path, or to the nearest directory above it that exists.
    /// Blocks.
    pub(crate) fn nearest_security(&self, path: &RelPath) -> Option<Security> {
        let is_missing = |error: &BackendError| {
            matches!(
                error,
                BackendError::NotFound { .. } | BackendError::ParentNotFound { .. }
            )
        };
        std::iter::successors(Some(path.clone()), RelPath::parent)
            .map(|path| self.names.security(&path))
            .find(|found| !found.as_ref().is_err_and(is_missing))?
            .ok()
    }
}
