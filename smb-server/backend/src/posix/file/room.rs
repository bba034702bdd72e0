//! Room that is reserved for a file before there are data for it.

use std::os::fd::{AsFd, BorrowedFd};
use std::sync::atomic::Ordering::Relaxed;

use rustix::fs::{self, FallocateFlags, Statx, Timespec, Timestamps};
use rustix::io::Errno;

use super::{OFFSET_MAX, PosixFile, timespec};
use crate::{BackendError, Range, Result, WritePath};

/// What `stx_blocks` counts.
const BLOCK_BYTES: u64 = 512;
const CLUSTER_BYTES: u64 = 4096;

impl PosixFile {
    // MS-FSA 2.1.5.15.1
    // Room is no data: the file has changed, but was not written.
    pub(super) fn reserve_or_cut(&self, bytes: u64) -> Result<()> {
        let fd = self.for_resizing(WritePath::Size)?;
        let before = self.node.statx()?;
        if bytes < self.node.size_of(&before)? {
            return self.truncate(fd.as_fd(), bytes);
        } else if self.layered()?.is_some() {
            return Ok(());
        }
        self.check_room(bytes, &before, 0)?;
        self.reserve(fd.as_fd(), bytes)?;
        self.set_back_last_write(&before)
    }

    /// Refuses what the file system has no room for, before it gives any: ext4 keeps what it could
    /// give of a request that it refuses, and then there is no room for anyone.
    /// Holes in the first `ignored` bytes need none.
    pub(super) fn check_room(&self, bytes: u64, now: &Statx, ignored: u64) -> Result<()> {
        let missing = bytes.saturating_sub(now.stx_blocks.saturating_mul(BLOCK_BYTES).max(ignored));
        if missing == 0 {
            return Ok(());
        }
        if bytes > OFFSET_MAX {
            return Err(self.too_large());
        }
        let free = || {
            let volume =
                fs::fstatvfs(self.mount.directory()?).map_err(|e| self.node.error("statvfs", e))?;
            // Some file systems do not know how large they are.
            Ok(match volume.f_blocks {
                0 => u64::MAX,
                _ => volume.f_bavail.saturating_mul(volume.f_frsize),
            })
        };
        if self.mount.lacks(missing, free)? || self.mount.pool_lacks(&self.node.fd, missing) {
            return Err(BackendError::NoSpace {
                path: self.node.path.clone(),
            });
        }
        Ok(())
    }

    /// Reserves space without changing the size; file systems that cannot are left to find out at
    /// the write.
    pub(super) fn reserve(&self, fd: BorrowedFd<'_>, bytes: u64) -> Result<()> {
        if bytes == 0 || self.layered()?.is_some() {
            return Ok(());
        }
        if bytes > OFFSET_MAX {
            return Err(self.too_large());
        }
        if !self.shared.capabilities.reserves_space {
            // Clients expect to read back the allocation size that they have set.
            self.unreserved
                .store(bytes.next_multiple_of(CLUSTER_BYTES), Relaxed);
        }
        let range = Range {
            offset: 0,
            length: bytes,
        };
        match self.fallocate(fd, FallocateFlags::empty(), range) {
            Ok(()) | Err(Errno::OPNOTSUPP) => Ok(()),
            Err(e) => Err(self.node.error("fallocate", e)),
        }
    }

    /// Reserves space for the holes of a range. The size stays.
    pub(super) fn reserve_holes(&self, range: Range) -> Result<()> {
        self.check_written(range)?;
        if range.length == 0 || self.layered()?.is_some() {
            return Ok(());
        }
        let (fd, now) = (self.for_resizing(WritePath::Size)?, self.node.statx()?);
        // What the file has beyond its data may be reserved for this range already.
        let before = range.offset.min(now.stx_size);
        self.check_room(before + range.length, &now, before)?;
        if !self.shared.capabilities.reserves_space {
            return Ok(());
        }
        match self.fallocate(fd.as_fd(), FallocateFlags::empty(), range) {
            Ok(()) | Err(Errno::OPNOTSUPP) => Ok(()),
            Err(e) => Err(self.node.error("fallocate", e)),
        }
    }

    /// Gives back the blocks behind the last one that has data.
    pub(super) fn free_beyond_end(&self) -> Result<()> {
        let fd = self.for_resizing(WritePath::Size)?;
        let now = self.node.statx()?;
        let used = now
            .stx_size
            .next_multiple_of(u64::from(now.stx_blksize.max(1)))
            .saturating_add(self.node.home.attribute_bytes);
        if now.stx_blocks.saturating_mul(BLOCK_BYTES) <= used || self.layered()?.is_some() {
            return Ok(());
        }
        // Cutting a file where it ends takes what is behind.
        self.truncate(fd.as_fd(), now.stx_size)?;
        self.set_back_last_write(&now)
    }

    /// Setting the time that it had notes a change of the file, and none of its data.
    fn set_back_last_write(&self, before: &Statx) -> Result<()> {
        self.set_times(&Timestamps {
            last_access: timespec(None),
            last_modification: Timespec {
                tv_sec: before.stx_mtime.tv_sec,
                tv_nsec: i64::from(before.stx_mtime.tv_nsec),
            },
        })
    }
}
