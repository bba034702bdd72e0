//! FSCTL_DUPLICATE_EXTENTS_TO_FILE and _EX (MS-FSA 2.1.5.10.4): a copy that shares blocks where the
//! file system can.

use std::sync::Arc;

use persistence_model::IoKind;
use smb_backend::Stability;
use smb_proto::{
    fsctl::{DuplicateExtents, DuplicateExtentsEx, code},
    message::{change_notify::CompletionFilter, ioctl::IoctlRequest},
};
use smb_types::{AccessMask, FileAttributes, NtStatus};

use crate::{
    blocking::blocking,
    error::Refusal,
    fs::{
        conflicts,
        data_change::{self, change_data, note_written},
        long_work::{LongWork, STEP_BYTES},
    },
    notify,
    receive::RequestContext,
    state::Open,
};

/// Most bytes of one request.
const BYTES_MAX: u64 = 4 << 30;

/// Copies the range.
// MS-FSA 2.1.5.10.4
// Refused where blocks cannot be shared, which is also said of the volume: a client that asks for
// this counts on a moment's work and no new room.
pub(super) async fn duplicate(
    ctx: &mut RequestContext,
    open: &Arc<Open>,
    request: &IoctlRequest,
) -> Result<(), Refusal> {
    let input = match request.ctl_code {
        code::DUPLICATE_EXTENTS_TO_FILE_EX => DuplicateExtentsEx::decode(&request.input)?.extents,
        _ => DuplicateExtents::decode(&request.input)
            .map_err(|_| Refusal::invalid("a short request"))?,
    };
    if !open
        .tree
        .share
        .capabilities()
        .is_some_and(|can| can.shared_blocks)
    {
        return Err(Refusal::new(
            NtStatus::INVALID_DEVICE_REQUEST,
            "files of this share cannot share blocks",
        ));
    }
    let source = ctx
        .session()?
        .open(input.source_file_id)
        .filter(|source| {
            !source.is_revoked() && source.tree.share.share_id == open.tree.share.share_id
        })
        .ok_or(Refusal::new(
            NtStatus::INVALID_HANDLE,
            "no such source in this share",
        ))?;
    if open.is_directory || source.is_directory {
        return Err(Refusal::new(
            NtStatus::NOT_SUPPORTED,
            "only files have extents",
        ));
    }
    let (from, to) = (
        source.file_with(AccessMask::READ_DATA)?,
        open.file_with(AccessMask::WRITE_DATA)?,
    );
    check_range(&input)?;
    if input.byte_count == 0 {
        return Ok(());
    }
    if blocking(|| from.metadata())?.size < input.source_file_offset + input.byte_count {
        return Err(Refusal::new(
            NtStatus::NOT_SUPPORTED,
            "the source is shorter",
        ));
    }
    let (source_is, target_is) = (blocking(|| from.metadata())?, blocking(|| to.metadata())?);
    // MS-FSA 2.1.5.10.4
    // A sparse source needs a sparse target, and the target must reach as far as the copy.
    let sparse = FileAttributes::SPARSE_FILE;
    if source_is.attributes.contains(sparse) && !target_is.attributes.contains(sparse) {
        return Err(Refusal::new(
            NtStatus::NOT_SUPPORTED,
            "a sparse source, and a target that is not",
        ));
    }
    let byte_count = input
        .byte_count
        .min(target_is.size.saturating_sub(input.target_file_offset));
    let overlap = input.source_file_offset.abs_diff(input.target_file_offset) < input.byte_count;
    if from.key() == to.key() && overlap {
        return Err(Refusal::new(NtStatus::NOT_SUPPORTED, "the ranges overlap"));
    }
    let extents = DuplicateExtents {
        byte_count,
        ..input
    };
    copy_in_steps(ctx, open, &source, &extents).await?;
    blocking(|| data_change::flush_if_write_through(open, to))?;
    open.modified
        .store(true, std::sync::atomic::Ordering::Release);
    notify::changed(
        &ctx.server,
        open,
        CompletionFilter::SIZE | CompletionFilter::LAST_WRITE,
    );
    conflicts::check_still_owned(ctx, open)
}

async fn copy_in_steps(
    ctx: &mut RequestContext,
    open: &Arc<Open>,
    source: &Open,
    extents: &DuplicateExtents,
) -> Result<(), Refusal> {
    let (from, to) = (
        source.file_with(AccessMask::READ_DATA)?,
        open.file_with(AccessMask::WRITE_DATA)?,
    );
    let mut work = LongWork::begin(ctx);
    let mut done = 0;
    while done < extents.byte_count {
        // windows: byte-range locks do not stand in the way of this.
        let guard = conflicts::check_conflicts(ctx, open, IoKind::Write, None).await?;
        let offset = extents.target_file_offset + done;
        let length = STEP_BYTES.min(extents.byte_count - done);
        let copied = blocking(|| {
            let copied = change_data(&ctx.server, open, to, || {
                let source_offset = extents.source_file_offset + done;
                Ok(to.copy_from(offset, from.as_ref(), source_offset, length)?)
            });
            note_written(open, offset, length, Stability::Cached);
            copied
        })?;
        drop(guard);
        // The source has become shorter.
        if copied == 0 {
            break;
        }
        done += copied;
        work.pause(ctx, open).await?;
    }
    Ok(())
}

fn check_range(input: &DuplicateExtents) -> Result<(), Refusal> {
    let valid = |offset: u64| {
        offset
            .checked_add(input.byte_count)
            .is_some_and(|end| i64::try_from(end).is_ok())
    };
    if !valid(input.source_file_offset)
        || !valid(input.target_file_offset)
        || input.byte_count > BYTES_MAX
    {
        return Err(Refusal::invalid("not a range"));
    }
    Ok(())
}
