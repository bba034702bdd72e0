//! The questions that a node asks before a READ or WRITE.

use crate::arbiter::{breaks, lock};
use crate::command::IoKind;
use crate::id::{FileKey, OpenId};
use crate::state::State;

impl State {
    /// Tells whether I/O of an open on these bytes meets a byte-range lock (FILE_LOCK_CONFLICT).
    /// Empty I/O never does.
    #[must_use]
    pub fn lock_conflict(
        &self,
        file: &FileKey,
        open: OpenId,
        offset: u64,
        length: u64,
        write: bool,
    ) -> bool {
        lock::io_conflict(self, file, open, offset, length, write)
    }

    /// Tells whether an operation of an open has to propose BreakForIo (or wait) first: another
    /// open caches what it would make untrue, or it or an unfenced node may still overwrite the file.
    #[must_use]
    pub fn must_break_for(&self, file: &FileKey, by_open: OpenId, kind: IoKind) -> bool {
        (kind != IoKind::Read && self.is_blocked(*file))
            || breaks::must_break_for(self, file, Some(by_open), kind)
    }
}
