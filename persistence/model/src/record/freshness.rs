//! Whether a file has changed behind the back of an open's client (docs/design/opens.md, Changes
//! that a client has missed).

use serde::{Deserialize, Serialize};
use smb_types::FileTime;

use crate::id::OpenId;

/// What is known about one open. It has no record while both fields have their defaults.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(crate) struct Freshness {
    pub(crate) open: OpenId,
    pub(crate) cache: Cache,
    pub(crate) last_change: LastChange,
}

/// The writes that a client may have cached. The position is part of the format.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub(crate) enum Cache {
    /// Its lease or oplock protects them, or it has none.
    #[default]
    Protected,
    /// It has lost write caching without an acknowledgement, and the file is unchanged.
    Unprotected,
    /// A local program has changed the file. Writes fail until the client acknowledges the break.
    Breaking,
    /// The file has changed, and the client was not asked in time. Writes fail.
    Stale,
}

/// The time of the file's last change, for comparison at a reclaim. Each change over SMB resets it
/// first. The position is part of the format.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub(crate) enum LastChange {
    #[default]
    Unknown,
    /// A change that was in progress may still make it untrue.
    Proposed(FileTime),
    Confirmed(FileTime),
}
