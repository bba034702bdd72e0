//! The data of a file that lie partly in the snapshot below a writable layer.

use std::os::fd::{AsFd as _, BorrowedFd};

use rustix::fs::{self, Timespec, Timestamps};
use rustix::io::Errno;

use super::super::snapshot::LayeredFile;
use super::{PosixFile, timespec};
use crate::{BackendFile as _, FileKind, Result, Stability, WritePath};

impl PosixFile {
    /// None: the file holds all its data itself, as any file of a share does.
    pub(super) fn layered(&self) -> Result<Option<&LayeredFile>> {
        if self.node.home.layer.is_none() || self.kind != FileKind::File {
            return Ok(None);
        }
        if self.layered.get().is_none() {
            let found = self.node.layered(&self.node.statx()?)?;
            self.layered.get_or_init(|| found);
        }
        Ok(self.layered.get().and_then(Option::as_ref))
    }

    /// Changes the data while no other thread or node does.
    pub(super) fn change_layered<T>(
        &self,
        stability: Stability,
        change: impl FnOnce(BorrowedFd<'_>) -> Result<T, Errno>,
    ) -> Result<T> {
        let slots = self.for_resizing(WritePath::Layer)?;
        let before = self.sync_failures();
        let held = self.shared.hold(&self.node)?;
        // A change that takes a new slot syncs it.
        let running = self.syncs().begin();
        let done = running
            .end(change(slots.as_fd()).map_err(|e| self.node.error("writing a layer", e)))?;
        drop(held);
        // Some changes are in the block map alone.
        self.set_times(&Timestamps {
            last_access: timespec(None),
            last_modification: Timespec {
                tv_sec: 0,
                tv_nsec: fs::UTIME_NOW,
            },
        })?;
        if stability == Stability::Stable {
            self.flush()?;
            self.sync_failures().check_since(before, &self.node.path)?;
        }
        Ok(done)
    }
}
