//! Failover storage: a file system on a device that only one node mounts at a time
//! (docs/design/failover-storage.md). The positions of fields and variants are part of the format.

use std::{collections::BTreeSet, net::IpAddr, path::Path};

use device_owner::{Fence, Grant, Phase, Record};
use serde::{Deserialize, Serialize};

use crate::NodeId;

/// How a node finds a device.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum DeviceSource {
    /// A disk that all file servers reach.
    Disk {
        /// Its path on the machine where it was added.
        path: String,
        /// Its world-wide id or serial number. None: it has the same path on every machine.
        id: Option<String>,
    },
    /// The DRBD resource of this name.
    Drbd(String),
}

impl DeviceSource {
    /// Tells whether both name one device.
    #[must_use]
    pub fn is_same(&self, other: &Self) -> bool {
        match (self, other) {
            (Self::Disk { id: Some(a), .. }, Self::Disk { id: Some(b), .. }) => a == b,
            _ => self == other,
        }
    }
}

/// The type of a device's file system.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum FileSystemKind {
    /// XFS.
    Xfs,
    /// ext4.
    Ext4,
}

impl FileSystemKind {
    /// Its name in the kernel.
    #[must_use]
    pub const fn word(self) -> &'static str {
        match self {
            Self::Xfs => "xfs",
            Self::Ext4 => "ext4",
        }
    }
}

/// The file system on a device.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct DeviceFileSystem {
    /// Its type.
    pub kind: FileSystemKind,
    /// The UUID in its superblock.
    pub uuid: [u8; 16],
}

/// What an operator has chosen for a device.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct DeviceConfig {
    /// The device.
    pub source: DeviceSource,
    /// The file system that it must hold.
    pub file_system: DeviceFileSystem,
    /// Where its owner mounts it.
    pub mount_point: String,
    /// The options of the file system, with commas between them.
    pub mount_options: String,
    /// The floating IPs that follow its owner.
    pub floating_ips: BTreeSet<IpAddr>,
}

/// A failover storage.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Device {
    /// Its name.
    pub name: String,
    /// What is mounted where.
    pub config: DeviceConfig,
    /// Tells its reservation keys from those of another cluster. 0: it is restored, and has none.
    pub key_prefix: u32,
    /// The nodes that have passed its check. No other node may own it.
    pub members: BTreeSet<NodeId>,
    /// Its owner and its standbys.
    pub ownership: Record,
}

impl Device {
    /// Tells whether a path of the nodes lies on this storage, by its spelling.
    #[must_use]
    pub fn contains(&self, path: &str) -> bool {
        Path::new(path).starts_with(&self.config.mount_point)
    }

    /// The node that has the last grant, unless that has ended.
    #[must_use]
    pub fn owner(&self) -> Option<NodeId> {
        self.ownership.owner.map(|it| NodeId(it.node.0))
    }

    /// The owner, if it has mounted the device and is to keep it.
    #[must_use]
    pub fn serving_owner(&self) -> Option<NodeId> {
        let owner = self.ownership.owner?;
        (owner.phase == Phase::Serving).then_some(NodeId(owner.node.0))
    }

    /// The nodes that could take over now.
    pub fn successors(&self) -> impl Iterator<Item = NodeId> {
        self.ownership.successors().map(|it| NodeId(it.0))
    }

    /// Tells whether a file server should be able to own it. A DRBD resource has only two machines.
    #[must_use]
    pub fn needs(&self, node: NodeId) -> bool {
        let is_complete = self.ownership.fence == Fence::Drbd && self.members.len() >= 2;
        self.members.contains(&node) || !is_complete
    }

    /// The reservation key of a grant.
    #[must_use]
    pub fn key_of(&self, grant: Grant) -> u64 {
        (u64::from(self.key_prefix) << 32).wrapping_add(grant.0)
    }
}
