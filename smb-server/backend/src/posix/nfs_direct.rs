//! Keeps a file on NFS in the kernel's direct I/O mode (NFS_INO_ODIRECT).
//!
//! Outside that mode, Linux takes each change of a file that is open for writing for its own, and
//! keeps the cached extended attributes. They hold the ACL, the DOS attributes and small streams.
//!
//! A file enters the mode at its first direct transfer, not at the open. Since Linux 6.17, and in
//! older kernels with its fixes, it leaves the mode at each SETATTR, fallocate and copy.

use std::{
    io,
    os::fd::{AsFd, AsRawFd as _, BorrowedFd},
};

use rustix::fs;

use super::{ceph_cache::open_uncached, page_cache::PageCache};

impl PageCache {
    /// Runs a call that sets the size, space, times, owner or mode of a file, or that copies it.
    pub(super) fn keeping_direct_mode<T>(self, file: impl AsFd, call: impl FnOnce() -> T) -> T {
        if !self.is_nfs_file(&file) {
            return call();
        }
        // Notices earlier changes by other machines, which the answer to the call would hide.
        _ = fs::fstat(&file);
        let result = call();
        enter_direct_mode(file.as_fd());
        result
    }
}

/// `file`: a regular file on NFS. If the descriptor can read, it must have O_DIRECT.
pub(super) fn enter_direct_mode(file: BorrowedFd<'_>) {
    // A node that may not open the file for reading may not read its attributes either.
    if !begin_read(file)
        && let Ok(readable) = open_uncached(file)
    {
        begin_read(readable.as_fd());
    }
}

/// The kernel changes the mode, and then fails with EFAULT before it sends a request. A real read
/// would cost a round trip, and change the access time. False: the descriptor cannot read.
#[expect(unsafe_code, reason = "safe interfaces take only valid buffers")]
fn begin_read(file: BorrowedFd<'_>) -> bool {
    // SAFETY: the descriptor is open. The kernel checks the address, and nothing is mapped there.
    let read = unsafe { libc::pread(file.as_raw_fd(), std::ptr::null_mut(), 1, 0) };
    read >= 0 || io::Error::last_os_error().raw_os_error() != Some(libc::EBADF)
}
