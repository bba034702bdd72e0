//! Copies by reading and writing where each read waits for a network.

use std::ops::Range;

use crate::{BackendError, BackendFile, Result, Stability, parallel::Threads};

const PIECE_BYTES: u64 = 1 << 20;
/// Each piece that is read ahead takes a thread of the process's budget, which so bounds the memory.
const PIECES_MAX: usize = 16;

/// Reads several pieces at once, and writes them in order on this thread. A piece of zeros becomes
/// a hole where the target can have one: CephFS does not tell where the source has holes.
///
/// The two must be different files.
pub(crate) fn copy_in_parallel(
    target: &dyn BackendFile,
    offset: u64,
    source: &dyn BackendFile,
    source_offset: u64,
    length: u64,
) -> Result<u64> {
    if offset.max(source_offset).checked_add(length).is_none() {
        let (path, what) = (String::new(), "file");
        return Err(BackendError::TooLarge { path, what });
    }
    let pieces = usize::try_from(length.div_ceil(PIECE_BYTES)).unwrap_or(usize::MAX);
    let threads = Threads::of_process(pieces.min(PIECES_MAX).saturating_sub(1));
    let length_at = |start: u64| (length - start).min(PIECE_BYTES);
    let read = |start: u64| {
        let mut data = Vec::new();
        let length = usize::try_from(length_at(start)).expect("one piece");
        (source.read_onto(source_offset + start, length, &mut data)).map(|_| data)
    };
    // The zeros from `written` up to `done` are not in the target yet.
    let (mut written, mut done, mut has_ended) = (0, 0, length == 0);
    while !has_ended {
        let starts = (done..length).step_by(1 << 20).take(threads.count() + 1);
        threads.in_order(starts, read, |data| {
            if has_ended {
                return Ok(());
            }
            let data = data?;
            let end = done + data.len() as u64;
            has_ended = end == length || end < done + length_at(done);
            if data.len() as u64 != PIECE_BYTES || !is_zeros(&data) {
                clear(target, offset + written..offset + done, data.is_empty())?;
                if !data.is_empty() {
                    target.write_at(offset + done, &data, Stability::Cached)?;
                }
                written = end;
            }
            done = end;
            Ok::<_, BackendError>(())
        })?;
    }
    clear(target, offset + written..offset + done, true)?;
    Ok(done)
}

fn is_zeros(data: &[u8]) -> bool {
    static ZEROS: [u8; 4096] = [0; 4096];
    (data.chunks(ZEROS.len())).all(|it| *it == ZEROS[..it.len()])
}

/// Makes a range read as zeros. `is_last`: no later write extends the file beyond it.
fn clear(target: &dyn BackendFile, range: Range<u64>, is_last: bool) -> Result<()> {
    if range.is_empty() {
        return Ok(());
    }
    let (offset, length) = (range.start, range.end - range.start);
    target.clear_range(crate::Range { offset, length })?;
    if is_last && target.metadata()?.size < range.end {
        // Unlike a new size, this cannot cut off what another writer has appended.
        target.write_at(range.end - 1, &[0], Stability::Cached)?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use std::{os::unix::fs::MetadataExt as _, sync::Arc};

    use super::*;
    use crate::{Backend as _, FileKind, OpenHow, PosixBackend, RelPath};

    const MIB: usize = 1 << 20;

    fn file(backend: &PosixBackend, name: &str, data: &[u8]) -> Arc<dyn BackendFile> {
        let how = OpenHow::create_new(FileKind::File);
        let file = backend.open(&RelPath::parse_smb(name).unwrap(), &how);
        let file = file.unwrap().file;
        file.write_at(0, data, Stability::Cached).unwrap();
        file
    }

    #[test]
    fn the_target_gets_data_and_zeros_and_its_size() {
        let dir = tempfile::tempdir().unwrap();
        let backend = PosixBackend::open_root(dir.path()).unwrap();
        let mut data = vec![0; 20 * MIB + 7];
        for at in [5, 3 * MIB, 17 * MIB + 9] {
            data[at] = 1;
        }
        let source = file(&backend, "source", &data);
        // Ends with data, with zeros, beyond the source, and at its end after whole pieces.
        for (from, length) in [
            (0, 4 * MIB),
            (3, 20 * MIB),
            (2 * MIB, 30 * MIB),
            (7, 21 * MIB),
        ] {
            for old in [0, 25 * MIB] {
                let (name, mut expected) = (format!("{from}-{old}"), vec![9; old]);
                let target = file(&backend, &name, &expected);
                let copied = copy_in_parallel(&*target, 11, &*source, from as u64, length as u64);
                let part = &data[from..data.len().min(from + length)];
                assert_eq!(copied.unwrap(), part.len() as u64);
                expected.resize(old.max(11 + part.len()), 0);
                expected[11..][..part.len()].copy_from_slice(part);
                assert!(
                    std::fs::read(dir.path().join(&name)).unwrap() == expected,
                    "{name}"
                );
                let holes = old == 0 && length > 4 * MIB;
                let blocks = dir.path().join(&name).metadata().unwrap().blocks();
                assert!(!holes || blocks * 512 < 5 << 20, "{name}: {blocks} blocks");
            }
        }
    }
}
