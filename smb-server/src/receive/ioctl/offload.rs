//! FSCTL_OFFLOAD_READ and FSCTL_OFFLOAD_WRITE (MS-FSA 2.1.5.10): copies by token.

use std::sync::Arc;

use smb_backend::Range;
use smb_proto::{
    fsctl::offload::{
        OffloadReadRequest, OffloadReadResponse, OffloadWriteRequest, OffloadWriteResponse,
    },
    message::ioctl::IoctlRequest,
    wire::len_u32,
};
use smb_types::NtStatus;

use super::output::{Output, whole};
use crate::{
    error::Refusal,
    fs::offload::{self, SECTOR_BYTES},
    receive::RequestContext,
    state::Open,
};

const TOO_SMALL: Refusal = Refusal::new(NtStatus::BUFFER_TOO_SMALL, "a buffer is too short");

fn check_is_data(open: &Open, otherwise: NtStatus) -> Result<(), Refusal> {
    if open.is_directory || open.stream.is_some() {
        return Err(Refusal::new(otherwise, "not the data of a file"));
    }
    Ok(())
}

/// Gives a token for a range.
pub(super) async fn read(
    ctx: &mut RequestContext,
    open: &Arc<Open>,
    request: &IoctlRequest,
) -> Result<Output, Refusal> {
    let input = OffloadReadRequest::decode(&request.input).map_err(|_| TOO_SMALL)?;
    if input.size != len_u32(OffloadReadRequest::SIZE) {
        return Err(Refusal::invalid("Size"));
    }
    check_is_data(open, NtStatus::OFFLOAD_READ_FILE_NOT_SUPPORTED)?;
    let range = Range {
        offset: input.file_offset,
        length: input.copy_length,
    };
    let (token, transfer_length) = offload::read(ctx, open, range, input.time_to_live_ms).await?;
    let output = OffloadReadResponse {
        size: len_u32(OffloadReadResponse::SIZE),
        flags: 0,
        transfer_length,
        token,
    };
    whole(output.to_bytes(), request)
}

/// Writes the data of a token.
pub(super) async fn write(
    ctx: &mut RequestContext,
    open: &Arc<Open>,
    request: &IoctlRequest,
) -> Result<Output, Refusal> {
    let size = len_u32(OffloadWriteResponse::SIZE);
    let input = OffloadWriteRequest::decode(&request.input)
        .ok()
        .filter(|_| request.max_output_response >= size)
        .ok_or(TOO_SMALL)?;
    if input.size != len_u32(OffloadWriteRequest::SIZE)
        || !input.transfer_offset.is_multiple_of(SECTOR_BYTES)
    {
        return Err(Refusal::invalid("Size or TransferOffset"));
    }
    check_is_data(open, NtStatus::OFFLOAD_WRITE_FILE_NOT_SUPPORTED)?;
    let range = Range {
        offset: input.file_offset,
        length: input.copy_length,
    };
    let length = offload::write(ctx, open, range, &input.token, input.transfer_offset).await?;
    let length_written = length.next_multiple_of(SECTOR_BYTES).min(input.copy_length);
    let output = OffloadWriteResponse {
        size,
        length_written,
    };
    Ok((output.to_bytes(), NtStatus::SUCCESS))
}
