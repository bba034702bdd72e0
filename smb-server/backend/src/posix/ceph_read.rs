//! Reads through the cache of `ceph-fuse` without crossing the end of the file.
//!
//! At the end of a file the daemon asks the MDS for the size, and reads on if the file has grown. If
//! it may cache again by then, the second part replaces the first one: the read returns bytes from
//! a later offset, and zeros (Ceph 16 and 20, `Client::_read`).

use std::os::fd::{AsFd, BorrowedFd};

use rustix::fs;
use rustix::io::{self, Result};

use super::ceph_cache::open_uncached;
use super::page_cache::PageCache;

impl PageCache {
    /// Reads up to the end of a file that another machine may extend. Returns the number of bytes.
    pub(super) fn read_up_to(
        self,
        file: impl AsFd,
        buffer: &mut [u8],
        offset: u64,
    ) -> Result<usize> {
        let file = file.as_fd();
        if !self.is_on(file) {
            return read_all(file, buffer, offset);
        }
        // No remembered size will do: the file may have been truncated since, and grow again.
        let size = fs::fstat(file)?.st_size.cast_unsigned();
        let left = usize::try_from(size.saturating_sub(offset)).unwrap_or(usize::MAX);
        let length = left.min(buffer.len());
        let buffer = &mut buffer[..length];
        if length == 0 || io::retry_on_intr(|| io::pread(file, &mut *buffer, offset))? == length {
            return Ok(length);
        }
        // The file was truncated meanwhile, so that read has met its end after all.
        read_all(open_uncached(file)?.as_fd(), buffer, offset)
    }
}

fn read_all(file: BorrowedFd<'_>, buffer: &mut [u8], offset: u64) -> Result<usize> {
    let mut done = 0;
    while done < buffer.len() {
        match io::retry_on_intr(|| io::pread(file, &mut buffer[done..], offset + done as u64))? {
            0 => break,
            read => done += read,
        }
    }
    Ok(done)
}
