//! READ (MS-SMB2 3.3.5.12): from the file straight into the outgoing buffer.

use std::sync::Arc;

use smb_backend::Range;
use smb_proto::message::read::{ReadFlags, ReadRequest, ReadResponse};
use smb_types::{AccessMask, Dialect, NtStatus};

use super::RequestContext;
use crate::{
    error::Refusal,
    fs, pipe,
    send::Response,
    state::{Open, Pipe},
};

/// Length of a response's fixed part.
const FIXED: usize = 16;

/// Answers the request.
pub(crate) async fn handle(ctx: &mut RequestContext) -> Result<Response, Refusal> {
    let request = ReadRequest::decode(&ctx.message)?;
    if request.length > ctx.negotiated().read_bytes_max {
        return Err(Refusal::invalid("longer than MaxReadSize"));
    }
    ctx.check_charge(0, u64::from(request.length))?;
    let open = ctx.open(request.file_id).await?;
    let length = usize::try_from(request.length).unwrap_or(usize::MAX);
    if let Some(pipe) = open.pipe().map(Arc::clone) {
        return from_pipe(ctx, &open, &pipe, length).await;
    }
    if open.is_directory {
        return Err(Refusal::new(
            NtStatus::INVALID_DEVICE_REQUEST,
            "a directory is not read",
        ));
    }
    if request.channel != 0 {
        return Err(Refusal::invalid("RDMA without SMB Direct"));
    }
    let range = Range {
        offset: request.offset,
        length: request.length.into(),
    };
    let mut response = None;
    let (slot, minimum) = (&mut response, request.minimum_count.into());
    // MS-SMB2 3.3.5.12
    let flags = fs::data::Flags {
        is_unbuffered: ctx.dialect() >= Dialect::Smb302
            && request.flags.contains(ReadFlags::UNBUFFERED),
        is_stable: false,
    };
    let count = fs::data::read(ctx, &open, (range, minimum, flags), move || {
        buffer(slot, length)
    })
    .await?;
    let mut response = response.expect("a read that succeeds has asked for its buffer");
    seal(&mut response, count);
    if request.flags.contains(ReadFlags::REQUEST_COMPRESSED) {
        response.compression = ctx.connection.compression.get().cloned();
    }
    Ok(response)
}

/// Makes the response, and gives the end of its body: the data follow the fixed part.
fn buffer(response: &mut Option<Response>, length: usize) -> &mut Vec<u8> {
    let body = response
        .insert(Response::with_room(FIXED + length))
        .body_end();
    body.extend_from_slice(&[0; FIXED]);
    body
}

/// Writes the fixed part in front of `count` bytes of data.
fn seal(response: &mut Response, count: usize) {
    let mut fixed = Vec::with_capacity(FIXED);
    ReadResponse::encode_header_for(
        u32::try_from(count).expect("at most MaxReadSize"),
        &mut fixed,
    );
    response.body_mut()[..FIXED].copy_from_slice(&fixed);
    if count == 0 {
        // StructureSize counts one byte of the buffer.
        *response = Response::from_body(NtStatus::SUCCESS, &[&fixed[..], &[0]].concat());
    }
}

async fn from_pipe(
    ctx: &mut RequestContext,
    open: &Open,
    pipe: &Pipe,
    length: usize,
) -> Result<Response, Refusal> {
    open.require_any(AccessMask::READ_DATA)?;
    let read = pipe::read(ctx, open, pipe, length).await?;
    let status = if read.has_more {
        NtStatus::BUFFER_OVERFLOW
    } else {
        NtStatus::SUCCESS
    };
    let response = ReadResponse {
        data: read.data.into(),
        ..ReadResponse::default()
    };
    Ok(Response::encode(status, |out| response.encode(out)))
}
