//! FSCTL_FILE_LEVEL_TRIM (MS-FSA 2.1.5.10.6): the client no longer needs these bytes. A hint; what
//! they read as afterwards cannot be relied on.

use std::sync::Arc;

use smb_backend::Range;
use smb_proto::{
    fsctl::{TrimRange, TrimRequest, TrimResponse},
    message::ioctl::IoctlRequest,
    wire::len_u32,
};
use smb_types::NtStatus;

use super::output::Output;
use crate::{error::Refusal, fs, receive::RequestContext, state::Open};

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
    let range = |range: &TrimRange| Range {
        offset: range.offset,
        length: range.length,
    };
    let ranges: Vec<_> = input.ranges.iter().map(range).collect();
    fs::data::trim(ctx, open, &ranges).await?;
    let output = TrimResponse {
        ranges_processed: len_u32(ranges.len()),
    }
    .to_bytes();
    if output.len() > usize::try_from(request.max_output_response).unwrap_or(usize::MAX) {
        return Ok((Vec::new(), NtStatus::SUCCESS));
    }
    Ok((output, NtStatus::SUCCESS))
}
