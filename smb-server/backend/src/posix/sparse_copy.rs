//! Copies the data of a whole file: sharing its blocks where that can be, else with its holes.

use std::fs::File;
use std::io::Read as _;

use rustix::fs::{self, SeekFrom};
use rustix::io::{Errno, Result};

const STEP_BYTES: u64 = 64 << 20;

/// Fills an empty file. `step` gets the bytes that are about to take new room, and may refuse.
/// True: the blocks are shared, and the copy is that of one moment.
pub(super) fn copy(
    from: &File,
    mut to: &File,
    step: &mut dyn FnMut(u64) -> Result<()>,
) -> Result<bool> {
    if fs::ioctl_ficlone(to, from).is_ok() {
        return Ok(true);
    }
    let (size, mut at) = (fs::fstat(from)?.st_size.cast_unsigned(), 0);
    while at < size {
        let start = match fs::seek(from, SeekFrom::Data(at)) {
            Err(Errno::NXIO) => break,
            Err(Errno::INVAL | Errno::OPNOTSUPP) => at,
            found => found?,
        };
        let hole = fs::seek(from, SeekFrom::Hole(start))
            .ok()
            .filter(|hole| *hole > start);
        let length = hole
            .unwrap_or(size)
            .min(size)
            .saturating_sub(start)
            .min(STEP_BYTES);
        step(length)?;
        fs::seek(from, SeekFrom::Start(start))?;
        fs::seek(to, SeekFrom::Start(start))?;
        std::io::copy(&mut from.take(length), &mut to)
            .map_err(|e| Errno::from_io_error(&e).unwrap_or(Errno::IO))?;
        at = start + length;
    }
    fs::ftruncate(to, size)?;
    Ok(false)
}
