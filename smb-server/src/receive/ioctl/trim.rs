//! FSCTL_FILE_LEVEL_TRIM (MS-FSA 2.1.5.10.6): the client no longer needs these bytes. A hint; what
//! they read as afterwards cannot be relied on.

use std::sync::Arc;

use persistence_model::{IoKind, ShareOption, State};
use smb_backend::{Range, Stability};
use smb_proto::{
    fsctl::{TrimRequest, TrimResponse},
    message::ioctl::IoctlRequest,
};
use smb_types::{AccessMask, FileAttributes, NtStatus};

use super::Output;
use crate::{
    blocking::blocking,
    error::Refusal,
    fs::{
        conflicts::{self, Touch},
        data_change::{change_data, note_written},
    },
    receive::RequestContext,
    state::Open,
    store::StoreExt as _,
};

/// Tells whether files that are not sparse give their disk space back, too.
// deviation: where the file system reserves no space, a file has none to keep.
fn frees_all_files(ctx: &RequestContext, open: &Open) -> bool {
    let share = &open.tree.share;
    let Some(can) = share.names().map(|names| names.capabilities()) else {
        return false;
    };
    let is_chosen = |state: &State| state.share_has(share.share_id, &ShareOption::TrimAll);
    can.holes && (!can.reserves_space || ctx.server.store.with_state(is_chosen))
}

/// Frees the ranges of a file.
pub(super) async fn trim(
    ctx: &mut RequestContext,
    open: &Arc<Open>,
    request: &IoctlRequest,
) -> Result<Output, Refusal> {
    let input = TrimRequest::decode(&request.input)?;
    if input.key != 0 || input.ranges.is_empty() {
        return Err(Refusal::invalid("no ranges"));
    }
    if open.is_directory {
        return Err(Refusal::invalid("a directory has no data"));
    }
    let file = open.file_with(AccessMask::WRITE_DATA)?;
    // MS-FSA 2.1.5.10.6
    // A file that is not sparse keeps its room, as a virtual disk of fixed size must.
    let frees = frees_all_files(ctx, open)
        || blocking(|| file.metadata())?
            .attributes
            .contains(FileAttributes::SPARSE_FILE);
    let mut done = 0;
    for range in &input.ranges {
        if range.offset.checked_add(range.length).is_none() {
            return Err(Refusal::invalid("not a range"));
        }
        let _guard = conflicts::check_conflicts(
            ctx,
            open,
            IoKind::ZeroData,
            Some(Touch {
                offset: range.offset,
                length: range.length,
            }),
        )
        .await?;
        if frees {
            blocking(|| {
                change_data(&ctx.server, open, file, || {
                    Ok(file.zero_range(Range {
                        offset: range.offset,
                        length: range.length,
                    })?)
                })
            })?;
            note_written(open, range.offset, range.length, Stability::Cached);
        }
        done += 1;
    }
    conflicts::check_still_owned(ctx, open)?;
    let output = TrimResponse {
        ranges_processed: done,
    }
    .to_bytes();
    if output.len() > usize::try_from(request.max_output_response).unwrap_or(usize::MAX) {
        return Ok((Vec::new(), NtStatus::SUCCESS));
    }
    Ok((output, NtStatus::SUCCESS))
}
