//! Renames the unnamed stream, or another one to it, by moving the data. They are on disk under the
//! new name before the old one loses them.

use smb_backend::{Backend, BackendError, BackendFile, OpenHow, Range, Stability, Want};
use smb_types::CreateDisposition;

use crate::access::MayRenameStream;

/// Stretches of data that are looked up at once.
const RANGES_AT_ONCE: usize = 1024;
/// Bytes that are compared at once.
const COMPARED_AT_ONCE: usize = 1 << 16;

/// The target is empty or missing, and stays so after a failure.
pub(super) fn move_data(backend: &dyn Backend, may: &MayRenameStream) -> Result<(), BackendError> {
    let open = |stream: &str, disposition| {
        let how = OpenHow {
            disposition,
            stability: Stability::Stable,
            ..OpenHow::existing(Want::READ_WRITE)
        };
        match stream {
            "" => backend.open(&may.path, &OpenHow::existing(Want::READ_WRITE)),
            stream => backend.open_stream(&may.path, stream, &how),
        }
    };
    let remove = |stream: &str| backend.remove_stream(&may.path, stream, None, Stability::Stable);
    let source = open(&may.from, CreateDisposition::Open)?;
    let (target, size) = (
        open(&may.to, CreateDisposition::OpenIf)?,
        source.metadata.size,
    );
    let copy = || {
        let mut offset = 0;
        while offset < size {
            let length = size - offset;
            let ranges = source
                .file
                .allocated_ranges(Range { offset, length }, RANGES_AT_ONCE)?;
            for range in &ranges {
                (target.file).copy_from(range.offset, &*source.file, range.offset, range.length)?;
            }
            offset = ranges.last().map_or(size, |last| last.offset + last.length);
        }
        target.file.set_len(size)?;
        target.file.flush()
    };
    if let Err(error) = copy() {
        let undone = match target.action {
            smb_types::CreateAction::Created => remove(&may.to),
            _ => target.file.set_len(0),
        };
        return undone.and(Err(error));
    }
    if may.from.is_empty() {
        source.file.set_len(0)?;
        source.file.flush()
    } else {
        remove(&may.from)
    }
}

/// Tells whether a stream has no data that its source lacks. After a power loss, what was copied
/// may read as zeros.
pub(super) fn is_partial_copy(
    copy: &dyn BackendFile,
    source: &dyn BackendFile,
) -> Result<bool, BackendError> {
    let size = copy.metadata()?.size;
    if size > source.metadata()?.size {
        return Ok(false);
    }
    let (mut copied, mut original) = (vec![0; COMPARED_AT_ONCE], vec![0; COMPARED_AT_ONCE]);
    let mut offset = 0;
    while offset < size {
        let length = size - offset;
        let ranges = copy.allocated_ranges(Range { offset, length }, 1)?;
        let Some(data) = ranges.first() else { break };
        let count = copy.read_at(data.offset, &mut copied)?;
        if count == 0
            || source.read_at(data.offset, &mut original[..count])? != count
            || (copied[..count].iter().zip(&original)).any(|(a, b)| a != b && *a != 0)
        {
            return Ok(false);
        }
        offset = data.offset + count as u64;
    }
    Ok(true)
}
