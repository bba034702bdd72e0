//! Operations on the data of one open file: read, write, zero, trim, size and flush.

use std::sync::{Arc, atomic::Ordering};

use persistence_model::{ShareOption, State};
use smb_backend::{AtHand, BackendError, BackendFile, Range, Stability, Transfer};
use smb_types::{FileAttributes, NtStatus, ShareAccess};

use super::{
    Caller, FileOp, async_io,
    change::{self, Change, Step},
    long_work::{long_call, long_wait},
    semantics, space, traffic,
};
use crate::{
    blocking::{blocking, waiting},
    cached_writes,
    error::Refusal,
    executor,
    state::Open,
    store::StoreExt as _,
};

/// What the flags of a READ or WRITE ask for, beyond what its handle does.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct Flags {
    /// The data must be on stable storage.
    pub(crate) is_stable: bool,
    /// The data should pass no cache.
    pub(crate) is_unbuffered: bool,
}

pub(crate) const BEYOND_LARGEST_FILE: &str = "beyond the largest file of the file system";

/// The refusal for an error of a call that may grow a file.
// windows: a file beyond the file system's limit is a wrong parameter, not a full disk.
pub(super) fn beyond_largest_file(error: BackendError) -> Refusal {
    match error {
        BackendError::TooLarge { what: "file", .. } => Refusal::invalid(BEYOND_LARGEST_FILE),
        error => error.into(),
    }
}

/// Refuses a range that ends beyond the largest offset.
pub(super) fn check_range(offset: u64, length: u64) -> Result<Range, Refusal> {
    match offset.checked_add(length).map(i64::try_from) {
        Some(Ok(_)) => Ok(Range { offset, length }),
        _ => Err(Refusal::invalid("beyond the largest offset")),
    }
}

/// Reads a range, and tells how many bytes there were. `buffer` gives the place to append them to;
/// it is not called while the request waits.
///
/// # Errors
/// END_OF_FILE for no bytes, or fewer than `minimum`.
// MS-FSA 2.1.5.3
pub(crate) async fn read<'b>(
    caller: &mut dyn Caller,
    open: &Arc<Open>,
    (Range { offset, length }, minimum, flags): (Range, u64, Flags),
    buffer: impl FnOnce() -> &'b mut Vec<u8>,
) -> Result<usize, Refusal> {
    let mut change = Change::begin(caller, open, FileOp::Read)?;
    let result = async {
        let file = change.file()?;
        let range = check_range(offset, length)?;
        let mut step = Step::moving(range);
        if super::throttle::limits_bytes(&open.tree.share) {
            let size = blocking(|| file.metadata())?.size;
            step.bytes = length.min(size.saturating_sub(offset));
        }
        change.enter(caller, step).await?;
        let transfer = Transfer::unbuffered_read(range);
        let is_unbuffered = flags.is_unbuffered || async_io::is_unbuffered(open);
        let data = match is_unbuffered.then(|| async_io::way_for(open, transfer)) {
            Some(Some(way)) => Box::pin(change.read_async(caller, way, transfer)).await?,
            _ => None,
        };
        let count = if let Some(data) = data {
            buffer().extend_from_slice(&data);
            data.len()
        } else {
            let _in_storage = traffic::in_call(caller, open);
            read_onto(&**file, range, buffer())?
        };
        // MS-SMB2 3.3.5.12
        if (count == 0 && length > 0) || (count as u64) < minimum {
            return Err(Refusal::new(
                NtStatus::END_OF_FILE,
                "at or behind the end of the file",
            ));
        }
        open.position
            .store(offset + count as u64, Ordering::Relaxed);
        Ok(count)
    }
    .await;
    let is_at_end = matches!(&result, Err(refusal) if refusal.status == NtStatus::END_OF_FILE);
    let result = change.finish(caller, result).await;
    if is_at_end {
        // That, too, is a statement about the data.
        super::conflicts::check_still_owned(caller, open)?;
    }
    result
}

/// Reads what is in memory at once; for the rest this thread gives way to another one.
fn read_onto(
    file: &dyn BackendFile,
    range: Range,
    out: &mut Vec<u8>,
) -> smb_backend::Result<usize> {
    let (offset, length) = (
        range.offset,
        usize::try_from(range.length).unwrap_or(usize::MAX),
    );
    if !executor::is_here() {
        return blocking(|| file.read_onto(offset, length, out));
    }
    match file.read_at_hand(offset, length, out) {
        AtHand::Whole(count) => Ok(count),
        AtHand::InPart(count) => waiting(|| {
            let rest = file.read_onto(offset + count as u64, length - count, out)?;
            Ok(count + rest)
        }),
        AtHand::Unknown => blocking(|| file.read_onto(offset, length, out)),
    }
}

/// Writes or appends.
// MS-FSA 2.1.5.4
pub(crate) async fn write(
    caller: &mut dyn Caller,
    open: &Arc<Open>,
    offset: u64,
    data: &[u8],
    flags: Flags,
) -> Result<(), Refusal> {
    let stability = if flags.is_stable {
        Stability::Stable
    } else {
        open.stability()
    };
    let mut change = Change::begin(caller, open, FileOp::Write)?;
    let result = async {
        let (file, length) = (change.file()?, data.len() as u64);
        let appends = semantics::appends(open, offset)?;
        if appends && caller.is_replay() {
            // Nothing in it tells its first try from an earlier append of the same bytes.
            return Err(Refusal::new(
                NtStatus::UNEXPECTED_IO_ERROR,
                "a replayed append may have been written already",
            ));
        }
        let range = if appends {
            let offset = blocking(|| file.metadata())?.size;
            Range { offset, length }
        } else {
            check_range(offset, length)?
        };
        change.enter(caller, Step::moving(range)).await?;
        if length == 0 {
            return Ok(());
        }
        let is_unbuffered = flags.is_unbuffered || async_io::is_unbuffered(open);
        let mut transfer = Transfer::write(range, stability, is_unbuffered);
        transfer.may_extend_first =
            is_unbuffered && async_io::may_extend_first(caller.server(), open);
        if !appends
            && let Some(way) = async_io::way_for(open, transfer)
            && Box::pin(change.write_async(caller, way, (transfer, data))).await?
        {
            open.position.store(offset + length, Ordering::Relaxed);
            return Ok(());
        }
        let _in_storage = traffic::in_call(caller, open);
        change.write(caller, (range, stability), |file, range| {
            if appends {
                range.offset = file.append(data, stability)?;
            } else {
                (file.write_at(offset, data, stability)).map_err(beyond_largest_file)?;
            }
            open.position
                .store(range.offset + length, Ordering::Relaxed);
            Ok(())
        })
    }
    .await;
    change.finish(caller, result).await
}

/// Makes a range read as zeros. The size stays.
// MS-FSA 2.1.5.10.38
pub(crate) async fn zero(
    caller: &mut dyn Caller,
    open: &Arc<Open>,
    range: Range,
) -> Result<(), Refusal> {
    let mut change = Change::begin(caller, open, FileOp::Zero)?;
    let result = zero_range(caller, &mut change, range).await;
    change.finish(caller, result).await
}

/// Only a sparse file gives its disk space back.
pub(super) async fn zero_range(
    caller: &mut dyn Caller,
    change: &mut Change<'_>,
    range: Range,
) -> Result<(), Refusal> {
    let frees = is_sparse(&**change.file()?)?;
    zero_in_steps(caller, change, range, frees).await
}

fn is_sparse(file: &dyn BackendFile) -> Result<bool, Refusal> {
    let attributes = blocking(|| file.metadata())?.attributes;
    Ok(attributes.contains(FileAttributes::SPARSE_FILE))
}

async fn zero_in_steps(
    caller: &mut dyn Caller,
    change: &mut Change<'_>,
    mut left: Range,
    frees: bool,
) -> Result<(), Refusal> {
    let (file, names) = (change.file()?, change.open.tree.share.names());
    // A file system without holes has the zeros written to it.
    let has_holes = names.is_some_and(|names| names.capabilities().holes);
    while left.length > 0 {
        let (most, bytes) = match (has_holes, frees) {
            (true, true) => (left.length, 0),
            (true, false) => (left.length.min(super::long_work::STEP_BYTES), 0),
            (false, _) => (
                left.length.min(change.step_bytes()),
                left.length.min(change.step_bytes()),
            ),
        };
        change
            .enter(
                caller,
                Step {
                    range: Some(left),
                    bytes,
                },
            )
            .await?;
        let size = blocking(|| file.metadata())?.size;
        let length = size.saturating_sub(left.offset).min(most);
        if length == 0 {
            break;
        }
        let step = Range { length, ..left };
        change.write(caller, (step, Stability::Cached), |file, _| match frees {
            true => Ok(file.zero_range(step)?),
            false => Ok(file.clear_range(step)?),
        })?;
        (left.offset, left.length) = (left.offset + length, left.length - length);
    }
    Ok(())
}

/// Frees ranges that the client no longer needs. A file that is not sparse keeps its disk space, as
/// a virtual disk of fixed size must.
// MS-FSA 2.1.5.10.6
pub(crate) async fn trim(
    caller: &mut dyn Caller,
    open: &Arc<Open>,
    ranges: &[Range],
) -> Result<(), Refusal> {
    let mut change = Change::begin(caller, open, FileOp::Trim)?;
    let result = async {
        let file = change.file()?;
        let frees = trims_all_files(caller, open) || is_sparse(&**file)?;
        for range in ranges {
            if range.offset.checked_add(range.length).is_none() {
                return Err(Refusal::invalid("not a range"));
            }
            if frees {
                zero_in_steps(caller, &mut change, *range, true).await?;
            } else {
                let step = Step {
                    range: Some(*range),
                    bytes: 0,
                };
                change.enter(caller, step).await?;
            }
        }
        Ok(())
    }
    .await;
    change.finish(caller, result).await
}

/// Tells whether files that are not sparse give their disk space back, too.
// deviation: where the file system reserves no space, a file has none to keep.
fn trims_all_files(caller: &dyn Caller, open: &Open) -> bool {
    let share = &open.tree.share;
    let Some(can) = share.names().map(|names| names.capabilities()) else {
        return false;
    };
    let is_chosen = |state: &State| state.share_has(share.share_id, &ShareOption::TrimAll);
    can.holes && (!can.reserves_space || caller.server().store.with_state(is_chosen))
}

/// Sets the end of the file.
// MS-FSA 2.1.5.15.4
pub(crate) async fn set_end_of_file(
    caller: &mut dyn Caller,
    open: &Arc<Open>,
    end: u64,
) -> Result<(), Refusal> {
    change::run(caller, open, FileOp::SetEndOfFile, |file| {
        space::before_resize(open, &**file, end)?;
        file.set_len(end).map_err(beyond_largest_file)?;
        open.unsynced.lock().cut(end);
        Ok(())
    })
    .await
}

/// Reserves disk space; less than the file's size truncates it.
// MS-FSA 2.1.5.15.1
pub(crate) async fn set_allocation(
    caller: &mut dyn Caller,
    open: &Arc<Open>,
    bytes: u64,
) -> Result<(), Refusal> {
    change::run(caller, open, FileOp::SetAllocation, |file| {
        // A refused call may have reserved a part.
        open.reserves_room.store(true, Ordering::Release);
        Ok(file.allocate(bytes)?)
    })
    .await
}

/// After one sync, no cache holds a write of a file whose only writer is write-through. On FUSE, a
/// sync stops all writes of its file, and a guest flushes many times a second.
fn has_nothing_to_sync(open: &Open, file: &dyn BackendFile) -> bool {
    let share = &open.tree.share;
    let is_only_writer = !open.share_access.contains(ShareAccess::WRITE)
        && !open.is_directory
        && !share.features().shared_use;
    share.is_ca && open.write_through && is_only_writer && {
        let mut unsynced = open.unsynced.lock();
        unsynced.observe(file.sync_failures());
        unsynced.is_still_synced()
    }
}

/// Puts the file on stable storage, whichever handle has written it. Lost bytes stay lost although
/// the next sync succeeds: FLUSH fails until their handle has written them again, or is closed.
// MS-FSA 2.1.5.7
pub(crate) async fn flush(caller: &mut dyn Caller, open: &Arc<Open>) -> Result<(), Refusal> {
    let mut change = Change::begin(caller, open, FileOp::Flush)?;
    let result = async {
        change.enter(caller, Step::default()).await?;
        // It changes nothing that a client could see: no request has to wait until it is done.
        change.leave();
        if has_nothing_to_sync(open, &**change.file()?) {
            return Ok(());
        }
        let server = Arc::clone(caller.server());
        let others = Box::pin(cached_writes::sync_other_handles(&server, open));
        let others = long_wait(caller, others).await?;
        // A write-through handle syncs, too: the cache may hold the writes of a closed handle.
        let (file, own) = (Arc::clone(change.file()?), Arc::clone(open));
        long_call(caller, open, move || cached_writes::sync_now(&own, &file))
            .await?
            .and(others)
            .map_err(|status| Refusal::new(status, "written data did not reach the disk"))?;
        cached_writes::report_when_quiet(caller.server(), open);
        Ok(())
    }
    .await;
    change.finish(caller, result).await
}
