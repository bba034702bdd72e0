//! What the parts of a node share about its failover storage, and which storages it may serve.

use std::{
    collections::BTreeMap,
    path::{Path, PathBuf},
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering::SeqCst},
    },
    time::Duration,
};

use admin_api::storage::MountState;
use device_owner::Grant;
use holdfast_base::current::Current;
use parking_lot::{Mutex, RwLock};
use persistence::Store;
use persistence_model::{Device, Share, ShareId, ShareTrouble};
use smb_server::{Server, connection_loss};
use tokio::sync::Notify;

use super::mount;

/// Longest wait of a node that stops; systemd kills it after a minute.
const HAND_OVER_MAX: Duration = Duration::from_secs(45);

/// One node's use of failover storage. It lives as long as the process.
pub struct Devices {
    pub(super) store: Store,
    current: Current,
    data_dir: PathBuf,
    /// Wakes the upkeep.
    pub(super) wake: Arc<Notify>,
    /// The grant with which each storage is served here.
    served: RwLock<BTreeMap<String, Grant>>,
    /// The grants whose mounts have failed a write.
    failed: Mutex<BTreeMap<String, Grant>>,
    pub(super) states: Mutex<BTreeMap<String, MountState>>,
    is_stopping: AtomicBool,
    /// Notified when a node that stops has done what it can.
    pub(super) handed_over: Notify,
}

impl Devices {
    /// Touches no device yet.
    #[must_use]
    pub fn new(store: &Store, current: &Current, data_dir: &Path) -> Arc<Self> {
        Arc::new(Self {
            store: store.clone(),
            current: Arc::clone(current),
            data_dir: data_dir.to_owned(),
            wake: Arc::default(),
            served: RwLock::default(),
            failed: Mutex::default(),
            states: Mutex::default(),
            is_stopping: AtomicBool::new(false),
            handed_over: Notify::new(),
        })
    }

    /// The state of each storage at this node, by name.
    pub fn states(&self) -> BTreeMap<String, MountState> {
        self.states.lock().clone()
    }

    /// Unmounts all storages, and gives them to other nodes. Call it before the node stops.
    pub async fn hand_over(&self) {
        self.is_stopping.store(true, SeqCst);
        self.wake.notify_one();
        let done = tokio::time::timeout(HAND_OVER_MAX, self.handed_over.notified());
        if done.await.is_err() {
            tracing::warn!("a storage is still being unmounted: its next owner fences this node");
        }
    }

    /// Tells whether this node may use the files at a path, as far as failover storage decides that.
    pub fn admits(&self, path: &str) -> bool {
        self.admits_by(&self.served.read(), path)
    }

    fn admits_by(&self, served: &BTreeMap<String, Grant>, path: &str) -> bool {
        let is_served = |it: &Device| {
            it.owner() == Some(self.store.node())
                && served.get(&it.name) == Some(&it.ownership.grant)
        };
        (self.store).with_state(|state| state.device_at(path).is_none_or(is_served))
    }

    /// Records the result of a share's check, unless this node has ceased to own its storage.
    /// Returns the trouble before, and the recorded one.
    pub(crate) fn record_check(
        &self,
        server: &Server,
        share: &Share,
        trouble: Option<ShareTrouble>,
    ) -> (Option<ShareTrouble>, Option<ShareTrouble>) {
        // With the lock, the result cannot overtake the end of the ownership.
        let served = self.served.read();
        let is_admitted = self.admits_by(&served, &share.settings.path);
        let now = (!is_admitted).then_some(ShareTrouble::NotOwner).or(trouble);
        (server.share_health.record_check(share.id, now), now)
    }

    /// Tells whether the mount of a share's storage takes no more writes here, and has the storage
    /// moved then. May hang.
    pub(crate) fn has_lost(&self, share: ShareId) -> bool {
        let Some(storage) = self.store.with_state(|it| it.device_of(share).cloned()) else {
            return false;
        };
        let point = &storage.config.mount_point;
        if self.admits(point) && mount::fails_to_write(point) {
            (self.failed.lock()).insert(storage.name, storage.ownership.grant);
            self.wake.notify_one();
            return true;
        }
        !self.admits(point)
    }

    pub(super) fn has_failed(&self, storage: &Device) -> bool {
        self.failed.lock().get(&storage.name) == Some(&storage.ownership.grant)
    }

    /// Forgets a storage that is removed. Its name may return, with the same grants.
    pub(super) fn forget(&self, name: &str) {
        self.served.write().remove(name);
        self.failed.lock().remove(name);
    }

    pub(super) fn is_stopping(&self) -> bool {
        self.is_stopping.load(SeqCst)
    }

    /// The file whose lock a step holds.
    pub(super) fn lock_of(&self, name: &str) -> PathBuf {
        self.data_dir.join(format!("storage-{name}.lock"))
    }

    /// Begins or ends the service of a storage's shares. After its end, no request reaches the mount.
    pub(super) fn set_served(&self, storage: &Device, is_served: bool) {
        let (name, grant) = (&storage.name, is_served.then_some(storage.ownership.grant));
        if self.served.read().get(name) == grant.as_ref() {
            return;
        }
        match grant {
            Some(grant) => drop(self.served.write().insert(name.clone(), grant)),
            None => drop(self.served.write().remove(name)),
        }
        tracing::info!(
            storage = name,
            is_served,
            "service of a failover storage changed"
        );
        let Some(server) = self.current.read().clone() else {
            return;
        };
        for share in (self.store).with_state(|state| Vec::from_iter(state.shares_on(storage))) {
            let health = &server.share_health;
            if !is_served {
                health.record_check(share, Some(ShareTrouble::NotOwner));
                health.note_dropped(share, &connection_loss::drop_share(&server, share));
            }
            health.request_check_of(share);
        }
    }
}
