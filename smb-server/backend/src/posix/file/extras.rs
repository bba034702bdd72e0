//! Reparse points, checksums, and locks for local programs. A reparse point counts while
//! `user.DOSATTRIB` has its bit.

use nix::errno::Errno;
use nix::fcntl::{FcntlArg, fcntl};
use rustix::fs::{self, IFlags, OFlags};
use smb_types::FileAttributes;

use super::super::lock_holder;
use super::super::mount_rules::Reach;
use super::super::node::Node;
use super::{PosixFile, fence_lock};
use crate::xname::REPARSE_POINT;
use crate::{
    BackendError, ChangeQueue, FileExtras, FileKind, KernelLease, Label, Range, RangeMode, Result,
    WatchId,
};

/// File systems with checksums of all data.
const WITH_CHECKSUMS: [&str; 2] = ["bcachefs", "zfs"];

fn reparse_point(node: &Node) -> Result<Option<Vec<u8>>> {
    let attributes = node.dosattrib().attributes.unwrap_or_default();
    if attributes.contains(FileAttributes::REPARSE_POINT) {
        node.value(REPARSE_POINT)
    } else {
        Ok(None)
    }
}

/// None: the kernel has no such range.
fn kernel_lock(file: &PosixFile, range: Range, mode: RangeMode) -> Option<libc::flock> {
    // The kernel's offsets end at 2⁶³ − 1, and its length 0 means "to the end".
    let (Ok(start), 1..) = (i64::try_from(range.offset), range.length) else {
        return None;
    };
    let mut length = i64::try_from(range.length).ok();
    if file.is_on_nfs4() {
        let room = Some(fence_lock::FIRST_BYTE - start).filter(|room| *room > 0)?;
        length = Some(length.unwrap_or(room).min(room));
    }
    let kind = match mode {
        RangeMode::Unlocked => libc::F_UNLCK,
        // A write lock needs a writable descriptor; a read lock still keeps writers away.
        RangeMode::Exclusive if file.node.writable => libc::F_WRLCK,
        RangeMode::Exclusive | RangeMode::Shared => libc::F_RDLCK,
    };
    Some(libc::flock {
        l_type: libc::c_short::try_from(kind).expect("a small constant"),
        l_whence: 0,
        l_start: start,
        l_len: length
            .filter(|length| start.checked_add(*length).is_some())
            .unwrap_or(0),
        l_pid: 0,
    })
}

impl FileExtras for PosixFile {
    fn reparse_point(&self) -> Result<Option<Vec<u8>>> {
        reparse_point(&self.node)
    }

    fn reparse_point_of(&self, name: &str) -> Result<Option<Vec<u8>>> {
        self.follow(name)?.as_ref().map_or(Ok(None), reparse_point)
    }

    fn swap_reparse_point(&self, new: Option<&[u8]>, instead_of: Option<&[u8]>) -> Result<bool> {
        let _held = self.shared.hold(&self.node)?;
        if self.reparse_point()?.as_deref() != instead_of {
            return Ok(false);
        }
        let mut dos = self.node.known_dosattrib()?;
        let attributes = dos.attributes.get_or_insert_default();
        if let Some(new) = new {
            *attributes |= FileAttributes::REPARSE_POINT;
            self.node.set_value(REPARSE_POINT, new)?;
            self.node.set_dosattrib(dos)?;
        } else {
            *attributes = attributes.without(FileAttributes::REPARSE_POINT);
            self.node.set_dosattrib(dos)?;
            self.node.remove_value(REPARSE_POINT)?;
        }
        Ok(true)
    }

    fn may_fold_names(&self) -> bool {
        self.node.may_fold_names()
    }

    fn has_checksums(&self) -> Result<bool> {
        let kind = self.mount.kind.as_str();
        if kind != "btrfs" {
            return Ok(WITH_CHECKSUMS.contains(&kind));
        }
        let flags = fs::ioctl_getflags(self.node.reopen(OFlags::RDONLY)?);
        Ok(!flags
            .map_err(|e| self.node.error("getflags", e))?
            .contains(IFlags::NOCOW))
    }

    // chattr(1): btrfs has checksums with copy-on-write, which is chosen while a file is empty.
    fn set_checksums(&self, on: bool) -> Result<()> {
        if self.has_checksums()? == on {
            return Ok(());
        }
        if self.mount.kind != "btrfs" || (self.kind == FileKind::File && self.size()? > 0) {
            return Err(BackendError::NotSupported {
                op: "switching checksums",
                path: self.node.path.clone(),
            });
        }
        let file = self.node.reopen(OFlags::RDONLY)?;
        let switch = |mut flags: IFlags| {
            flags.set(IFlags::NOCOW, !on);
            fs::ioctl_setflags(&file, flags)
        };
        fs::ioctl_getflags(&file)
            .and_then(switch)
            .map_err(|e| self.node.error("setflags", e))
    }

    fn label(&self, label: Label) -> Result<Option<Vec<u8>>> {
        self.node.label(label, self.shared.descriptors)
    }

    fn set_label(&self, label: Label, value: Option<&[u8]>) -> Result<()> {
        match (self.shared.descriptors.label_xattr(label), value) {
            (Some(xattr), Some(value)) => self.node.set_xattr(xattr, value),
            (Some(xattr), None) => self.node.remove_xattr(xattr).map(drop),
            (None, _) => Err(BackendError::NotSupported {
                op: "a label",
                path: self.node.path.clone(),
            }),
        }
    }

    fn lock_range(&self, range: Range, mode: RangeMode) -> Result<bool> {
        let Some(lock) = kernel_lock(self, range, mode) else {
            return Ok(true);
        };
        let taken = if mode == RangeMode::Shared && !self.node.readable {
            // A read lock needs a readable descriptor.
            lock_holder::is_taken(&self.node.fd, lock).map(|is_taken| !is_taken)
        } else {
            fcntl(&*self.node.fd, FcntlArg::F_OFD_SETLK(&lock)).map(|_| true)
        };
        taken.or_else(|errno| match errno {
            Errno::EAGAIN | Errno::EACCES => Ok(false),
            // NFSv3 without a lock manager.
            Errno::ENOLCK => Err(self.node.error("fcntl", rustix::io::Errno::OPNOTSUPP)),
            _ => {
                let errno = rustix::io::Errno::from_raw_os_error(errno as i32);
                Err(self.node.error("fcntl", errno))
            }
        })
    }

    fn is_locked_by_program(&self, range: Range, mode: RangeMode) -> bool {
        let link = (self.mount.rules.reach == Reach::Shared).then(|| self.node.proc_path());
        kernel_lock(self, range, mode)
            .is_some_and(|lock| lock_holder::is_program(&self.node.fd, lock, link.as_deref()))
    }

    fn has_fence_locks(&self) -> bool {
        self.is_on_nfs4()
    }

    fn hold_fence_lock(&self, node: u64) -> Result<bool> {
        self.hold_lock_of(node)
    }

    fn seize_fence_lock(&self, node: u64) -> Result<bool> {
        self.lock_byte_of(node, libc::F_WRLCK)
    }

    fn watch_changes(&self, queue: &ChangeQueue) -> Result<Option<WatchId>> {
        if self.node.home.snapshot.is_some() {
            return Ok(None);
        }
        let added = queue.add(&self.node.proc_path());
        (added.map(Some)).map_err(|errno| self.node.error("inotify_add_watch", errno))
    }

    fn take_lease(
        &self,
        exclusive: bool,
        on_break: Box<dyn FnOnce() + Send>,
    ) -> Option<KernelLease> {
        // A lease is one machine's: it says nothing of programs on the others.
        if self.mount.rules.reach == Reach::Shared || self.node.is_path_only {
            return None;
        }
        let lease = KernelLease::take(&self.node.fd, exclusive || self.node.writable, on_break)?;
        (self.is_leased).store(true, std::sync::atomic::Ordering::Relaxed);
        Some(lease)
    }

    fn room(&self) -> Result<(u64, u64)> {
        let room = fs::fstatvfs(&self.node.fd).map_err(|e| self.node.error("statvfs", e))?;
        Ok((
            room.f_blocks.saturating_mul(room.f_frsize),
            room.f_bavail.saturating_mul(room.f_frsize),
        ))
    }
}
