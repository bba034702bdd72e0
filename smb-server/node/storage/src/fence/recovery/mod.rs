//! Reaches the files that CephFS blocks after an eviction, for their failover journals.

mod connection;
mod inode;
pub mod process;
mod wire;

use std::{
    collections::BTreeMap,
    io,
    path::{Path, PathBuf},
    sync::Arc,
    time::Duration,
};

use futures::future::BoxFuture;
use parking_lot::Mutex;
use persistence::Store;
use persistence_model::{ShareId, State};
use smb_backend::{
    CephClient, FileKey,
    journal::{BlockedData, BlockedFile},
};
use smb_server::StorageRecovery;
use tokio::{
    runtime::Handle,
    time::{Instant, sleep},
};

use self::{
    connection::Connection,
    inode::Inode,
    wire::{Call, Logon, Objects},
};
use super::managed::files;

/// After this time, a file is opened in the usual way.
const ANSWER_MAX: Duration = Duration::from_secs(10);
const SIZE_MAX: Duration = Duration::from_secs(25);
const POLL_PAUSE: Duration = Duration::from_millis(40);

/// The connections of one node to its managed storage.
#[derive(Debug)]
pub struct Recoveries {
    ceph_dir: PathBuf,
    connections: Mutex<BTreeMap<Logon, Connection>>,
}

impl Recoveries {
    /// Starts nothing yet.
    #[must_use]
    pub fn new(data_dir: &Path) -> Self {
        Self {
            ceph_dir: super::Fencer::ceph_dir(data_dir),
            connections: Mutex::default(),
        }
    }

    /// None: the share is not on CephFS, or this node only votes.
    pub(crate) fn of(
        &self,
        store: &Store,
        share: ShareId,
        runtime: &Handle,
    ) -> Option<Arc<dyn StorageRecovery>> {
        let (path, logon) = store.with_state(|state| {
            state
                .node(store.node())
                .filter(|own| !own.is_voter_only())?;
            let path = &state
                .share(share)
                .filter(|_| state.exposed_by(share).is_none())?
                .settings
                .path;
            let logon = state.storage_at(path).map(|(name, storage)| Logon {
                conf: files::path(&self.ceph_dir, name, "conf"),
                file_system: storage.file_system.clone(),
                data_user: storage.mount_key.user.clone(),
                mds_user: storage.fence_key.user.clone(),
            });
            Some((path.clone(), logon))
        })?;
        // Other CephFS mounts get no new journals, but may have those of an earlier cluster.
        if logon.is_none() {
            Path::new(&path)
                .ancestors()
                .find_map(CephClient::mounted_on)?;
        }
        let connect = |logon| {
            self.connections
                .lock()
                .entry(logon)
                .or_insert_with_key(|logon| Connection::new(logon.clone(), runtime))
                .clone()
        };
        Some(Arc::new(CephRecovery {
            store: store.clone(),
            connection: logon.map(connect),
        }))
    }
}

struct CephRecovery {
    store: Store,
    connection: Option<Connection>,
}

impl CephRecovery {
    /// The inode, after the MDS has ended the sessions of evicted mounts. None: it is not cached.
    async fn settled(&self, connection: &Connection, number: u64) -> Result<Option<Inode>, String> {
        let began = Instant::now();
        loop {
            let dump = connection.call(Call::Inode(number), ANSWER_MAX).await?;
            if dump.trim_ascii().is_empty() {
                return Ok(None);
            }
            let inode = Inode::parse(&dump)?;
            let has_evicted = |state: &State| {
                inode.clients().any(|id| {
                    state
                        .storage_history()
                        .evictions
                        .iter()
                        .any(|it| it.client == id && it.gone_at.is_none())
                })
            };
            if inode.recovery_time().is_some()
                || began.elapsed() > ANSWER_MAX
                || !self.store.with_state(has_evicted)
            {
                return Ok(Some(inode));
            }
            sleep(POLL_PAUSE.max(began.elapsed() / 4)).await;
        }
    }
}

impl StorageRecovery for CephRecovery {
    fn blocked_for(&self, inode: u64) -> BoxFuture<'_, Option<Duration>> {
        let is_quiet = |state: &State| {
            state.storage_history().evictions.is_empty() && state.journals().all.is_empty()
        };
        Box::pin(async move {
            let connection = self
                .connection
                .as_ref()
                .filter(|_| !self.store.with_state(is_quiet))?;
            let found = self.settled(connection, inode).await;
            found
                .inspect_err(|error| {
                    tracing::warn!(
                        error,
                        inode,
                        "the MDS does not tell whether it recovers a file"
                    )
                })
                .ok()??
                .recovery_time()
        })
    }

    fn inspect<'a>(
        &'a self,
        file: FileKey,
        path: &'a str,
    ) -> BoxFuture<'a, Result<BlockedFile, String>> {
        Box::pin(async move {
            let connection = self
                .connection
                .clone()
                .ok_or("its storage is not managed")?;
            let inode = self
                .settled(&connection, file.inode)
                .await?
                .ok_or("it is not being recovered")?;
            let objects = inode.objects(path)?;
            let sizes = connection
                .call(
                    Call::Size(objects.clone(), inode.size, inode.writable_end()),
                    SIZE_MAX,
                )
                .await?;
            let (size, size_max) =
                serde_json::from_slice(&sizes).map_err(|error| error.to_string())?;
            let metadata = inode
                .metadata(file, size)
                .ok_or("its times are unreadable")?;
            Ok(BlockedFile::new(
                metadata,
                size_max,
                Arc::new(ObjectData(connection, objects)),
            )
            .with_dos_attributes(&inode.dos_attributes()))
        })
    }
}

#[derive(Debug)]
struct ObjectData(Connection, Objects);

impl BlockedData for ObjectData {
    fn read_at(&self, offset: u64, buffer: &mut [u8]) -> io::Result<()> {
        let data = self
            .0
            .call_blocking(Call::Read(self.1.clone(), offset, buffer.len()), ANSWER_MAX);
        io::Read::read_exact(&mut &data.map_err(io::Error::other)?[..], buffer)
    }
}
