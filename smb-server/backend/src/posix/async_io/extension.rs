//! Grows a file before a direct write beyond its end.
//!
//! FUSE completes such a write inside its submission, under the file's lock (`fuse_direct_IO`), so
//! a file that grows would get the rate of depth 1. The new size is the end of that very write.
//!
//! `ftruncate` would cut off what another writer has appended meanwhile. It is therefore used only
//! for a file's only writer, and only while no other change of that handle can grow the file.

use std::sync::atomic::{AtomicU64, Ordering::SeqCst};

use parking_lot::{RecursiveRwLock, RecursiveRwLockReadGuard};

#[derive(Debug, Default)]
pub(in crate::posix) struct Extension {
    /// Shared by each blocking change, and by each submission of a direct write.
    changes: RecursiveRwLock<()>,
    /// No direct write that was submitted ends beyond this.
    furthest: AtomicU64,
}

impl Extension {
    /// Hold the result during a blocking change.
    pub(in crate::posix) fn for_change(&self) -> RecursiveRwLockReadGuard<'_, ()> {
        self.changes.read()
    }

    /// Hold the result during the submission of a direct write.
    pub(super) fn for_write(&self, end: u64) -> RecursiveRwLockReadGuard<'_, ()> {
        let guard = self.for_change();
        self.furthest.fetch_max(end, SeqCst);
        guard
    }

    /// Calls `resize` if `size` is below `end`, unless another change could come in between.
    pub(super) fn grow_to(
        &self,
        end: u64,
        size: impl FnOnce() -> Option<u64>,
        resize: impl FnOnce(),
    ) {
        let is_furthest = || end > self.furthest.load(SeqCst);
        let alone = is_furthest().then(|| self.changes.try_write()).flatten();
        match (alone.is_some() && is_furthest()).then(size).flatten() {
            Some(size) if size < end => resize(),
            // Writes within this size need not ask again.
            Some(size) => _ = self.furthest.fetch_max(size, SeqCst),
            None => {}
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_file_is_resized_only_where_nothing_can_be_cut_off() {
        let extension = Extension::default();
        let grows = |size, end| {
            let mut has_grown = false;
            extension.grow_to(end, || size, || has_grown = true);
            has_grown
        };
        assert!(grows(Some(10), 20));
        assert!(!grows(None, 20) && !grows(Some(12), 12) && !grows(Some(15), 14));
        let change = extension.for_change();
        assert!(!grows(Some(10), 20), "a blocking write may end further on");
        drop(change);
        drop(extension.for_write(40));
        assert!(!grows(Some(10), 20), "a direct write may be in flight");
        assert!(grows(Some(10), 50));
    }
}
