//! Reaches the files that CephFS blocks after an eviction, for their failover journals.

mod connection;
mod error;
pub(crate) mod inode;
mod libcephfs;
pub(crate) mod mds_map;
mod mounts;
pub mod process;
mod stand_in;
pub(crate) mod wire;

use std::{
    collections::BTreeMap,
    io,
    path::{Path, PathBuf},
    sync::{Arc, Once},
    time::Duration,
};

use futures::future::BoxFuture;
use parking_lot::Mutex;
use persistence::Store;
use persistence_model::{JournalRecord, NodeId, ShareId, ShareSettings, State};
use smb_backend::{
    CephClient, FileKey,
    journal::{BlockedData, BlockedFile},
};
use smb_server::{Clock as _, StorageRecovery, SystemClock};
use tokio::{
    runtime::Handle,
    time::{Instant, sleep, timeout},
};

use self::{
    connection::Connection,
    inode::Inode,
    mounts::MountQuestions,
    stand_in::StandIn,
    wire::{Call, Logon, Objects},
};
use super::{Ceph, managed::files};

pub use error::RecoveryError;

const ANSWER_MAX: Duration = Duration::from_secs(10);
/// A standby MDS has taken over by then. After this time, a file is opened in the usual way.
const TAKEOVER_MAX: Duration = Duration::from_secs(60);
const SIZE_MAX: Duration = Duration::from_secs(25);
const POLL_PAUSE: Duration = Duration::from_millis(40);
/// A mount that lives answers within this time, so a plain crash needs no question to the MDS.
const MOUNT_ANSWER_MAX: Duration = Duration::from_millis(100);
const ROOT_INODE: u64 = 1;

/// The connections of one node to its managed storage.
#[derive(Debug)]
pub struct Recoveries {
    ceph_dir: PathBuf,
    /// By the path of the storage's configuration.
    connections: Mutex<BTreeMap<PathBuf, Connection>>,
    mounts: Arc<MountQuestions>,
    stand_in: Option<Arc<StandIn>>,
}

fn logon_at(ceph_dir: &Path, state: &State, path: &str) -> Option<Logon> {
    state.storage_at(path).map(|(name, storage)| Logon {
        conf: files::path(ceph_dir, name, "conf"),
        file_system: storage.file_system.clone(),
        data_user: storage.mount_key.user.clone(),
        mds_user: storage.fence_key.user.clone(),
    })
}

/// Asks the MDS of each storage with journals about its root, as a failover would about a file.
pub async fn test(ceph: &Ceph) -> Result<(), RecoveryError> {
    let logons: std::collections::BTreeSet<Logon> = ceph.store.with_state(|state| {
        state
            .shares()
            .filter(|it| it.settings.ca && state.share_uses_journals(it.id))
            .filter_map(|it| logon_at(&ceph.directory, state, &it.settings.path))
            .collect()
    });
    for logon in logons {
        let connection = Connection::new(move || logon.clone(), &Handle::current());
        Inode::parse(&connection.call(Call::Inode(ROOT_INODE), ANSWER_MAX).await?)?;
    }
    Ok(())
}

impl Recoveries {
    /// Starts nothing yet.
    #[must_use]
    pub fn new(data_dir: &Path) -> Self {
        Self {
            ceph_dir: Ceph::directory_in(data_dir),
            connections: Mutex::default(),
            mounts: Arc::default(),
            stand_in: StandIn::configured().map(Arc::new),
        }
    }

    /// Tells whether a share is on managed storage, and is continuously available.
    pub fn takes_journals(&self, store: &Store, share: ShareId) -> bool {
        self.is_managed(store, share, |settings| settings.ca)
    }

    /// Tells whether a share is on managed storage.
    pub fn blocks_files(&self, store: &Store, share: ShareId) -> bool {
        self.is_managed(store, share, |_| true)
    }

    fn is_managed(&self, store: &Store, share: ShareId, fits: fn(&ShareSettings) -> bool) -> bool {
        self.stand_in.is_some()
            || store.with_state(|state| {
                state.share(share).is_some_and(|it| {
                    fits(&it.settings) && state.storage_at(&it.settings.path).is_some()
                })
            })
    }

    /// None: the share is not on CephFS, or this node only votes.
    pub fn of(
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
            Some((path.clone(), logon_at(&self.ceph_dir, state, path)))
        })?;
        if let Some(stand_in) = self.stand_in.clone() {
            return Some(stand_in);
        }
        // Other CephFS mounts get no new journals, but may have those of an earlier cluster.
        if logon.is_none() {
            Path::new(&path)
                .ancestors()
                .find_map(CephClient::mounted_on)?;
        }
        let connect = |first: Logon| {
            let (store, dir, path) = (store.clone(), self.ceph_dir.clone(), path.clone());
            let mut all = self.connections.lock();
            let entry = all.entry(first.conf.clone());
            let present = move || {
                let logon = store.with_state(|state| logon_at(&dir, state, &path));
                logon.unwrap_or_else(|| first.clone())
            };
            entry
                .or_insert_with(|| Connection::new(present, runtime))
                .clone()
        };
        let connection = logon.map(connect);
        Some(Arc::new(CephRecovery {
            store: store.clone(),
            connection,
            directory: path.into(),
            mounts: Arc::clone(&self.mounts),
        }))
    }
}

struct CephRecovery {
    store: Store,
    connection: Option<Connection>,
    /// That of the share.
    directory: PathBuf,
    mounts: Arc<MountQuestions>,
}

impl CephRecovery {
    /// The inode, after the MDS has ended the sessions of evicted mounts. None: it is not cached.
    ///
    /// `is_silent`: the mount of the file's last writer does not answer, so it will be evicted.
    async fn settled(
        &self,
        connection: &Connection,
        number: u64,
        is_silent: impl Fn() -> bool,
    ) -> Result<Option<Inode>, RecoveryError> {
        let (asked, mut first_answer) = (Instant::now(), None);
        loop {
            let dump = match connection.call(Call::Inode(number), ANSWER_MAX).await {
                Err(RecoveryError::Unanswered) if asked.elapsed() < TAKEOVER_MAX => {
                    sleep(POLL_PAUSE).await;
                    continue;
                }
                answer => answer?,
            };
            let began = *first_answer.get_or_insert_with(Instant::now);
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
                || !(self.store.with_state(has_evicted) || (inode.has_writer() && is_silent()))
            {
                return Ok(Some(inode));
            }
            sleep(POLL_PAUSE.max(began.elapsed() / 4)).await;
        }
    }

    async fn describe(&self, file: FileKey, path: &str) -> Result<BlockedFile, RecoveryError> {
        let connection = self.connection.clone().ok_or(RecoveryError::NotManaged)?;
        let inode = self
            .settled(&connection, file.inode, || false)
            .await?
            .ok_or(RecoveryError::NotBlocked)?;
        let objects = inode.objects(path)?;
        let sizes = connection
            .call(
                Call::Size(objects.clone(), inode.size, inode.writable_end()),
                SIZE_MAX,
            )
            .await?;
        let (size, size_max) =
            serde_json::from_slice(&sizes).map_err(RecoveryError::UnreadableSize)?;
        let metadata = inode
            .metadata(file, size)
            .ok_or(RecoveryError::UnreadableTimes)?;
        Ok(BlockedFile::new(
            metadata,
            size_max,
            Arc::new(ObjectData {
                connection,
                objects,
                warning: Once::new(),
            }),
        )
        .with_dos_attributes(&inode.dos_attributes())
        .written_before(SystemClock.now()))
    }
}

impl StorageRecovery for CephRecovery {
    fn blocked_for(&self, inode: u64, writer: Option<NodeId>) -> BoxFuture<'_, Option<Duration>> {
        let is_quiet = |state: &State| {
            state.storage_history().evictions.is_empty()
                && state.journals().all(JournalRecord::is_block)
        };
        Box::pin(async move {
            let connection = self.connection.as_ref()?;
            let answer = writer.map(|node| self.mounts.ask(&self.directory, node));
            let is_silent = || answer.as_ref().is_some_and(|it| !it.is_cancelled());
            if self.store.with_state(is_quiet) {
                _ = timeout(MOUNT_ANSWER_MAX, answer.as_ref()?.cancelled()).await;
                if !is_silent() && self.store.with_state(is_quiet) {
                    return None;
                }
            }
            let found = self.settled(connection, inode, is_silent).await;
            found
                .inspect_err(|error| {
                    tracing::warn!(
                        error = error.to_string(),
                        inode,
                        "the MDS does not tell whether it recovers a file"
                    )
                })
                .ok()??
                .recovery_time()
        })
    }

    fn mount_answers(&self, node: NodeId) -> BoxFuture<'_, ()> {
        Box::pin(self.mounts.ask(&self.directory, node).cancelled_owned())
    }

    fn path_of(&self, inode: u64) -> Option<String> {
        let connection = self.connection.as_ref()?;
        let dump = connection.call_blocking(Call::Inode(inode), ANSWER_MAX);
        String::from_utf8(Inode::parse(&dump.ok()?).ok()?.path()?).ok()
    }

    fn inspect<'a>(
        &'a self,
        file: FileKey,
        path: &'a str,
    ) -> BoxFuture<'a, Result<BlockedFile, smb_server::RecoveryDoubt>> {
        Box::pin(async move { Ok(self.describe(file, path).await?) })
    }
}

#[derive(Debug)]
struct ObjectData {
    connection: Connection,
    objects: Objects,
    warning: Once,
}

impl BlockedData for ObjectData {
    fn read_at(&self, offset: u64, buffer: &mut [u8]) -> io::Result<()> {
        let call = Call::Read(self.objects.clone(), offset, buffer.len());
        let data = self.connection.call_blocking(call, ANSWER_MAX).map_err(|error| {
            self.warning.call_once(|| {
                tracing::warn!(
                    error = error.to_string(),
                    inode = self.objects.inode,
                    "the objects of a blocked file cannot be read: its reads wait, at most until the merge"
                );
            });
            io::Error::other(error)
        })?;
        io::Read::read_exact(&mut &data[..], buffer)
    }
}
