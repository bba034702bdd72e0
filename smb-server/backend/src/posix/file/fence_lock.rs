//! A byte-range lock as a fence on NFSv4. Linux fails each write through an open file description
//! whose lock the server has revoked, also a write that was already in progress.

use nix::{
    errno::Errno,
    fcntl::{FcntlArg, fcntl},
};
use rustix::{
    fs::{self, OFlags},
    io::{self, fcntl_dupfd_cloexec},
};

use super::{super::mounts, PosixFile};
use crate::{FileKind, Result};

/// Each node locks one of the last bytes of the offset range.
const NODES: u16 = u16::MAX;
/// The first of those bytes. The locks of clients end before it.
pub(super) const FIRST_BYTE: i64 = i64::MAX - NODES as i64;
/// With this parameter on, the kernel would take a lost lock again, and go on writing.
const RECOVERS_LOCKS: &str = "/sys/module/nfs/parameters/recover_lost_locks";

impl PosixFile {
    pub(super) fn is_on_nfs4(&self) -> bool {
        self.mount.kind == "nfs4"
    }

    /// Tells whether all writes can go through the file's own descriptor, which is direct.
    pub(in crate::posix) fn can_hold_fence_lock(&self) -> bool {
        self.is_on_nfs4()
            && self.kind == FileKind::File
            && self.node.writable
            && self.node.home.layer.is_none()
            && fs::fcntl_getfl(&self.node.fd).is_ok_and(|it| it.contains(OFlags::DIRECT))
    }

    /// Another descriptor of the same open file description.
    pub(in crate::posix) fn duplicate(&self) -> Result<std::os::fd::OwnedFd> {
        fcntl_dupfd_cloexec(&self.node.fd, 0).map_err(|errno| self.node.error("dup", errno))
    }

    pub(super) fn hold_lock_of(&self, node: u64) -> Result<bool> {
        let recovers = std::fs::read(RECOVERS_LOCKS).map_or(true, |it| it != b"N\n");
        if recovers || !self.can_hold_fence_lock() {
            return Ok(false);
        }
        // The handles of one node share the byte, but a read lock needs a readable descriptor.
        let kind = match self.node.readable {
            true => libc::F_RDLCK,
            false => libc::F_WRLCK,
        };
        self.lock_byte_of(node, kind)
    }

    /// False: the byte is taken, or the mount keeps its locks to itself.
    pub(super) fn lock_byte_of(&self, node: u64, kind: libc::c_int) -> Result<bool> {
        if !mounts::of(&self.node.fd).is_some_and(|mount| mount.has_nfs4_locks()) {
            return Ok(false);
        }
        let lock = libc::flock {
            l_type: libc::c_short::try_from(kind).expect("a small constant"),
            l_whence: 0,
            l_start: FIRST_BYTE + (node % u64::from(NODES)).cast_signed(),
            l_len: 1,
            l_pid: 0,
        };
        match fcntl(&*self.node.fd, FcntlArg::F_OFD_SETLK(&lock)) {
            Ok(_) => Ok(true),
            Err(Errno::EAGAIN | Errno::EACCES) => Ok(false),
            Err(errno) => {
                Err((self.node).error("fcntl", io::Errno::from_raw_os_error(errno as i32)))
            }
        }
    }
}
