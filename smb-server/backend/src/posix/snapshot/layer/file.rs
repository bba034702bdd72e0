//! The data of a large file in a writable layer. A block map says where each block is: in the
//! snapshot, nowhere (zeros), or in a slot of the layer's file.
//!
//! Slots are appended, so the file is only as large as its changes: CephFS charges the holes of a
//! sparse file to the quota. Nothing is cached, for other nodes change the same files. Callers hold
//! the file while they change it. A slot is on disk before the map points to it.

use std::fs::File;
use std::os::fd::{BorrowedFd, OwnedFd};
use std::os::unix::fs::FileExt as _;

use rustix::fs::{self, OFlags};
use rustix::io::{self, Errno, Result};

use super::super::super::tree;
use super::errno;
use crate::PATH_BYTES_MAX;
use crate::posix::page_cache::PageCache;

const MAGIC: &[u8; 8] = b"HFLAYER1";
const BLOCK_BYTES: u64 = 64 << 10;
/// Offsets in the map: the two sizes, the path with a closing zero, and a u32 for each block.
const SIZES_AT: u64 = 8;
const PATH_AT: usize = 24;
const ENTRIES_AT: u64 = 8192;
/// Entries that name no slot; the others are a slot's number from 1 on.
const IN_SNAPSHOT: u32 = 0;
const ZEROS: u32 = u32::MAX;
/// Entries of zeroed blocks that are written at once.
const ZEROED_AT_ONCE: u64 = 1 << 16;

/// A block map, and the snapshot's file.
#[derive(Debug)]
pub(in crate::posix) struct LayeredFile {
    map: File,
    base: File,
    page_cache: PageCache,
}

#[derive(Clone, Copy)]
struct Sizes {
    file: u64,
    /// The smallest size that the file has had: the snapshot's data count up to there.
    base: u64,
}

/// The parts of a range of bytes, each within one block.
fn parts(offset: u64, length: usize) -> impl Iterator<Item = (u64, std::ops::Range<usize>)> {
    let mut done = 0;
    std::iter::from_fn(move || {
        let (at, from) = (offset + done as u64, done);
        done = length.min(done + index(BLOCK_BYTES - at % BLOCK_BYTES));
        (from < done).then_some((at, from..done))
    })
}

fn index(bytes: u64) -> usize {
    usize::try_from(bytes).unwrap_or(usize::MAX)
}

/// The place of the entry for the block that holds an offset.
const fn entry_at(offset: u64) -> u64 {
    ENTRIES_AT + offset / BLOCK_BYTES * 4
}

const fn in_slot(slot: u32, offset: u64) -> u64 {
    (slot as u64 - 1) * BLOCK_BYTES + offset % BLOCK_BYTES
}

fn write_all(file: BorrowedFd<'_>, mut data: &[u8], mut offset: u64) -> Result<()> {
    while !data.is_empty() {
        match io::retry_on_intr(|| io::pwrite(file, data, offset))? {
            0 => return Err(Errno::IO),
            written => (data, offset) = (&data[written..], offset + written as u64),
        }
    }
    Ok(())
}

impl LayeredFile {
    /// Whether a file is worth a map.
    pub(super) const fn suits(path: &[u8], size: u64) -> bool {
        size > BLOCK_BYTES && path.len() <= PATH_BYTES_MAX
    }

    /// Writes the map of an unchanged file.
    pub(super) fn create(map: OwnedFd, path: &[u8], size: u64) -> Result<()> {
        let (map, size) = (File::from(map), size.to_le_bytes());
        let head = [&MAGIC[..], &size, &size, path, &[0]].concat();
        map.write_all_at(&head, 0).map_err(errno)?;
        fs::fsync(map)
    }

    pub(super) fn open(map: OwnedFd, snapshot: &OwnedFd, page_cache: PageCache) -> Result<Self> {
        let mut head = vec![0; PATH_AT + PATH_BYTES_MAX + 1];
        page_cache.read_up_to(&map, &mut head, 0)?;
        let path = std::ffi::CStr::from_bytes_until_nul(&head[PATH_AT..]);
        let path = path.ok().filter(|_| head.starts_with(MAGIC));
        // A missing snapshot is damage, not a file that a client has deleted.
        let base = tree::found(tree::open(snapshot, path.ok_or(Errno::IO)?, OFlags::RDONLY))?;
        Ok(Self {
            map: map.into(),
            base: base.ok_or(Errno::IO)?.into(),
            page_cache,
        })
    }

    fn sizes(&self) -> Result<Sizes> {
        let mut bytes = [[0; 8]; 2];
        let read = self.map.read_exact_at(bytes.as_flattened_mut(), SIZES_AT);
        let [file, base] = read
            .map(|()| bytes.map(u64::from_le_bytes))
            .map_err(errno)?;
        Ok(Sizes { file, base })
    }

    fn set_sizes(&self, sizes: Sizes) -> Result<()> {
        let bytes = [sizes.file, sizes.base].map(u64::to_le_bytes);
        (self.map.write_all_at(bytes.as_flattened(), SIZES_AT)).map_err(errno)
    }

    /// The entries of the blocks that a range touches.
    fn entries(&self, offset: u64, length: usize) -> Result<Vec<u32>> {
        let mut bytes = vec![[0; 4]; parts(offset, length).count()];
        self.page_cache
            .read_up_to(&self.map, bytes.as_flattened_mut(), entry_at(offset))?;
        Ok(bytes.into_iter().map(u32::from_le_bytes).collect())
    }

    fn set_entries(&self, offset: u64, entries: &[u32]) -> Result<()> {
        let bytes: Vec<u8> = entries.iter().flat_map(|e| e.to_le_bytes()).collect();
        (self.map.write_all_at(&bytes, entry_at(offset))).map_err(errno)
    }

    /// Reads bytes that are in no slot.
    fn read_below(&self, entry: u32, sizes: Sizes, offset: u64, buffer: &mut [u8]) -> Result<()> {
        let end = if entry == ZEROS { 0 } else { sizes.base };
        let (old, zeros) = buffer.split_at_mut(index(end.saturating_sub(offset)).min(buffer.len()));
        zeros.fill(0);
        self.base.read_exact_at(old, offset).map_err(errno)
    }

    pub(in crate::posix) fn size(&self) -> Result<u64> {
        Ok(self.sizes()?.file)
    }

    /// Reads up to the end of the file. `slots`: the file in the layer.
    pub(in crate::posix) fn read(
        &self,
        slots: BorrowedFd<'_>,
        offset: u64,
        buffer: &mut [u8],
    ) -> Result<usize> {
        let sizes = self.sizes()?;
        let length = index(sizes.file.saturating_sub(offset)).min(buffer.len());
        for ((at, part), entry) in parts(offset, length).zip(self.entries(offset, length)?) {
            let part = &mut buffer[part];
            if matches!(entry, IN_SNAPSHOT | ZEROS) {
                self.read_below(entry, sizes, at, part)?;
            } else if self
                .page_cache
                .read_up_to(slots, part, in_slot(entry, at))?
                < part.len()
            {
                return Err(Errno::IO);
            }
        }
        Ok(length)
    }

    pub(in crate::posix) fn write(
        &self,
        slots: BorrowedFd<'_>,
        offset: u64,
        data: &[u8],
    ) -> Result<()> {
        let (sizes, end) = (self.sizes()?, offset + data.len() as u64);
        if data.is_empty() {
            return Ok(());
        } else if end > sizes.file {
            self.forget_beyond(slots, sizes.file)?;
        }
        let mut entries = self.entries(offset, data.len())?;
        let used = fs::fstat(slots)?
            .st_size
            .cast_unsigned()
            .div_ceil(BLOCK_BYTES);
        let mut last = used;
        for ((at, part), entry) in parts(offset, data.len()).zip(&mut entries) {
            if !matches!(*entry, IN_SNAPSHOT | ZEROS) {
                write_all(slots, &data[part], in_slot(*entry, at))?;
                continue;
            }
            let (mut block, within) = (vec![0; index(BLOCK_BYTES)], at % BLOCK_BYTES);
            if part.len() < block.len() {
                self.read_below(*entry, sizes, at - within, &mut block)?;
            }
            block[index(within)..][..part.len()].copy_from_slice(&data[part]);
            last += 1;
            *entry = (u32::try_from(last).ok().filter(|slot| *slot != ZEROS)).ok_or(Errno::FBIG)?;
            write_all(slots, &block, in_slot(*entry, 0))?;
        }
        if last > used {
            fs::fdatasync(slots)?;
            self.set_entries(offset, &entries)?;
        }
        if end > sizes.file {
            self.set_sizes(Sizes { file: end, ..sizes })?;
        }
        Ok(())
    }

    /// Clears what an earlier cut has left beyond the end, before the file grows over it.
    fn forget_beyond(&self, slots: BorrowedFd<'_>, size: u64) -> Result<()> {
        let whole = size.next_multiple_of(BLOCK_BYTES);
        if fs::fstat(&self.map)?.st_size.cast_unsigned() > entry_at(whole) {
            fs::ftruncate(&self.map, entry_at(whole))?;
        }
        match self.entries(size, index(whole - size))?[..] {
            [] | [IN_SNAPSHOT | ZEROS] => Ok(()),
            [slot, ..] => write_all(slots, &vec![0; index(whole - size)], in_slot(slot, size)),
        }
    }

    pub(in crate::posix) fn set_len(&self, slots: BorrowedFd<'_>, size: u64) -> Result<()> {
        let before = self.sizes()?;
        if size > before.file {
            self.forget_beyond(slots, before.file)?;
        }
        self.set_sizes(Sizes {
            file: size,
            base: before.base.min(size),
        })
    }

    /// Makes a range read as zeros; the size stays.
    pub(in crate::posix) fn zero(
        &self,
        slots: BorrowedFd<'_>,
        mut offset: u64,
        end: u64,
    ) -> Result<()> {
        let end = end.min(self.size()?);
        while offset < end {
            let blocks = ((end - offset) / BLOCK_BYTES).min(ZEROED_AT_ONCE);
            if offset.is_multiple_of(BLOCK_BYTES) && blocks > 0 {
                self.set_entries(offset, &vec![ZEROS; index(blocks)])?;
                offset += blocks * BLOCK_BYTES;
            } else {
                let length = (end - offset).min(BLOCK_BYTES - offset % BLOCK_BYTES);
                self.write(slots, offset, &vec![0; index(length)])?;
                offset += length;
            }
        }
        Ok(())
    }

    /// Puts the map on disk, after its slots.
    pub(in crate::posix) fn sync(&self) -> Result<()> {
        fs::fsync(&self.map)
    }
}
