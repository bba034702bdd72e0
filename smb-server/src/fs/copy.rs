//! Server-side copies between two open files: chunks, block clones, and Apple's copyfile.

use std::sync::Arc;

use smb_backend::{BackendFile, Range, Stability};
use smb_types::{AccessMask, FileAttributes, NtStatus};

use super::{
    Caller, FileOp,
    change::{Change, Step},
    data::{self, check_range},
    long_work::STEP_BYTES,
    metadata,
    op::READS,
    streams::{self, StreamHandle},
    throttle::BLOCK_BYTES,
};
use crate::{blocking::blocking, error::Refusal, state::Open};

/// STATUS_INVALID_VIEW_SIZE.
const SOURCE_IS_SHORTER: Refusal = Refusal::new(NtStatus(0xC000_001F), "the source is shorter");
/// Most bytes of one block clone.
const CLONE_BYTES_MAX: u64 = 4 << 30;

/// A range of the source, and its place in the target.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Extent {
    pub(crate) from: u64,
    pub(crate) to: u64,
    pub(crate) length: u64,
}

impl Extent {
    const fn whole(length: u64) -> Self {
        Self {
            from: 0,
            to: 0,
            length,
        }
    }

    const fn after(self, done: u64) -> Self {
        Self {
            from: self.from + done,
            to: self.to + done,
            length: self.length - done,
        }
    }

    /// Its ranges in the source and in the target.
    fn ranges(self) -> Result<(Range, Range), Refusal> {
        Ok((
            check_range(self.from, self.length)?,
            check_range(self.to, self.length)?,
        ))
    }

    fn is_continued_by(self, next: Self) -> bool {
        let ends = [self.from, self.to].map(|it| it.checked_add(self.length));
        ends == [Some(next.from), Some(next.to)]
    }

    const fn overlaps(self) -> bool {
        self.from.abs_diff(self.to) < self.length
    }
}

/// Copies chunks in order, and counts the finished ones in `done`. The handle needs `also` besides
/// the right to write. A chunk within one file is held in memory.
// MS-SMB2 3.3.5.15.6
pub(crate) async fn chunks(
    caller: &mut dyn Caller,
    (open, also): (&Arc<Open>, AccessMask),
    source: &Arc<Open>,
    chunks: &[Extent],
    done: &mut usize,
) -> Result<(), Refusal> {
    let mut change = Change::begin(caller, open, FileOp::Copy)?;
    let result = async {
        check_rights(caller, &mut change, source, also)?;
        let is_other_file = source.file != open.file;
        for run in chunks.chunk_by(|a, b| is_other_file && a.is_continued_by(*b)) {
            // The backend can read the pieces of a long extent at once.
            if run.len() > 1 {
                let length = run.iter().map(|it| it.length).sum();
                match copy_extent(caller, &mut change, source, Extent { length, ..run[0] }).await {
                    Ok(()) => {
                        *done += run.len();
                        continue;
                    }
                    // The client is told which chunk that concerns.
                    Err(refusal) if concerns_a_range(&refusal) => {}
                    Err(refusal) => return Err(refusal),
                }
            }
            for chunk in run {
                copy_extent(caller, &mut change, source, *chunk).await?;
                *done += 1;
            }
        }
        Ok(())
    }
    .await;
    change.finish(caller, result).await
}

fn concerns_a_range(refusal: &Refusal) -> bool {
    *refusal == SOURCE_IS_SHORTER
        || matches!(
            refusal.status,
            NtStatus::FILE_LOCK_CONFLICT | NtStatus::INVALID_PARAMETER
        )
}

// windows: the right to execute is enough to copy from a file.
fn check_rights(
    caller: &dyn Caller,
    change: &mut Change<'_>,
    source: &Arc<Open>,
    also: AccessMask,
) -> Result<(), Refusal> {
    change.read_from(caller, source, READS)?;
    change.file()?;
    change.open.require_any(also)
}

/// Begins a step of a copy. The target comes first, because that may take proposals.
async fn enter(
    caller: &mut dyn Caller,
    change: &mut Change<'_>,
    (source, left): (&Open, Extent),
    bytes: u64,
) -> Result<Range, Refusal> {
    let (from, to) = left.ranges()?;
    change
        .enter(
            caller,
            Step {
                range: Some(to),
                bytes,
            },
        )
        .await?;
    change.enter_source(caller, source, from).await?;
    Ok(Range {
        length: bytes,
        ..to
    })
}

async fn copy_extent(
    caller: &mut dyn Caller,
    change: &mut Change<'_>,
    source: &Open,
    mut left: Extent,
) -> Result<(), Refusal> {
    let from = source.file_with(READS)?;
    let is_same = from.key() == change.file()?.key();
    while left.length > 0 {
        // Ranges that overlap are read whole before anything is written.
        let is_whole = is_same && left.overlaps() && left.from != left.to;
        let most = if is_whole {
            left.length
        } else {
            change.step_bytes()
        };
        let to = enter(caller, change, (source, left), left.length.min(most)).await?;
        if blocking(|| from.metadata())?.size < left.from + left.length {
            return Err(SOURCE_IS_SHORTER);
        }
        let copied = change.write(caller, (to, Stability::Cached), |file, _| match is_same {
            true => within_a_file(file, left.from, to),
            false => Ok(file.copy_from(to.offset, &**from, left.from, to.length)?),
        })?;
        if copied < to.length {
            return Err(SOURCE_IS_SHORTER);
        }
        left = left.after(copied);
    }
    Ok(())
}

fn within_a_file(file: &dyn BackendFile, from: u64, to: Range) -> Result<u64, Refusal> {
    let mut data = vec![0; usize::try_from(to.length).expect("one step or chunk")];
    if file.read_at(from, &mut data)? < data.len() {
        return Ok(0);
    }
    file.write_at(to.offset, &data, Stability::Cached)?;
    Ok(to.length)
}

/// Apple's copyfile: copies the data and all named streams, and gives the size of the data. The
/// streams are opened as the client would open them, and unshared. `also`: as in [`chunks`].
pub(crate) async fn whole_file(
    caller: &mut dyn Caller,
    (open, also): (&Arc<Open>, AccessMask),
    source: &Arc<Open>,
) -> Result<u64, Refusal> {
    let mut change = Change::begin(caller, open, FileOp::CopyFile)?;
    let result = async {
        check_rights(caller, &mut change, source, also)?;
        let all = Extent::whole(metadata::of(source)?.size);
        // A lock on the data refuses the copy before any stream is changed.
        enter(caller, &mut change, (source, all), 0).await?;
        change.leave();
        if source.stream.is_none() && open.stream.is_none() && source.file != open.file {
            for stream in streams::list(caller, source)? {
                copy_stream(caller, open, source, &stream.name).await?;
            }
        }
        copy_extent(caller, &mut change, source, all).await?;
        Ok(all.length)
    }
    .await;
    change.finish(caller, result).await
}

async fn copy_stream(
    caller: &mut dyn Caller,
    open: &Open,
    source: &Open,
    name: &str,
) -> Result<(), Refusal> {
    let from = match StreamHandle::to_read(caller, source, name).await {
        // It was deleted meanwhile, or it is empty and so does not exist for a Mac.
        Err(refusal) if refusal.status == NtStatus::OBJECT_NAME_NOT_FOUND => return Ok(()),
        from => from?,
    };
    let result = async {
        let to = StreamHandle::to_write(caller, open, name).await?;
        let result = replace_data(caller, &to.open, &from.open).await;
        result.and(to.close(caller).await)
    }
    .await;
    result.and(from.close(caller).await)
}

async fn replace_data(
    caller: &mut dyn Caller,
    open: &Arc<Open>,
    source: &Arc<Open>,
) -> Result<(), Refusal> {
    let all = Extent::whole(metadata::of(source)?.size);
    chunks(
        caller,
        (open, AccessMask::WRITE_DATA),
        source,
        &[all],
        &mut 0,
    )
    .await?;
    if metadata::of(open)?.size > all.length {
        data::set_end_of_file(caller, open, all.length).await?;
    }
    Ok(())
}

/// Makes a range of the target share the blocks of the source. The target does not grow.
// MS-FSA 2.1.5.10.4
pub(crate) async fn clone_blocks(
    caller: &mut dyn Caller,
    open: &Arc<Open>,
    source: &Arc<Open>,
    extent: Extent,
) -> Result<(), Refusal> {
    let mut change = Change::begin(caller, open, FileOp::Clone)?;
    let result = async {
        let from = change.read_from(caller, source, AccessMask::READ_DATA)?;
        let mut left = clonable(&**change.file()?, &**from, extent)?;
        // The file system copies what is not aligned to its blocks.
        let is_copied =
            !left.from.is_multiple_of(BLOCK_BYTES) || !left.to.is_multiple_of(BLOCK_BYTES);
        while left.length > 0 {
            let most = if is_copied {
                change.step_bytes()
            } else {
                STEP_BYTES
            };
            let to = Range {
                offset: left.to,
                length: left.length.min(most),
            };
            let bytes = if is_copied { to.length } else { 0 };
            change.enter(caller, Step { range: None, bytes }).await?;
            let copied = change.write(caller, (to, Stability::Cached), |file, _| {
                Ok(file.copy_from(to.offset, &**from, left.from, to.length)?)
            })?;
            // The source has become shorter.
            if copied == 0 {
                break;
            }
            left = left.after(copied);
        }
        Ok(())
    }
    .await;
    change.finish(caller, result).await
}

/// The part of an extent that lies within the target.
fn clonable(
    to: &dyn BackendFile,
    from: &dyn BackendFile,
    extent: Extent,
) -> Result<Extent, Refusal> {
    if extent.ranges().is_err() || extent.length > CLONE_BYTES_MAX {
        return Err(Refusal::invalid("not a range"));
    }
    if extent.length == 0 {
        return Ok(extent);
    }
    let (source, target) = (blocking(|| from.metadata())?, blocking(|| to.metadata())?);
    let sparse = FileAttributes::SPARSE_FILE;
    let obstacle = if source.size < extent.from + extent.length {
        "the source is shorter"
    } else if source.attributes.contains(sparse) && !target.attributes.contains(sparse) {
        "a sparse source, and a target that is not"
    } else if from.key() == to.key() && extent.overlaps() {
        "the ranges overlap"
    } else {
        let length = extent.length.min(target.size.saturating_sub(extent.to));
        return Ok(Extent { length, ..extent });
    };
    Err(Refusal::new(NtStatus::NOT_SUPPORTED, obstacle))
}
