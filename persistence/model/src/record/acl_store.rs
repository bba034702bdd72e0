//! Which extended attribute holds the ACLs of a share's files.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use smb_types::Guid;

use crate::id::{Incarnation, NodeId};

/// An extended attribute that holds ACLs. The position is part of the format.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum AclPlace {
    /// `security.NTACL`, which only a process with CAP_SYS_ADMIN can write.
    Protected,
    /// `user.NTACL`, which every local user who may write the file can write.
    Unprotected,
}

/// Where the ACLs of one directory are. It belongs to the directory's marker, so it outlasts the
/// removal of a share.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct AclStore {
    /// The UUID in the marker.
    pub marker: Guid,
    /// None: a conversion has begun before any place was recorded.
    pub place: Option<AclPlace>,
    /// The node that converts the ACLs. The conversion ends with its incarnation.
    pub converter: Option<(NodeId, Incarnation)>,
    /// The places in the snapshots that are older than a conversion, by their volume ids.
    pub snapshots: BTreeMap<u64, AclPlace>,
}

impl AclStore {
    pub(crate) const fn new(marker: Guid) -> Self {
        Self {
            marker,
            place: None,
            converter: None,
            snapshots: BTreeMap::new(),
        }
    }
}
