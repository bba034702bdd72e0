//! Managed storage at one node: the check of a new storage, and the state of its mounts.

mod error;
pub(super) mod files;
mod monitor_list;
pub(super) mod mounting;
pub(super) mod replacement;

use std::{collections::BTreeMap, time::Duration};

use admin_api::storage::{MountClient, MountState, StorageMount, key_type_problem};
use holdfast_base::peers::PeerCall;
use persistence_model::ManagedStorage;
use serde::{Deserialize, Serialize};
use smb_backend::CephClient;

use super::{
    Ceph, CephError, clients,
    mds::FsDump,
    monitors::{AskMonitors as _, MonitorCommand, Monitors, within},
};

pub(crate) use error::MountError;
pub use error::StorageCheckError;
pub use replacement::IsReplacing;
use replacement::Replacement;

const OLD_OPTIONS: &str = "it has old options";
const OLD_KEY: &str = "it has an old key";

/// A mount of this node that must be replaced.
struct Outdated {
    name: String,
    storage: ManagedStorage,
    client: u64,
    because: &'static str,
}

/// A record as the API shows it.
#[must_use]
pub fn mount_of(storage: &ManagedStorage) -> StorageMount {
    StorageMount {
        cephfs: storage.file_system.clone(),
        path: storage.path.clone(),
        mount_point: storage.mount_point.clone(),
        client: if storage.uses_kernel {
            MountClient::Kernel
        } else {
            MountClient::Fuse
        },
        data_pool: storage.data_pool.clone(),
    }
}

impl Ceph {
    /// Checks that this node could use a storage: wrong keys must not replace a fence that works.
    ///
    /// # Errors
    /// The cause and the remedy.
    pub async fn check_storage(&self, storage: &ManagedStorage) -> Result<(), StorageCheckError> {
        let point = &storage.mount_point;
        if CephClient::mounted_on(point.as_ref())
            .is_some_and(|it| (it == CephClient::Kernel) != storage.uses_kernel)
        {
            return Err(StorageCheckError::OtherClient(point.clone()));
        }
        let dir = tempfile::tempdir().map_err(StorageCheckError::Files)?;
        files::write(dir.path(), "new", storage).map_err(StorageCheckError::Files)?;
        let [mount, fence] = [&storage.mount_key, &storage.fence_key]
            .map(|key| Monitors::with(files::access(dir.path(), "new", key)));
        let check = async {
            let permitted = clients::check_permission(&fence, &[&storage.fsid]).await;
            permitted.map_err(StorageCheckError::FenceKey)?;
            let dump = mount.read::<FsDump>(MonitorCommand::FsDump).await;
            let dump = dump.map_err(StorageCheckError::MountKey)?;
            let found = dump
                .filesystems
                .iter()
                .find(|it| it.mdsmap.fs_name == storage.file_system);
            found
                .map(drop)
                .ok_or_else(|| StorageCheckError::NoFileSystem(storage.file_system.clone()))
        };
        let keys = [&storage.mount_key, &storage.fence_key];
        let new_type = keys.iter().find_map(|key| key_type_problem(&key.secret));
        match (within(self.timeout(), check).await, new_type) {
            // The monitors' own refusals come through librados.
            (Err(StorageCheckError::FenceKey(CephError::Program(_))), Some(problem)) => {
                Err(StorageCheckError::KeyType(problem))
            }
            (result, _) => result,
        }
    }

    fn storages(&self) -> BTreeMap<String, ManagedStorage> {
        self.store.with_state(|state| state.storages().clone())
    }

    /// Asks no mount.
    fn outdated(&self) -> Vec<Outdated> {
        let check = |(name, storage): (String, ManagedStorage)| {
            let point = &storage.mount_point;
            let (client, _) = files::own_mount(&self.directory, &name)?;
            let reported = self.mounted_clients.lock().get(point).copied();
            let options = mounting::options(&storage);
            let because =
                match files::compare_mount(&self.directory, &name, client, &storage, &options) {
                    [false, _] => OLD_OPTIONS,
                    [true, false] => OLD_KEY,
                    [true, true] => return None,
                };
            CephClient::mounted_on(point.as_ref())
                .filter(|_| reported.is_none_or(|it| it == client))?;
            Some(Outdated {
                name,
                storage,
                client,
                because,
            })
        };
        self.storages().into_iter().filter_map(check).collect()
    }

    /// Why each outdated mount must be replaced, and what that waits for, by mount point.
    #[must_use]
    pub fn outdated_mounts(&self) -> BTreeMap<String, String> {
        let next = match &*self.replacement.lock() {
            Replacement::Waits(obstacle) => format!("; {obstacle}"),
            Replacement::Idle | Replacement::Runs => String::new(),
        };
        let line = |it: Outdated| (it.storage.mount_point, format!("{}{next}", it.because));
        self.outdated().into_iter().map(line).collect()
    }

    fn has_all_mounts(&self) -> bool {
        let is_mounted =
            |it: &ManagedStorage| CephClient::mounted_on(it.mount_point.as_ref()).is_some();
        self.storages().values().all(is_mounted)
    }

    /// Unmounts the mounts of this node that have old options, which may be unsafe. Must be called
    /// before any share is opened.
    pub async fn unmount_outdated(&self) {
        for it in self
            .outdated()
            .iter()
            .filter(|it| it.because == OLD_OPTIONS)
        {
            let done = mounting::unmount_own(it.client, &it.storage.mount_point, it.because);
            if let Err(error) = done.await {
                let (storage, error) = (&it.name, error.to_string());
                tracing::warn!(storage, error, "a mount with old options stays; retrying");
            }
        }
    }

    /// Unmounts all managed storage and deletes its keys, when this node has left the cluster.
    pub async fn forget_storages(&self) {
        for storage in files::names(&self.directory) {
            if let Err(error) = mounting::retire(&self.directory, &storage, None).await {
                let error = error.to_string();
                tracing::warn!(storage, error, "a storage stays mounted: unmount it");
            }
        }
    }

    /// Why this node could not mount CephFS, by mount point.
    #[must_use]
    pub fn mount_failures(&self) -> BTreeMap<String, String> {
        let mut failures = self.mount_failures.lock().clone();
        for storage in self.storages().values() {
            let failure = failures.get_mut(&storage.mount_point);
            if let Some((failure, problem)) =
                failure.zip(key_type_problem(&storage.mount_key.secret))
            {
                *failure = format!("{failure}; perhaps {problem}");
            }
        }
        failures
    }

    /// Answers [`MountStates`]. Asks no mount. None: this node may not know the present keys.
    pub async fn mount_states(&self) -> Option<BTreeMap<String, MountState>> {
        self.store.read_barrier().await.ok()?;
        let (failures, outdated) = (self.mount_failures(), self.outdated_mounts());
        let is_replacing = *self.replacement.lock() == Replacement::Runs;
        let state = |name: &str, storage: &ManagedStorage| {
            let point = &storage.mount_point;
            let reported = self.mounted_clients.lock().get(point).copied();
            let own = files::own_mount(&self.directory, name);
            let own = own.filter(|(client, _)| reported == Some(*client));
            match (failures.get(point), outdated.get(point)) {
                (Some(reason), _) => MountState::Failed(reason.clone()),
                (None, Some(reason)) => MountState::Outdated(reason.clone()),
                _ if is_replacing || reported.is_none() => MountState::Mounting,
                _ if CephClient::mounted_on(point.as_ref()).is_none() => MountState::Mounting,
                _ => match own {
                    Some((_, it)) if it == files::identity(storage) => MountState::Mounted,
                    // The mount of a removed storage that had this name.
                    Some(_) => MountState::Mounting,
                    None => MountState::External,
                },
            }
        };
        let all = self.storages();
        let states = all.iter().map(|(name, it)| (name.clone(), state(name, it)));
        Some(states.collect())
    }
}

/// Asks a node for the state of each storage, by name.
#[derive(Debug, Serialize, Deserialize)]
pub struct MountStates;

impl MountStates {
    /// Longest wait for the reply.
    pub const TIMEOUT: Duration = Duration::from_secs(3);
}

impl PeerCall for MountStates {
    const NAME: &str = "mount_states";
    type Reply = BTreeMap<String, MountState>;
}
