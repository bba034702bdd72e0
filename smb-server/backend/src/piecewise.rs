//! Copies and zeros by reading and writing, where a file system has no call for them.

use crate::{BackendError, BackendFile, Result, Stability};

/// Copies by reading and writing, for files of different backends.
pub(crate) fn copy_through(
    target: &dyn BackendFile,
    offset: u64,
    source: &dyn BackendFile,
    source_offset: u64,
    length: u64,
) -> Result<u64> {
    const CHUNK_BYTES: u64 = 1 << 20;
    let mut buffer = vec![0; usize::try_from(length.min(CHUNK_BYTES)).expect("at most 1 MiB")];
    let mut done = 0;
    while done < length {
        let part = usize::try_from((length - done).min(CHUNK_BYTES)).expect("at most 1 MiB");
        let at = source_offset
            .checked_add(done)
            .ok_or_else(|| too_far("source"))?;
        let n = source.read_at(at, &mut buffer[..part])?;
        if n == 0 {
            break;
        }
        target.write_at(
            offset.checked_add(done).ok_or_else(|| too_far("target"))?,
            &buffer[..n],
            Stability::Cached,
        )?;
        done += n as u64;
    }
    Ok(done)
}

/// Has `write` write zeros over a range, piece by piece.
pub(crate) fn write_zeros(
    range: std::ops::Range<u64>,
    write: impl Fn(u64, &[u8]) -> Result<()>,
) -> Result<()> {
    const CHUNK_BYTES: u64 = 1 << 20;
    let length = range.end.saturating_sub(range.start);
    let zeros = vec![0; usize::try_from(length.min(CHUNK_BYTES)).expect("at most 1 MiB")];
    let mut at = range.start;
    while at < range.end {
        let part = usize::try_from((range.end - at).min(CHUNK_BYTES)).expect("at most 1 MiB");
        write(at, &zeros[..part])?;
        at += part as u64;
    }
    Ok(())
}

fn too_far(what: &'static str) -> BackendError {
    BackendError::TooLarge {
        path: String::new(),
        what,
    }
}
