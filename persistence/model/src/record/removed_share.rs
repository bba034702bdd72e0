//! A removed share whose list of snapshots is kept.

use serde::{Deserialize, Serialize};
use smb_types::Guid;

use crate::id::ShareId;

/// A removed share that had snapshots.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(crate) struct RemovedShare {
    pub(crate) id: ShareId,
    pub(crate) name: String,
    /// The marker of its directory, and the CRC-32 of the path.
    pub(crate) directory: (Guid, u32),
}
