//! Which nodes use a share's directory, and whose mounts are coherent with each other.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use serde::{Deserialize, Serialize};

use crate::id::{Incarnation, NodeId, ShareId};

/// A mount of a file system on one machine.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Serialize, Deserialize)]
pub struct MountKey {
    /// Changes when the file system is mounted again. Nodes with equal ids have the same caches.
    pub id: u64,
    /// Clients can change files through it.
    pub is_writable: bool,
}

/// What a node has last reported about its use of a share.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct ShareServer {
    /// The incarnation that has reported. The use ends with it.
    pub by: Incarnation,
    /// Orders the reports of that incarnation.
    pub number: u64,
    /// The mount that the directory is on.
    pub mount: MountKey,
    /// The node may have files of the share open.
    pub is_active: bool,
}

/// The nodes of one share. Two nodes are active together only if their mounts are coherent.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct ShareServers {
    /// The share.
    pub share: ShareId,
    /// The nodes that have used it.
    pub nodes: BTreeMap<NodeId, ShareServer>,
    /// The mounts that have passed a check with another mount.
    pub verified: BTreeSet<MountKey>,
    /// The node that has last become active.
    pub last: Option<NodeId>,
}

impl ShareServers {
    pub(crate) const fn new(share: ShareId) -> Self {
        Self {
            share,
            nodes: BTreeMap::new(),
            verified: BTreeSet::new(),
            last: None,
        }
    }
}

/// Why two mounts are not coherent. The position is part of the format.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Serialize, Deserialize)]
pub enum CoherenceFault {
    /// A read has missed a write.
    Data,
    /// A lookup has missed a new name, or found an old one.
    Names,
    /// Times or extended attributes were stale.
    Attributes,
    /// A file has different inode numbers.
    Inodes,
    /// Both mounts got the same lock.
    Locks,
    /// A mount reports that it has caches which are not coherent.
    Caches,
}

impl fmt::Display for CoherenceFault {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Data => "stale data",
            Self::Names => "stale names",
            Self::Attributes => "stale attributes or times",
            Self::Inodes => "different inode numbers",
            Self::Locks => "no locks between nodes",
            Self::Caches => "client caches are on",
        })
    }
}
