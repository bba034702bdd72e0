//! Reads on CephFS without crossing the end of a file that grows.
//!
//! The kernel's client takes a short answer of an OSD for a hole, up to the size that it knows
//! *after* that answer. If that size has grown meanwhile, the read returns zeros in place of the
//! appended data (Linux 6.1, `ceph_sync_read` and `ceph_direct_read_write`).
//!
//! If a read finds data beyond the size that the kernel knows, it returns that size minus the
//! offset. This negative number looks like any error, or like more bytes than the buffer has (Linux
//! 6.1, `ceph_sync_read`).
//!
//! At the end of a file, `ceph-fuse` asks the MDS for the size, and reads on if the file has grown.
//! If it may cache again by then, the second part replaces the first one: the read returns bytes
//! from a later offset, and zeros (Ceph 16 and 20, `Client::_read`).
//!
//! A read that stops at the current size meets the end only if the file is truncated meanwhile. The
//! kernel may then fill the rest from its page cache, so the length of the result does not show it.

use std::os::fd::{AsFd, BorrowedFd};
use std::time::{Duration, Instant};

use rustix::fs::{self, Stat};
use rustix::io::{self, Errno, Result};

use super::page_cache::PageCache;

/// A truncation and a read across the new end take four round trips to Ceph, one with a commit.
const UNDISTURBED: Duration = Duration::from_micros(500);
/// Reads of a range that never agree: it is being overwritten, and any of them is right.
const COMPARISONS_MAX: usize = 4;
const TRIES_MAX: usize = 64;

impl PageCache {
    /// Tells whether a read that ends here stays within the size that the kernel's client knows.
    pub(super) fn is_sure_up_to(self, file: impl AsFd, end: u64) -> bool {
        self.known_size(file).is_none_or(|size| end <= size)
    }

    /// Reads up to the end of a file that another machine may change. Returns the number of bytes.
    pub(super) fn read_up_to(
        self,
        file: impl AsFd,
        buffer: &mut [u8],
        offset: u64,
    ) -> Result<usize> {
        let file = file.as_fd();
        let known = self.known_size(file);
        let end = offset.saturating_add(buffer.len() as u64);
        if !self.is_on(file) && known.is_none_or(|size| end <= size) {
            let read = read_all(file, buffer, offset);
            if known == self.known_size(file) && !read.is_ok_and(|count| count > buffer.len()) {
                return read;
            }
        }
        let (mut earlier, mut comparisons) = (Vec::new(), 0);
        for _ in 0..TRIES_MAX {
            // No remembered size will do: the file may have been truncated since.
            let (began, before) = (Instant::now(), fs::fstat(file)?);
            let size = before.st_size.cast_unsigned();
            let left = size.saturating_sub(offset);
            let length = usize::try_from(left).map_or(buffer.len(), |left| left.min(buffer.len()));
            let data = &mut buffer[..length];
            if length == 0 {
                return Ok(0);
            }
            match io::retry_on_intr(|| io::pread(file, &mut *data, offset)) {
                Ok(count) if count == length => {}
                Err(errno) if self.known_size(file).is_none_or(|now| now == size) => {
                    return Err(errno);
                }
                _ => continue,
            }
            if began.elapsed() < UNDISTURBED || version(&before) == version(&fs::fstat(file)?) {
                return Ok(length);
            }
            // The file has changed, perhaps by a truncation. Two reads do not go wrong alike.
            let common = earlier.len().min(length);
            if common > 0 && earlier[..common] == data[..common] {
                return Ok(common);
            } else if comparisons == COMPARISONS_MAX {
                return Ok(length);
            }
            (earlier, comparisons) = (data.to_vec(), comparisons + 1);
        }
        Err(Errno::IO)
    }
}

fn version(stat: &Stat) -> impl PartialEq + use<> {
    (
        stat.st_size,
        stat.st_mtime,
        stat.st_mtime_nsec,
        stat.st_ctime,
        stat.st_ctime_nsec,
    )
}

fn read_all(file: BorrowedFd<'_>, buffer: &mut [u8], offset: u64) -> Result<usize> {
    let mut done = 0;
    while done < buffer.len() {
        match io::retry_on_intr(|| io::pread(file, &mut buffer[done..], offset + done as u64))? {
            0 => break,
            read => done = done.saturating_add(read),
        }
    }
    Ok(done)
}
