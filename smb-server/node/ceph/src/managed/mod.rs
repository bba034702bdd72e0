//! Managed storage at one node: the check of a new storage, and the state of its mounts.

mod error;
pub(super) mod files;
pub(super) mod mounting;

use std::{collections::BTreeMap, time::Duration};

use admin_api::storage::{MountClient, MountState, StorageMount};
use holdfast_base::peers::PeerCall;
use persistence_model::ManagedStorage;
use serde::{Deserialize, Serialize};
use smb_backend::CephClient;

use super::{
    Ceph, clients,
    mds::FsDump,
    monitors::{AskMonitors as _, MonitorCommand, Monitors, within},
};

pub(crate) use error::MountError;
pub use error::StorageCheckError;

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
        within(self.timeout(), check).await
    }

    /// Unmounts the mounts of this node that have unsafe options, so that they are mounted again.
    /// Must be called before any share is opened.
    pub async fn unmount_outdated(&self) {
        mounting::retire_without_acls(&self.directory).await;
    }

    /// Why this node could not mount CephFS, by mount point.
    #[must_use]
    pub fn mount_failures(&self) -> BTreeMap<String, String> {
        self.mount_failures.lock().clone()
    }

    /// Answers [`MountStates`]. Asks no mount.
    #[must_use]
    pub fn mount_states(&self) -> BTreeMap<String, MountState> {
        let (all, failures) = (
            self.store.with_state(|state| state.storages().clone()),
            self.mount_failures(),
        );
        let state = |name: &str, point: &String| match (
            failures.get(point),
            self.mounted_clients.lock().get(point),
        ) {
            (Some(reason), _) => MountState::Failed(reason.clone()),
            (None, Some(_)) if CephClient::mounted_on(point.as_ref()).is_none() => {
                MountState::Mounting
            }
            (None, Some(client)) => match files::own_mount(&self.directory, name) {
                Some((own, _)) if own == *client => MountState::Mounted,
                _ => MountState::External,
            },
            (None, None) => MountState::Mounting,
        };
        all.iter()
            .map(|(name, storage)| (name.clone(), state(name, &storage.mount_point)))
            .collect()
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
