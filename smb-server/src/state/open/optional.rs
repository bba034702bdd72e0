//! State that most opens never need.

use std::sync::{
    Arc, OnceLock,
    atomic::{AtomicBool, AtomicU64},
};

use parking_lot::Mutex;
use persistence_model::HandleState;
use smb_backend::{RelPath, SetBasic};
use smb_types::{AccessMask, FileTime};

use crate::state::ConnectionId;

/// The part of an [`Open`](super::Open) that belongs to options of its share, or is rarely needed.
#[derive(Debug, Default)]
pub(crate) struct OptionalState {
    /// The version of the share's audit setting under which a read, a write and its delete-on-close
    /// were last weighed for the audit log. 0: never.
    pub(crate) audited: [AtomicU64; 3],
    /// The rights whose use the file's SACL wants audited.
    pub(crate) audited_rights: OnceLock<AccessMask>,
    /// The file behind the symbolic link whose name it has.
    pub(crate) link_target: OnceLock<RelPath>,
    /// The DFS links that its listing has yet to give.
    pub(crate) links_to_list: Mutex<Vec<String>>,
    /// It may hold locks in the kernel.
    pub(crate) has_kernel_locks: AtomicBool,
    /// The records may have locks of it that the kernel lacks.
    pub(crate) lacks_kernel_locks: AtomicBool,
    /// Its failover journal is not merged yet, so the kernel cannot take its locks.
    pub(crate) awaits_merge: AtomicBool,
    /// A task guards its locks against local programs.
    pub(crate) has_lock_task: AtomicBool,
    /// Wakes that task.
    pub(crate) has_new_lock: tokio::sync::Notify,
    /// It has waited for the writes in progress of its file's stale caches.
    pub(crate) has_awaited_stale_writes: AtomicBool,
    /// Held while its locks in the kernel differ from its records.
    pub(crate) lock_change: tokio::sync::Mutex<()>,
    /// Its descriptor, if a kernel lease was taken on that.
    pub(crate) leased_descriptor: OnceLock<Arc<crate::local_programs::LeasedDescriptor>>,
    /// Keeps the failover journal of its file at this node.
    pub(crate) journal_user: OnceLock<Arc<()>>,
    /// Held while its writes are reported as unsynced.
    pub(crate) unsynced_report: tokio::sync::Mutex<()>,
    /// Held while an asynchronous read is submitted, and while a write is.
    pub(crate) submitters: [tokio::sync::Mutex<()>; 2],
    /// Other requests were in progress beside its last unbuffered or write-through one.
    pub(crate) had_company: AtomicBool,
    pub(crate) kept_times: Mutex<KeptTimes>,
    /// The values of its frozen times, its position as last set, and that of its listing.
    pub(crate) kept: Mutex<HandleState>,
    /// The connection and the message id of the last request that has listed entries.
    pub(crate) listed_by: Mutex<Option<(ConnectionId, u64)>>,
    /// Held while a state for the records is read and numbered.
    pub(crate) numbering: Mutex<()>,
    /// A frozen write time that a failover may have kept from being set again.
    pub(crate) owed_write_time: Mutex<Option<FileTime>>,
    /// Set if it is a persistent handle of an earlier session.
    pub(crate) reclaimed: OnceLock<Arc<Reclaimed>>,
}

/// What is left to do after the reclaim of a persistent handle.
#[derive(Debug, Default)]
pub(crate) struct Reclaimed {
    /// A request with the old FileId has reclaimed it, and the client's own reclaim may still come.
    pub(crate) awaits_create: AtomicBool,
    /// A LOCK request has come since the reclaim.
    pub(crate) has_seen_lock: AtomicBool,
}

impl super::Open {
    /// None, unless it is a persistent handle of an earlier session.
    pub(crate) fn reclaimed(&self) -> Option<&Reclaimed> {
        self.optional.get()?.reclaimed.get().map(|it| &**it)
    }
}

impl OptionalState {
    /// For the handle of a stream that has got another name.
    pub(super) fn renamed(&self) -> Box<Self> {
        Box::new(Self {
            kept: Mutex::new(self.kept.lock().clone()),
            reclaimed: self.reclaimed.clone(),
            ..Self::default()
        })
    }
}

/// The times that an open has frozen, while changes of the data are in progress through it.
#[derive(Debug, Default)]
pub(crate) struct KeptTimes {
    /// The changes in progress. The first one reads the times, and the last one sets them again.
    pub(crate) changes: usize,
    pub(crate) times: SetBasic,
    pub(crate) change_time: Option<FileTime>,
}
