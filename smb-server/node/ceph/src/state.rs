//! What one node knows about Ceph: its connection to the monitors, its mounts and its keys.

use std::{
    collections::BTreeMap,
    path::{Path, PathBuf},
    sync::{Arc, atomic::AtomicBool},
    time::Duration,
};

use parking_lot::Mutex;
use persistence::Store;
use persistence_model::{FenceSettings, NodeId, NodeStorage};
use tokio::sync::Notify;

use super::{managed::replacement::Replacement, monitors::Monitors};

/// One node's use of Ceph. It lives as long as the process.
pub struct Ceph {
    pub(super) store: Store,
    /// Holds the configuration and the keys of the managed storage.
    pub(super) directory: PathBuf,
    pub(super) monitors: Arc<Monitors>,
    /// The connection to the monitors is being checked, or just was.
    pub(super) is_preparing: Arc<AtomicBool>,
    /// The client ids of this node's CephFS mounts that hold the root of a share.
    pub(super) root_sessions: Mutex<Vec<u64>>,
    /// Why the last attempt to mount has failed, by mount point.
    pub(super) mount_failures: Mutex<BTreeMap<String, String>>,
    /// The client id that each mount point has reported last.
    pub(super) mounted_clients: Mutex<BTreeMap<String, u64>>,
    /// Held while mounts are examined, made or ended.
    pub(super) mounting: tokio::sync::Mutex<()>,
    pub(super) replacement: Mutex<Replacement>,
    /// The keys have changed, or the monitors have refused a command.
    pub(super) access_changed: Notify,
}

impl Ceph {
    /// Connects to nothing yet.
    #[must_use]
    pub fn new(store: &Store, data_dir: &Path) -> Arc<Self> {
        Arc::new(Self {
            store: store.clone(),
            directory: Self::directory_in(data_dir),
            monitors: Arc::default(),
            is_preparing: Arc::default(),
            root_sessions: Mutex::default(),
            mount_failures: Mutex::default(),
            mounted_clients: Mutex::default(),
            mounting: tokio::sync::Mutex::default(),
            replacement: Mutex::default(),
            access_changed: Notify::new(),
        })
    }

    /// Where a node keeps the configuration and the keys of its managed storage.
    pub(super) fn directory_in(data_dir: &Path) -> PathBuf {
        std::path::absolute(data_dir)
            .unwrap_or_else(|_| data_dir.into())
            .join("ceph")
    }

    fn fence_settings(&self) -> FenceSettings {
        let settings = self.store.with_state(|s| s.fence_settings().cloned());
        settings.unwrap_or_default()
    }

    /// The longest run of an eviction.
    pub(super) fn timeout(&self) -> Duration {
        Duration::from_millis(self.fence_settings().timeout_ms.into())
    }

    /// Tells whether the cluster's fence evicts CephFS sessions.
    pub fn evicts(&self) -> bool {
        self.fence_settings().evicts_ceph_sessions()
    }

    /// The storage of a node's present incarnation. One that has reported none uses no CephFS.
    pub fn storage_of(&self, node: NodeId) -> NodeStorage {
        let reported = self.store.with_state(|state| {
            let incarnation = state.node(node)?.incarnation;
            state.node_storage(node, incarnation).cloned()
        });
        reported.unwrap_or(NodeStorage {
            ceph: Vec::new(),
            has_other: true,
        })
    }

    /// Returns when earlier tests of the access to Ceph are outdated. One task may wait for it.
    pub async fn access_changed(&self) {
        self.access_changed.notified().await;
    }
}
