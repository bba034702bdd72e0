//! The file systems that the nodes mount themselves, and the mounts that were evicted.

use std::{collections::BTreeMap, fmt, path::Path};

use serde::{Deserialize, Serialize};

use crate::{LogTime, NodeId, ShareId};

/// A CephFS that every file server mounts.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug, Serialize, Deserialize)]
pub struct ManagedStorage {
    /// The name of the file system.
    pub file_system: String,
    /// The directory in the file system.
    pub path: String,
    /// Where the nodes mount it.
    pub mount_point: String,
    /// The data pool of new shares; None: the pool that they inherit.
    pub data_pool: Option<String>,
    /// The kernel's client is used, not `ceph-fuse`.
    pub uses_kernel: bool,
    /// The fsid of the Ceph cluster.
    pub fsid: String,
    /// The value of `mon_host`.
    pub monitors: String,
    /// The key of the mounts.
    pub mount_key: CephKey,
    /// The key of the fence.
    pub fence_key: CephKey,
}

impl ManagedStorage {
    /// Tells whether a path of the nodes lies on this storage, by its spelling.
    #[must_use]
    pub fn contains(&self, path: &str) -> bool {
        Path::new(path).starts_with(&self.mount_point)
    }

    /// Tells whether both describe the same mount. Keys, monitors and the pool may differ.
    #[must_use]
    pub fn is_same_mount(&self, other: &Self) -> bool {
        let [a, b] = [self, other].map(|it| {
            (
                &it.fsid,
                &it.file_system,
                &it.path,
                &it.mount_point,
                it.uses_kernel,
            )
        });
        a == b
    }
}

/// A CephX key.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct CephKey {
    /// The user, without `client.`.
    pub user: String,
    /// The secret, in Base64.
    pub secret: String,
}

impl fmt::Debug for CephKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("CephKey")
            .field(&self.user)
            .finish_non_exhaustive()
    }
}

/// What the cluster remembers of failures of its storage.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug, Default, Serialize, Deserialize)]
#[non_exhaustive]
pub struct StorageHistory {
    /// The mounts that must be in Ceph's blocklist, the oldest first.
    pub evictions: Vec<Eviction>,
    /// When shares with disconnected persistent handles were served again after a total outage.
    pub served_again: BTreeMap<ShareId, LogTime>,
}

/// A mount that was blocklisted.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug, Serialize, Deserialize)]
pub struct Eviction {
    /// Its address and nonce.
    pub address: String,
    /// Its client id.
    pub client: u64,
    /// Where it was mounted.
    pub mount_point: String,
    /// Its node. None: that node was removed, so no node can report that the mount is gone.
    pub node: Option<NodeId>,
    /// The boot id of its machine.
    pub boot_id: String,
    /// When its node reported that it no longer exists.
    pub gone_at: Option<LogTime>,
}
