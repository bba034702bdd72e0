//! A shadow copy set (MS-FSRVP 3.1.1.2): the snapshots of one backup, and their shares.

use serde::{Deserialize, Serialize};
use smb_types::Guid;

use crate::id::{LogTime, ShareId};

/// A shadow copy set.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct ShadowSet {
    /// ShadowCopySetId.
    pub id: Guid,
    /// The client that has begun it: its ClientGuid, or its address.
    pub client: String,
    /// Its shares can be written until it is recovered.
    pub is_writable: bool,
    /// Once recovered it does not expire.
    pub is_kept: bool,
    /// How far it is.
    pub status: ShadowStatus,
    /// When it counts as forgotten.
    pub expires: Option<LogTime>,
    /// One for each share.
    pub copies: Vec<ShadowCopy>,
}

/// How far a set is, in order.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Serialize, Deserialize)]
pub enum ShadowStatus {
    /// Its client has set a context, and does not know the id yet.
    ContextSet,
    /// It has no share.
    Started,
    /// It has shares; snapshots may be in the making.
    Added,
    /// All snapshots are ready.
    Committed,
    /// They are shares.
    Exposed,
    /// They are read-only.
    Recovered,
}

/// The shadow copy of one share.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct ShadowCopy {
    /// ShadowCopyId.
    pub id: Guid,
    /// The share that is copied.
    pub share: ShareId,
    /// The share that shows the copy.
    pub exposed: Option<ShareId>,
}
