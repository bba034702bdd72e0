//! QUERY_INFO (MS-SMB2 3.3.5.20): dispatches to files, file systems and security.

mod ea;
mod file;
mod fs;
mod name;
mod pipe;
mod security;
mod stream;

use smb_proto::{
    info::FileClass,
    message::query_info::{InfoType, QueryInfoRequest, QueryInfoResponse},
    posix,
};
use smb_types::{AccessMask, NtStatus};

pub(super) use ea::size_of as ea_size;
pub(super) use file::file_id_128;

use super::RequestContext;
use crate::{error::Refusal, fs::metadata, send::Response};

/// A reply and its status: SUCCESS, or BUFFER_OVERFLOW when it was cut.
type Reply = (Vec<u8>, NtStatus);

/// Answers the request.
pub(crate) async fn handle(ctx: &mut RequestContext) -> Result<Response, Refusal> {
    let request = QueryInfoRequest::decode(&ctx.message)?;
    if request.output_buffer_length > ctx.negotiated().transact_bytes_max
        || request.input.len() as u64 > u64::from(ctx.negotiated().transact_bytes_max)
    {
        return Err(Refusal::invalid("longer than MaxTransactSize"));
    }
    ctx.check_charge(
        request.input.len() as u64,
        u64::from(request.output_buffer_length),
    )?;
    let open = ctx.open(request.file_id).await?;
    let (output, status) = match request.info_type {
        InfoType::File if request.information_class == posix::CLASS && open.is_posix() => {
            open.require_any(AccessMask::READ_ATTRIBUTES)?;
            let mut reply = Vec::new();
            crate::posix::information_of(&open, &metadata::of(&open)?)?.encode(&mut reply);
            whole(reply, &request)?
        }
        InfoType::File => {
            let Some(class) = FileClass::from_wire(request.information_class) else {
                return Err(ctx.unknown_class("file", request.information_class));
            };
            match open.pipe() {
                Some(pipe) => pipe::query(&open, pipe, class, &request)?,
                None if class != FileClass::Stream => file::query(ctx, &open, class, &request)?,
                None => {
                    let mut retries = crate::fs::location::Retries::default();
                    loop {
                        match file::query(ctx, &open, class, &request) {
                            Ok(reply) => break reply,
                            Err(refusal) => retries.after(ctx, &open, refusal).await?,
                        }
                    }
                }
            }
        }
        InfoType::FileSystem => fs::query(ctx, &open, &request)?,
        InfoType::Security => security::query(ctx, &open, &request)?,
        InfoType::Quota => {
            let entries = super::quota::query(ctx, &open, &request)?;
            crate::handle_records::record(&ctx.server, &open).await?;
            (entries, NtStatus::SUCCESS)
        }
    };
    let response = QueryInfoResponse::new(output);
    Ok(Response::encode(status, |out| response.encode(out)))
}

/// Cuts a reply to the client's buffer.
fn fit(reply: Vec<u8>, fixed: usize, request: &QueryInfoRequest) -> Result<Reply, Refusal> {
    smb_proto::info::fit(reply, fixed, request.output_buffer_length)
        .map_err(|status| Refusal::new(status, "the buffer is too small"))
}

/// A reply of fixed length.
fn whole(reply: Vec<u8>, request: &QueryInfoRequest) -> Result<Reply, Refusal> {
    let fixed = reply.len();
    fit(reply, fixed, request)
}
