//! What every change of a file's data brings with it, whichever message asks for it: times that an
//! open has frozen, the mark for the next backup, and what a failed sync must remember.
//!
//! Knows nothing of the messages, and not whether the change may be.

use std::sync::Arc;

use smb_backend::{BackendFile, SetBasic, Stability};

use super::change_time;
use crate::{
    error::Refusal,
    state::{Open, Server},
};

/// Bits of [`Open::frozen_times`].
pub(crate) mod frozen {
    /// CreationTime.
    pub(crate) const CREATION: u64 = 1;
    /// LastAccessTime.
    pub(crate) const ACCESS: u64 = 2;
    /// LastWriteTime.
    pub(crate) const WRITE: u64 = 4;
    /// ChangeTime.
    pub(crate) const CHANGE: u64 = 8;
}

/// Does something that changes a file's data through this open.
///
/// # Errors
/// What `change` says, or the file system.
// MS-FSA 2.1.4.17
pub(crate) fn change_data<R>(
    server: &Server,
    open: &Open,
    file: &Arc<dyn BackendFile>,
    change: impl FnOnce() -> Result<R, Refusal>,
) -> Result<R, Refusal> {
    let change_time = change_time::to_keep(open)?;
    let result = keeping_times(open, file, || {
        let result = change()?;
        // The file system does not see a change of a named stream as one of the file's data.
        if open.stream.is_some() {
            let now = SetBasic {
                last_write: Some(server.clock.now()),
                ..SetBasic::default()
            };
            // Only the owner may set times. The data are written all the same.
            if let Err(error) = file.set_basic(&now) {
                tracing::debug!(%error, "the write time of a stream's file is not updated");
            }
        }
        Ok(result)
    });
    // A change that fails in the middle is one, too.
    mark_for_backup(server, open, file);
    change_time::keep_after_write(open, change_time);
    result
}

/// Notes what a change has written: bytes that only a cache has may be lost yet.
pub(crate) fn note_written(open: &Open, offset: u64, length: u64, stability: Stability) {
    if open.write_through {
        return;
    }
    let mut unsynced = open.unsynced.lock();
    match stability {
        Stability::Cached => unsynced.wrote(offset, length),
        Stability::Stable => unsynced.stored(offset, length),
    }
}

/// Notes a change of the size, which a cache may lose as it loses bytes.
pub(crate) fn note_resized(open: &Open) {
    if !open.write_through {
        open.unsynced.lock().resized();
    }
}

/// Sets ARCHIVE, which tells incremental backups that the file was changed.
// MS-FSA 2.1.4.17
pub(crate) fn mark_for_backup(server: &Server, open: &Open, file: &Arc<dyn BackendFile>) {
    let (marks, now) = (&server.backup_marks, server.clock.instant());
    let seen = *open.backup_mark.lock();
    if seen.is_some_and(|seen| marks.holds(seen, now)) {
        return;
    }
    let seen = marks.mark(now, || {
        // The data have changed all the same: a full disk, or a file system without attributes,
        // does not make that a failure.
        if let Err(error) = file.mark_for_backup() {
            tracing::debug!(%error, "a changed file is not marked for the next backup");
        }
    });
    *open.backup_mark.lock() = seen;
}

/// Does something that changes a file's times and puts back those that this open has frozen.
///
/// # Errors
/// What `change` says, or the file system.
// MS-FSA 2.1.4.17
// A time that an open has set, or frozen with −1, is not touched by what goes on through that
// open.
fn keeping_times<R>(
    open: &Open,
    file: &Arc<dyn BackendFile>,
    change: impl FnOnce() -> Result<R, Refusal>,
) -> Result<R, Refusal> {
    let bits = open.frozen_times.load(std::sync::atomic::Ordering::Acquire);
    if bits & (frozen::WRITE | frozen::ACCESS) == 0 {
        return change();
    }
    let before = file.metadata()?;
    let result = change()?;
    let set = SetBasic {
        last_write: (bits & frozen::WRITE != 0).then_some(before.last_write),
        last_access: (bits & frozen::ACCESS != 0).then_some(before.last_access),
        ..SetBasic::default()
    };
    file.set_basic(&set)?;
    Ok(result)
}
