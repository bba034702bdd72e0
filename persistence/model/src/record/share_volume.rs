//! Whether a share's volume belongs to this cluster, and which nodes have the right directory.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use serde::{Deserialize, Serialize};

use super::{ShareTrouble, share_servers::CoherenceFault};
use crate::id::{NodeId, ShareId};

/// What the cluster may do with a share's marker. The position is part of the format.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
#[non_exhaustive]
pub enum VolumeOwnership {
    /// The marker decides. A marker that names no cluster gets the name of this cluster.
    #[default]
    ByMarker,
    /// The cluster takes the volume from any other, after a restore or `share adopt`.
    TakingOver,
    /// The cluster is a copy of another one, and leaves the volume alone.
    NotAdopted,
}

/// Why a node does not serve a directory that has the share's marker. The position is part of the
/// format.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[non_exhaustive]
pub enum VolumeRefusal {
    /// The marker names this other cluster.
    OtherCluster(String),
    /// See [`VolumeOwnership::NotAdopted`].
    NotAdopted,
    /// The nodes of the previous owner get time to stop.
    TakingOver,
    /// The marker could not be replaced, for this reason.
    TakeoverFailed(String),
    /// The node and another one do not see each other's writes.
    OtherDirectory {
        /// The other node.
        node: NodeId,
        /// The inode number of the marker in the refused directory.
        marker_inode: u64,
    },
    /// The comparison with this node has not finished.
    NotCompared(NodeId),
    /// The marker is not the file that the cluster last served, and no node can confirm it.
    UnknownDirectory,
    /// Two shares on one file system have different volume ids. From level 8.
    TwoIds {
        /// The node that sees both shares.
        found_by: NodeId,
        /// The share that this node has refused, and the other share.
        shares: [ShareId; 2],
    },
    /// The other shares on the file system have not been checked yet. From level 8.
    IdNotChecked,
    /// The ACLs are protected, and the node may not write them there.
    AclsNotWritable,
    /// The node's mount lacks the extended attribute that holds the ACLs.
    AclsNotReadable,
    /// The files have only unprotected ACLs, and nothing shows that a server has written them.
    AclsUntrusted,
    /// This share has files in common with the refused one, and its ACLs are in another place.
    AclsDiffer(ShareId),
    /// The ACLs are being converted.
    AclsConverting,
    /// The node's mount has failed the check with that of a node that serves.
    Incoherent {
        /// The other node.
        node: NodeId,
        /// The type of the file system.
        kind: String,
        /// What the check has found.
        faults: BTreeSet<CoherenceFault>,
    },
    /// The check of the node's mount has no result.
    NotVerified,
    /// The node is drained, and leaves the share to a node that stands by.
    HandingOver,
    /// The node cannot drop the caches of its mount, and waits until they have expired.
    CachesExpiring,
    /// The node's NFS mount gives up requests after a timeout.
    SoftMount,
}

impl VolumeRefusal {
    /// Whether the directory is the right one, and the node stands by because of its mount.
    #[must_use]
    pub const fn is_about_mount(&self) -> bool {
        matches!(
            self,
            Self::Incoherent { .. }
                | Self::NotVerified
                | Self::HandingOver
                | Self::CachesExpiring
                | Self::SoftMount
        )
    }

    /// The trouble that a node with this refusal reports.
    #[must_use]
    pub const fn trouble(&self) -> ShareTrouble {
        if self.is_about_mount() {
            ShareTrouble::Standby
        } else {
            ShareTrouble::OtherVolume
        }
    }

    /// Whether the directory is the right one, and only its volume id is in doubt.
    #[must_use]
    pub const fn is_about_id(&self) -> bool {
        matches!(self, Self::TwoIds { .. } | Self::IdNotChecked)
    }

    /// Whether the directory is the right one, and the node cannot use the ACLs of its files.
    #[must_use]
    pub const fn is_about_acls(&self) -> bool {
        matches!(
            self,
            Self::AclsNotWritable
                | Self::AclsNotReadable
                | Self::AclsUntrusted
                | Self::AclsDiffer(_)
                | Self::AclsConverting
        )
    }
}

impl fmt::Display for VolumeRefusal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::OtherCluster(owner) => write!(f, "the volume belongs to cluster {owner}"),
            Self::NotAdopted => {
                f.write_str("this cluster is a restored copy, and has not adopted the volume")
            }
            Self::TakingOver => f.write_str("the volume is being taken over from another cluster"),
            Self::TakeoverFailed(because) => {
                write!(f, "the volume cannot be taken over: {because}")
            }
            Self::OtherDirectory { node, .. } => write!(
                f,
                "this node and node {node} do not see each other's writes, so one of them has a copy of the directory"
            ),
            Self::NotCompared(node) => write!(
                f,
                "the check that this node sees the writes of node {node} has not finished"
            ),
            Self::TwoIds { .. } => f.write_str(
                "shares on one file system have different volume ids, so locks would not protect their files",
            ),
            Self::IdNotChecked => f.write_str(
                "the check that all shares on the file system have one volume id has not finished",
            ),
            Self::AclsNotWritable => f.write_str(
                "its ACLs are in security.NTACL, and this node lacks CAP_SYS_ADMIN to write them",
            ),
            Self::AclsNotReadable => f.write_str(
                "its ACLs are in an extended attribute that this node's mount does not support",
            ),
            Self::AclsUntrusted => f.write_str(
                "its files have ACLs in user.NTACL, which local users can write, and no node has recorded that it keeps them there",
            ),
            Self::AclsDiffer(_) => {
                f.write_str("a nested share keeps the ACLs of the same files in another attribute")
            }
            Self::AclsConverting => f.write_str("its ACLs are being converted"),
            Self::Incoherent { node, faults, .. } => {
                let faults = Vec::from_iter(faults.iter().map(ToString::to_string)).join(", ");
                write!(f, "its mount is not coherent with that of node {node} ({faults}), so it stands by")
            }
            Self::NotVerified => {
                f.write_str("the check that its mount is coherent has not finished, so it stands by")
            }
            Self::HandingOver => {
                f.write_str("only one node can serve the share, and this node is drained")
            }
            Self::CachesExpiring => f.write_str(
                "another node has served the share, and this node waits until its caches have expired",
            ),
            Self::SoftMount => f.write_str(
                "its NFS mount is soft, so a write that has timed out could overwrite newer data",
            ),
            Self::UnknownDirectory => f.write_str(
                "the directory is a copy of the one that the cluster last served, and no other node serves the share",
            ),
        }
    }
}

/// The state of one share's volume; there is no record while all fields have their defaults.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[non_exhaustive]
pub struct ShareVolume {
    /// The share.
    pub share: ShareId,
    /// What the cluster may do with the marker.
    pub ownership: VolumeOwnership,
    /// The inode number of the marker in the directory that was last served. A copy has another.
    pub marker_inode: Option<u64>,
    /// The last refusal of each node. It outlasts the node's incarnation.
    pub refusals: BTreeMap<NodeId, VolumeRefusal>,
}

impl ShareVolume {
    pub(crate) const fn new(share: ShareId) -> Self {
        Self {
            share,
            ownership: VolumeOwnership::ByMarker,
            marker_inode: None,
            refusals: BTreeMap::new(),
        }
    }
}
