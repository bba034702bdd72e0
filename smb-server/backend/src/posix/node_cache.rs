//! Keeps the caches of NFS and CephFS coherent for an open file.

use std::{
    os::fd::{AsFd, BorrowedFd, OwnedFd},
    sync::{
        OnceLock,
        atomic::{AtomicU64, Ordering::SeqCst},
    },
};

use rustix::io::Errno;

use super::{
    ceph_cache::{DIRECT_WRITERS, MARK},
    nfs_direct::enter_direct_mode,
    node::Node,
    page_cache::{PageCache, bypass},
};

impl Node {
    /// See [`PageCache::keeping_direct_mode`].
    pub(super) fn keeping_direct_mode<T>(
        &self,
        call: impl FnOnce() -> Result<T, Errno>,
    ) -> Result<T, Errno> {
        let mount = self.mount().map_err(|_| Errno::NODEV)?;
        mount.page_cache.keeping_direct_mode(&self.fd, call)
    }
}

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
    /// Call it for the descriptor of each new [`Node`].
    pub(super) fn prepare(self, node: &Node) -> Result<(), Errno> {
        if node.readable {
            bypass(self.fuse.or(self.nfs), &node.fd)?;
        }
        if node.writable && self.is_nfs_file(&node.fd) {
            if !node.readable {
                bypass(self.nfs, &node.fd)?;
            }
            enter_direct_mode(node.fd.as_fd());
        }
        Ok(())
    }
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
    ) -> Result<BorrowedFd<'a>, Errno> {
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
