//! The machine's state: applied entries, changed keys, snapshots.
//!
//! Tells waiting proposals of this node what became of them, and hands what changed to [`behind`],
//! together with the applied index. It is written unsynced: after a crash the log brings back what
//! is missing.

mod loading;
mod progress;

pub(crate) use self::loading::{Fit, explained, fit, panic_text};
pub(crate) use self::progress::Progress;
use std::collections::BTreeMap;
use std::io;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;
use std::time::Duration;

use futures::{Stream, StreamExt};
use openraft::storage::{EntryResponder, RaftStateMachine};
use openraft::{EntryPayload, OptionalSend, RaftSnapshotBuilder};
use parking_lot::Mutex;
use tokio::sync::{OwnedRwLockReadGuard, RwLock, watch};

use self::loading::{LoadError, fill, load, name_of, resume_installation};
use super::completeness::Part;
use super::leaderships::Leaderships;
use super::log::scan::Contents;
use super::records::{Batch, Table};
use super::room::is_lack_of_room;
use super::snapshot::{self, Head, SnapshotFile, SnapshotWriter};
use super::write_behind::{Paused, WriteBehind};
use super::{Database, key};
use crate::clock::LogClock;
use crate::codec::{self, Kind};
use crate::error::StartError;
use crate::faults::Point;
use crate::machine::{Applied, Machine};
use crate::store::pending_proposals::PendingProposals;
use crate::types::{LeaderId, LogId, Snapshot, SnapshotMeta, StoredMembership, TypeConfig};

/// Keys and values that are read at once while the machine takes those before them, and how many
/// such chunks wait at most.
const READ_AHEAD_ENTRIES: usize = 1024;
const READ_AHEAD_CHUNKS: usize = 8;
/// Entries applied before the machine's changes are written.
const BATCH_ENTRIES_MAX: usize = 256;
/// Longest wait for the free disk space before a snapshot. No entry is applied meanwhile.
const ROOM_CHECK_MAX: Duration = Duration::from_millis(50);

/// What others see of the progress.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct AppliedMark {
    pub(crate) log_id: Option<LogId>,
    pub(crate) time_ms: u64,
}

impl AppliedMark {
    pub(crate) fn index(&self) -> u64 {
        self.log_id.map_or(0, |log_id| log_id.index)
    }
}

/// The state of one node.
#[derive(Clone)]
pub(crate) struct StateStore {
    inner: Arc<StateCore>,
}

struct StateCore {
    database: Arc<Database>,
    machine: Arc<dyn Machine>,
    clock: Arc<LogClock>,
    pending_proposals: Arc<PendingProposals>,
    progress: Mutex<Progress>,
    leaderships: Mutex<Leaderships>,
    applied: watch::Sender<AppliedMark>,
    current: Mutex<Option<(SnapshotFile, SnapshotMeta)>>,
    /// Snapshots that were put off because they do not fit on the disk.
    postponed: watch::Sender<u64>,
    behind: WriteBehind,
    /// Held while a batch is applied and queued: callers see it as applied before it is queued.
    applying: tokio::sync::Mutex<()>,
    /// An installation waits for the builders, whose older snapshots would replace its own.
    building: Arc<RwLock<()>>,
}

impl StateStore {
    /// What the entries are applied to.
    pub(crate) fn machine(&self) -> &dyn Machine {
        self.inner.machine.as_ref()
    }

    /// Reads the state into the machine. An installation of a snapshot that was cut short is done
    /// again first. A state that a loss of power left ahead of the log, or behind a purged one, is
    /// made anew from the snapshot. One that is ahead without that is the witness of a log that is
    /// gone: the node does not start.
    pub(crate) fn open(
        database: Arc<Database>,
        machine: Arc<dyn Machine>,
        clock: Arc<LogClock>,
        pending_proposals: Arc<PendingProposals>,
        log: &Contents,
    ) -> Result<Self, StartError> {
        let start = |err: io::Error| database.start_error("the state", &err);
        database.check_state_cluster().map_err(start)?;
        resume_installation(&database).map_err(start)?;
        let mut progress: Progress = database
            .read_start(Kind::Applied, key::APPLIED, "the applied mark")?
            .unwrap_or_default();
        let snapshot = snapshot::newest(&database).map_err(start)?;
        let fit = fit(
            progress.log_id,
            snapshot.as_ref().map(|(_, head)| head.meta.last_log_id),
            log,
        );
        if fit == Fit::Ahead && database.last_run().pages_kept {
            return Err(database.incomplete(&[Part::LogEnd]));
        }
        if fit != Fit::GoesOn {
            tracing::warn!(?fit, applied = ?progress.log_id, log = ?log.last(), "the state database is rebuilt from the Raft snapshot and the Raft log");
            progress = match &snapshot {
                Some((file, head)) => {
                    if head.meta.last_log_id <= log.last() {
                        explained(head.meta.last_log_id, log).map_err(|because| {
                            start(database.damaged(
                                "the state",
                                &format!("{because}, and so is the snapshot"),
                            ))
                        })?;
                    }
                    fill(&database, &file.path).map_err(start)?
                }
                None if log.purged.is_none() => {
                    database.clear_state().map_err(start)?;
                    Progress::default()
                }
                None => {
                    let because = "it does not match the Raft log, and there is no Raft snapshot \
                         to rebuild it from";
                    return Err(start(io::Error::new(io::ErrorKind::InvalidData, because)));
                }
            };
        }
        let leaderships = database
            .read_start(Kind::Leaderships, key::LEADERSHIPS, "the leaderships")?
            .unwrap_or_default();
        clock.observe(progress.time_ms);
        load(&database, machine.as_ref()).map_err(|err| match err {
            LoadError::Damaged(err) => start(err),
            LoadError::Refused(because) => StartError::Load(because),
        })?;
        machine.applied(progress.log_id.map_or(0, |log_id| log_id.index));
        let current = snapshot.map(|(file, head)| (file, head.meta));
        let (applied, _) = watch::channel(AppliedMark {
            log_id: progress.log_id,
            time_ms: progress.time_ms,
        });
        let behind = WriteBehind::start(database.clone())?;
        let (progress, leaderships, current) = (
            Mutex::new(progress),
            Mutex::new(leaderships),
            Mutex::new(current),
        );
        let inner = StateCore {
            database,
            machine,
            clock,
            pending_proposals,
            progress,
            leaderships,
            applied,
            current,
            postponed: watch::Sender::new(0),
            applying: tokio::sync::Mutex::default(),
            building: Arc::default(),
            behind,
        };
        Ok(Self {
            inner: Arc::new(inner),
        })
    }

    pub(crate) fn watch_applied(&self) -> watch::Receiver<AppliedMark> {
        self.inner.applied.subscribe()
    }

    /// The members as of the last applied entry.
    pub(crate) fn members(&self) -> BTreeMap<u64, String> {
        self.inner.progress.lock().members()
    }

    /// The last applied entry that a majority had on its disks.
    pub(crate) fn stable(&self) -> Option<LogId> {
        self.inner.progress.lock().stable
    }

    /// The leader that wrote an applied entry; `None` when that was too long ago.
    pub(crate) fn leader_at(&self, index: u64) -> Option<LeaderId> {
        self.inner.leaderships.lock().leader_at(index)
    }

    pub(crate) fn database(&self) -> &Arc<Database> {
        &self.inner.database
    }

    /// Follows how many snapshots were put off because they do not fit on the disk.
    pub(crate) fn watch_postponed(&self) -> watch::Receiver<u64> {
        self.inner.postponed.subscribe()
    }

    /// Bytes of the newest snapshot; nought without one.
    pub(crate) fn snapshot_bytes(&self) -> u64 {
        self.inner
            .current
            .lock()
            .as_ref()
            .map_or(0, |(file, _)| file.bytes)
    }

    /// Whether the newest snapshot has turned out to be corrupt or unreadable.
    pub(crate) fn is_snapshot_unusable(&self) -> bool {
        let current = self.inner.current.lock();
        current.as_ref().is_some_and(|(file, _)| file.is_unusable())
    }

    /// Whether applying will soon have to wait for the database.
    pub(crate) fn is_far_ahead_of_database(&self) -> bool {
        self.inner.behind.is_half_full()
    }

    /// Waits until the database holds everything that was applied before the call.
    ///
    /// # Errors
    /// The disk.
    pub(crate) async fn wait_written(&self) -> io::Result<()> {
        drop(self.inner.applying.lock().await);
        self.inner.behind.wait_written().await
    }
}

impl StateCore {
    /// Applies a batch of entries, notifies the waiting callers, and returns the changes to write.
    fn apply_batch(&self, entries: Vec<EntryResponder<TypeConfig>>) -> io::Result<Batch> {
        self.database.environment().pass(Point::ApplyBefore)?;
        let mut progress = self.progress.lock().clone();
        let (mut outcomes, mut responders, mut has_new_leader) = (Vec::new(), Vec::new(), false);
        for (entry, responder) in entries {
            has_new_leader |= self.leaderships.lock().note(entry.log_id);
            let outcome = progress.apply(&entry, self.machine.as_ref());
            if let EntryPayload::Normal(command) = &entry.payload
                && self.pending_proposals.waits(command.operation)
            {
                let applied = Applied {
                    index: entry.log_id.index,
                    leader: entry.log_id.leader_id.into(),
                    outcome,
                };
                outcomes.push((command.operation, applied));
            }
            responders.extend(responder);
        }
        let mut batch = Batch::default();
        for (key, value) in self.machine.take_changes() {
            match value {
                Some(value) => batch.put(Table::State, key, codec::wrap(Kind::Value, &value)),
                None => batch.delete(Table::State, key),
            }
        }
        let mark = codec::encode(Kind::Applied, &progress).map_err(io::Error::other)?;
        batch.put(Table::Meta, key::APPLIED, mark);
        if has_new_leader {
            let leaderships = codec::encode(Kind::Leaderships, &*self.leaderships.lock())
                .map_err(io::Error::other)?;
            batch.put(Table::Meta, key::LEADERSHIPS, leaderships);
        }
        self.clock.observe(progress.time_ms);
        let applied = AppliedMark {
            log_id: progress.log_id,
            time_ms: progress.time_ms,
        };
        *self.progress.lock() = progress;
        self.machine.applied(applied.index());
        // PendingProposals first: a reader that sees the new mark may conclude from it that an
        // operation was not applied.
        for (operation, outcome) in outcomes {
            self.pending_proposals.resolve(operation, outcome);
        }
        self.applied.send_replace(applied);
        for responder in responders {
            responder.send(());
        }
        Ok(batch)
    }

    fn postpone(&self, err: &io::Error) {
        self.database.room().warn(err);
        self.postponed.send_modify(|times| *times += 1);
    }

    /// What there is instead of a snapshot that does not fit: the last one, or one of nothing. It
    /// tells Raft nothing new.
    fn go_on_without(&self, err: &io::Error) -> Snapshot<SnapshotFile> {
        self.postpone(err);
        let (snapshot, meta) = self.current.lock().clone().unwrap_or_default();
        Snapshot { meta, snapshot }
    }

    fn install(&self, meta: &SnapshotMeta, file: &SnapshotFile) -> io::Result<()> {
        // Checked when it was received or read at the start, and again while it fills the state.
        let (_, head) = snapshot::SnapshotReader::open(self.database.disk(), &file.path)?;
        let file = snapshot::adopt(&self.database, file, meta)?;
        let name = file
            .path
            .file_name()
            .map(|name| name.to_string_lossy().into_owned())
            .unwrap_or_default();
        let mut batch = Batch::default();
        batch.put(
            Table::Meta,
            key::INSTALLING,
            codec::encode(Kind::Installing, &name).map_err(io::Error::other)?,
        );
        self.database.write(batch, true)?;
        self.database.environment().pass(Point::SnapshotInstall)?;
        let progress = fill(&self.database, &file.path)?;
        load(&self.database, self.machine.as_ref()).map_err(|err| match err {
            LoadError::Damaged(err) => err,
            LoadError::Refused(because) => {
                self.database.damaged("the installed snapshot", &because)
            }
        })?;
        snapshot::remove_others(&self.database, &file.path);
        *self.current.lock() = Some((file, meta.clone()));
        self.clock.observe(progress.time_ms);
        let applied = AppliedMark {
            log_id: progress.log_id,
            time_ms: progress.time_ms,
        };
        *self.progress.lock() = progress;
        *self.leaderships.lock() = head.leaderships;
        self.machine.applied(applied.index());
        // Their outcomes may lie in the entries that the snapshot replaced.
        self.pending_proposals.lose_all();
        self.applied.send_replace(applied);
        Ok(())
    }
}

/// Writes one snapshot.
pub(crate) struct Builder {
    inner: Arc<StateCore>,
    /// If it does not fit on the disk, the node goes on without it.
    can_wait: bool,
    building: Option<OwnedRwLockReadGuard<()>>,
    written: tokio::task::JoinHandle<io::Result<(SnapshotFile, SnapshotMeta)>>,
}

impl RaftSnapshotBuilder<TypeConfig> for Builder {
    type SnapshotData = SnapshotFile;

    async fn build_snapshot(&mut self) -> Result<Snapshot<SnapshotFile>, io::Error> {
        let _building = self.building.take();
        let written = (&mut self.written).await.map_err(io::Error::other)?;
        let (file, meta) = match written {
            Err(err) if self.can_wait && is_lack_of_room(&err) => {
                return Ok(self.inner.go_on_without(&err));
            }
            written => written?,
        };
        metrics::counter!("holdfast_snapshots_total", "kind" => "made").increment(1);
        self.inner.database.room().is_back();
        *self.inner.current.lock() = Some((file.clone(), meta.clone()));
        // To give the room of a large file back takes the file system a while, and this thread has
        // others to serve.
        let (database, keep) = (self.inner.database.clone(), file.path.clone());
        self.inner
            .database
            .environment()
            .block(move || snapshot::remove_others(&database, &keep))
            .await;
        Ok(Snapshot {
            meta,
            snapshot: file,
        })
    }
}

/// Writes a snapshot of what the database holds now.
fn write_snapshot(
    inner: &StateCore,
    head: &Head,
    paused: Paused,
) -> io::Result<(SnapshotFile, SnapshotMeta)> {
    let database = &inner.database;
    // An iterator sees the database as it was when it was made.
    let entries = database.scan(Table::State);
    drop(paused);
    database.environment().pass(Point::SnapshotBuild)?;
    let mut writer = SnapshotWriter::create(database, head)?;
    for item in entries {
        let (key, value) = item?;
        let value = codec::unwrap(Kind::Value, &value)
            .map_err(|err| database.damaged(&name_of(&key), &err))?;
        writer.put(&key, value)?;
    }
    Ok((writer.finish()?, head.meta.clone()))
}

impl RaftStateMachine<TypeConfig> for StateStore {
    type SnapshotData = SnapshotFile;
    type SnapshotBuilder = Builder;

    async fn applied_state(&mut self) -> Result<(Option<LogId>, StoredMembership), io::Error> {
        let progress = self.inner.progress.lock();
        Ok((progress.log_id, progress.membership.clone()))
    }

    async fn apply<Strm>(&mut self, entries: Strm) -> Result<(), io::Error>
    where
        Strm: Stream<Item = Result<EntryResponder<TypeConfig>, io::Error>> + Unpin + OptionalSend,
    {
        let mut batches = entries.ready_chunks(BATCH_ENTRIES_MAX);
        while let Some(batch) = batches.next().await {
            let batch = batch.into_iter().collect::<Result<_, _>>()?;
            let environment = self.inner.database.environment();
            environment.reach(Point::ApplyWait).await;
            let _applying = tokio::task::unconstrained(self.inner.applying.lock()).await;
            // A panic would end this task alone and leave a node that leads and applies nothing: it
            // must stop the node.
            match catch_unwind(AssertUnwindSafe(|| self.inner.apply_batch(batch))) {
                Ok(applied) => self.inner.behind.write(applied?).await?,
                Err(panic) => {
                    return Err(io::Error::other(format!(
                        "the state machine panicked: {}",
                        panic_text(panic.as_ref())
                    )));
                }
            }
        }
        Ok(())
    }

    /// Looks first whether there is room for another one as long as the last, unless Raft cannot
    /// go on without it.
    async fn try_create_snapshot_builder(&mut self, force: bool) -> Option<Builder> {
        if !force {
            let (room, bytes) = (self.inner.database.room().clone(), self.snapshot_bytes());
            let environment = self.inner.database.environment().clone();
            let checked = environment.block(move || room.check(bytes, bytes));
            // The space is checked again while the snapshot is written.
            if let Ok(Err(err)) = tokio::time::timeout(ROOM_CHECK_MAX, checked).await {
                self.inner.postpone(&err);
                return None;
            }
        }
        let mut builder = self.get_snapshot_builder().await;
        builder.can_wait = !force;
        Some(builder)
    }

    async fn get_snapshot_builder(&mut self) -> Builder {
        let inner = self.inner.clone();
        let head = {
            let progress = inner.progress.lock();
            Head {
                meta: SnapshotMeta {
                    last_log_id: progress.log_id,
                    last_membership: progress.membership.clone(),
                },
                time_ms: progress.time_ms,
                stable: progress.stable,
                leaderships: inner.leaderships.lock().clone(),
            }
        };
        let building = Some(inner.building.clone().read_owned().await);
        // Entries are applied meanwhile, and reach the database after the view is taken.
        let paused = inner.behind.pause();
        let (worker, environment) = (inner.clone(), inner.database.environment().clone());
        let written = tokio::spawn(async move {
            let paused = paused.await?;
            environment
                .block(move || write_snapshot(&worker, &head, paused))
                .await
        });
        Builder {
            inner,
            can_wait: false,
            building,
            written,
        }
    }

    async fn install_snapshot(
        &mut self,
        meta: &SnapshotMeta,
        snapshot: SnapshotFile,
    ) -> Result<(), io::Error> {
        metrics::counter!("holdfast_snapshots_total", "kind" => "received").increment(1);
        let (inner, meta) = (self.inner.clone(), meta.clone());
        let _no_builders = self.inner.building.write().await;
        inner.behind.wait_written().await?;
        let environment = inner.database.environment().clone();
        environment
            .block(move || inner.install(&meta, &snapshot))
            .await
    }

    async fn get_current_snapshot(&mut self) -> Result<Option<Snapshot<SnapshotFile>>, io::Error> {
        Ok(self
            .inner
            .current
            .lock()
            .clone()
            .map(|(snapshot, meta)| Snapshot { meta, snapshot }))
    }
}

/// A progress as it stands in the database, for tests of the directory.
#[cfg(test)]
pub(crate) fn tests_progress(log_id: LogId) -> Progress {
    Progress {
        log_id: Some(log_id),
        ..Progress::default()
    }
}

/// What a snapshot up to here says of itself, for tests of the directory.
#[cfg(test)]
pub(crate) fn tests_meta(log_id: LogId) -> SnapshotMeta {
    SnapshotMeta {
        last_log_id: Some(log_id),
        ..SnapshotMeta::default()
    }
}
