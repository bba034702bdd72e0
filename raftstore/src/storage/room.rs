//! Room on the disk for snapshots. The log has to go on whatever else does: a snapshot that does
//! not fit is postponed, or refused where another node sends it, and takes none of the room that
//! the log needs next.

use std::io;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, AtomicU64, Ordering};

use crate::environment::Disk;

/// Files of the log for which a large snapshot leaves room.
const LOG_FILES_LEFT: u64 = 2;

/// The room on the disk of a data directory.
#[derive(Debug)]
pub(crate) struct Room {
    disk: Arc<dyn Disk>,
    dir: PathBuf,
    log_file_bytes: u64,
    /// A snapshot of another node did not fit, and needs at least this much.
    wanted: AtomicU64,
    /// Snapshots that did not fit since the last one that did.
    refused: AtomicU32,
}

/// Whether an error says that something does not fit, rather than that the disk fails.
pub(crate) fn is_lack_of_room(err: &io::Error) -> bool {
    matches!(
        err.kind(),
        io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded | io::ErrorKind::FileTooLarge
    )
}

impl Room {
    pub(crate) fn new(disk: Arc<dyn Disk>, dir: PathBuf, log_file_bytes: u64) -> Self {
        Self {
            disk,
            dir,
            log_file_bytes,
            wanted: AtomicU64::new(0),
            refused: AtomicU32::new(0),
        }
    }

    /// Checks that `more` bytes can be written for a snapshot of `whole` bytes. One that is shorter
    /// than the log's files leaves as much as it takes: it may be what gives room back.
    ///
    /// # Errors
    /// `StorageFull`, or the disk.
    pub(crate) fn check(&self, more: u64, whole: u64) -> io::Result<()> {
        let left = whole.min(LOG_FILES_LEFT * self.log_file_bytes);
        match self.disk.free_bytes(&self.dir)? {
            Some(free) if free < more.saturating_add(left) => {
                let text = format!(
                    "a snapshot of {} KiB or more does not fit on the disk of {}, where {} KiB are free",
                    whole >> 10,
                    self.dir.display(),
                    free >> 10
                );
                Err(io::Error::new(io::ErrorKind::StorageFull, text))
            }
            _ => Ok(()),
        }
    }

    /// Checks that a snapshot of another node has room, as far as is known from the last one that
    /// had none: the peer sends it again and again.
    pub(crate) fn check_wanted(&self) -> io::Result<()> {
        let wanted = self.wanted.load(Ordering::Relaxed);
        self.check(wanted, wanted)
    }

    /// A snapshot of another node needs at least so much, and that was not there.
    pub(crate) fn want(&self, bytes: u64) {
        self.wanted.fetch_max(bytes, Ordering::Relaxed);
    }

    /// Tells people, less and less often, that a snapshot did not fit.
    pub(crate) fn warn(&self, err: &io::Error) {
        let times = self.refused.fetch_add(1, Ordering::Relaxed).wrapping_add(1);
        if times.is_power_of_two() {
            tracing::warn!(%err, times, "Raft snapshot postponed: free disk space, or the Raft log grows until this node stops");
        }
    }

    /// A snapshot did fit.
    pub(crate) fn is_back(&self) {
        self.wanted.store(0, Ordering::Relaxed);
        self.refused.store(0, Ordering::Relaxed);
    }
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use super::*;
    use crate::environment::{OpenFile, SimulatedDisk};

    #[test]
    fn a_snapshot_leaves_room_to_the_log() {
        let disk = SimulatedDisk::new(1);
        let here = disk.boot();
        here.create_dir_all(Path::new("/node")).unwrap();
        let file = here
            .open(Path::new("/node/log"), OpenFile::CreateNew)
            .unwrap();
        file.write_all_at(&vec![1; 1 << 20], 0).unwrap();
        let room = Room::new(here, "/node".into(), 64 << 10);
        room.check(1 << 30, 1 << 30).unwrap();
        disk.set_capacity(Some(2 << 20));
        room.check(896 << 10, 896 << 10).unwrap();
        let err = room.check(897 << 10, 897 << 10).unwrap_err();
        assert!(is_lack_of_room(&err), "{err}");
        assert!(err.to_string().contains("/node"), "{err}");
        disk.set_capacity(Some((1 << 20) + (8 << 10)));
        room.check(4 << 10, 4 << 10).unwrap();
        assert!(room.check(5 << 10, 5 << 10).is_err());

        room.check_wanted().unwrap();
        room.want(6 << 10);
        assert!(room.check_wanted().is_err());
        room.is_back();
        room.check_wanted().unwrap();
    }
}
