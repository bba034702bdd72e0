//! One FUSE mount of the disk: translates the kernel's requests, and decides nothing.
//!
//! The kernel caches neither names nor data, so all mounts are coherent.

use std::ffi::OsStr;
use std::io;
use std::os::unix::ffi::OsStrExt as _;
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use fuser::{
    Errno, FallocateFlags, FileAttr, FileHandle, FileType, Filesystem, FopenFlags, Generation,
    INodeNo, InitFlags, KernelConfig, LockOwner, LockType, Mode, OpenFlags, Owner, RenameFlags,
    ReplyAttr, ReplyCreate, ReplyData, ReplyDirectory, ReplyEmpty, ReplyEntry, ReplyOpen,
    ReplyStatfs, ReplyWrite, ReplyXattr, Request, SecurityContext, SetAttr, TimeOrNow, WriteFlags,
    XattrFlags,
};
use parking_lot::Mutex;
use rustix::fs::OFlags;

use super::cache::{Change, MountId};
use super::faults::{Call, Disk};
use super::locks::Lock;
use super::volume::Volume;

const UNCACHED: &Duration = &Duration::ZERO;
/// More than all writers have in flight, so that held requests keep no others in the kernel.
const BACKGROUND_REQUESTS_MAX: u16 = 2048;

pub(super) struct Mount {
    pub(super) id: MountId,
    pub(super) disk: Arc<Mutex<Disk>>,
    pub(super) honours_dsync: bool,
}

impl Mount {
    fn call(
        &self,
        request: &Request,
        ino: INodeNo,
        change: Change,
        respond: impl FnOnce(Result<(usize, FileAttr), Errno>) + Send + 'static,
    ) -> Call {
        Call {
            mount: self.id,
            thread: request.pid(),
            ino,
            change,
            is_stable: false,
            respond: Box::new(respond),
        }
    }

    fn change(&self, request: &Request, ino: INodeNo, change: Change, reply: ReplyEmpty) {
        let call = self.call(request, ino, change, |result| done(reply, result.map(drop)));
        self.disk.lock().change(call);
    }

    fn entry(&self, reply: ReplyEntry, find: impl FnOnce(&mut Volume) -> Result<INodeNo, Errno>) {
        let volume = &mut self.disk.lock().volume;
        match find(volume) {
            Ok(ino) => reply.entry(UNCACHED, &volume[ino].stat(), Generation(0)),
            Err(errno) => reply.error(errno),
        }
    }

    fn attribute(&self, ino: INodeNo, name: &OsStr) -> Option<Vec<u8>> {
        let content = &self.disk.lock().volume[ino].file.visible;
        content.attributes.get(name).cloned()
    }
}

impl Filesystem for Mount {
    fn init(&mut self, _: &Request, config: &mut KernelConfig) -> io::Result<()> {
        let is_set = config
            .add_capabilities(InitFlags::FUSE_ASYNC_DIO | InitFlags::FUSE_POSIX_LOCKS)
            .is_ok()
            && config.set_max_background(BACKGROUND_REQUESTS_MAX).is_ok();
        is_set
            .then_some(())
            .ok_or_else(|| io::Error::other("this kernel's FUSE has no asynchronous I/O"))
    }

    fn lookup(&self, _: &Request, parent: INodeNo, name: &OsStr, reply: ReplyEntry) {
        self.entry(reply, |volume| volume.find((parent, name)));
    }

    fn getattr(&self, _: &Request, ino: INodeNo, _: Option<FileHandle>, reply: ReplyAttr) {
        reply.attr(UNCACHED, &self.disk.lock().volume[ino].stat());
    }

    fn setattr(
        &self,
        request: &Request,
        ino: INodeNo,
        changes: SetAttr,
        _: Option<FileHandle>,
        _: bool,
        reply: ReplyAttr,
    ) {
        let time = |time| match time {
            TimeOrNow::SpecificTime(time) => time,
            TimeOrNow::Now => SystemTime::now(),
        };
        let mut disk = self.disk.lock();
        let attr = &mut disk.volume[ino].attr;
        attr.perm = changes.mode.map_or(attr.perm, |mode| mode.bits());
        attr.uid = changes.uid.unwrap_or(attr.uid);
        attr.gid = changes.gid.unwrap_or(attr.gid);
        attr.atime = changes.atime.map_or(attr.atime, time);
        attr.mtime = changes.mtime.map_or(attr.mtime, time);
        attr.ctime = SystemTime::now();
        let Some(size) = changes.size else {
            return reply.attr(UNCACHED, &disk.volume[ino].stat());
        };
        let change = Change::Resize(size as usize);
        disk.change(self.call(request, ino, change, |result| match result {
            Ok((_, attr)) => reply.attr(UNCACHED, &attr),
            Err(errno) => reply.error(errno),
        }));
    }

    fn mkdir(
        &self,
        _: &Request,
        parent: INodeNo,
        name: &OsStr,
        mode: Mode,
        _: Mode,
        _: Owner,
        _: &[SecurityContext<'_>],
        reply: ReplyEntry,
    ) {
        self.entry(reply, |volume| {
            volume.create((parent, name), FileType::Directory, mode.bits())
        });
    }

    fn create(
        &self,
        _: &Request,
        parent: INodeNo,
        name: &OsStr,
        mode: Mode,
        _: Mode,
        flags: OpenFlags,
        _: bool,
        _: Owner,
        _: &[SecurityContext<'_>],
        reply: ReplyCreate,
    ) {
        let (mut disk, name) = (self.disk.lock(), (parent, name));
        let created = match disk.volume.find(name) {
            // Another mount has created it since the kernel's lookup.
            Ok(ino) if !has_flag(flags, OFlags::EXCL) => Ok(ino),
            _ => disk.volume.create(name, FileType::RegularFile, mode.bits()),
        };
        match created {
            Ok(ino) => {
                let (attr, handle) = (disk.volume[ino].stat(), disk.open(self.id, ino));
                reply.created(
                    UNCACHED,
                    &attr,
                    Generation(0),
                    handle,
                    FopenFlags::FOPEN_DIRECT_IO,
                );
            }
            Err(errno) => reply.error(errno),
        }
    }

    fn link(&self, _: &Request, ino: INodeNo, parent: INodeNo, name: &OsStr, reply: ReplyEntry) {
        self.entry(reply, |volume| volume.link(ino, (parent, name)));
    }

    fn unlink(&self, _: &Request, parent: INodeNo, name: &OsStr, reply: ReplyEmpty) {
        done(reply, self.disk.lock().volume.remove((parent, name)));
    }

    fn rmdir(&self, request: &Request, parent: INodeNo, name: &OsStr, reply: ReplyEmpty) {
        self.unlink(request, parent, name, reply);
    }

    fn rename(
        &self,
        _: &Request,
        parent: INodeNo,
        name: &OsStr,
        new_parent: INodeNo,
        new_name: &OsStr,
        flags: RenameFlags,
        _: Option<Owner>,
        reply: ReplyEmpty,
    ) {
        if !RenameFlags::RENAME_NOREPLACE.contains(flags) {
            return reply.error(Errno::EINVAL);
        }
        let (from, to) = ((parent, name), (new_parent, new_name));
        done(
            reply,
            self.disk.lock().volume.rename(from, to, flags.is_empty()),
        );
    }

    fn open(&self, _: &Request, ino: INodeNo, _: OpenFlags, _: bool, reply: ReplyOpen) {
        reply.opened(
            self.disk.lock().open(self.id, ino),
            FopenFlags::FOPEN_DIRECT_IO,
        );
    }

    fn opendir(&self, _: &Request, ino: INodeNo, _: OpenFlags, reply: ReplyOpen) {
        reply.opened(self.disk.lock().open(self.id, ino), FopenFlags::empty());
    }

    fn read(
        &self,
        _: &Request,
        ino: INodeNo,
        _: FileHandle,
        offset: u64,
        size: u32,
        flags: OpenFlags,
        _: Option<LockOwner>,
        reply: ReplyData,
    ) {
        // A node submits direct I/O only after it has seen a direct read pending.
        if self.honours_dsync && has_flag(flags, OFlags::DIRECT) {
            std::thread::sleep(Duration::from_millis(2));
        }
        let content = &self.disk.lock().volume[ino].file.visible;
        reply.data(&content.read(offset as usize, size as usize));
    }

    fn write(
        &self,
        request: &Request,
        ino: INodeNo,
        _: FileHandle,
        offset: u64,
        data: &[u8],
        _: WriteFlags,
        flags: OpenFlags,
        _: Option<LockOwner>,
        reply: ReplyWrite,
    ) {
        let change = Change::Write(offset as usize, data.to_vec());
        let mut call = self.call(request, ino, change, |result| match result {
            Ok((count, _)) => reply.written(count as u32),
            Err(errno) => reply.error(errno),
        });
        // O_SYNC includes the bit of O_DSYNC.
        call.is_stable = self.honours_dsync && has_flag(flags, OFlags::SYNC);
        self.disk.lock().change(call);
    }

    fn fallocate(
        &self,
        request: &Request,
        ino: INodeNo,
        _: FileHandle,
        offset: u64,
        length: u64,
        mode: FallocateFlags,
        reply: ReplyEmpty,
    ) {
        let range = offset as usize..(offset + length) as usize;
        let grows = !mode.contains(FallocateFlags::FALLOC_FL_KEEP_SIZE)
            && range.end > self.disk.lock().volume[ino].file.visible.size;
        let zeroing = FallocateFlags::FALLOC_FL_PUNCH_HOLE | FallocateFlags::FALLOC_FL_ZERO_RANGE;
        if grows || !mode.intersects(zeroing) {
            return reply.error(Errno::EOPNOTSUPP);
        }
        self.change(request, ino, Change::Zero(range), reply);
    }

    fn setlk(
        &self,
        _: &Request,
        ino: INodeNo,
        handle: FileHandle,
        _: LockOwner,
        start: u64,
        end: u64,
        kind: LockType,
        _: u32,
        _: bool,
        reply: ReplyEmpty,
    ) {
        let lock = Lock {
            mount: self.id,
            handle,
            ino,
            bytes: start..=end,
            kind,
        };
        done(reply, self.disk.lock().locks.set(lock));
    }

    fn release(
        &self,
        _: &Request,
        _: INodeNo,
        handle: FileHandle,
        _: OpenFlags,
        _: Option<LockOwner>,
        _: bool,
        reply: ReplyEmpty,
    ) {
        self.disk.lock().locks.free(|lock| lock.handle == handle);
        reply.ok();
    }

    fn fsync(&self, _: &Request, _: INodeNo, handle: FileHandle, _: bool, reply: ReplyEmpty) {
        done(reply, self.disk.lock().sync(handle));
    }

    fn fsyncdir(&self, _: &Request, _: INodeNo, handle: FileHandle, _: bool, reply: ReplyEmpty) {
        done(reply, self.disk.lock().sync(handle));
    }

    fn readdir(
        &self,
        _: &Request,
        ino: INodeNo,
        _: FileHandle,
        offset: u64,
        mut reply: ReplyDirectory,
    ) {
        let volume = &self.disk.lock().volume;
        for (next, (name, child)) in (1..).zip(&volume[ino].entries).skip(offset as usize) {
            if reply.add(*child, next, volume[*child].attr.kind, name) {
                break;
            }
        }
        reply.ok();
    }

    fn statfs(&self, _: &Request, _: INodeNo, reply: ReplyStatfs) {
        let (total, free) = (1 << 24, 1 << 23);
        reply.statfs(total, free, free, total, free, 4096, 255, 4096);
    }

    fn setxattr(
        &self,
        request: &Request,
        ino: INodeNo,
        name: &OsStr,
        value: &[u8],
        flags: XattrFlags,
        _: u32,
        _: bool,
        reply: ReplyEmpty,
    ) {
        let change = Change::Attribute(name.to_owned(), Some(value.to_vec()));
        match self.attribute(ino, name) {
            Some(_) if flags.contains(XattrFlags::XATTR_CREATE) => reply.error(Errno::EEXIST),
            None if flags.contains(XattrFlags::XATTR_REPLACE) => reply.error(Errno::ENODATA),
            _ => self.change(request, ino, change, reply),
        }
    }

    fn removexattr(&self, request: &Request, ino: INodeNo, name: &OsStr, reply: ReplyEmpty) {
        match self.attribute(ino, name) {
            Some(_) => self.change(
                request,
                ino,
                Change::Attribute(name.to_owned(), None),
                reply,
            ),
            None => reply.error(Errno::ENODATA),
        }
    }

    fn getxattr(&self, _: &Request, ino: INodeNo, name: &OsStr, size: u32, reply: ReplyXattr) {
        match self.attribute(ino, name) {
            Some(value) => sized(reply, size, &value),
            None => reply.error(Errno::ENODATA),
        }
    }

    fn listxattr(&self, _: &Request, ino: INodeNo, size: u32, reply: ReplyXattr) {
        let content = &self.disk.lock().volume[ino].file.visible;
        let names = content
            .attributes
            .keys()
            .flat_map(|name| [name.as_bytes(), b"\0"]);
        sized(reply, size, &names.collect::<Vec<_>>().concat());
    }
}

fn has_flag(flags: OpenFlags, any_of: OFlags) -> bool {
    OFlags::from_bits_retain(flags.0.cast_unsigned()).intersects(any_of)
}

fn done(reply: ReplyEmpty, result: Result<(), Errno>) {
    match result {
        Ok(()) => reply.ok(),
        Err(errno) => reply.error(errno),
    }
}

fn sized(reply: ReplyXattr, buffer_bytes: u32, value: &[u8]) {
    match buffer_bytes as usize {
        0 => reply.size(value.len() as u32),
        bytes if bytes < value.len() => reply.error(Errno::ERANGE),
        _ => reply.data(value),
    }
}
