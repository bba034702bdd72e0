//! What every change of a file's data brings with it, whichever message asks for it: times that an
//! open has frozen, the mark for the next backup, and what a failed sync must remember.
//!
//! Knows nothing of the messages, and not whether the change may be.

use std::sync::{Arc, atomic::Ordering};

use smb_backend::{BackendFile, Range, SetBasic, Stability, SyncFailures};
use smb_types::FileTime;

use super::change_time;
use crate::{
    error::Refusal,
    state::{Open, Server, open::KeptTimes},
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
    let begun = DataChange::begin(open, &**file)?;
    begun.end(server, open, file, change())
}

/// A change of a file's data that is in progress.
#[must_use = "`end` restores the frozen times"]
pub(super) struct DataChange {
    keeps_times: bool,
}

impl DataChange {
    /// Blocks if the open has frozen a time.
    // MS-FSA 2.1.4.17
    // A time that an open has set, or frozen with −1, is not touched by what goes on through that
    // open.
    pub(super) fn begin(open: &Open, file: &dyn BackendFile) -> Result<Self, Refusal> {
        let bits = open.frozen_times.load(Ordering::Acquire);
        // A failover journal takes no times. They are set after its merge.
        let keeps_times =
            bits & (frozen::WRITE | frozen::ACCESS | frozen::CHANGE) != 0 && !file.is_journaled();
        if !keeps_times {
            return Ok(Self { keeps_times });
        }
        let mut kept = open.optional().kept_times.lock();
        if kept.changes == 0 {
            let before = (bits & (frozen::WRITE | frozen::ACCESS) != 0).then(|| file.metadata());
            let before = before.transpose()?;
            let before = |bit| before.as_ref().filter(|_| bits & bit != 0);
            kept.times.last_write = before(frozen::WRITE).map(|it| it.last_write);
            kept.times.last_access = before(frozen::ACCESS).map(|it| it.last_access);
            kept.change_time = change_time::to_keep(open)?;
        }
        kept.changes += 1;
        Ok(Self { keeps_times })
    }

    /// Blocks. A change that has failed in the middle is one, too.
    pub(super) fn end<R>(
        self,
        server: &Server,
        open: &Open,
        file: &Arc<dyn BackendFile>,
        result: Result<R, Refusal>,
    ) -> Result<R, Refusal> {
        // The file system does not see a change of a named stream as one of the file's data.
        if open.stream.is_some() && result.is_ok() {
            let now = SetBasic {
                last_write: Some(server.clock.now()),
                ..SetBasic::default()
            };
            // Only the owner may set times. The data are written all the same.
            if let Err(error) = file.set_basic(&now) {
                tracing::debug!(%error, "the write time of a stream's file is not updated");
            }
        }
        mark_for_backup(server, open, file);
        let restored = self.restore_times(open, &**file);
        result.and_then(|value| restored.map(|()| value))
    }

    /// Ends a change that has written nothing, or that is repeated.
    pub(super) fn restore_times(self, open: &Open, file: &dyn BackendFile) -> Result<(), Refusal> {
        if !self.keeps_times {
            return Ok(());
        }
        let mut kept = open.optional().kept_times.lock();
        kept.changes -= 1;
        if kept.changes > 0 {
            return Ok(());
        }
        let restored = (kept.times != SetBasic::default()).then(|| file.set_basic(&kept.times));
        change_time::keep_after_write(open, kept.change_time);
        Ok(restored.transpose().map(drop)?)
    }
}

/// The client has set or thawed times: changes that are in progress must not bring old ones back.
pub(super) fn times_were_set(open: &Open, set: &SetBasic, change: Option<FileTime>, thawed: u64) {
    let Some(optional) = open.optional_if_used() else {
        return;
    };
    let KeptTimes {
        times, change_time, ..
    } = &mut *optional.kept_times.lock();
    for (kept, new, bit) in [
        (&mut times.last_write, set.last_write, frozen::WRITE),
        (&mut times.last_access, set.last_access, frozen::ACCESS),
        (change_time, change, frozen::CHANGE),
    ] {
        *kept = new.or(*kept).filter(|_| thawed & bit == 0);
    }
}

/// What a call to the backend has done to a file's data.
#[derive(Debug, Clone, Copy)]
pub(super) enum Written {
    Whole(Range, Stability),
    /// The call has failed.
    InPart(Range),
    Size,
}

/// Notes a change that a cache may lose. `before`: the file's failed syncs before the call.
pub(super) fn note_written(
    open: &Open,
    file: &dyn BackendFile,
    before: SyncFailures,
    written: Written,
) {
    if open.write_through {
        return;
    }
    let mut unsynced = open.unsynced.lock();
    let now = file.sync_failures();
    unsynced.observe(now);
    match (written, now.check_since(before, "")) {
        (Written::Whole(range, Stability::Stable), Ok(())) => {
            unsynced.stored(range.offset, range.length)
        }
        // The client gets an error for this call.
        (Written::InPart(range) | Written::Whole(range, Stability::Stable), _) => {
            unsynced.wrote_in_part(range.offset, range.length)
        }
        (Written::Whole(..) | Written::Size, meanwhile) => {
            match written {
                Written::Whole(range, _) => unsynced.wrote(range.offset, range.length),
                _ => unsynced.resized(),
            }
            if let Err(error) = meanwhile {
                unsynced.lose_all(error.status());
            }
        }
    }
}

/// Notes that a CREATE has changed the size, which a cache may lose as it loses bytes.
pub(crate) fn note_resized(open: &Open) {
    if !open.write_through {
        open.unsynced.lock().resized();
    }
}

/// Sets ARCHIVE, which tells incremental backups that the file was changed.
// MS-FSA 2.1.4.17
pub(crate) fn mark_for_backup(server: &Server, open: &Open, file: &Arc<dyn BackendFile>) {
    let now = || server.clock.instant();
    server.backup_marks.ensure(&open.backup_mark, now, || {
        // The data have changed all the same: a full disk, or a file system without attributes,
        // does not make that a failure.
        if let Err(error) = file.mark_for_backup() {
            tracing::debug!(%error, "a changed file is not marked for the next backup");
        }
    });
}
