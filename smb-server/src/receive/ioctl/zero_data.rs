//! FSCTL_SET_ZERO_DATA (MS-FSA 2.1.5.10.38): bytes become zero, the size stays.

use std::sync::Arc;

use persistence_model::IoKind;
use smb_backend::{Range, Stability};
use smb_proto::{
    fsctl::SetZeroData,
    message::{change_notify::CompletionFilter, ioctl::IoctlRequest},
};
use smb_types::{AccessMask, FileAttributes};

use crate::{
    blocking::blocking,
    error::Refusal,
    fs::{
        conflicts::{self, Touch},
        data_change::{self, change_data, note_written},
        long_work::{LongWork, STEP_BYTES},
    },
    notify,
    receive::RequestContext,
    state::Open,
};

/// Zeroes the range.
pub(super) async fn zero(
    ctx: &mut RequestContext,
    open: &Arc<Open>,
    request: &IoctlRequest,
) -> Result<(), Refusal> {
    let input =
        SetZeroData::decode(&request.input).map_err(|_| Refusal::invalid("a short range"))?;
    if open.is_directory {
        return Err(Refusal::invalid("a directory has no data"));
    }
    let negative = |offset: u64| i64::try_from(offset).is_err();
    if negative(input.file_offset)
        || negative(input.beyond_final_zero)
        || input.file_offset > input.beyond_final_zero
    {
        return Err(Refusal::invalid("not a range"));
    }
    zero_range(ctx, open, input.file_offset, input.beyond_final_zero).await
}

/// Zeroes the bytes from `start` to before `end`.
pub(super) async fn zero_range(
    ctx: &mut RequestContext,
    open: &Arc<Open>,
    start: u64,
    end: u64,
) -> Result<(), Refusal> {
    let file = open.file_with(AccessMask::WRITE_DATA)?;
    if start == end {
        return Ok(());
    }
    // MS-FSA 2.1.5.10.38
    // Only a sparse file gives its room back.
    let is_sparse = blocking(|| file.metadata())?
        .attributes
        .contains(FileAttributes::SPARSE_FILE);
    let frees_at_once = is_sparse && open.tree.share.capabilities().is_some_and(|can| can.holes);
    let mut work = LongWork::begin(ctx);
    let mut offset = start;
    while offset < end {
        let left = end - offset;
        let guard = conflicts::check_conflicts(
            ctx,
            open,
            IoKind::ZeroData,
            // Of a lock further behind the client hears before the work is done, not after.
            Some(Touch {
                offset,
                length: left,
            }),
        )
        .await?;
        let step = if frees_at_once { u64::MAX } else { STEP_BYTES };
        let done = blocking(|| zero_part(ctx, open, offset, left.min(step), is_sparse))?;
        drop(guard);
        if done == 0 {
            break;
        }
        offset += done;
        work.pause(ctx, open).await?;
    }
    blocking(|| data_change::flush_if_write_through(open, file))?;
    open.modified
        .store(true, std::sync::atomic::Ordering::Release);
    notify::changed(&ctx.server, open, CompletionFilter::LAST_WRITE);
    conflicts::check_still_owned(ctx, open)
}

/// Zeroes `length` bytes, or fewer where the file ends; tells how many.
fn zero_part(
    ctx: &RequestContext,
    open: &Open,
    offset: u64,
    length: u64,
    is_sparse: bool,
) -> Result<u64, Refusal> {
    let file = open.file_with(AccessMask::WRITE_DATA)?;
    let length = file.metadata()?.size.saturating_sub(offset).min(length);
    if length == 0 {
        return Ok(0);
    }
    let range = Range { offset, length };
    let done = change_data(&ctx.server, open, file, || {
        if is_sparse {
            file.zero_range(range)?;
        } else {
            file.clear_range(range)?;
        }
        Ok(())
    });
    note_written(open, offset, length, Stability::Cached);
    done.map(|()| length)
}
