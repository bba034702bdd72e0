//! Whether this node may serve the directory that it finds with a share's marker: the volume must
//! belong to this cluster, the directory must be the one that the other nodes serve, its file
//! system must have one volume id, and its mount must be coherent with theirs.
//!
//! The share monitor asks after each check, and the file service asks before it opens a share. The
//! answer is kept until the directory changes. Why: docs/design/files.md, One volume, one cluster.

mod acl_decision;
pub mod acl_store;
mod decision;
pub mod exchange;
mod handover;
#[cfg(test)]
mod interleavings;
pub mod mount_check;
pub mod ownership;
mod serving;
pub mod volume_id;

use std::{
    collections::BTreeMap,
    path::PathBuf,
    sync::{Arc, OnceLock, Weak},
    time::Duration,
};

use parking_lot::Mutex;
use persistence::Store;
use persistence_model::{
    Command, Incarnation, Share, ShareId, ShareTrouble, VolumeCommand, VolumeRefusal,
};
use smb_backend::{FileSystem, RootId, VolumeStatus};
use smb_server::Server;
use tokio::{runtime::Handle, sync::Semaphore, time::Instant};
use tokio_util::sync::CancellationToken;

pub(crate) use self::serving::serves_verified_mount;
use self::{
    decision::{Decision, Phase},
    exchange::Question,
};

/// Timeout for a command.
const RECORD_MAX: Duration = Duration::from_secs(5);
/// How long two nodes with different directories try to settle which is first.
const CONTEND_MAX: Duration = Duration::from_secs(2);
/// Pause of the node that goes first, and of the node that lets it.
const FIRST_PAUSE: Duration = Duration::from_millis(20);
const YIELD_PAUSE: Duration = Duration::from_millis(200);
/// Threads that comparisons may have in the file system of one share, which may hang.
const THREADS_MAX: usize = 32;

/// That of the latest incarnation, for the requests of other nodes and the share monitor.
static CURRENT: Mutex<Weak<Admission>> = Mutex::new(Weak::new());

/// The decisions of one incarnation.
pub struct Admission {
    store: Store,
    incarnation: Incarnation,
    ended: CancellationToken,
    runtime: Handle,
    server: OnceLock<Weak<Server>>,
    shares: Mutex<BTreeMap<ShareId, Arc<Entry>>>,
    unsettled: Mutex<BTreeMap<FileSystem, Arc<tokio::sync::Mutex<volume_id::Unsettled>>>>,
    mount_checks: Mutex<serving::Results>,
    begun: Instant,
}

/// A directory with a share's marker.
#[derive(Clone, PartialEq, Eq, Debug)]
struct Directory {
    path: PathBuf,
    root: RootId,
    file_system: FileSystem,
    marker_inode: u64,
    is_writable: bool,
    is_mounted_read_only: bool,
}

/// Keeps other nodes from taking a share over while this node may have files of it open.
pub(crate) type DirectoryUse = Arc<()>;

struct Entry {
    /// Held while the node is in the phase `Checking`.
    turn: tokio::sync::Mutex<()>,
    threads: Arc<Semaphore>,
    /// Each [`DirectoryUse`] counts.
    users: Arc<()>,
    state: Mutex<EntryState>,
}

#[derive(Default)]
struct EntryState {
    directory: Option<Directory>,
    phase: Phase,
    refusal: Option<VolumeRefusal>,
    /// The served directory is to be compared with those of the other nodes again.
    needs_comparison: bool,
    is_comparing: bool,
    /// The marker's inode number is yet to be recorded.
    has_new_inode: bool,
    /// The attempt to add the owner to this marker has been made.
    has_marked: bool,
    is_taking_over: bool,
    takeover_failure: Option<String>,
    /// The volume id that the share and the file system of its directory last had in common.
    settled_id: Option<u64>,
    /// They have different ids now.
    has_unsettled_id: bool,
    /// Why the share is not served although its phase allows it.
    id_refusal: Option<VolumeRefusal>,
    acls: acl_store::AclState,
    serving: serving::ServingState,
}

impl EntryState {
    /// Takes note of what is at the share's path. A node stops serving when that is another mount
    /// or another directory.
    fn find(&mut self, found: Option<&Directory>) {
        if self.directory.as_ref() == found {
            return;
        }
        let [old, new] =
            [self.directory.as_ref(), found].map(|at| at.map(|at| (at.root, &at.path)));
        if old != new {
            (self.phase, self.refusal) = (Phase::Waiting, None);
            (self.settled_id, self.id_refusal) = (None, None);
            self.serving.forget_mount();
        }
        self.directory = found.cloned();
        self.acls.forget();
        (self.needs_comparison, self.has_new_inode) = (true, true);
        self.has_marked = false;
    }

    fn is_on(&self, file_system: FileSystem) -> bool {
        (self.directory.as_ref()).is_some_and(|it| it.file_system.is_same(file_system))
    }

    fn refuse(&mut self, share: &str, refusal: VolumeRefusal) -> VolumeRefusal {
        if self.refusal.as_ref() != Some(&refusal) {
            tracing::warn!(share, "directory of the share refused: {refusal}");
        }
        (self.phase, self.refusal) = (Phase::Waiting, Some(refusal.clone()));
        refusal
    }
}

/// The trouble of a share after a check, which has found `trouble` and this directory.
pub(super) async fn judge(
    share: &Share,
    volume: Option<&VolumeStatus>,
    trouble: Option<ShareTrouble>,
) -> Option<ShareTrouble> {
    let Some(admission) = Admission::current() else {
        return trouble;
    };
    match admission.admit(share, volume).await {
        None => trouble,
        Some(refusal) => {
            let is_open = matches!(
                refusal,
                VolumeRefusal::NotCompared(_) | VolumeRefusal::NotVerified
            );
            if is_open || refusal.is_about_id() {
                admission.request_check(share.id);
            }
            Some(refusal.trouble())
        }
    }
}

/// Records this node's decision about a share unless it is recorded. The next check retries.
pub(super) async fn record(share: ShareId) {
    let Some(admission) = Admission::current() else {
        return;
    };
    if let Some(report) = admission.report(share) {
        let command = Command::Volume(share, report);
        if let Err(error) = admission.store.propose_within(command, RECORD_MAX).await {
            tracing::debug!(%error, "state of a share's volume not recorded; retrying");
        }
    }
}

impl Admission {
    /// Begins an incarnation, which has no share yet.
    pub fn begin(store: Store, incarnation: Incarnation, ended: CancellationToken) -> Arc<Self> {
        let admission = Arc::new(Self {
            store,
            incarnation,
            ended,
            runtime: Handle::current(),
            server: OnceLock::new(),
            shares: Mutex::default(),
            unsettled: Mutex::default(),
            mount_checks: Mutex::default(),
            begun: Instant::now(),
        });
        *CURRENT.lock() = Arc::downgrade(&admission);
        admission
    }

    /// Names the file service whose shares are checked again when a decision changes.
    pub fn attach(&self, server: &Arc<Server>) {
        self.server.get_or_init(|| Arc::downgrade(server));
    }

    fn current() -> Option<Arc<Self>> {
        CURRENT.lock().upgrade()
    }

    /// [`Self::admit`] for a thread that may wait.
    ///
    /// # Errors
    /// A message with the refusal.
    pub(crate) fn admit_blocking(
        self: &Arc<Self>,
        share: &Share,
        volume: VolumeStatus,
    ) -> Result<DirectoryUse, String> {
        let used = Arc::clone(&self.entry(share.id).users);
        let (sender, result) = std::sync::mpsc::channel();
        let (own, share) = (Arc::clone(self), share.clone());
        self.spawn(async move {
            let refusal = own.admit(&share, Some(&volume)).await;
            if refusal.is_some() {
                own.request_check(share.id);
            }
            // The receiver waits for it.
            let _ = sender.send(refusal);
        });
        let refusal = result.recv().map_err(|_| "the node is stopping")?;
        refusal.map_or(Ok(used), |refusal| Err(refusal.to_string()))
    }

    /// The reason not to serve a directory that has the share's marker. Other directories are the
    /// caller's to refuse.
    async fn admit(
        self: &Arc<Self>,
        share: &Share,
        volume: Option<&VolumeStatus>,
    ) -> Option<VolumeRefusal> {
        let entry = self.entry(share.id);
        let marked = volume
            .and_then(|volume| Some((volume, volume.marker.as_ref()?)))
            .filter(|(_, marker)| marker.uuid == share.settings.volume.marker);
        let Some((volume, marker)) = marked else {
            entry.state.lock().find(None);
            self.set_serving(share.id, &entry, false);
            return None;
        };
        let directory = Directory {
            path: share.settings.path.clone().into(),
            root: volume.root.root,
            file_system: volume.file_system,
            marker_inode: marker.inode,
            is_writable: !volume.root.is_read_only,
            is_mounted_read_only: volume.is_mounted_read_only,
        };
        let _turn = entry.turn.lock().await;
        entry.state.lock().find(Some(&directory));
        let refusal = match self.check_owner(share, &entry, volume, marker) {
            Some(refusal) => Some(entry.state.lock().refuse(&share.name, refusal)),
            None => self.check_volume(share, &entry, &directory).await,
        };
        // A node that converts the ACLs refuses the share, and uses its files.
        self.set_serving(share.id, &entry, refusal.is_none());
        refusal.or_else(|| self.check_acls(share, &entry))
    }

    /// The reason not to use a directory of this cluster beside the other nodes.
    async fn check_volume(
        self: &Arc<Self>,
        share: &Share,
        entry: &Arc<Entry>,
        directory: &Directory,
    ) -> Option<VolumeRefusal> {
        // Only the owner of a failover storage comes here, and it has checked the file system's UUID.
        let is_alone = (self.store).with_state(|state| state.device_of(share.id).is_some());
        if is_alone {
            let mut state = entry.state.lock();
            (state.phase, state.refusal) = (Phase::Confirmed, None);
        } else if let Some(refusal) = self.check_directory(share, entry, directory).await {
            return Some(refusal);
        }
        let refusal = self
            .check_volume_id(share.id, entry, directory.file_system)
            .await;
        let before = std::mem::replace(&mut entry.state.lock().id_refusal, refusal.clone());
        if let Some(new) = refusal.as_ref().filter(|_| refusal != before) {
            tracing::warn!(share = share.name, "share refused: {new}");
        }
        match refusal {
            None if !is_alone => self.check_serving(share, entry, directory).await,
            refusal => refusal,
        }
    }

    /// Refuses a directory that is not the one that the other nodes serve.
    async fn check_directory(
        self: &Arc<Self>,
        share: &Share,
        entry: &Arc<Entry>,
        directory: &Directory,
    ) -> Option<VolumeRefusal> {
        if entry.state.lock().phase.is_serving() {
            self.compare_in_background(share.id, entry);
            return None;
        }
        let decided = self
            .compare_before_serving(share.id, entry, directory)
            .await;
        let mut state = entry.state.lock();
        match decided {
            Err(refusal) => return Some(state.refuse(&share.name, refusal)),
            // Unmounted meanwhile.
            Ok(_) if state.directory.is_none() => state.phase = Phase::Waiting,
            Ok(phase) => {
                (state.phase, state.refusal) = (phase, None);
                (state.needs_comparison, state.has_new_inode) = (phase != Phase::Confirmed, true);
            }
        }
        None
    }

    /// A node is `Checking` before it asks, so of two nodes at least one learns of the other.
    async fn compare_before_serving(
        self: &Arc<Self>,
        share: ShareId,
        entry: &Entry,
        directory: &Directory,
    ) -> Result<Phase, VolumeRefusal> {
        let deadline = Instant::now() + CONTEND_MAX;
        loop {
            entry.state.lock().phase = Phase::Checking;
            let rival = match self.gather(share, directory, false).await.before_serving() {
                Decision::Serve(phase) => return Ok(phase),
                Decision::Refuse(refusal) => return Err(refusal),
                Decision::Contend(rival) => rival,
            };
            if Instant::now() >= deadline {
                return Err(VolumeRefusal::NotCompared(rival));
            }
            if rival < self.store.node() {
                entry.state.lock().phase = Phase::Waiting;
                tokio::time::sleep(YIELD_PAUSE).await;
            } else {
                tokio::time::sleep(FIRST_PAUSE).await;
            }
        }
    }

    /// Compares a served directory with those of the other nodes, if that is due.
    fn compare_in_background(self: &Arc<Self>, share: ShareId, entry: &Arc<Entry>) {
        let mut state = entry.state.lock();
        let is_due = state.phase.is_serving() && state.needs_comparison && !state.is_comparing;
        let Some(directory) = state.directory.as_ref().filter(|_| is_due).cloned() else {
            return;
        };
        (state.needs_comparison, state.is_comparing) = (false, true);
        let (own, entry) = (Arc::clone(self), Arc::clone(entry));
        self.spawn(async move {
            let facts = own.gather(share, &directory, true).await;
            let mut state = entry.state.lock();
            state.is_comparing = false;
            if state.directory != Some(directory) || !state.phase.is_serving() {
                return;
            }
            match facts.while_serving(state.phase) {
                Decision::Serve(phase) => {
                    state.phase = phase;
                    state.needs_comparison |= phase != Phase::Confirmed;
                }
                Decision::Refuse(refusal) => {
                    (state.phase, state.refusal) = (Phase::Waiting, Some(refusal));
                    drop(state);
                    own.request_check(share);
                }
                // The other node has to stop.
                Decision::Contend(other) => {
                    state.needs_comparison = true;
                    let store = own.store.clone();
                    own.spawn(async move {
                        exchange::ask(&store, other, share, Question::CompareAgain).await;
                    });
                }
            }
        });
    }

    /// What the records lack of this node's decision.
    fn report(&self, share: ShareId) -> Option<VolumeCommand> {
        let (node, by) = (self.store.node(), self.incarnation);
        let mut volume = self.store.with_state(|state| state.share_volume(share));
        let recorded = volume.refusals.remove(&node);
        let entry = self.entry(share);
        let id_refusal = entry.state.lock().id_refusal.clone();
        // With this report the id may change, which only the opens in the Raft log can follow.
        let id_refusal = id_refusal.filter(|_| {
            self.store.with_state(|state| {
                let mut opens = state.opens_of_share(share).into_iter();
                !opens.any(|open| state.is_local(open))
            })
        });
        let is_upgraded = self.store.with_state(|state| state.is_upgrade_finished());
        let mut state = entry.state.lock();
        let inode = state.directory.as_ref().map(|found| found.marker_inode);
        state.has_new_inode &= inode != volume.marker_inode;
        let is_news = state.has_new_inode || volume.marker_inode.is_none();
        let marker_inode = inode.filter(|_| is_news && state.phase == Phase::Confirmed);
        // A copy stays refused across an unmount.
        let lasts = |refusal: &VolumeRefusal| {
            !state.phase.is_serving() && matches!(refusal, VolumeRefusal::OtherDirectory { .. })
        };
        let refusal = state.refusal.clone().or(id_refusal);
        let refusal = refusal.or(state.serving.refusal.clone());
        let refusal = refusal.or(state.acls.refusal.clone().filter(|_| is_upgraded));
        let refusal = refusal.or(recorded.clone().filter(lasts));
        (refusal != recorded || marker_inode.is_some()).then_some(VolumeCommand::Report {
            node,
            by,
            refusal,
            marker_inode,
        })
    }

    fn entry(&self, share: ShareId) -> Arc<Entry> {
        let mut shares = self.shares.lock();
        // Forgets removed shares whenever the table has doubled.
        if !shares.contains_key(&share) && shares.len().is_power_of_two() {
            self.store
                .with_state(|state| shares.retain(|id, _| state.share(*id).is_some()));
        }
        let new = || Entry {
            turn: tokio::sync::Mutex::default(),
            threads: Arc::new(Semaphore::new(THREADS_MAX)),
            users: Arc::default(),
            state: Mutex::default(),
        };
        Arc::clone(shares.entry(share).or_insert_with(|| Arc::new(new())))
    }

    fn request_check(&self, share: ShareId) {
        if let Some(server) = self.server.get().and_then(Weak::upgrade) {
            server.share_health.request_check_of(share);
        }
    }

    /// Runs a task until the incarnation ends.
    fn spawn(&self, task: impl Future<Output = ()> + Send + 'static) {
        let task = self.ended.clone().run_until_cancelled_owned(task);
        self.runtime.spawn(task);
    }
}
