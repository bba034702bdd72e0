//! The failover journals that this node holds, or is about to.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::{
        Arc, OnceLock,
        atomic::{AtomicBool, AtomicU64},
    },
};

use parking_lot::Mutex;
use persistence_model::{FileKey, JournalRecord, OpenId, State};
use smb_backend::{
    BackendFile,
    journal::{Budget, FoundJournal, Journal},
    name::eq_ignore_case,
};
use tokio::sync::{Notify, Semaphore};
use tokio_util::sync::CancellationToken;

use super::lost_writers::LostWriters;

/// More merges at once would lengthen the steps, during which writes wait.
const MERGES_MAX: usize = 4;
/// As many as the MDS recovers at once by default (`mds_max_file_recover`).
const URGENT_MAX: usize = 32;

#[derive(Debug)]
pub(crate) struct LocalJournals {
    pub(crate) by_file: Mutex<BTreeMap<FileKey, Arc<LocalJournal>>>,
    pub(crate) lost_writers: LostWriters,
    pub(crate) merges: Semaphore,
    pub(crate) budget: Arc<Budget>,
    /// Threads that wait for blocked files without a journal, so that those are recovered first.
    pub(crate) urgent: Arc<Semaphore>,
    /// How many holders were started.
    pub(crate) started: AtomicU64,
    /// A request has begun to wait for a journal, which may have no holder.
    pub(crate) awaited: Notify,
    /// A task keeps local programs from the files that have journals.
    pub(crate) is_guarded: AtomicBool,
    /// Wakes that task.
    pub(crate) begun: Notify,
    /// The node stops serving.
    pub(crate) stop: CancellationToken,
}

impl Default for LocalJournals {
    fn default() -> Self {
        Self {
            by_file: Mutex::default(),
            lost_writers: LostWriters::default(),
            merges: Semaphore::new(MERGES_MAX),
            budget: Arc::default(),
            urgent: Arc::new(Semaphore::new(URGENT_MAX)),
            started: AtomicU64::new(0),
            awaited: Notify::new(),
            is_guarded: AtomicBool::new(false),
            begun: Notify::new(),
            stop: CancellationToken::new(),
        }
    }
}

/// One journal, from its claim until it is merged or released.
#[derive(Debug, Default)]
pub(crate) struct LocalJournal {
    /// Set when it is loaded.
    pub(crate) journal: OnceLock<Arc<Journal>>,
    /// The real file. Set when the journal is empty.
    pub(crate) merged: OnceLock<Arc<dyn BackendFile>>,
    /// The opens that have used it.
    pub(crate) opens: Mutex<BTreeSet<OpenId>>,
    /// Each handle has a clone.
    pub(crate) users: Arc<()>,
    /// Notified when it is loaded, after each step of the merge, and at its end.
    pub(crate) changed: Notify,
    /// An operator waits for the end of its holder.
    pub(crate) wanted: Notify,
}

/// The record of a journal that this cluster has begun. A block does not concern the handles that
/// its file had before.
pub(crate) fn begun_journal(state: &State, file: FileKey) -> Option<&JournalRecord> {
    state.journal_of(file).filter(|it| !it.is_block())
}

/// Tells whether a record of a share is the block for one of that share's journals.
pub(crate) fn is_behind(record: &JournalRecord, found: &FoundJournal) -> bool {
    let has_its_key =
        (record.file.inode, record.file.generation) == (found.name.inode, found.name.generation);
    record.is_block()
        && eq_ignore_case(&record.path, &found.path)
        && (has_its_key || !found.path.is_empty())
}

/// The key for the block of a journal whose file is missing. No file has the inode number 0.
pub(crate) const fn no_file(volume: u64, id: u64) -> FileKey {
    FileKey {
        volume,
        inode: 0,
        generation: id,
        stream: 0,
    }
}

/// False for a block with the key of [`no_file`].
pub(crate) const fn has_file(record: &JournalRecord) -> bool {
    record.file.inode != 0
}
