//! Keeps reads on `ceph-fuse` out of the daemon's own cache, for files that get direct writes.
//!
//! A direct write does not drop what that cache has of the file, and no call does. A buffered read
//! on the same mount would return the old bytes, even after every descriptor was closed. So only a
//! mount that passes a probe gets direct writes. The probe could pass while Ceph forbids caching, and
//! the mount outlives this process, so the file itself also carries a mark.

use std::{
    os::fd::{AsFd, AsRawFd as _, BorrowedFd, OwnedFd},
    sync::atomic::AtomicU64,
};

use rustix::{
    fs::{self, AtFlags, Mode, OFlags},
    io::{Errno, Result, pread, pwrite},
};

use super::{page_cache::PageCache, tree};
use crate::own_file::{OwnFile, random_name};

/// A file with this attribute is read through descriptors that were opened with O_DIRECT.
pub(super) const MARK: &str = "user.holdfast.direct";

/// Counts the opens of this process that have begun to write directly, from 1.
pub(super) static DIRECT_WRITERS: AtomicU64 = AtomicU64::new(1);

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
    open_direct(file, OFlags::RDONLY)
}

fn open_direct(file: BorrowedFd<'_>, access: OFlags) -> Result<OwnedFd> {
    let path = format!("/proc/self/fd/{}", file.as_raw_fd());
    let flags = access | OFlags::DIRECT | OFlags::CLOEXEC | OFlags::NONBLOCK;
    fs::open(path, flags, Mode::empty())
}

/// Tells whether a buffered read returns the bytes of a direct write, although it has read older ones
/// before. That is so with `client_oc=false`.
pub(super) fn sees_direct_writes(directory: &OwnedFd) -> Result<bool> {
    const PAGE: usize = 4096;
    #[repr(align(4096))]
    struct Aligned([u8; PAGE]);
    let name = OwnFile::Temporary.named(format_args!("direct.{}", random_name()));
    let flags = OFlags::RDWR | OFlags::CREATE | OFlags::EXCL;
    let buffered = tree::open(directory, &name, flags)?;
    let probe = || {
        let mut read = [0; PAGE];
        pwrite(&buffered, &[1; PAGE], 0)?;
        fs::fdatasync(&buffered)?;
        let direct = open_direct(buffered.as_fd(), OFlags::WRONLY)?;
        pread(&buffered, &mut read, 0)?;
        pwrite(&direct, &Aligned([2; PAGE]).0, 0)?;
        pread(&buffered, &mut read, 0)?;
        Ok(read == [2; PAGE])
    };
    let is_current = probe();
    drop(buffered);
    fs::unlinkat(directory, &name, AtFlags::empty()).and(is_current)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_local_file_system_shows_direct_writes() {
        let directory = tempfile::tempdir().unwrap();
        let file = tempfile::tempfile_in(&directory).unwrap();
        // An old tmpfs has no direct I/O.
        let expected = open_uncached(file.as_fd()).map(|_| true);
        let root = std::fs::File::open(&directory).unwrap().into();
        assert_eq!(sees_direct_writes(&root), expected);
        assert_eq!(std::fs::read_dir(&directory).unwrap().count(), 0);
    }
}
