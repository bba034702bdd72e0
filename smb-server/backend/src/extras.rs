//! Features that only some backends have. All calls block.

use std::fmt::Debug;

use crate::{BackendError, ChangeQueue, KernelLease, Range, Result, WatchId};

/// Of an open file or directory.
pub trait FileExtras {
    /// The buffer of its reparse point.
    fn reparse_point(&self) -> Result<Option<Vec<u8>>>;

    /// The same of an entry of a directory.
    fn reparse_point_of(&self, name: &str) -> Result<Option<Vec<u8>>>;

    /// Sets or removes the reparse point if it still is `instead_of`; tells whether it was.
    fn swap_reparse_point(&self, new: Option<&[u8]>, instead_of: Option<&[u8]>) -> Result<bool>;

    /// Tells whether the file system keeps checksums of its data.
    fn has_checksums(&self) -> Result<bool>;

    /// Switches checksums on or off; `NotSupported` where they cannot be as wanted.
    fn set_checksums(&self, on: bool) -> Result<()>;

    /// All and available bytes as seen from here: within the quota of a project.
    fn room(&self) -> Result<(u64, u64)>;

    /// Tells whether this directory may take more names for equal than Windows does, such as `ﬆ`
    /// and `st`. What cannot be found out counts as yes.
    fn may_fold_names(&self) -> bool {
        true
    }

    /// Reads a label. None: the file has none, or the file system stores none.
    fn label(&self, _label: Label) -> Result<Option<Vec<u8>>> {
        Ok(None)
    }

    /// Sets or removes a label. `NotSupported` where the file system stores none.
    fn set_label(&self, _label: Label, _value: Option<&[u8]>) -> Result<()> {
        Err(BackendError::NotSupported {
            op: "a label",
            path: String::new(),
        })
    }

    /// Gives a range this mode for local programs, without waiting. False: a lock of another open
    /// file description is in the way, and nothing has changed.
    fn lock_range(&self, _range: Range, _mode: RangeMode) -> Result<bool> {
        Ok(true)
    }

    /// Tells whether another program on this machine is known to keep a range from this mode.
    fn is_locked_by_program(&self, _range: Range, _mode: RangeMode) -> bool {
        false
    }

    /// Tells whether its kind of storage can fence a writer by a lock. Does not block.
    fn has_fence_locks(&self) -> bool {
        false
    }

    /// Takes this node's fence lock until the file is closed. True: once the storage has revoked
    /// that lock, no write through this open reaches the file.
    fn hold_fence_lock(&self, _node: u64) -> Result<bool> {
        Ok(false)
    }

    /// Takes another node's fence lock until the file is closed. True: that node has lost it.
    fn seize_fence_lock(&self, _node: u64) -> Result<bool> {
        Ok(false)
    }

    /// Has a queue report the changes of this file. None: no other process can change it.
    fn watch_changes(&self, _queue: &ChangeQueue) -> Result<Option<WatchId>> {
        Ok(None)
    }

    /// Takes a kernel lease, a write lease first if `exclusive`. It ends when the result is dropped.
    /// `on_break` is called once, on another thread, when a process wants to open the file in a
    /// conflicting way; it must not block.
    /// None: the file is open elsewhere, or the file system has no leases.
    fn take_lease(
        &self,
        _exclusive: bool,
        _on_break: Box<dyn FnOnce() + Send>,
    ) -> Option<KernelLease> {
        None
    }
}

/// A small value that the server stores with a file. Clients can neither read nor change it, and it
/// is protected from local users as security descriptors are.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Label {
    /// The account that a home folder belongs to.
    HomeOwner,
    /// Who has deleted a file that is still open, and under which path.
    Deletion,
}

/// What local programs find in a range of a file.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum RangeMode {
    /// No lock.
    Unlocked,
    /// A read lock.
    Shared,
    /// A write lock.
    Exclusive,
}

/// The bytes of one user's files.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Quota {
    /// The user on disk.
    pub uid: u32,
    /// Taken now.
    pub used: u64,
    /// May be exceeded for a while.
    pub soft: Option<u64>,
    /// Cannot be exceeded.
    pub hard: Option<u64>,
}

/// The quotas of a file system.
pub trait Quotas: Send + Sync + Debug {
    /// Of one user.
    fn of(&self, uid: u32) -> Result<Quota>;

    /// Of the first user from `uid` on that has files or limits.
    fn next(&self, uid: u32) -> Result<Option<Quota>>;

    /// Sets a user's limits.
    fn set(&self, uid: u32, soft: Option<u64>, hard: Option<u64>) -> Result<()>;
}
