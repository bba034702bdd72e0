//! An open file or directory: one descriptor, kept from open to drop.

mod aligned;
mod at_hand;
mod extras;
mod fence_lock;
mod layered;
mod listing;
mod ranges;
mod room;
mod stripes;
mod writes;

use std::{
    any::Any,
    fmt::Debug,
    os::fd::{AsFd, BorrowedFd, OwnedFd},
    sync::{
        Arc, OnceLock,
        atomic::{AtomicBool, AtomicU64, Ordering::Relaxed},
    },
};

use rustix::{
    buffer::spare_capacity,
    fs::{self, FallocateFlags, Statx, Timespec, Timestamps},
    io::{self, Errno},
};
use smb_types::{FileAttributes, FileTime};

pub use self::stripes::is_striped_writer;
use super::{
    async_io::{AsyncState, Extension},
    node::Node,
    node_cache::Reader,
    share_mounts::ShareMount,
    shared::{Shared, change_dosattrib},
    snapshot::LayeredFile,
    stat::{is_symlink, kind_of},
    symlink::Symlink,
    sync_errors::SyncErrors,
};
use crate::{
    AtHand, BackendError, BackendFile, DirEntry, Ea, FileKey, FileKind, Metadata, Overwrite, Range,
    Result, Security, SetBasic, Stability, StreamInfo, Want, WritePath, meta::STORED_ATTRIBUTES,
};

/// The kernel's largest offset.
const OFFSET_MAX: u64 = i64::MAX as u64;
/// An open file of the posix backend.
#[derive(Debug)]
pub(super) struct PosixFile {
    pub(super) shared: Arc<Shared>,
    pub(super) node: Node,
    pub(super) mount: Arc<ShareMount>,
    pub(super) async_state: OnceLock<Box<AsyncState>>,
    pub(super) extension: Extension,
    /// Made at the first sync.
    pub(super) sync_errors: OnceLock<Arc<SyncErrors>>,
    reader: Reader,
    key: FileKey,
    kind: FileKind,
    link: Option<Box<Symlink>>,
    /// The allocation size that was set through this open, where space cannot be reserved.
    unreserved: AtomicU64,
    /// A kernel lease was taken on its descriptor. A second descriptor would break the lease.
    is_leased: AtomicBool,
    /// No other machine caches writes from before this open.
    pub(super) has_recalled: AtomicBool,
    /// It has setuid or setgid, which a write must clear.
    pub(super) has_set_id: AtomicBool,
    /// In a writable layer: where its data are.
    layered: OnceLock<Option<LayeredFile>>,
}

/// A descriptor that can do more than the file's own.
enum Descriptor<'a> {
    Own(BorrowedFd<'a>),
    Other(OwnedFd),
}

impl AsFd for Descriptor<'_> {
    fn as_fd(&self) -> BorrowedFd<'_> {
        match self {
            Self::Own(fd) => *fd,
            Self::Other(fd) => fd.as_fd(),
        }
    }
}

impl PosixFile {
    /// Reads until `length` bytes are there or the file ends; `read` is told from where, and how
    /// many there are.
    fn read_all(
        &self,
        offset: u64,
        length: usize,
        mut read: impl FnMut(u64, usize) -> Result<usize, Errno>,
    ) -> Result<usize> {
        let mut done = 0;
        while done < length {
            let at = offset.saturating_add(done as u64);
            if at > OFFSET_MAX {
                break;
            }
            match read(at, done) {
                Ok(0) => break,
                Ok(n) => done += n,
                Err(Errno::INTR) => {}
                Err(e) => return Err(self.node.error("pread", e)),
            }
        }
        Ok(done)
    }

    /// Fails if the file's mount is not admitted.
    pub(super) fn new(shared: Arc<Shared>, node: Node, stat: &Statx) -> Result<Self> {
        Ok(Self {
            shared,
            mount: Arc::clone(node.mount_at(stat)?),
            has_recalled: AtomicBool::new(stat.stx_size == 0),
            has_set_id: AtomicBool::new(super::permissions::mode_after_write(stat).is_some()),
            async_state: OnceLock::new(),
            extension: Extension::default(),
            sync_errors: OnceLock::new(),
            reader: Reader::default(),
            key: node.key_of(stat),
            link: is_symlink(stat).then(|| Box::new(Symlink(node.clone()))),
            node,
            kind: kind_of(stat),
            unreserved: AtomicU64::new(0),
            is_leased: AtomicBool::new(false),
            layered: OnceLock::new(),
        })
    }

    fn denied(&self) -> BackendError {
        BackendError::AccessDenied {
            path: self.node.path.clone(),
        }
    }

    fn check_file(&self) -> Result<()> {
        if self.kind == FileKind::Directory {
            return Err(BackendError::IsADirectory {
                path: self.node.path.clone(),
            });
        }
        Ok(())
    }

    fn check_directory(&self) -> Result<()> {
        if self.kind == FileKind::File {
            return Err(BackendError::NotADirectory {
                path: self.node.path.clone(),
            });
        }
        Ok(())
    }

    fn for_reading(&self) -> Result<BorrowedFd<'_>> {
        self.check_file()?;
        if self.node.readable {
            (self.reader.descriptor(&self.node, self.mount.page_cache))
                .map_err(|e| self.node.error("open", e))
        } else {
            Err(self.denied())
        }
    }

    /// Tells whether a read across the end can go wrong. Call it after [`Self::for_reading`].
    fn must_stop_at_end(&self) -> bool {
        let cache = self.mount.page_cache;
        cache.is_ceph_kernel() || (cache.is_ceph_fuse() && !self.reader.is_uncached())
    }

    fn set_times(&self, times: &Timestamps) -> Result<()> {
        self.node
            .set_times(times, self.shared.capabilities.single_times)
    }

    /// Most files have nothing to lose, and need not be held for it.
    fn strip(&self) -> Result<()> {
        let has_annex = self.node.has_annex(&self.node.xattrs()?)?;
        let _held = has_annex
            .then(|| self.shared.hold(&self.node))
            .transpose()?;
        self.node.strip()
    }

    fn too_large(&self) -> BackendError {
        BackendError::TooLarge {
            path: self.node.path.clone(),
            what: "file",
        }
    }

    fn size(&self) -> Result<u64> {
        match self.layered()? {
            Some(file) => file.size().map_err(|e| self.node.error("pread", e)),
            None => Ok(self.node.statx()?.stx_size),
        }
    }

    fn truncate(&self, fd: BorrowedFd<'_>, size: u64) -> Result<()> {
        if size > OFFSET_MAX {
            return Err(self.too_large());
        }
        self.unreserved.store(0, Relaxed);
        if let Some(file) = self.layered()? {
            return self.change_layered(Stability::Cached, |slots| file.set_len(slots, size));
        }
        let done = self.node.keeping_direct_mode(|| fs::ftruncate(fd, size));
        done.map_err(|e| self.node.error("ftruncate", e))
    }

    /// Changes the space of a range. The size stays.
    fn fallocate(&self, fd: BorrowedFd<'_>, how: FallocateFlags, range: Range) -> io::Result<()> {
        let how = how | FallocateFlags::KEEP_SIZE;
        (self.node).keeping_direct_mode(|| fs::fallocate(fd, how, range.offset, range.length))
    }

    /// Closes a descriptor that was written to, and says what the file system says to that.
    fn close(&self, fd: OwnedFd) -> Result<()> {
        match nix::unistd::close(fd) {
            // Linux has closed it all the same; what was written is looked after by the next sync.
            Ok(()) | Err(nix::errno::Errno::EINTR) => Ok(()),
            Err(e) => Err(self.node.error("close", Errno::from_raw_os_error(e as i32))),
        }
    }
}

impl BackendFile for PosixFile {
    fn key(&self) -> FileKey {
        self.key
    }

    fn kind(&self) -> FileKind {
        self.kind
    }

    fn reopen(&self, want: Want) -> Option<Arc<dyn BackendFile>> {
        // There, each name of the path would be another request to the daemon.
        let saves_lookups = self.mount.page_cache.is_ceph_fuse_file(&self.node.fd);
        Some(Arc::new(saves_lookups.then(|| self.open_data(want))?.ok()?))
    }

    fn read_at(&self, offset: u64, buffer: &mut [u8]) -> Result<usize> {
        let fd = self.for_reading()?;
        if let Some(file) = self.layered()? {
            return (file.read(fd, offset, buffer)).map_err(|e| self.node.error("pread", e));
        }
        if !self.must_stop_at_end() {
            return self.read_all(offset, buffer.len(), |at, done| {
                io::pread(fd, &mut buffer[done..], at)
            });
        }
        let cache = self.mount.page_cache;
        (cache.read_up_to(fd, buffer, offset)).map_err(|e| self.node.error("pread", e))
    }

    fn read_onto(&self, offset: u64, length: usize, out: &mut Vec<u8>) -> Result<usize> {
        let fd = self.for_reading()?;
        let from = out.len();
        let needs_alignment = self.mount.page_cache.is_ceph_fuse() && length >= aligned::FROM_BYTES;
        let read = if needs_alignment {
            aligned::read(out, length, |buffer| self.read_at(offset, buffer))
        } else if self.layered()?.is_none() && !self.must_stop_at_end() {
            out.reserve_exact(length);
            let read = |at, _| io::pread(fd, spare_capacity(out), at);
            // The buffer may have had room for more.
            self.read_all(offset, length, read)
                .map(|read| read.min(length))
        } else {
            out.resize(from + length, 0);
            self.read_at(offset, &mut out[from..])
        };
        out.truncate(from + read.as_ref().copied().unwrap_or_default());
        read
    }

    fn read_at_hand(&self, offset: u64, length: usize, out: &mut Vec<u8>) -> AtHand {
        let tells = &self.shared.tells_at_hand;
        let is_usable = |_: &_| tells.load(Relaxed) && !self.must_stop_at_end();
        let Some(fd) = self.for_reading().ok().filter(is_usable) else {
            return AtHand::Unknown;
        };
        let read = at_hand::read(fd, offset, length, out);
        if read == AtHand::Unknown && !self.mount.is_inner() {
            tells.store(false, Relaxed);
        }
        read
    }

    fn write_at(&self, offset: u64, data: &[u8], stability: Stability) -> Result<()> {
        self.write_by(WritePath::Blocking, offset, data, stability)
    }

    fn append(&self, data: &[u8], stability: Stability) -> Result<u64> {
        self.check_writable()?;
        let size = self.size()?;
        self.checked_range(Range {
            offset: size,
            length: data.len() as u64,
        })?;
        if let Some(file) = self.layered()? {
            return self.change_layered(stability, |slots| {
                let end = file.size()?;
                file.write(slots, end, data).map(|()| end)
            });
        }
        self.write_at_end(data, stability)
    }

    fn async_io(&self) -> Option<&dyn crate::AsyncIo> {
        (self.kind == FileKind::File && self.has_async_io()).then_some(self)
    }

    fn flush(&self) -> Result<()> {
        self.sync_all()
    }

    fn set_len(&self, size: u64) -> Result<()> {
        let fd = self.for_resizing(WritePath::Size)?;
        self.truncate(fd.as_fd(), size)
    }

    fn inner_mount(&self) -> Option<&ShareMount> {
        self.mount.is_inner().then_some(&self.mount)
    }

    fn sync_failures(&self) -> crate::SyncFailures {
        self.sync_errors
            .get()
            .map(|it| it.failures())
            .unwrap_or_default()
    }

    fn finish(&self) -> Result<()> {
        let has_nothing_to_say = self.kind != FileKind::File
            || !self.node.writable
            || (self.shared.capabilities.silent_close && self.mount.rules.silent_close);
        if has_nothing_to_say {
            return Ok(());
        }
        // The kernel asks the file system at the close of each descriptor, not of the last one
        // only.
        let copy = self.node.fd.try_clone();
        let copy = copy.map_err(|e| self.node.io_error("dup", e))?;
        self.syncs().sync(&self.node.path, || self.close(copy))
    }

    fn allocate(&self, bytes: u64) -> Result<()> {
        self.reserve_or_cut(bytes)
    }

    fn reserve_range(&self, range: Range) -> Result<()> {
        self.reserve_holes(range)
    }

    fn free_spare_room(&self) -> Result<()> {
        self.free_beyond_end()
    }

    fn overwrite(&self, with: &Overwrite, stability: Stability) -> Result<()> {
        let fd = self.for_resizing(WritePath::Size)?;
        if with.allocation > 0 {
            // What cannot be had must not cost the old data.
            self.check_room(with.allocation, &self.node.statx()?, 0)?;
        }
        self.truncate(fd.as_fd(), 0)?;
        self.strip()?;
        match change_dosattrib(&self.shared, &self.node, |attributes, _| {
            *attributes = with.attributes & STORED_ATTRIBUTES
        }) {
            Ok(()) | Err(BackendError::NotSupported { .. }) => {}
            Err(e) => return Err(e),
        }
        if !with.eas.is_empty() {
            self.set_eas(&with.eas)?;
        }
        if let Err(refused) = self.reserve(fd.as_fd(), with.allocation) {
            // Some of the room may have been given.
            self.truncate(fd.as_fd(), 0)?;
            return Err(refused);
        }
        if stability == Stability::Stable {
            self.flush()?;
        }
        Ok(())
    }

    fn metadata(&self) -> Result<Metadata> {
        let mut metadata = self.node.metadata()?;
        metadata.allocation = metadata.allocation.max(self.unreserved.load(Relaxed));
        Ok(metadata)
    }

    fn set_basic(&self, set: &SetBasic) -> Result<()> {
        if set.attributes.is_some() || set.creation.is_some() {
            change_dosattrib(&self.shared, &self.node, |attributes, creation| {
                if let Some(new) = set.attributes {
                    *attributes = (new & STORED_ATTRIBUTES)
                        | (*attributes
                            & (FileAttributes::SPARSE_FILE | FileAttributes::REPARSE_POINT));
                }
                *creation = set.creation.unwrap_or(*creation);
            })?;
        }
        if set.last_access.is_some() || set.last_write.is_some() {
            let times = Timestamps {
                last_access: timespec(set.last_access),
                last_modification: timespec(set.last_write),
            };
            self.set_times(&times)?;
        }
        Ok(())
    }

    fn set_change_time(&self, time: FileTime) -> Result<()> {
        let _held = self.shared.hold(&self.node)?;
        match super::change_time::store(&self.node, time) {
            Err(BackendError::NotSupported { .. }) => Ok(()),
            Err(_) if self.link.is_some() => Ok(()),
            stored => stored,
        }
    }

    fn last_change(&self) -> Result<FileTime> {
        let time = self.node.statx()?.stx_ctime;
        Ok(FileTime::from_unix(time.tv_sec, time.tv_nsec))
    }

    fn mark_for_backup(&self) -> Result<()> {
        self.clear_later_set_id()?;
        let is_marked = |attributes: FileAttributes| attributes.contains(FileAttributes::ARCHIVE);
        if self.node.dosattrib().attributes.is_some_and(is_marked) {
            return Ok(());
        }
        change_dosattrib(&self.shared, &self.node, |attributes, _| {
            *attributes |= FileAttributes::ARCHIVE
        })
    }

    fn count_entries(&self) -> Result<usize> {
        self.node.count_entries()
    }

    fn names(&self) -> Result<Vec<String>> {
        let mut names = self.list_names()?;
        names.retain(|name| !self.shared.is_reserved(name));
        Ok(names)
    }

    fn sorted_names(&self, stage: crate::ListStage) -> Result<crate::SortedNames> {
        self.list_sorted(stage)
    }

    fn entry(&self, name: &str) -> Result<Option<DirEntry>> {
        self.followed_entry(name, true)
    }

    fn entry_by_name(&self, name: &str) -> Result<Option<DirEntry>> {
        self.followed_entry(name, false)
    }

    fn entry_no_follow(&self, name: &str, with_attributes: bool) -> Result<Option<DirEntry>> {
        self.look_at_entry(name, with_attributes)
    }

    fn ea_lengths_of(&self, name: &str) -> Result<Vec<(usize, usize)>> {
        self.look_at_eas(name)
    }

    fn security(&self) -> Result<Security> {
        self.node.security(self.shared.descriptors.xattr())
    }

    fn set_permissions(&self, new: &crate::NewPermissions<'_>) -> Result<()> {
        self.node
            .set_permissions(self.shared.descriptors.xattr(), new)
    }

    fn hold(&self) -> Result<Box<dyn Debug + '_>> {
        Ok(Box::new(self.shared.hold(&self.node)?))
    }

    fn set_owner(&self, uid: Option<u32>, gid: Option<u32>, mode: Option<u32>) -> Result<()> {
        // Linux neither uses nor changes the mode of a symbolic link.
        let mode = mode.filter(|_| self.link.is_none());
        self.node.set_owner(uid, gid, mode)
    }

    fn eas(&self) -> Result<Vec<Ea>> {
        self.node.eas()
    }

    fn set_eas(&self, eas: &[Ea]) -> Result<()> {
        let _held = self.shared.hold(&self.node)?;
        self.node.set_eas(eas)
    }

    fn streams(&self) -> Result<Vec<StreamInfo>> {
        self.node.streams()
    }

    fn zero_range(&self, range: Range) -> Result<()> {
        self.punch(range)
    }

    fn clear_range(&self, range: Range) -> Result<()> {
        self.clear(range)
    }

    fn allocated_ranges(&self, range: Range, limit: usize) -> Result<Vec<Range>> {
        self.find_data(range, limit)
    }

    fn set_sparse(&self, sparse: bool) -> Result<()> {
        self.check_file()?;
        change_dosattrib(&self.shared, &self.node, |attributes, _| {
            *attributes = attributes.without(FileAttributes::SPARSE_FILE);
            if sparse {
                *attributes |= FileAttributes::SPARSE_FILE;
            }
        })
    }

    fn copy_from(
        &self,
        offset: u64,
        source: &dyn BackendFile,
        source_offset: u64,
        length: u64,
    ) -> Result<u64> {
        self.copy_range(offset, source, source_offset, length)
    }

    fn extras(&self) -> Option<&dyn crate::FileExtras> {
        Some(self.link.as_deref().map_or(self, |link| link))
    }

    fn kernel_handle(&self) -> Option<Vec<u8>> {
        self.shared.kernel_handle(&self.node, self.key().inode)
    }

    fn file_system_id(&self) -> Result<u64> {
        super::ceph::file_system_id(&self.node.fd, &self.node.path)
    }

    fn as_any(&self) -> &dyn Any {
        self
    }
}

/// A time for `utimensat`; None keeps.
fn timespec(time: Option<FileTime>) -> Timespec {
    match time {
        None => Timespec {
            tv_sec: 0,
            tv_nsec: fs::UTIME_OMIT,
        },
        Some(t) => {
            let (tv_sec, nanos) = t.to_unix();
            Timespec {
                tv_sec,
                tv_nsec: nanos.into(),
            }
        }
    }
}
