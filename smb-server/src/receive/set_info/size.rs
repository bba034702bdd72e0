//! End of file, allocation, valid data length (MS-FSA 2.1.5.15.1, 2.1.5.15.4, 2.1.5.15.14).

use std::sync::{Arc, atomic::Ordering};

use persistence_model::IoKind;
use smb_backend::{BackendError, BackendFile};
use smb_proto::{
    info::{FileAllocationInformation, FileEndOfFileInformation, FileValidDataLengthInformation},
    message::change_notify::CompletionFilter,
};
use smb_types::AccessMask;

use crate::{
    apple,
    blocking::blocking,
    error::Refusal,
    fs::{
        conflicts,
        data_change::{self, change_data, note_resized},
        parent_lease,
    },
    notify,
    receive::RequestContext,
    state::Open,
    store::IoGuard,
};

/// Sets the end of the file.
pub(super) async fn set_end_of_file(
    ctx: &mut RequestContext,
    open: &Arc<Open>,
    buffer: &[u8],
) -> Result<(), Refusal> {
    let file = check(open)?;
    let end = FileEndOfFileInformation::decode(buffer)?.end_of_file;
    if apple::is_afp_info(open) {
        return apple::check_afp_info_size(end);
    }
    let guard = changeable(ctx, open, end).await?;
    blocking(|| {
        change_data(&ctx.server, open, file, || {
            file.set_len(end).map_err(beyond_limit)?;
            open.unsynced.lock().cut(end);
            note_resized(open);
            data_change::flush_if_write_through(open, file)
        })
    })?;
    drop(guard);
    check_and_notify(ctx, open)
}

/// Reserves room; less than the file's size cuts it.
pub(super) async fn set_allocation(
    ctx: &mut RequestContext,
    open: &Arc<Open>,
    buffer: &[u8],
) -> Result<(), Refusal> {
    let file = check(open)?;
    let bytes = FileAllocationInformation::decode(buffer)?.allocation_size;
    let guard = changeable(ctx, open, bytes).await?;
    // Of a refused request, too: some of the room may have been given.
    open.reserves_room.store(true, Ordering::Release);
    blocking(|| {
        change_data(&ctx.server, open, file, || {
            file.allocate(bytes)?;
            note_resized(open);
            data_change::flush_if_write_through(open, file)
        })
    })?;
    drop(guard);
    check_and_notify(ctx, open)
}

/// All bytes before the end of file read as they were written or as zero already, so there is
/// nothing to do.
pub(super) fn set_valid_data_length(open: &Arc<Open>, buffer: &[u8]) -> Result<(), Refusal> {
    let file = check(open)?;
    let length = FileValidDataLengthInformation::decode(buffer)?.valid_data_length;
    if length > blocking(|| file.metadata())?.size {
        return Err(Refusal::invalid("beyond the end of the file"));
    }
    Ok(())
}

// MS-FSA 2.1.5.15.4
fn beyond_limit(error: BackendError) -> Refusal {
    match error {
        BackendError::TooLarge { what: "file", .. } => {
            Refusal::invalid("beyond the largest file size")
        }
        error => error.into(),
    }
}

fn check(open: &Open) -> Result<&Arc<dyn BackendFile>, Refusal> {
    if open.is_directory {
        return Err(Refusal::invalid("a directory has no size"));
    }
    open.file_with(AccessMask::WRITE_DATA)
}

async fn changeable(ctx: &mut RequestContext, open: &Open, size: u64) -> Result<IoGuard, Refusal> {
    if i64::try_from(size).is_err() {
        return Err(Refusal::invalid("a negative size"));
    }
    conflicts::check_conflicts(ctx, open, IoKind::SetSize, None).await
}

fn check_and_notify(ctx: &RequestContext, open: &Arc<Open>) -> Result<(), Refusal> {
    conflicts::check_still_owned(ctx, open)?;
    notify::changed(
        &ctx.server,
        open,
        CompletionFilter::SIZE | CompletionFilter::LAST_WRITE,
    );
    let path = open.path.read().clone();
    parent_lease::changed_through(&ctx.server, open, &path);
    Ok(())
}
