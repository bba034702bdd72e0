//! Thick provisioning: a file that is not sparse has disk space for all of its size. A program then
//! learns of a full disk when it grows a file, and not when it writes into it.

use std::sync::atomic::Ordering;

use smb_backend::{BackendFile, Range};
use smb_types::FileAttributes;

use crate::{error::Refusal, state::Open};

/// Writes in flight overtake each other by less than this, and fill such a gap themselves.
const GAP_BYTES_MIN: u64 = 16 << 20;

/// A POSIX client expects every file to be sparse.
fn is_thick(open: &Open) -> bool {
    open.stream.is_none() && !open.is_posix() && open.tree.share.features().is_thick
}

/// Reserves the space between the end of the file and `end`. Blocks.
///
/// # Errors
/// DISK_FULL.
// MS-FSA 2.1.5.15.5
pub(super) fn before_resize(open: &Open, file: &dyn BackendFile, end: u64) -> Result<(), Refusal> {
    open.known_size.store(0, Ordering::Relaxed);
    if is_thick(open) {
        grow(open, file, end)?;
    }
    Ok(())
}

/// Reserves the gap that a write beyond the end of the file leaves. Blocks, if there may be one.
///
/// # Errors
/// DISK_FULL.
// MS-FSA 2.1.5.4
pub(super) fn before_write(
    open: &Open,
    file: &dyn BackendFile,
    range: Range,
) -> Result<(), Refusal> {
    let known = open.known_size.load(Ordering::Relaxed);
    let mut size = range.offset.saturating_add(range.length);
    if range.offset > known.saturating_add(GAP_BYTES_MIN) && is_thick(open) {
        let before = grow(open, file, range.offset)?;
        // The write itself may fail, and leave the space unused.
        (open.reserves_room).fetch_or(before < range.offset, Ordering::AcqRel);
        size = size.max(before);
    }
    if size > known {
        open.known_size.fetch_max(size, Ordering::Relaxed);
    }
    Ok(())
}

/// Reserves the holes of a file that is no longer to be sparse. Blocks.
///
/// # Errors
/// DISK_FULL.
// MS-FSA 2.1.5.10.37
pub(super) fn before_filling(open: &Open, file: &dyn BackendFile) -> Result<(), Refusal> {
    if !is_thick(open) || open.is_directory {
        return Ok(());
    }
    let metadata = file.metadata()?;
    if metadata.attributes.contains(FileAttributes::SPARSE_FILE) {
        let (offset, length) = (0, metadata.size);
        file.reserve_range(Range { offset, length })?;
    }
    Ok(())
}

/// Gives the size that the file has.
fn grow(open: &Open, file: &dyn BackendFile, end: u64) -> Result<u64, Refusal> {
    let metadata = file.metadata()?;
    if end > metadata.size && !metadata.attributes.contains(FileAttributes::SPARSE_FILE) {
        let (offset, length) = (metadata.size, end - metadata.size);
        let reserved = file.reserve_range(Range { offset, length });
        // A refused call may have reserved a part.
        (open.reserves_room).fetch_or(reserved.is_err(), Ordering::AcqRel);
        reserved.map_err(super::data::beyond_largest_file)?;
    }
    Ok(metadata.size)
}
