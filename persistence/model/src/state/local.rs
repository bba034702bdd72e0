//! The local layer: opens and byte-range locks that only this node knows. `delegation/` decides
//! them; this file only stores them.
//!
//! Local opens stand in the same tables as all others, so that every read of the state finds them.
//! A command of the log does not see them: its result must be the same on every node. They are in
//! no list of changes and in no snapshot.
//!
//! A file that has only local opens has a local record. A file that the log knows keeps its record
//! unchanged: local opens stand *beside* it, and have no cache of their own and no share mode that
//! excludes an open in the record.

use std::collections::{BTreeMap, BTreeSet};

use super::State;
use crate::id::{FileKey, Incarnation, LogTime, NodeId, OpenId};
use crate::record::lock_page::LockPages;
use crate::record::{ByteRangeLock, FileState, LockSequences, Open};

/// The locks of closed opens are not searched for among fewer entries.
const LOCKED_OPENS_FEW: usize = 64;

/// The local opens and locks of a node.
#[derive(Clone, Debug, Default)]
pub(crate) struct LocalLayer {
    opens: BTreeSet<OpenId>,
    /// Files with a local record.
    files: BTreeSet<FileKey>,
    /// Opens beside the records of the log, by file.
    beside: BTreeSet<(FileKey, OpenId)>,
    /// Locks of local and of recorded opens. Those of a closed open do not count.
    locks: BTreeMap<(FileKey, OpenId), LocalLocks>,
    /// The size of `locks` at which the entries of closed opens are removed.
    locks_pruned_at: usize,
    /// A command of the log is being applied.
    hidden: bool,
    /// A command is being decided locally, at this time.
    pub(super) deciding: Option<LogTime>,
    /// Counts the local opens of this process.
    next: u64,
    /// The last flush that this process has prepared.
    flush: PreparedFlush,
}

#[derive(Clone, Debug)]
struct LocalLocks {
    /// When the open got the first of them.
    since: LogTime,
    locks: LockPages,
    /// Replaces the LockSequenceArray in the open's record.
    sequences: Option<LockSequences>,
}

#[derive(Clone, Debug, Default)]
struct PreparedFlush {
    sequence: u64,
    opens: BTreeSet<OpenId>,
    /// The opens of which it carries the locks.
    locked: BTreeSet<OpenId>,
}

impl LocalLayer {
    pub(super) fn hides_open(&self, id: OpenId) -> bool {
        self.hidden && self.opens.contains(&id)
    }

    pub(super) fn hides_file(&self, key: &FileKey) -> bool {
        self.hidden && self.files.contains(key)
    }

    /// Number of opens that are hidden at this moment.
    pub(super) fn hidden_count(&self) -> usize {
        if self.hidden { self.opens.len() } else { 0 }
    }

    fn beside(&self, file: FileKey) -> impl Iterator<Item = OpenId> {
        let opens = (file, OpenId(0))..=(file, OpenId(u64::MAX));
        self.beside.range(opens).map(|(_, open)| *open)
    }
}

/// Local opens, in the form that the log takes.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct LocalRecords {
    /// The opens.
    pub opens: Vec<Open>,
    /// Those of their files that had no record.
    pub files: Vec<FileState>,
}

impl State {
    /// Whether this node has local opens.
    #[must_use]
    pub fn has_local_opens(&self) -> bool {
        !self.local.opens.is_empty()
    }

    /// Whether this node has local opens or local locks.
    #[must_use]
    pub fn has_local_records(&self) -> bool {
        self.has_local_opens() || !self.local.locks.is_empty()
    }

    /// Whether only this node knows an open.
    #[must_use]
    pub fn is_local(&self, open: OpenId) -> bool {
        self.local.opens.contains(&open)
    }

    pub(crate) fn local_open_count(&self) -> usize {
        self.local.opens.len()
    }

    /// Whether it is a local open that its file's record does not list.
    pub(crate) fn is_beside(&self, open: &Open) -> bool {
        let file = open.file.unwrap_or_default();
        self.local.beside.contains(&(file, open.id))
    }

    /// The local opens that a file's record does not list.
    pub(crate) fn opens_beside(&self, file: FileKey) -> impl Iterator<Item = &Open> {
        self.local.beside(file).filter_map(|id| self.open(id))
    }

    pub(crate) fn has_local_record(&self, file: FileKey) -> bool {
        self.local.files.contains(&file)
    }

    /// Whether a file has local opens.
    #[must_use]
    pub fn is_open_here(&self, file: FileKey) -> bool {
        let file = file.unnamed();
        self.local.files.contains(&file) || self.local.beside(file).next().is_some()
    }

    /// Hides the local layer while a command of the log is applied.
    pub(crate) fn hide_local_opens(&mut self, hidden: bool) {
        self.local.hidden = hidden && self.has_local_records();
    }

    /// Runs a change that enters no list of changes. Locks that it takes are local.
    pub(crate) fn change_locally<R>(
        &mut self,
        now: LogTime,
        change: impl FnOnce(&mut Self) -> R,
    ) -> R {
        let dirty = std::mem::take(&mut self.dirty);
        self.local.deciding = Some(now);
        let result = change(self);
        self.local.deciding = None;
        self.dirty = dirty;
        result
    }

    /// The id of a new local open; `beside`: the recorded file at which it stands.
    pub(crate) fn next_local(&mut self, of: Incarnation, beside: Option<FileKey>) -> OpenId {
        self.local.next += 1;
        let id = OpenId::given_locally(of, self.local.next);
        self.local.opens.insert(id);
        self.local.beside.extend(beside.map(|file| (file, id)));
        id
    }

    /// Notes where a local open is after a command: at the file `before`, at another one, or gone.
    pub(crate) fn note_local(&mut self, id: OpenId, before: FileKey) {
        if self.files.get(&before).is_none() {
            self.local.files.remove(&before);
        }
        match self.opens.get(&id).and_then(|open| open.file) {
            Some(file) if self.local.beside.contains(&(file, id)) => {}
            Some(file) => _ = self.local.files.insert(file),
            None => {
                self.local.opens.remove(&id);
                self.local.beside.remove(&(before, id));
            }
        }
    }

    /// The files with local opens, and since when each has one.
    #[must_use]
    pub fn local_files(&self) -> Vec<(FileKey, LogTime)> {
        let mut files: BTreeMap<FileKey, LogTime> = BTreeMap::new();
        for open in self.local.opens.iter().filter_map(|id| self.opens.get(id)) {
            let Some(file) = open.file else { continue };
            let since = files.entry(file).or_insert(open.opened_at);
            *since = open.opened_at.min(*since);
        }
        files.into_iter().collect()
    }

    /// The local opens of these files.
    #[must_use]
    pub fn local_records(&self, files: &[FileKey]) -> LocalRecords {
        let beside = files.iter().flat_map(|file| self.local.beside(*file));
        let local = files.iter().filter(|file| self.local.files.contains(file));
        let files: Vec<FileState> = local
            .filter_map(|file| self.files.get(file).map(|f| (**f).clone()))
            .collect();
        let opens = files.iter().flat_map(|file| &file.opens).copied();
        let opens = opens.chain(beside);
        LocalRecords {
            opens: opens
                .filter_map(|id| self.opens.get(&id).map(|o| (**o).clone()))
                .collect(),
            files,
        }
    }

    /// Removes the local opens of these files: they enter the records, or are closed.
    pub(crate) fn forget_local(&mut self, files: impl IntoIterator<Item = FileKey>) {
        let dirty = std::mem::take(&mut self.dirty);
        for file in files {
            let mut opens: Vec<OpenId> = self.local.beside(file).collect();
            if self.local.files.remove(&file) {
                let record = self.remove_file(file);
                opens.extend(record.iter().flat_map(|f| &f.opens).copied());
            }
            for open in opens {
                self.remove_open(open);
                self.note_local(open, file);
            }
        }
        self.dirty = dirty;
        #[cfg(debug_assertions)]
        self.take_changed_now();
    }

    /// Empties the local layer: the incarnation that had it has ended.
    pub fn forget_all_local(&mut self) {
        let files = self.local_files();
        self.forget_local(files.into_iter().map(|(file, _)| file));
        self.local.locks.clear();
    }

    /// Numbers the next flush, and remembers its contents for [`Self::adopt_local`].
    pub(crate) fn prepare_flush(
        &mut self,
        opens: BTreeSet<OpenId>,
        locked: BTreeSet<OpenId>,
    ) -> u64 {
        let sequence = self.local.flush.sequence + 1;
        self.local.flush = PreparedFlush {
            sequence,
            opens,
            locked,
        };
        sequence
    }

    /// A snapshot has replaced `old`: takes over its local layer, except for the files that are no
    /// longer delegated to `node`, and for a flush that the snapshot contains.
    pub fn adopt_local(&mut self, old: &Self, node: NodeId) {
        let flush = &old.local.flush;
        (self.local.next, self.local.flush) = (old.local.next, flush.clone());
        let Some(of) = self.node(node).map(|node| node.incarnation) else {
            return;
        };
        let is_flushed = self.has_flushed(node, of, flush.sequence);
        let is_same =
            |it: &State| (it.node(node)).is_some_and(|it| it.is_live() && it.incarnation == of);
        // The reservation of a name does not tell its folder, but is flushed before any consent.
        let holds = |file: FileKey| match file.is_name() {
            true => is_same(self) && is_same(old),
            false => (self.holder_of(file)).is_some_and(|(_, h)| h.incarnation == of),
        };
        let is_kept = |file: &FileKey| {
            holds(*file) && (!old.local.files.contains(file) || !self.has_record_of(*file))
        };
        let is_pending = |open: &OpenId| !(is_flushed && flush.opens.contains(open));
        let files = old.local_files().into_iter().map(|(file, _)| file);
        let files: Vec<FileKey> = files.filter(is_kept).collect();
        let LocalRecords { opens, files } = old.local_records(&files);
        let mut locks = old.local.locks.clone();
        locks
            .retain(|(file, open), _| holds(*file) && !(is_flushed && flush.locked.contains(open)));
        self.local.locks = locks;
        let dirty = std::mem::take(&mut self.dirty);
        for file in files.into_iter().filter(|f| f.opens.iter().all(is_pending)) {
            self.local.files.insert(file.key);
            self.insert_file(file);
        }
        for open in opens.into_iter().filter(|open| is_pending(&open.id)) {
            self.local.opens.insert(open.id);
            if let Some(file) = open.file.filter(|file| !self.local.files.contains(file)) {
                self.local.beside.insert((file, open.id));
            }
            self.insert_open(open);
        }
        self.dirty = dirty;
        #[cfg(debug_assertions)]
        self.take_changed_now();
    }
}

impl State {
    /// The local locks of a file, by open.
    pub(crate) fn locks_here(&self, file: FileKey) -> impl Iterator<Item = (OpenId, &LockPages)> {
        let opens = (file, OpenId(0))..=(file, OpenId(u64::MAX));
        let held = self.local.locks.range(opens);
        held.filter(|((_, open), _)| !self.local.hidden && self.opens.get(open).is_some())
            .map(|((_, open), held)| (*open, &held.locks))
    }

    /// The local locks of an open.
    pub(crate) fn local_locks_of(&self, open: OpenId) -> Option<&LockPages> {
        if self.local.locks.is_empty() || self.local.hidden {
            return None;
        }
        let held = self.local.locks.get(&self.lock_key(open)?)?;
        Some(&held.locks)
    }

    fn lock_key(&self, open: OpenId) -> Option<(FileKey, OpenId)> {
        Some((self.opens.get(&open)?.file?, open))
    }

    /// Whether a file has local locks, or local lock sequences.
    #[must_use]
    pub fn is_locked_here(&self, file: FileKey) -> bool {
        self.locks_here(file.unnamed()).next().is_some()
    }

    /// The files with local locks that were first taken at or before a time.
    #[must_use]
    pub fn locked_files(&self, until: LogTime) -> Vec<FileKey> {
        let locks = self.local.locks.iter();
        let mut files: Vec<FileKey> = locks
            .filter(|(_, held)| held.since <= until)
            .map(|((file, _), _)| *file)
            .collect();
        files.dedup();
        files
    }

    /// The LockSequenceArray of an open, if a local decision has changed it.
    pub(crate) fn local_lock_sequences(&self, open: OpenId) -> Option<&LockSequences> {
        let held = self.local.locks.get(&self.lock_key(open)?)?;
        held.sequences.as_ref().filter(|_| !self.local.hidden)
    }

    pub(super) fn set_local_lock_sequences(
        &mut self,
        now: LogTime,
        open: OpenId,
        sequences: LockSequences,
    ) {
        if let Some(held) = self.local_locks_mut(now, open) {
            held.sequences = Some(sequences);
        }
    }

    pub(super) fn add_local_locks(&mut self, now: LogTime, open: OpenId, new: &[ByteRangeLock]) {
        if let Some(held) = self.local_locks_mut(now, open) {
            for lock in new {
                held.locks.insert(*lock);
            }
        }
    }

    fn local_locks_mut(&mut self, now: LogTime, open: OpenId) -> Option<&mut LocalLocks> {
        let key = self.lock_key(open)?;
        if self.local.locks.len() >= self.local.locks_pruned_at {
            self.prune_local_locks();
        }
        Some(self.local.locks.entry(key).or_insert_with(|| LocalLocks {
            since: now,
            locks: LockPages::new(open),
            sequences: None,
        }))
    }

    /// False: the open has no such local lock.
    pub(super) fn remove_local_lock(&mut self, open: OpenId, lock: &ByteRangeLock) -> bool {
        let Some(key) = self.lock_key(open) else {
            return false;
        };
        let Some(held) = self.local.locks.get_mut(&key) else {
            return false;
        };
        let was_held = held.locks.remove(lock).is_some();
        if held.locks.is_empty() && held.sequences.is_none() {
            self.local.locks.remove(&key);
        }
        was_held
    }

    /// The local locks of an open enter the records.
    pub(crate) fn forget_local_locks(&mut self, open: OpenId) {
        if let Some(key) = self.lock_key(open) {
            self.local.locks.remove(&key);
        }
    }

    /// Removes the local locks of closed opens.
    pub fn prune_local_locks(&mut self) {
        let (opens, locks) = (&self.opens, &mut self.local.locks);
        locks.retain(|(_, open), _| opens.get(open).is_some());
        self.local.locks_pruned_at = 2 * locks.len() + LOCKED_OPENS_FEW;
    }
}
