//! Parts of a file: holes, copies, and where there are data.

use std::os::fd::{AsFd, BorrowedFd};

use rustix::fs::{self, FallocateFlags, OFlags, SeekFrom};
use rustix::io::{Errno, ReadWriteFlags};

use super::super::errno::error;
use super::{Descriptor, OFFSET_MAX, PosixFile};
use crate::parallel_copy::copy_in_parallel;
use crate::piecewise::{copy_through, write_zeros};
use crate::{BackendFile, Range, Result, Stability, WritePath};

impl PosixFile {
    /// Makes a range read as zeros, and gives its room back where the file system can.
    pub(super) fn punch(&self, range: Range) -> Result<()> {
        self.zero(range, FallocateFlags::PUNCH_HOLE)
    }

    /// Makes a range read as zeros, and keeps its room: at once where the file system can.
    pub(super) fn clear(&self, range: Range) -> Result<()> {
        let can = &self.shared.capabilities;
        if can.holes && !can.reserves_space {
            return self.punch(range);
        }
        self.zero(range, FallocateFlags::ZERO_RANGE)
    }

    fn zero(&self, range: Range, how: FallocateFlags) -> Result<()> {
        let writable = self.for_writing(WritePath::Zero)?;
        let fd = writable.as_fd();
        let end = self.checked_range(range)?.min(self.size()?);
        if end <= range.offset {
            return Ok(());
        }
        if let Some(file) = self.layered()? {
            let zero = |slots: BorrowedFd<'_>| file.zero(slots, range.offset, end);
            return self.change_layered(Stability::Cached, zero);
        }
        let length = end - range.offset;
        match self.fallocate(fd, how, Range { length, ..range }) {
            Ok(()) => Ok(()),
            Err(Errno::OPNOTSUPP) => write_zeros(range.offset..end, |at, zeros| {
                let _writing = self.buffered_write(at..at + zeros.len() as u64);
                self.write_all(fd, at, zeros, ReadWriteFlags::empty())
            }),
            Err(e) => Err(self.node.error("fallocate", e)),
        }
    }

    /// The parts of a range that are no holes, `limit` at most.
    pub(super) fn find_data(&self, range: Range, limit: usize) -> Result<Vec<Range>> {
        self.check_file()?;
        let own = self.node.readable || self.node.writable;
        let fd = if own {
            Descriptor::Own(self.node.fd.as_fd())
        } else {
            Descriptor::Other(self.node.reopen(OFlags::RDONLY)?)
        };
        let end = range
            .offset
            .saturating_add(range.length)
            .min(self.size()?)
            .min(OFFSET_MAX);
        let mut ranges = Vec::new();
        let mut at = range.offset;
        if self.layered()?.is_some() {
            let length = end
                .checked_sub(at)
                .filter(|length| *length > 0 && limit > 0);
            return Ok(Vec::from_iter(
                length.map(|length| Range { length, ..range }),
            ));
        }
        while at < end && ranges.len() < limit {
            let data = match fs::seek(&fd, SeekFrom::Data(at)) {
                Ok(data) => data,
                Err(Errno::NXIO) => break,
                // A file system that knows no holes has none.
                Err(Errno::INVAL | Errno::OPNOTSUPP) => at,
                Err(e) => return Err(self.node.error("lseek", e)),
            };
            if data >= end {
                break;
            }
            let hole = match fs::seek(&fd, SeekFrom::Hole(data)) {
                Ok(hole) => hole.min(end),
                Err(Errno::NXIO | Errno::INVAL | Errno::OPNOTSUPP) => end,
                Err(e) => return Err(self.node.error("lseek", e)),
            };
            if hole <= data {
                break;
            }
            ranges.push(Range {
                offset: data,
                length: hole - data,
            });
            at = hole;
        }
        Ok(ranges)
    }

    /// Copies from another file; in the kernel, or sharing blocks, where the file system can.
    pub(super) fn copy_range(
        &self,
        offset: u64,
        source: &dyn BackendFile,
        source_offset: u64,
        length: u64,
    ) -> Result<u64> {
        let Some(other) = source.as_any().downcast_ref::<Self>() else {
            return copy_through(self, offset, source, source_offset, length);
        };
        if self.layered()?.or(other.layered()?).is_some() {
            return copy_through(self, offset, source, source_offset, length);
        }
        let writable = self.for_writing(WritePath::Copy)?;
        // The kernel would copy it in small pieces, one after the other.
        let is_ceph_fuse = |it: &Self| it.mount.page_cache.is_ceph_fuse();
        if is_ceph_fuse(self) && is_ceph_fuse(other) && self.key() != other.key() {
            return copy_in_parallel(self, offset, source, source_offset, length);
        }
        let (to, from) = (writable.as_fd(), other.for_reading()?);
        // The kernel would read it in small pieces, and across its end.
        let cache = other.mount.page_cache;
        if cache.is_ceph_fuse() || !cache.is_sure_up_to(from, source_offset.saturating_add(length))
        {
            return copy_through(self, offset, source, source_offset, length);
        }
        self.checked_range(Range { offset, length })?;
        other.checked_range(Range {
            offset: source_offset,
            length,
        })?;
        let mut done = 0;
        while done < length {
            let (mut at, mut source_at) = (offset + done, source_offset + done);
            let part = usize::try_from((length - done).min(COPY_BYTES_MAX)).expect("at most 1 GiB");
            let writing = self.buffered_write(at..at + part as u64);
            let copy = || fs::copy_file_range(from, Some(&mut source_at), to, Some(&mut at), part);
            let copy = || (self.node).keeping_direct_mode(|| other.node.keeping_direct_mode(copy));
            let copied = self.with_deferred_errors(to, || Ok(copy()))?;
            drop(writing);
            match copied {
                Ok(0) => break,
                Ok(n) => done += n as u64,
                Err(Errno::INTR) => {}
                // Other file systems, overlapping ranges, file systems that cannot.
                Err(Errno::XDEV | Errno::INVAL | Errno::OPNOTSUPP | Errno::NOSYS) => {
                    return Ok(done
                        + copy_through(
                            self,
                            offset + done,
                            source,
                            source_offset + done,
                            length - done,
                        )?);
                }
                Err(e) => return Err(error("copy_file_range", &self.node.path, e)),
            }
        }
        Ok(done)
    }

    pub(super) fn checked_range(&self, range: Range) -> Result<u64> {
        range
            .offset
            .checked_add(range.length)
            .filter(|end| *end <= OFFSET_MAX)
            .ok_or_else(|| self.too_large())
    }
}

/// Most the kernel copies in one call, with room to spare.
pub(super) const COPY_BYTES_MAX: u64 = 1 << 30;
