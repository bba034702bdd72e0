//! Keeps reads on `ceph-fuse` out of the daemon's own cache, for files that get direct writes.
//!
//! A direct write does not drop what that cache has of the file, and no call does. A buffered read
//! on the same mount would return the old bytes, even after every descriptor was closed. The mount
//! outlives this process, so the file itself carries the mark.

use std::os::fd::{AsFd, AsRawFd as _, BorrowedFd, OwnedFd};
use std::sync::OnceLock;
use std::sync::atomic::{AtomicU64, Ordering::SeqCst};

use rustix::fs::{self, Mode, OFlags};
use rustix::io::{Errno, Result};

use super::node::Node;
use super::page_cache::PageCache;

/// A file with this attribute is read through descriptors that were opened with O_DIRECT.
const MARK: &str = "user.holdfast.direct";

/// Counts the opens of this process that have begun to write directly, from 1.
static DIRECT_WRITERS: AtomicU64 = AtomicU64::new(1);

impl Node {
    /// Call it before the first direct write of an open.
    pub(super) fn announce_direct_writes(&self) -> crate::Result<()> {
        if self.mount()?.page_cache.is_ceph_fuse() {
            if self.xattr(MARK)?.is_none() {
                // Not `set_xattr`, which may change the mode: the file is not held.
                rustix::fs::fsetxattr(&self.fd, MARK, b"1", rustix::fs::XattrFlags::empty())
                    .map_err(|errno| self.error("setxattr", errno))?;
            }
            DIRECT_WRITERS.fetch_add(1, SeqCst);
        }
        Ok(())
    }
}

impl PageCache {
    /// Another descriptor of a file, if reads through this one may return old data.
    pub(super) fn uncached(self, file: impl AsFd) -> Result<Option<OwnedFd>> {
        if !self.is_ceph_fuse() {
            return Ok(None);
        }
        match fs::fgetxattr(&file, MARK, &mut [0; 8]) {
            Err(Errno::NODATA | Errno::OPNOTSUPP) => return Ok(None),
            Ok(_) | Err(Errno::RANGE) if self.is_on(&file) => {}
            Ok(_) | Err(Errno::RANGE) => return Ok(None),
            Err(errno) => return Err(errno),
        }
        open_uncached(file.as_fd()).map(Some)
    }
}

/// Opens a file once more, for reads that pass all caches of this machine.
pub(super) fn open_uncached(file: BorrowedFd<'_>) -> Result<OwnedFd> {
    let path = format!("/proc/self/fd/{}", file.as_raw_fd());
    let flags = OFlags::RDONLY | OFlags::DIRECT | OFlags::CLOEXEC | OFlags::NONBLOCK;
    fs::open(path, flags, Mode::empty())
}

/// The descriptor through which an open file is read.
#[derive(Debug, Default)]
pub(super) struct Reader {
    /// [`DIRECT_WRITERS`] when the file was last seen without the mark.
    checked: AtomicU64,
    uncached: OnceLock<OwnedFd>,
}

impl Reader {
    pub(super) fn descriptor<'a>(
        &'a self,
        node: &'a Node,
        cache: PageCache,
    ) -> Result<BorrowedFd<'a>> {
        if cache.is_ceph_fuse() && !self.is_uncached() {
            let writers = DIRECT_WRITERS.load(SeqCst);
            if self.checked.load(SeqCst) != writers {
                match cache.uncached(&node.fd)? {
                    Some(fd) => _ = self.uncached.set(fd),
                    None => self.checked.store(writers, SeqCst),
                }
            }
        }
        Ok(self.uncached.get().unwrap_or(&node.fd).as_fd())
    }

    /// Tells whether each read goes to the OSDs, without read-ahead.
    pub(super) fn is_uncached(&self) -> bool {
        self.uncached.get().is_some()
    }
}
