//! Blocking writes through the cache, and how they become stable.

use std::io::IoSlice;
use std::os::fd::{AsFd, BorrowedFd};
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;

use rustix::fs::{self, AtFlags, OFlags, SeekFrom, StatxFlags};
use rustix::io::{self, Errno, ReadWriteFlags};

use super::super::mount_rules::Stable;
use super::super::sync_errors::SyncErrors;
use super::{Descriptor, PosixFile};
use crate::{BackendError, FileKind, MarkedChange, Range, Result, Stability, WritePath};

/// To `pwritev2` the place where the descriptor stands.
const HERE: u64 = u64::MAX;
/// Clients see a largest file that is a multiple of the largest cluster.
const CLUSTER_BYTES_MAX: u64 = 64 << 10;
/// The largest file of NTFS and ext4. Only a write beyond it costs a look at the limit.
const USUAL_BYTES_MAX: u64 = (16 << 40) - CLUSTER_BYTES_MAX;

/// A descriptor for one blocking change.
pub(super) struct Writable<'a> {
    fd: Descriptor<'a>,
    _marked: Option<MarkedChange<'static>>,
    _growing: parking_lot::RecursiveRwLockReadGuard<'a, ()>,
}

impl AsFd for Writable<'_> {
    fn as_fd(&self) -> BorrowedFd<'_> {
        self.fd.as_fd()
    }
}

impl PosixFile {
    pub(super) fn check_writable(&self) -> Result<()> {
        self.check_file()?;
        self.node
            .writable
            .then_some(())
            .ok_or_else(|| self.denied())
    }

    pub(super) fn for_writing(&self, path: WritePath) -> Result<Writable<'_>> {
        self.check_writable()?;
        self.for_resizing(path)
    }

    /// For changes of size, which the caller may ask of any open.
    pub(super) fn for_resizing(&self, path: WritePath) -> Result<Writable<'_>> {
        path.trace();
        self.check_file()?;
        let fd = if self.node.writable {
            Descriptor::Own(self.node.fd.as_fd())
        } else {
            Descriptor::Other(self.node.reopen(OFlags::WRONLY)?)
        };
        self.clear_set_id()?;
        let _marked = self.mount.mark_change()?;
        let _growing = self.extension.for_change();
        Ok(Writable {
            fd,
            _marked,
            _growing,
        })
    }

    /// Refuses a write beyond the largest file of the file system. The kernel would write a part.
    pub(in crate::posix) fn check_written(&self, range: Range) -> Result<()> {
        let end = self.checked_range(range)?;
        let reach = || SeekFrom::Start(end.next_multiple_of(CLUSTER_BYTES_MAX));
        if end > USUAL_BYTES_MAX && fs::seek(&self.node.fd, reach()) == Err(Errno::INVAL) {
            return Err(self.too_large());
        }
        Ok(())
    }

    /// Every sync of this file goes through the result.
    pub(in crate::posix) fn syncs(&self) -> &Arc<SyncErrors> {
        self.sync_errors.get_or_init(Arc::default)
    }

    /// Lets concurrent stable writes learn of errors without waiting for each other, if possible.
    pub(in crate::posix) fn monitor_errors(&self) {
        if self.mount.rules.stable == Stable::Monitored && !self.is_leased.load(Relaxed) {
            (self.syncs()).monitor_with(|| self.node.reopen(OFlags::RDONLY).ok());
        }
    }

    /// Puts data and metadata on stable storage.
    pub(super) fn sync_all(&self) -> Result<()> {
        self.recall_cached_writes()?;
        let _marked = self.mount.mark_change()?;
        let (layered, failed) = (self.layered()?, |e| self.node.error("fsync", e));
        self.syncs().sync(&self.node.path, || {
            if self.kind == FileKind::File && (self.node.readable || self.node.writable) {
                fs::fsync(&self.node.fd).map_err(failed)?;
            } else {
                self.shared.sync_node(&self.node, Stability::Stable)?;
            }
            layered.map_or(Ok(()), |file| file.sync().map_err(failed))?;
            self.mount.check_journal(&self.node.fd, &self.node.path)
        })
    }

    /// Another CephFS client keeps the writes of a closed file until this client reads or writes.
    fn recall_cached_writes(&self) -> Result<()> {
        let cache = self.mount.page_cache;
        if cache.is_ceph() && self.node.writable && !self.has_recalled.load(Relaxed) {
            let file = cache.prepare_reading(self.node.reopen(OFlags::RDONLY)?);
            let read = file.and_then(|file| cache.read_up_to(file, &mut [0], 0));
            read.map_err(|e| self.node.error("pread", e))?;
            self.has_recalled.store(true, Relaxed);
        }
        Ok(())
    }

    /// Writes at an offset.
    pub(in crate::posix) fn write_by(
        &self,
        path: WritePath,
        offset: u64,
        data: &[u8],
        stability: Stability,
    ) -> Result<()> {
        let writable = self.for_writing(path)?;
        let fd = writable.as_fd();
        self.check_written(Range {
            offset,
            length: data.len() as u64,
        })?;
        if let Some(file) = self.layered()? {
            return self.change_layered(stability, |slots| file.write(slots, offset, data));
        }
        let _writing = self.buffered_write(offset..offset + data.len() as u64);
        self.write_with(fd, stability, |flags| {
            self.write_all(fd, offset, data, flags)
        })
    }

    /// Calls `write` with the flags for a stability, and syncs where no flag does that.
    pub(super) fn write_with(
        &self,
        fd: BorrowedFd<'_>,
        stability: Stability,
        write: impl Fn(ReadWriteFlags) -> Result<()>,
    ) -> Result<()> {
        if stability == Stability::Cached {
            return self.with_deferred_errors(fd, || write(ReadWriteFlags::empty()));
        }
        let (syncs, path) = (self.syncs(), &self.node.path);
        if syncs.is_syncing() {
            self.monitor_errors();
        }
        let start = syncs.start();
        let checked = |synced: Result<()>| synced.and_then(|()| self.mount.check_journal(fd, path));
        if self.mount.rules.stable != Stable::BySync {
            match syncs.sync_since(start, path, || checked(write(ReadWriteFlags::DSYNC))) {
                Err(BackendError::NotSupported { .. }) => {}
                done => return done,
            }
        }
        write(ReadWriteFlags::empty())?;
        syncs.sync_since(start, path, || {
            checked(fs::fdatasync(fd).map_err(|e| self.node.error("fdatasync", e)))
        })
    }

    /// Runs a cached write. Where only a close reports its failure, such as a full disk, a second
    /// descriptor is closed at once: applications ignore the result of their own close.
    pub(super) fn with_deferred_errors<T>(
        &self,
        fd: BorrowedFd<'_>,
        write: impl FnOnce() -> Result<T>,
    ) -> Result<T> {
        if !self.mount.defers_write_errors {
            return write();
        }
        let copy = fd.try_clone_to_owned();
        let copy = copy.map_err(|e| self.node.io_error("dup", e))?;
        // Another write, or its close, may take the error of this one.
        self.syncs().sync(&self.node.path, || {
            let written = write();
            let closed = self.close(copy);
            written.and_then(|value| closed.map(|()| value))
        })
    }

    /// Appends, and tells at which offset.
    pub(super) fn write_at_end(&self, data: &[u8], stability: Stability) -> Result<u64> {
        let writable = self.for_writing(WritePath::Append)?;
        let own = writable.as_fd();
        let _held = self.shared.hold(&self.node)?;
        // FUSE appends at the size that the kernel has cached, so that is renewed under the lock.
        let fresh = AtFlags::EMPTY_PATH | AtFlags::STATX_FORCE_SYNC;
        let stat = fs::statx(own, "", fresh, StatxFlags::SIZE);
        let size = stat.map_err(|e| self.node.error("statx", e))?.stx_size;
        let _writing = self.buffered_write(size..u64::MAX);
        let through_own = |place: ReadWriteFlags| {
            let write = |flags| self.write_all(own, size, data, flags | place);
            self.write_with(own, stability, write).map(|()| size)
        };
        if self.is_leased.load(Relaxed) {
            return through_own(ReadWriteFlags::APPEND);
        }
        // The answer to an older request may put an older size back into that cache. NFS has no
        // append on the wire, and refuses O_APPEND together with O_DIRECT.
        let cache = self.mount.page_cache;
        if cache.is_on(own) || cache.is_nfs_file(own) {
            return through_own(ReadWriteFlags::empty());
        }
        // Programs that append take no lock of ours, so the file system finds the end.
        let fd = self.node.reopen(OFlags::WRONLY | OFlags::APPEND)?;
        self.write_with(fd.as_fd(), stability, |flags| {
            self.write_on(fd.as_fd(), data, flags)
        })?;
        let end = fs::seek(&fd, SeekFrom::Current(0)).map_err(|e| self.node.error("lseek", e))?;
        self.syncs().sync(&self.node.path, || self.close(fd))?;
        Ok(end.saturating_sub(data.len() as u64))
    }

    pub(super) fn write_all(
        &self,
        fd: BorrowedFd<'_>,
        offset: u64,
        data: &[u8],
        flags: ReadWriteFlags,
    ) -> Result<()> {
        let mut done = 0;
        while done < data.len() {
            match io::pwritev2(
                fd,
                &[IoSlice::new(&data[done..])],
                offset + done as u64,
                flags,
            ) {
                Ok(0) => return Err(self.node.error("pwrite", Errno::IO)),
                Ok(n) => done += n,
                Err(Errno::INTR) => {}
                Err(e) => return Err(self.node.error("pwrite", e)),
            }
        }
        Ok(())
    }

    /// Writes where the descriptor stands.
    fn write_on(&self, fd: BorrowedFd<'_>, data: &[u8], flags: ReadWriteFlags) -> Result<()> {
        let mut done = 0;
        while done < data.len() {
            match io::pwritev2(fd, &[IoSlice::new(&data[done..])], HERE, flags) {
                Ok(0) => return Err(self.node.error("write", Errno::IO)),
                Ok(n) => done += n,
                Err(Errno::INTR) => {}
                Err(e) => return Err(self.node.error("write", e)),
            }
        }
        Ok(())
    }
}
