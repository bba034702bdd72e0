//! WRITE (MS-SMB2 3.3.5.13): from the received message straight to the file.

use std::sync::Arc;

use smb_proto::message::write::{WriteFlags, WriteRequest, WriteResponse};
use smb_types::{AccessMask, Dialect, NtStatus};

use super::RequestContext;
use crate::{error::Refusal, fs, pipe, send::Response};

/// Answers the request.
pub(crate) async fn handle(ctx: &mut RequestContext) -> Result<Response, Refusal> {
    let request = WriteRequest::decode(&ctx.message)?;
    let length = request.data.len() as u64;
    if length > u64::from(ctx.negotiated().write_bytes_max) {
        return Err(Refusal::invalid("longer than MaxWriteSize"));
    }
    ctx.check_charge(length, 0)?;
    let open = ctx.open(request.file_id).await?;
    let wants_stable = request.flags.intersects(known_flags(ctx.dialect()));
    if let Some(pipe) = open.pipe().map(Arc::clone) {
        if wants_stable {
            return Err(Refusal::invalid("a pipe has no disk to write through to"));
        }
        open.require_any(AccessMask::WRITE_DATA | AccessMask::APPEND_DATA)?;
        pipe::write(ctx, &pipe, &request.data)?;
        return Ok(written(length));
    }
    if open.is_directory {
        return Err(Refusal::new(
            NtStatus::INVALID_DEVICE_REQUEST,
            "a directory is not written",
        ));
    }
    if request.channel != 0 {
        return Err(Refusal::invalid("RDMA without SMB Direct"));
    }
    let flags = fs::data::Flags {
        is_stable: wants_stable,
        is_unbuffered: (request.flags & known_flags(ctx.dialect()))
            .contains(WriteFlags::UNBUFFERED),
    };
    fs::data::write(ctx, &open, request.offset, &request.data, flags).await?;
    Ok(written(length))
}

// MS-SMB2 3.3.5.13
// Each flag counts only in the dialects that know it.
fn known_flags(dialect: Dialect) -> WriteFlags {
    match dialect {
        Dialect::Smb202 => WriteFlags::NONE,
        Dialect::Smb210 | Dialect::Smb300 => WriteFlags::WRITE_THROUGH,
        Dialect::Smb302 | Dialect::Smb311 => WriteFlags::WRITE_THROUGH | WriteFlags::UNBUFFERED,
    }
}

fn written(count: u64) -> Response {
    let response = WriteResponse {
        count: u32::try_from(count).expect("at most MaxWriteSize"),
    };
    Response::success(|out| response.encode(out))
}
