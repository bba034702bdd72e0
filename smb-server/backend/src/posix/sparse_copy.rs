//! Copies the data of a whole file: sharing its blocks where that can be, else with its holes.

use std::fs::File;
use std::io::{self, Read as _};
use std::os::unix::fs::FileExt as _;

use rustix::fs::{self, SeekFrom};
use rustix::io::{Errno, Result};

const STEP_BYTES: u64 = 64 << 20;
/// So many zeros are left out where holes have to be guessed.
const PIECE_BYTES: u64 = 64 << 10;

/// Fills an empty file. `step` gets the bytes that are about to take new room, and may refuse.
pub(super) fn copy(
    from: &File,
    mut to: &File,
    step: &mut dyn FnMut(u64) -> Result<()>,
) -> Result<()> {
    if fs::ioctl_ficlone(to, from).is_ok() {
        return Ok(());
    }
    let stat = fs::fstat(from)?;
    let (size, mut at) = (stat.st_size.cast_unsigned(), 0);
    let room = u64::try_from(stat.st_blocks)
        .unwrap_or(0)
        .saturating_mul(512);
    // A file system that cannot find holes calls the whole file data (lseek(2)).
    let hides_holes = room.saturating_add(PIECE_BYTES) < size
        && !fs::seek(from, SeekFrom::Hole(0)).is_ok_and(|hole| hole < size);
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
        let copied = if hides_holes {
            without_zeros(from.take(length), to, start)
        } else {
            fs::seek(to, SeekFrom::Start(start))?;
            io::copy(&mut from.take(length), &mut to).map(drop)
        };
        copied.map_err(|e| Errno::from_io_error(&e).unwrap_or(Errno::IO))?;
        at = start + length;
    }
    fs::ftruncate(to, size)
}

/// Writes what is not zeros, from this offset on.
fn without_zeros(mut from: impl io::Read, to: &File, mut at: u64) -> io::Result<()> {
    let mut piece = Vec::new();
    while from.by_ref().take(PIECE_BYTES).read_to_end(&mut piece)? > 0 {
        if piece.iter().any(|byte| *byte != 0) {
            to.write_all_at(&piece, at)?;
        }
        at += piece.len() as u64;
        piece.clear();
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn zeros_are_not_written_and_all_else_is_in_its_place() {
        let piece = usize::try_from(PIECE_BYTES).unwrap();
        let mut data = vec![0; 5 * piece + 3];
        (data[1], data[3 * piece - 1]) = (1, 2);
        let mut to = tempfile::tempfile().unwrap();
        without_zeros(&data[..], &to, 7).unwrap();
        let mut written = Vec::new();
        to.read_to_end(&mut written).unwrap();
        assert!(written == [&[0; 7], &data[..3 * piece]].concat());
    }
}
