//! Commands that this node decides by itself, about files that are delegated to it
//! (`persistence_model::delegation`), and the facts about them that the records do not hold.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use parking_lot::Mutex;
use persistence_model::{
    Command, FileKey, Grip, LocalRule, NameClaim, NodeId, OpenId, Outcome, Permit, State,
};
use tokio::sync::Notify;
use tokio::time::Instant;

use super::propose::Proposer;
use crate::error::StoreError;
use crate::replica::local_node::LocalNode;

/// Files whose opens are counted.
const SEEN_MAX: usize = 4096;
/// How long the log alone decides about the files of a command with an unknown outcome. If the
/// command is applied still later, it closes the local opens that it meets.
const DOUBT: Duration = Duration::from_secs(60);

/// The state of local decisions at this node.
#[derive(Default)]
pub(crate) struct LocalDecisions {
    pub(super) books: Mutex<Books>,
    /// Held during a flush: there is one at a time.
    pub(super) turn: Arc<tokio::sync::Mutex<()>>,
    /// There may be work for [`super::delegations::run`].
    pub(super) wake: Arc<Notify>,
    /// Holders that have not consented when they were last asked: since when, and when last.
    pub(super) refusals: Mutex<BTreeMap<NodeId, (Instant, Instant)>>,
    opened: AtomicU64,
}

#[derive(Default)]
pub(super) struct Books {
    /// Files about which commands of this node are on their way.
    in_log: BTreeMap<FileKey, u32>,
    /// Files of commands with an unknown outcome, and until when that counts.
    doubtful: BTreeMap<FileKey, Instant>,
    /// Files that are being flushed: their local opens and locks do not change.
    pub(super) frozen: BTreeSet<FileKey>,
    /// Delegations that are no longer used, and since when.
    yielded: BTreeMap<Grip, Instant>,
    /// How often the log has opened a file here.
    seen: BTreeMap<FileKey, u32>,
}

impl Books {
    /// Whether a command of this kind about a file has to go through the log.
    fn forbids(&self, rule: LocalRule, file: &FileKey) -> bool {
        let is_in_log = || self.in_log.contains_key(file) || self.doubtful.contains_key(file);
        self.frozen.contains(file) || (rule != LocalRule::Release && is_in_log())
    }
}

/// A command about some files is on its way. Unless it is marked as ended before it is dropped, it
/// may still be applied.
pub(super) struct InLog<'a> {
    local: &'a LocalDecisions,
    files: Vec<FileKey>,
    pub(super) has_ended: bool,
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
            if !self.has_ended {
                books.doubtful.insert(*file, Instant::now() + DOUBT);
                self.local.wake.notify_one();
            }
        }
    }
}

impl LocalDecisions {
    pub(super) fn new(wake: Arc<Notify>) -> Self {
        Self {
            wake,
            ..Self::default()
        }
    }

    /// Nothing is decided locally about these files before the result is dropped.
    pub(super) fn enter_log(&self, files: Vec<FileKey>) -> InLog<'_> {
        let mut books = self.books.lock();
        for file in &files {
            *books.in_log.entry(*file).or_default() += 1;
        }
        InLog {
            local: self,
            files,
            has_ended: false,
        }
    }

    /// Ends the doubts that have expired; tells whether others are left.
    pub(super) fn expire_doubts(&self) -> bool {
        let (now, mut books) = (Instant::now(), self.books.lock());
        books.doubtful.retain(|_, until| *until > now);
        !books.doubtful.is_empty()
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

    /// Stops using these delegations.
    pub(super) fn give_up(&self, grips: &[Grip]) {
        let (now, mut books) = (Instant::now(), self.books.lock());
        for grip in grips {
            books.yielded.entry(*grip).or_insert(now);
        }
    }

    /// The delegations that were given up and are still in force, and since when.
    pub(super) fn given_up(&self, node: &LocalNode) -> Vec<(Grip, Instant)> {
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
        folder: Option<FileKey>,
        deadline: Instant,
    ) -> Result<Option<Outcome>, StoreError> {
        let Some(rule) = command.local_rule() else {
            return Ok(None);
        };
        let replica = &self.node.replica;
        if rule == LocalRule::Release {
            if !self.node.with_state(State::has_local_opens) {
                return Ok(None);
            }
            self.drain_released_opens(command, deadline).await?;
        }
        let Some((outcome, files)) = self.try_locally(command, folder, rule) else {
            return Ok(None);
        };
        match outcome {
            Outcome::Opened(_) => _ = self.local.opened.fetch_add(1, Ordering::Relaxed),
            // I/O that was admitted a moment before the lock has to end before the answer.
            Outcome::LockGranted | Outcome::LockAlreadyDone => {
                let drained = replica.inflight.drained_before_now(&files);
                tokio::time::timeout_at(deadline, drained)
                    .await
                    .map_err(|_| StoreError::Unknown)?;
            }
            _ => {}
        }
        Ok(Some(outcome))
    }

    /// The outcome, and the files that the command met.
    fn try_locally(
        &self,
        command: &Command,
        folder: Option<FileKey>,
        rule: LocalRule,
    ) -> Option<(Outcome, Vec<FileKey>)> {
        let replica = &self.node.replica;
        let books = self.local.books.lock();
        let files = self.node.with_state(|state| state.files_met_by(command));
        if files.iter().any(|file| books.forbids(rule, file)) {
            return None;
        }
        let name = command.awaited_name().map(NameClaim::key);
        if name.is_some_and(|name| !replica.is_settled(name)) {
            return None;
        }
        let permit = Permit {
            uses: &|grip| !books.yielded.contains_key(&grip),
            is_settled: rule == LocalRule::Release
                || files.iter().all(|file| replica.is_settled(*file)),
            folder,
            may_change: &|state, change| {
                (self.changed_files).permit(&self.node, state, (change, folder))
            },
        };
        let now = replica.log_time();
        let (outcome, is_first) = replica.decide(|state| {
            let had_any = state.has_local_records();
            let outcome = state.decide_locally(now, command, permit)?;
            Some((outcome, !had_any && state.has_local_records()))
        })?;
        if is_first {
            self.local.wake.notify_one();
        }
        Some((outcome, files))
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
}
