//! The variants of the command Fence, and their classes. `fence.rs` applies them.

use serde::{Deserialize, Serialize};

use crate::class::Class;
use crate::id::{FileKey, Incarnation, NodeId, ShareId};
use crate::record::{
    FenceLock, FenceSettings, LateWriter, MountAddress, NodeStorage, NodeWatchdog, UnfencedNode,
};

/// A change that concerns fencing. New ones are added at the end: the position is part of the
/// format.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum FenceCommand {
    /// Changes the cluster's fence.
    Set {
        /// The new setting.
        settings: FenceSettings,
        /// The setting that it was derived from; the command is rejected if that has changed.
        instead_of: Option<FenceSettings>,
    },
    /// A node reports all its storage, before it serves clients from it.
    Storage {
        /// The node.
        node: NodeId,
        /// Its present incarnation.
        by: Incarnation,
        /// Its storage.
        storage: NodeStorage,
    },
    /// The fence of a silent node has failed, or the node answers again.
    Failure {
        /// The node.
        node: NodeId,
        /// Its present incarnation.
        incarnation: Incarnation,
        /// Why the fence failed; None: the node answers again.
        reason: Option<String>,
    },
    /// A node reports the addresses of all its CephFS mounts, before it reports the mounts.
    Addresses {
        /// The node.
        node: NodeId,
        /// Its present incarnation.
        by: Incarnation,
        /// The addresses.
        addresses: Vec<MountAddress>,
    },
    /// Like `NodeEnd`, for a silent node that no fence has cut off from all its storage. The files
    /// that it may still change are blocked.
    EndUnfenced {
        /// The incarnation.
        unfenced: UnfencedNode,
        /// Most opens that have their turn with this command.
        at_most: u32,
    },
    /// An unfenced incarnation cannot write any more, so its files are free.
    Release {
        /// The node.
        node: NodeId,
        /// The incarnation that has ended.
        incarnation: Incarnation,
    },
    /// A node announces files and folders that it will change without the log.
    MayChange {
        /// The node.
        node: NodeId,
        /// Its present incarnation.
        by: Incarnation,
        /// Each key, as in [`LateWriter`], with its share and path.
        files: Vec<(FileKey, ShareId, String)>,
    },
    /// A node has no change of these files left but through recorded opens.
    Settled {
        /// The node.
        node: NodeId,
        /// Its present incarnation.
        by: Incarnation,
        /// Its records, as it has read them.
        writers: Vec<LateWriter>,
    },
    /// A node reports that it has armed its watchdog.
    Watchdog(NodeWatchdog),
    /// A node reports that the descriptor of an open holds its fence lock.
    Locked(FenceLock),
    /// The storage has taken the fence lock of this file from an unfenced node, so the file is free.
    LockLost(LateWriter),
}

impl FenceCommand {
    pub(crate) const fn class(&self) -> Class {
        match self {
            // A forgotten session would not be evicted.
            Self::Set { .. } | Self::Storage { .. } | Self::Addresses { .. } => Class::Persistent,
            // As NodeEnd. An operator's confirmation would be undone.
            Self::EndUnfenced { .. } | Self::Release { .. } | Self::LockLost(_) => {
                Class::Persistent
            }
            // As the opens that it stands for. The node settles its files again.
            Self::MayChange { .. } | Self::Settled { .. } => Class::Volatile,
            // Without it the files of the node are blocked, and the node reports it again.
            Self::Watchdog(_) => Class::Volatile,
            // Without it the file waits for other evidence.
            Self::Locked(_) => Class::Volatile,
            // It is only displayed, and reported again after the next try.
            Self::Failure { .. } => Class::Volatile,
        }
    }
}
