//! Options of a share that came after the format of its own record was released.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};

use crate::id::ShareId;

/// An option that is on. New ones are added at the end: the position is part of the format.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Serialize, Deserialize)]
pub enum ShareOption {
    /// TRIM frees disk space in files that are not sparse, too.
    TrimAll,
    /// The permission bits of new files in directories without a stored descriptor.
    FileMode(u16),
    /// The same for new directories.
    DirectoryMode(u16),
    /// Access to files is checked as the share's `force_user`.
    ForceIdentity,
}

/// The options of one share; there is no record for a share without any.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct ShareOptions {
    /// The share.
    pub share: ShareId,
    /// The options that are on.
    pub on: BTreeSet<ShareOption>,
}
