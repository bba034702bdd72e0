//! The file systems of shares, as the file service gets them: opened, and with their snapshots.

use std::{path::Path, sync::Arc, time::Duration};

use futures::future::BoxFuture;
use holdfast_base::config::Programs;
use holdfast_ceph::sessions::StorageSessions;
use persistence_model::{
    Share, ShareId, ShareSettings, SnapshotContent, SnapshotMethod, WriteCache,
};
use smb_backend::{
    Backend, BackendError, PosixBackend, SnapshotJob, SnapshotMade, SnapshotProgress, SnapshotTool,
};
use smb_server::{
    BackendFactory,
    snapshots::{MakerError, SnapshotMaker, SnapshotOrder},
};

use super::{name_peers, refused_mounts};
use crate::admission::{self, Admission, DirectoryUse, acl_store::AclError};

/// Longer than a write takes on a file system that does not hang.
const QUIET_AFTER: Duration = Duration::from_secs(30);

/// Opens the backends of shares, and makes their snapshots.
pub struct Storage {
    /// Decides whether this node may use a share's directory.
    pub admission: Arc<Admission>,
    /// Decides whether this node may use a failover storage.
    pub devices: Arc<crate::device::Devices>,
    /// The operator's snapshot and quota programs.
    pub programs: Programs,
    /// The records.
    pub store: persistence::Store,
    /// Records the CephFS sessions for the fence.
    pub sessions: Arc<StorageSessions>,
    /// Runs the calls to other nodes.
    pub runtime: tokio::runtime::Handle,
    /// Reaches the files that CephFS recovers.
    pub recoveries: holdfast_ceph::recovery::Recoveries,
}

/// Only with its marker: nothing is done in the place of a missing mount.
pub(super) fn open(share: &Share) -> Result<PosixBackend, BackendError> {
    let ShareSettings { path, volume, .. } = &share.settings;
    PosixBackend::open_share(Path::new(path), volume.marker, volume.id)
}

pub(super) fn text(error: impl ToString) -> String {
    error.to_string()
}

impl BackendFactory for Storage {
    fn backend(&self, share: &Share) -> Result<Arc<dyn Backend>, BackendError> {
        let store = self.store.clone();
        let peers = Arc::new(name_peers::OtherNodes {
            store: store.clone(),
            runtime: self.runtime.clone(),
        });
        let (backend, used) = self.open(share)?;
        let backend = backend.for_node(store.node().0).with_name_peers(peers);
        let recorded = self.sessions.opened(share.id, backend.ceph_mount());
        recorded.map_err(|error| BackendError::Io {
            op: "recording the CephFS session",
            path: share.settings.path.clone(),
            source: std::io::Error::other(error),
        })?;
        self.guard_inner_mounts(share, &backend, used);
        (self.admission).note_opened(share.id, backend.descriptor_store());
        Ok(Arc::new(match &self.programs.quota {
            Some(program) => backend.with_quota_program(program, &share.settings.path),
            None => backend,
        }))
    }

    fn has_lost_device(&self, share: ShareId) -> bool {
        self.devices.has_lost(share)
    }

    fn recovery(&self, share: ShareId) -> Option<Arc<dyn smb_server::StorageRecovery>> {
        self.recoveries.of(&self.store, share, &self.runtime)
    }

    fn may_have_journals(&self, _: ShareId) -> bool {
        let own = self.store.node();
        (self.store).with_state(|state| state.node(own).is_some_and(|it| !it.is_voter_only()))
    }

    fn takes_journals(&self, share: ShareId) -> bool {
        self.recoveries.takes_journals(&self.store, share)
    }

    fn blocks_files(&self, share: ShareId) -> bool {
        self.recoveries.blocks_files(&self.store, share)
    }

    fn is_cache_alive<'a>(
        &'a self,
        share: ShareId,
        cache: &'a WriteCache,
    ) -> BoxFuture<'a, Option<bool>> {
        Box::pin(self.sessions.are_alive(share, &cache.ceph))
    }
}

impl Storage {
    /// The backend and its open files keep the guard, and `used` with it.
    fn guard_inner_mounts(&self, share: &Share, backend: &PosixBackend, used: DirectoryUse) {
        let (sessions, id, name) = (Arc::clone(&self.sessions), share.id, share.name.clone());
        let is_shared = backend.capabilities().shared;
        backend.admit_mounts_with(self.store.node().0, move |mount| {
            let _used = &used;
            let is_verified = admission::serves_verified_mount(mount.mount_point());
            let admitted = sessions.admit(id, is_shared, is_verified, mount);
            refused_mounts::record(&name, mount.mount_point(), admitted.as_ref().err());
            admitted.map_err(|refusal| refusal.for_client(mount))
        });
    }

    /// Opens a share's directory if this node may serve it. Nothing is written there before.
    fn open(&self, share: &Share) -> Result<(PosixBackend, DirectoryUse), BackendError> {
        let path = &share.settings.path;
        let refused = |because: &str| BackendError::MarkerMismatch {
            path: format!("{path} ({because})"),
        };
        if !self.devices.admits(path) {
            return Err(refused("this node does not own its storage"));
        }
        let volume = smb_backend::inspect_volume(Path::new(path))?;
        match volume.root.marker {
            None => return Err(BackendError::MarkerMissing { path: path.clone() }),
            Some(marker) if marker != share.settings.volume.marker => {
                return Err(BackendError::MarkerMismatch { path: path.clone() });
            }
            Some(_) => {}
        }
        let root = volume.root.root;
        let admitted = self.admission.admit_blocking(share, volume);
        let used = admitted.map_err(|because| refused(&because))?;
        let stores = self
            .admission
            .settle_acls(share)
            .map_err(|error| match error {
                AclError::Storage(error) => error,
                refusal => refused(&refusal.to_string()),
            })?;
        let backend = open(share)?.with_descriptor_store(stores.live, stores.snapshots);
        if backend.volume()?.root != Some(root) {
            return Err(refused("mounted again while it was opened"));
        }
        Ok((backend, used))
    }

    fn job(&self, order: &SnapshotOrder) -> Result<SnapshotJob, MakerError> {
        let SnapshotOrder {
            share,
            name,
            method,
            previous,
            writable,
            writers,
        } = order.clone();
        let tool = match method {
            SnapshotMethod::Btrfs => SnapshotTool::Btrfs,
            SnapshotMethod::Zfs => SnapshotTool::Zfs,
            SnapshotMethod::Cephfs => SnapshotTool::Ceph,
            SnapshotMethod::Copies => SnapshotTool::Copies,
            SnapshotMethod::Program => SnapshotTool::Program(
                self.programs
                    .snapshot
                    .clone()
                    .ok_or(MakerError::NoProgram)?,
            ),
        };
        Ok(SnapshotJob {
            tool,
            directory: share.settings.path,
            name,
            previous,
            quiet_after: QUIET_AFTER,
            writable,
            writers,
        })
    }
}

impl SnapshotMaker for Storage {
    fn best_method(&self, share: &Share) -> Result<SnapshotMethod, MakerError> {
        Ok(match self.open(share)?.0.snapshot_tool() {
            SnapshotTool::Btrfs => SnapshotMethod::Btrfs,
            SnapshotTool::Zfs => SnapshotMethod::Zfs,
            SnapshotTool::Ceph => SnapshotMethod::Cephfs,
            SnapshotTool::Copies => SnapshotMethod::Copies,
            SnapshotTool::Program(_) => SnapshotMethod::Program,
        })
    }

    fn make(
        &self,
        order: &SnapshotOrder,
        progress: &SnapshotProgress,
    ) -> Result<SnapshotContent, MakerError> {
        let ((backend, _used), job) = (self.open(&order.share)?, self.job(order)?);
        let made = backend.make_snapshot(&job, progress);
        let SnapshotMade {
            location,
            bytes,
            flaws,
        } = made.map_err(MakerError::Work)?;
        let root = Path::new(&job.directory);
        let on_ceph = match job.tool {
            SnapshotTool::Ceph => Some(
                smb_backend::ceph_snapshot_directory(root, &job.name)
                    .ok_or(MakerError::NotFound)?,
            ),
            SnapshotTool::Program(_) => backend.ceph_mount().map(|_| root.join(&location)),
            SnapshotTool::Btrfs | SnapshotTool::Zfs | SnapshotTool::Copies => None,
        };
        if let Some(directory) = on_ceph {
            self.runtime.block_on(super::snapshot_barrier::wait(
                &self.store,
                &order.share,
                &directory,
            ))?;
        }

        Ok(SnapshotContent {
            location,
            bytes,
            flaws,
        })
    }

    fn check_complete(&self, order: &SnapshotOrder) -> Result<(), MakerError> {
        let ((backend, _used), job) = (self.open(&order.share)?, self.job(order)?);
        backend
            .left_out(&job)
            .map_err(MakerError::Work)?
            .first()
            .map_or(Ok(()), |path| Err(MakerError::LeftOut(path.clone())))
    }

    fn remove(&self, order: &SnapshotOrder) -> Result<(), MakerError> {
        let (backend, _used) = self.open(&order.share)?;
        backend
            .remove_snapshot(&self.job(order)?)
            .map_err(MakerError::Work)
    }
}
