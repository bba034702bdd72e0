//! What this node decides by itself: who opens files that are delegated to it and open nowhere else
//! (`persistence_model::Delegation`). The log gets such an open when it has lasted a while, when
//! another command is about to meet it, and when another node wants the file.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use parking_lot::Mutex;
use persistence_model::{
    Command, FileKey, Grip, LocalRecords, OpenId, OpenRequest, Outcome, State,
};
use tokio::sync::Notify;
use tokio::time::Instant;

use super::propose::Proposer;
use crate::error::StoreError;
use crate::replica::log_entry::Entry;

/// Files whose opens go into one entry.
const FILES_AT_ONCE: usize = 16;
/// One try to bring them, and the pause before the next one.
const BRING_TRY: Duration = Duration::from_secs(5);
const BRING_PAUSE: Duration = Duration::from_millis(50);
/// Files whose opens are counted.
const SEEN_MAX: usize = 4096;

/// What becomes of the locks that only this node knows when its opens come into the records.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Locks {
    /// They stay here.
    Stay,
    /// They come, too.
    Too,
}

/// The bookkeeping of it.
#[derive(Default)]
pub(crate) struct LocalDecisions {
    books: Mutex<Books>,
    /// Local opens are brought one batch after the other.
    turn: Arc<tokio::sync::Mutex<()>>,
    /// There may be something for [`super::delegations::run`].
    pub(super) wake: Notify,
    opened: AtomicU64,
}

#[derive(Default)]
struct Books {
    /// Files about which commands of this node are on their way.
    in_log: BTreeMap<FileKey, u32>,
    /// Files whose opens are on their way into the records: they stay as they are.
    frozen: BTreeSet<FileKey>,
    /// Delegations that are used no longer, since when.
    yielded: BTreeMap<Grip, Instant>,
    /// How often the log has opened a file here.
    seen: BTreeMap<FileKey, u32>,
}

impl Books {
    /// Whether the log is about to hear of a file.
    fn is_busy(&self, file: &FileKey) -> bool {
        self.in_log.contains_key(file) || self.frozen.contains(file)
    }
}

/// A command about some files is on its way.
pub(super) struct InLog<'a> {
    local: &'a LocalDecisions,
    files: Vec<FileKey>,
}

impl InLog<'_> {
    /// Whether the command will be applied is unknown: the files are the log's from now on.
    pub(super) fn stays(&mut self) {
        self.files.clear();
    }
}

impl Drop for InLog<'_> {
    fn drop(&mut self) {
        let mut books = self.local.books.lock();
        for file in &self.files {
            if let Some(count) = books.in_log.get_mut(file) {
                *count -= 1;
                if *count == 0 {
                    books.in_log.remove(file);
                }
            }
        }
    }
}

impl LocalDecisions {
    /// Nothing is decided locally about these files before the result is dropped.
    pub(super) fn enter_log(&self, files: Vec<FileKey>) -> InLog<'_> {
        let mut books = self.books.lock();
        for file in &files {
            *books.in_log.entry(*file).or_default() += 1;
        }
        InLog { local: self, files }
    }

    /// How many opens the log did not decide.
    pub(crate) fn opened(&self) -> u64 {
        self.opened.load(Ordering::Relaxed)
    }

    /// Takes note of a file that the log has opened here; tells whether it has done so before.
    pub(super) fn saw(&self, file: FileKey) -> bool {
        let mut books = self.books.lock();
        if books.seen.len() >= SEEN_MAX {
            books.seen.clear();
        }
        let times = books.seen.entry(file.unnamed()).or_default();
        *times += 1;
        *times > 1
    }

    /// Takes the files that the log has opened here more than once.
    pub(super) fn take_wanted(&self) -> Vec<FileKey> {
        let mut books = self.books.lock();
        let wanted = books.seen.iter().filter(|(_, times)| **times > 1);
        let wanted: Vec<FileKey> = wanted.map(|(file, _)| *file).collect();
        for file in &wanted {
            books.seen.remove(file);
        }
        wanted
    }

    /// Uses these delegations no longer.
    pub(super) fn give_up(&self, grips: &[Grip]) {
        let now = Instant::now();
        let mut books = self.books.lock();
        books.yielded.extend(grips.iter().map(|grip| (*grip, now)));
    }

    /// The delegations that were given up and are in force all the same; tells of each since when.
    pub(super) fn given_up(
        &self,
        node: &crate::replica::local_node::LocalNode,
    ) -> Vec<(Grip, Instant)> {
        let mut books = self.books.lock();
        if !books.yielded.is_empty() {
            node.with_state(|state| books.yielded.retain(|grip, _| state.is_in_force(*grip)));
        }
        books
            .yielded
            .iter()
            .map(|(grip, at)| (*grip, *at))
            .collect()
    }
}

impl Proposer {
    /// Decides a command without the log, if it may.
    pub(super) async fn answer_here(
        &self,
        command: &Command,
        deadline: Instant,
    ) -> Result<Option<Outcome>, StoreError> {
        let open = match command {
            Command::OpenFile(request) => return Ok(self.open_here(request)),
            Command::ReserveOpen(_) | Command::ConfirmOpen { .. } | Command::AbortOpen { .. } => {
                return Ok(self.create_here(command));
            }
            Command::Lock { open, .. } | Command::Unlock { open, .. } => {
                return Ok(self.lock_here(command, *open));
            }
            Command::RenameIntent { .. }
            | Command::RenameDone { .. }
            | Command::SetDeletePending { .. } => return Ok(self.name_here(command)),
            // What it deletes is for the log, unless it is gone already.
            Command::CloseOpen { open, .. } if self.deletes(*open) => return Ok(None),
            Command::CloseOpen { open, .. } | Command::EndReplay { open, .. } => *open,
            _ => return Ok(None),
        };
        while self.node.with_state(|state| state.is_local(open)) {
            self.drain_released_opens(command, deadline).await?;
            if let Some(outcome) = self.answer_about(command, open) {
                return Ok(Some(outcome));
            }
            // Marked since: by a request beside this one.
            if matches!(command, Command::CloseOpen { .. }) && self.deletes(open) {
                break;
            }
            // It is on its way into the records, and will be there in a moment.
            let turn = tokio::time::timeout_at(deadline, self.local.turn.lock());
            turn.await.map(drop).map_err(|_| StoreError::NoLeader)?;
        }
        Ok(None)
    }

    fn deletes(&self, open: OpenId) -> bool {
        self.node.with_state(|state| state.deletes_at_close(open))
    }

    /// The file of a local open that was to delete it is gone. False: the log has the open.
    pub(crate) fn note_removed(&self, open: OpenId) -> bool {
        let books = self.local.books.lock();
        let replica = &self.node.replica;
        let now = replica.log_time();
        replica.decide(|state| {
            let file = state.open(open).and_then(|open| open.file);
            file.is_some_and(|file| !books.frozen.contains(&file)) && state.removed_here(now, open)
        })
    }

    fn open_here(&self, request: &OpenRequest) -> Option<Outcome> {
        let file = request.file?;
        let replica = &self.node.replica;
        let books = self.local.books.lock();
        if books.is_busy(&file) {
            return None;
        }
        let is_settled = replica.is_settled(file);
        let now = replica.log_time();
        let (outcome, is_first) = replica.decide(|state| {
            let (is_first, is_new) = (!state.has_local_opens(), state.file(&file).is_none());
            let may = |grip| !books.yielded.contains_key(&grip) && (is_settled || !is_new);
            (state.open_here(now, request, may), is_first)
        });
        drop(books);
        if outcome.is_some() {
            self.local.opened.fetch_add(1, Ordering::Relaxed);
            if is_first {
                self.local.wake.notify_one();
            }
        }
        outcome
    }

    fn create_here(&self, command: &Command) -> Option<Outcome> {
        let books = self.local.books.lock();
        let replica = &self.node.replica;
        let met = self.node.with_state(|state| state.files_met_by(command));
        if (met.iter()).any(|file| books.is_busy(file) || !replica.is_settled(*file)) {
            return None;
        }
        let now = replica.log_time();
        let (outcome, is_first) = replica.decide(|state| {
            let is_first = !state.has_local_opens();
            let may = |grip| !books.yielded.contains_key(&grip);
            Some((state.create_here(now, command, may)?, is_first))
        })?;
        drop(books);
        if matches!(outcome, Outcome::Opened(_)) {
            self.local.opened.fetch_add(1, Ordering::Relaxed);
        }
        if is_first {
            self.local.wake.notify_one();
        }
        Some(outcome)
    }

    fn name_here(&self, command: &Command) -> Option<Outcome> {
        let books = self.local.books.lock();
        let replica = &self.node.replica;
        let is_busy = |file: &FileKey| books.is_busy(file);
        let now = replica.log_time();
        replica.decide(|state| {
            if !state.has_local_opens() || state.files_met_by(command).iter().any(is_busy) {
                return None;
            }
            state.name_here(now, command, |grip| !books.yielded.contains_key(&grip))
        })
    }

    fn lock_here(&self, command: &Command, open: OpenId) -> Option<Outcome> {
        let books = self.local.books.lock();
        let replica = &self.node.replica;
        let now = replica.log_time();
        let (outcome, file, is_first) = replica.decide(|state| {
            let file = state.open(open)?.file?.unnamed();
            let is_first = !state.has_local_records();
            if books.is_busy(&file) {
                return None;
            }
            let may = |grip| !books.yielded.contains_key(&grip);
            Some((state.lock_here(now, command, may)?, file, is_first))
        })?;
        if let (Outcome::LockGranted, false, Command::Lock { elements, by, .. }) =
            (&outcome, replica.is_settled(file), command)
        {
            // I/O admitted without the lock is still in flight: the log knows how to wait for that.
            let ranges = elements.iter().map(|lock| (lock.offset, lock.length));
            let unlock = Command::Unlock {
                open,
                ranges: ranges.collect(),
                sequence: None,
                by: *by,
            };
            replica.decide(|state| state.lock_here(now, &unlock, |_| false));
            return None;
        }
        if is_first {
            self.local.wake.notify_one();
        }
        Some(outcome)
    }

    /// None: it is no local open any more, or about to be none.
    fn answer_about(&self, command: &Command, open: OpenId) -> Option<Outcome> {
        let books = self.local.books.lock();
        let replica = &self.node.replica;
        let now = replica.log_time();
        replica.decide(|state| {
            let file = state.open(open)?.file?;
            if books.frozen.contains(&file) {
                return None;
            }
            state.answer_here(now, command)
        })
    }

    /// Takes the local opens of some files into the records, and their local locks if they are
    /// asked for. Work in progress goes on after the caller's timeout.
    pub(super) async fn bring(
        self: &Arc<Self>,
        with: Locks,
        which: impl Fn(&State) -> Vec<FileKey>,
        deadline: Instant,
    ) -> Result<(), StoreError> {
        let is_used = |state: &State, file: &FileKey| {
            state.is_open_here(*file) || (with == Locks::Too && state.is_locked_here(*file))
        };
        let is_there = |state: &State| {
            state.has_local_records() && which(state).iter().any(|file| is_used(state, file))
        };
        if !self.node.with_state(is_there) {
            return Ok(());
        }
        let turn = self.local.turn.clone().lock_owned();
        let turn = tokio::time::timeout_at(deadline, turn)
            .await
            .map_err(|_| StoreError::NoLeader)?;
        let (records, locks, files) = {
            let mut books = self.local.books.lock();
            self.node.with_state(|state| {
                let mut files = which(state);
                files.retain(|file| is_used(state, file));
                // One with opens and locks may be named for both; the log refuses doubled opens.
                files.sort_unstable();
                files.dedup();
                books.frozen = files.iter().copied().collect();
                let records: Vec<_> = (files.chunks(FILES_AT_ONCE))
                    .map(|files| state.local_records(files))
                    .collect();
                let locks = match with {
                    Locks::Too => state.local_locks(&files),
                    Locks::Stay => Vec::new(),
                };
                (records, locks, files)
            })
        };
        let proposer = self.clone();
        let brought = self.node.tasks.spawn(async move {
            for records in records {
                proposer.bring_until_taken(records).await;
            }
            for lock in locks {
                proposer.propose_until_taken(Entry::Plain(lock)).await;
            }
            if with == Locks::Too {
                let replica = &proposer.node.replica;
                replica.decide(|state| state.forget_local_locks(&files));
            }
            proposer.local.books.lock().frozen.clear();
            drop(turn);
        });
        match tokio::time::timeout_at(deadline, brought).await {
            Ok(Ok(())) => Ok(()),
            Ok(Err(_)) => Err(StoreError::Stopping),
            Err(_) => Err(StoreError::NoLeader),
        }
    }

    async fn bring_until_taken(&self, records: LocalRecords) {
        let owner = records.opens.first().and_then(|open| open.owner);
        let Some(owner) = owner else { return };
        let LocalRecords { opens, files } = records;
        let entry = Entry::Plain(Command::BringOpens {
            node: owner.node,
            incarnation: owner.incarnation,
            opens,
            files,
            back: Vec::new(),
        });
        self.propose_until_taken(entry).await;
    }

    async fn propose_until_taken(&self, entry: Entry) {
        loop {
            match self.propose_entry(&entry, BRING_TRY).await {
                Ok(_) | Err(StoreError::Stopping) => return,
                Err(error) => {
                    tracing::debug!(%error, "local opens are not in the records yet");
                    tokio::time::sleep(BRING_PAUSE).await;
                }
            }
        }
    }
}
