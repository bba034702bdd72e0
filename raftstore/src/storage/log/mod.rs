//! The Raft log on disk: entries, vote, purge and commit marks, in files of its own.
//!
//! A change takes effect in memory at once, and a thread writes it. An entry's callback fires when
//! the entry is in the file, where it survives the process, or after a sync if it has to survive a
//! loss of power: the class of a record decides what its commit waits for. Only a vote makes Raft
//! wait for the disk. Knows nothing of what the entries mean.
//!
//! [`record`] says what the bytes are, [`segments`] writes files, [`scan`] reads them after a
//! start. [`memory`] is the log as Raft sees it, and [`backlog`] is the queue of the [`writer`].

pub(crate) mod backlog;
mod memory;
pub(crate) mod record;
pub(crate) mod scan;
pub(crate) mod segments;
mod writer;

use std::collections::VecDeque;
use std::fmt::Debug;
use std::io;
use std::ops::{Bound, RangeBounds};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use openraft::storage::{IOFlushed, RaftLogStorage};
use openraft::{EntryPayload, LogState, OptionalSend, RaftLogReader};
use parking_lot::Mutex;
use tokio::sync::oneshot;

use self::backlog::{Change, Encoded, Job, Waiter};
use self::memory::{Marks, Memory, Slot, TAIL_ENTRIES_MAX};
use self::record::{Kind, LogPosition};
use self::scan::{Contents, EntryPlace};
use self::writer::Writer;
use super::Database;
use super::disk_thread::DiskThread;
use crate::clock::LogClock;
use crate::codec;
use crate::error::StartError;
use crate::faults::Point;
use crate::layout;
use crate::machine::Class;
use crate::types::{Entry, LeaderId, LogId, TypeConfig, Vote};

/// Folder of the log's files in the data directory.
pub(crate) const FOLDER: &str = "log";

/// The log of one node.
#[derive(Clone)]
pub(crate) struct LogStore {
    inner: Arc<LogCore>,
}

struct LogCore {
    /// Dropped first: the database holds the claim on the directory.
    _writer: DiskThread,
    database: Arc<Database>,
    clock: Arc<LogClock>,
    memory: Arc<Mutex<Memory>>,
    /// Bytes of all entries since the directory's oldest one.
    appended: AtomicU64,
}

impl LogStore {
    /// Goes on with a log that was read. The receiver is closed when its thread has ended, which it
    /// does when the last handle is gone.
    pub(crate) fn open(
        database: Arc<Database>,
        clock: Arc<LogClock>,
        contents: Contents,
    ) -> Result<(Self, oneshot::Receiver<()>), StartError> {
        clock.observe(contents.time_ms);
        let marks = Marks::of(&contents);
        let start = |err: io::Error| database.start_error("the log", &err);
        let fresh = database.last_run().end.is_none();
        let checkpoint = marks.checkpoint().map_err(start)?;
        let segments = database
            .open_segments(&contents, fresh, &checkpoint)
            .map_err(start)?;
        database
            .begin_run()
            .map_err(|err| database.start_error("the start marker", &err))?;
        let memory = Memory::new(&contents, &segments);
        let appended = AtomicU64::new(bytes_of(memory.slots.iter()));
        let memory = Arc::new(Mutex::new(memory));
        let writer = Writer {
            segments,
            marks,
            memory: memory.clone(),
            backlog: database.backlog().clone(),
            environment: database.environment().clone(),
        };
        let (alive, ended) = oneshot::channel();
        let thread = DiskThread::start(database.environment(), "log-write", |closing| async {
            writer.run(closing).await;
            drop(alive);
        })?;
        let log = Self {
            inner: Arc::new(LogCore {
                _writer: thread,
                database: database.clone(),
                clock,
                memory,
                appended,
            }),
        };
        log.fill_tail().map_err(start)?;
        Ok((log, ended))
    }

    /// Reads and checks every entry; the newest stay in memory.
    fn fill_tail(&self) -> io::Result<()> {
        let (mut from, mut newest) = (0, VecDeque::new());
        loop {
            let places = self.inner.memory.lock().places(from, u64::MAX);
            let Some(last) = places.last() else { break };
            from = last.log_id.index + 1;
            newest.extend(self.read_disk(places)?);
            newest.drain(..newest.len().saturating_sub(TAIL_ENTRIES_MAX));
        }
        let tail = newest.into_iter().map(|entry| (entry.log_id.index, entry));
        self.inner.memory.lock().tail = tail.collect();
        Ok(())
    }

    /// Passes a named point on the way of a command.
    fn pass(&self, point: Point) -> io::Result<()> {
        self.inner.database.environment().pass(point)
    }

    /// Has a change written. A failure shows at the next change.
    fn write_later(&self, change: Change) -> io::Result<()> {
        self.inner.database.backlog().push(Job {
            change,
            needs_sync: false,
            waiter: Waiter::Nobody,
        })
    }

    async fn write_synced(&self, change: Change) -> io::Result<()> {
        self.inner.database.backlog().complete(change, true).await
    }

    /// Waits until every earlier change is on stable storage.
    pub(crate) async fn sync(&self) -> io::Result<()> {
        self.write_synced(Change::Nothing).await
    }

    /// Whether something was written that is not yet on stable storage.
    pub(crate) fn is_dirty(&self) -> bool {
        self.inner.memory.lock().is_dirty
    }

    /// Bytes of all entries that were appended, with those that a start found. Never less than
    /// before.
    pub(crate) fn appended(&self) -> u64 {
        self.inner.appended.load(Ordering::Relaxed)
    }

    /// Bytes of the entries behind an index. Looks at each of them.
    pub(crate) fn bytes_behind(&self, index: u64) -> u64 {
        bytes_of(
            self.inner
                .memory
                .lock()
                .slots
                .iter()
                .filter(|place| place.log_id.index > index),
        )
    }

    /// Makes everything stable and says where the log ends. For the last moment before a clean
    /// stop.
    pub(crate) async fn sync_for_shutdown(&self) -> io::Result<LogPosition> {
        let committed = self.inner.memory.lock().marks.committed;
        let entries = Vec::new();
        self.write_synced(Change::Append { committed, entries })
            .await?;
        Ok(self.inner.memory.lock().end)
    }

    /// The log id at an index, if the log has it or was purged up to it.
    pub(crate) fn log_id_at(&self, index: u64) -> Option<LogId> {
        let memory = self.inner.memory.lock();
        memory
            .slot(index)
            .map(|place| place.log_id)
            .or_else(|| memory.marks.purged.filter(|purged| purged.index == index))
    }

    /// Whether this log holds up to an index, which has an entry of this leader, what the leader's
    /// log holds: it does if that very entry is in it. An index alone says nothing: after a
    /// majority lost power, another entry may have been committed there. Of an entry that was
    /// purged from this log only the end is known: one of the same leader, or of a later one,
    /// stands on it.
    pub(crate) fn agrees_with(&self, leader: LeaderId, index: u64) -> bool {
        let theirs = LogId {
            leader_id: leader,
            index,
        };
        self.log_id_at(index)
            .map_or_else(|| self.bounds().1 >= Some(theirs), |own| own == theirs)
    }

    /// The log ids of the last entry and of the last purged one.
    pub(crate) fn bounds(&self) -> (Option<LogId>, Option<LogId>) {
        let memory = self.inner.memory.lock();
        (memory.marks.last, memory.marks.purged)
    }

    async fn read_range(&self, mut from: u64, to_exclusive: u64) -> io::Result<Vec<Entry>> {
        let mut entries: Vec<Entry> = Vec::new();
        loop {
            let places = {
                let memory = self.inner.memory.lock();
                // A purge or a truncation during a read must not leave a gap in the result.
                if let Some(Entry { log_id, .. }) = entries.last()
                    && memory.slot(log_id.index).map(|slot| slot.log_id) != Some(*log_id)
                {
                    return Ok(entries);
                }
                let places = memory.places(from, to_exclusive);
                if places.is_empty() {
                    let newest = memory.tail.range(from..to_exclusive.max(from));
                    entries.extend(newest.map(|(_, entry)| entry.clone()));
                    return Ok(entries);
                }
                places
            };
            let (log, environment) = (self.clone(), self.inner.database.environment());
            let read = environment.block(move || log.read_disk(places)).await?;
            let Some(last) = read.last() else {
                return Ok(entries);
            };
            from = last.log_id.index + 1;
            entries.extend(read);
        }
    }

    /// Reads consecutive entries of one file. Blocks.
    fn read_disk(&self, places: Vec<EntryPlace>) -> io::Result<Vec<Entry>> {
        let database = &self.inner.database;
        let (Some(first), Some(last)) = (places.first().copied(), places.last().copied()) else {
            return Ok(Vec::new());
        };
        let segment = first.at.segment();
        let Some(file) = self.inner.memory.lock().files.get(&segment).cloned() else {
            return Ok(Vec::new());
        };
        let end = u64::from(last.at.offset()) + record::padded(last.bytes as usize) as u64;
        let mut bytes =
            vec![0; usize::try_from(end - u64::from(first.at.offset())).map_err(io::Error::other)?];
        file.read_exact_at(&mut bytes, u64::from(first.at.offset()))?;
        let mut entries = Vec::with_capacity(places.len());
        for place in places {
            let start =
                usize::try_from(place.at.offset() - first.at.offset()).map_err(io::Error::other)?;
            let name = || {
                format!(
                    "log entry {} at byte {} of {}",
                    place.log_id.index,
                    place.at.offset(),
                    scan::file_name(place.at.segment())
                )
            };
            let read = bytes
                .get(start..)
                .and_then(|rest| record::read(rest, place.at))
                .filter(|record| record.kind == Kind::Entry);
            let Some(record) = read else {
                // It may have been purged since, and its file be in use again.
                if self.inner.memory.lock().slot(place.log_id.index).is_none() {
                    return Ok(entries);
                }
                return Err(database.damaged(&name(), &"checksum mismatch"));
            };
            let (_, _, envelope) = record::split_entry(record.payload)
                .ok_or_else(|| database.damaged(&name(), &"it is truncated"))?;
            let entry: Entry = layout::decode(codec::Kind::Entry, envelope)
                .map_err(|err| database.damaged(&name(), &err))?;
            if entry.log_id != place.log_id {
                return Err(database.damaged(
                    &name(),
                    &format!("it is labelled as entry {}", entry.log_id),
                ));
            }
            entries.push(entry);
        }
        Ok(entries)
    }
}

fn bytes_of<'a>(slots: impl Iterator<Item = &'a Slot>) -> u64 {
    slots.map(|slot| u64::from(slot.bytes)).sum()
}

fn encoded<T: layout::Layout>(kind: codec::Kind, value: &T) -> io::Result<Vec<u8>> {
    layout::encode(kind, value).map_err(io::Error::other)
}

/// Whether the commit of an entry waits for the disks of a majority.
pub(crate) fn must_be_stable(entry: &Entry) -> bool {
    match &entry.payload {
        EntryPayload::Normal(command) => command.class == Class::Persistent,
        EntryPayload::Blank | EntryPayload::Membership(_) => true,
    }
}

fn time_ms(entry: &Entry) -> u64 {
    match &entry.payload {
        EntryPayload::Normal(command) => command.time_ms,
        EntryPayload::Blank | EntryPayload::Membership(_) => 0,
    }
}

impl RaftLogReader<TypeConfig> for LogStore {
    async fn try_get_log_entries<RB: RangeBounds<u64> + Clone + Debug + OptionalSend>(
        &mut self,
        range: RB,
    ) -> Result<Vec<Entry>, io::Error> {
        let from = match range.start_bound() {
            Bound::Included(&index) => index,
            Bound::Excluded(&index) => index.saturating_add(1),
            Bound::Unbounded => 0,
        };
        let to = match range.end_bound() {
            Bound::Included(&index) => index.saturating_add(1),
            Bound::Excluded(&index) => index,
            Bound::Unbounded => u64::MAX,
        };
        self.read_range(from, to).await
    }

    async fn read_vote(&mut self) -> Result<Option<Vote>, io::Error> {
        Ok(self.inner.memory.lock().marks.vote)
    }
}

impl RaftLogStorage<TypeConfig> for LogStore {
    type LogReader = Self;

    async fn get_log_state(&mut self) -> Result<LogState<TypeConfig>, io::Error> {
        let memory = self.inner.memory.lock();
        Ok(LogState {
            last_purged_log_id: memory.marks.purged,
            last_log_id: memory.marks.last,
        })
    }

    async fn get_log_reader(&mut self) -> Self {
        self.clone()
    }

    async fn save_vote(&mut self, vote: &Vote) -> Result<(), io::Error> {
        self.pass(Point::VoteBeforeSave)?;
        self.inner.memory.lock().marks.vote = Some(*vote);
        self.write_synced(Change::Vote(*vote)).await?;
        self.pass(Point::VoteAfterSave)
    }

    async fn save_committed(&mut self, committed: Option<LogId>) -> Result<(), io::Error> {
        // Written with the next entries: a commit mark only saves work at the next start.
        self.inner.memory.lock().marks.committed = committed;
        Ok(())
    }

    async fn read_committed(&mut self) -> Result<Option<LogId>, io::Error> {
        Ok(self.inner.memory.lock().marks.committed)
    }

    async fn append<I>(
        &mut self,
        entries: I,
        callback: IOFlushed<TypeConfig>,
    ) -> Result<(), io::Error>
    where
        I: IntoIterator<Item = Entry> + OptionalSend,
        I::IntoIter: OptionalSend,
    {
        let inner = &self.inner;
        let (mut needs_sync, mut led_here, mut unwritten) = (false, false, Vec::new());
        let mut memory = inner.memory.lock();
        for entry in entries {
            let (log_id, time_ms) = (entry.log_id, time_ms(&entry));
            let record = Encoded {
                log_id,
                head: record::entry_head(log_id, time_ms),
                envelope: encoded(codec::Kind::Entry, &entry)?,
            };
            let bytes = u32::try_from(record.bytes()).map_err(io::Error::other)?;
            inner
                .appended
                .fetch_add(u64::from(bytes), Ordering::Relaxed);
            needs_sync |= must_be_stable(&entry);
            led_here |= log_id.leader_id.node_id == inner.database.node_id();
            inner.clock.observe(time_ms);
            memory.append(entry, bytes);
            unwritten.push(record);
        }
        let job = Job {
            change: Change::Append {
                committed: memory.marks.committed,
                entries: unwritten,
            },
            needs_sync,
            waiter: Waiter::Raft(callback),
        };
        drop(memory);
        if led_here && !inner.database.environment().simulated {
            inner.database.backlog().push_deferred(job)
        } else {
            inner.database.backlog().push(job)
        }
    }

    async fn truncate_after(&mut self, last_log_id: Option<LogId>) -> Result<(), io::Error> {
        self.pass(Point::LogTruncate)?;
        self.inner.memory.lock().truncate_after(last_log_id);
        self.write_later(Change::TruncateAfter(last_log_id))
    }

    async fn purge(&mut self, log_id: LogId) -> Result<(), io::Error> {
        self.pass(Point::LogPurge)?;
        self.inner.memory.lock().purge(log_id);
        self.write_later(Change::Purge(log_id))
    }
}
