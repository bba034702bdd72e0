//! READ and WRITE whose data travel by RDMA (MS-SMB2 3.3.5.12, 3.3.5.13).
//!
//! The handlers see ordinary requests. The data of a WRITE are fetched before its handler runs, and
//! those of a READ are delivered afterwards, so a slow client holds up no file and no share.

use bytes::Bytes;
use smb_direct::{Descriptor, Direction};
use smb_proto::{
    Command, HEADER_SIZE,
    message::{
        rdma_transform::RdmaTransform,
        read::{ReadRequest, ReadResponse},
        write::WriteRequest,
    },
};
use smb_types::{Dialect, NtStatus};

use super::{RequestContext, carry_out::carry_out, rdma_transform};
use crate::{
    error::Refusal,
    send::{Response, response::BODY},
    state::transport::Rdma,
};

/// SMB2_CHANNEL_RDMA_V1, and SMB2_CHANNEL_RDMA_V1_INVALIDATE.
const PLAIN: u32 = 1;
const INVALIDATING: u32 = 2;
/// SMB2_CHANNEL_RDMA_TRANSFORM.
const TRANSFORMED: u32 = 3;
/// Where the data of a WRITE request start, and those of a READ response in its buffer.
const WRITE_DATA: usize = HEADER_SIZE + 48;
const READ_DATA: usize = BODY + 16;
/// Where a WRITE request has its Length.
const WRITE_LENGTH: std::ops::Range<usize> = HEADER_SIZE + 4..HEADER_SIZE + 8;

const BROKEN: Refusal = Refusal::new(NtStatus::CONNECTION_DISCONNECTED, "an RDMA transfer failed");

/// Carries out any request of an SMB Direct connection.
pub(super) async fn carry_out_over(
    ctx: &mut RequestContext,
    rdma: &Rdma,
) -> Result<Response, Refusal> {
    match ctx.header.command {
        Command::Read => read(ctx, rdma).await,
        Command::Write => write(ctx, rdma).await,
        _ => carry_out(ctx).await,
    }
}

/// The key that the final response to a request invalidates. A refusal does so too: Linux does not
/// invalidate the key itself, and loses the connection when it uses the buffer again.
pub(super) fn key_to_invalidate(ctx: &RequestContext) -> Option<u32> {
    let (channel, info) = match ctx.header.command {
        Command::Read => {
            let request = ReadRequest::decode(&ctx.message).ok()?;
            (request.channel, request.channel_info)
        }
        Command::Write => {
            let (request, _) = decode_write(ctx).ok()?;
            (request.channel, request.channel_info)
        }
        _ => return None,
    };
    let is_asked = channel == INVALIDATING && ctx.connection.dialect() >= Some(Dialect::Smb302);
    Some(Descriptor::list(&info).filter(|_| is_asked)?[0].token)
}

/// A WRITE, with the channel and the descriptors of its transform if it has one.
fn decode_write(ctx: &RequestContext) -> Result<(WriteRequest, Option<RdmaTransform>), Refusal> {
    let mut request = WriteRequest::decode(&ctx.message)?;
    if request.channel != TRANSFORMED {
        return Ok((request, None));
    }
    let mut transform = RdmaTransform::decode(&request.channel_info)?;
    request.channel = transform.channel;
    request.channel_info = std::mem::take(&mut transform.descriptors);
    Ok((request, Some(transform)))
}

/// The client's buffers for so many bytes.
fn buffers(
    ctx: &RequestContext,
    (channel, channel_info): (u32, &[u8]),
    bytes: u32,
) -> Result<Vec<Descriptor>, Refusal> {
    if channel != PLAIN && (channel != INVALIDATING || ctx.dialect() < Dialect::Smb302) {
        return Err(Refusal::invalid("no such channel"));
    }
    if bytes > Rdma::TRANSFER_BYTES_MAX {
        return Err(Refusal::invalid("longer than the longest RDMA transfer"));
    }
    ctx.check_charge(bytes.into(), 0)?;
    let list = Descriptor::list(channel_info).ok_or(Refusal::invalid("no buffer descriptors"))?;
    let remote = Descriptor::covering(&list, bytes as usize);
    remote.ok_or(Refusal::invalid("the client's buffers are too small"))
}

async fn read(ctx: &mut RequestContext, rdma: &Rdma) -> Result<Response, Refusal> {
    let mut request = ReadRequest::decode(&ctx.message)?;
    if request.channel == 0 {
        if request.length as usize > rdma.payload_bytes_max() {
            return Err(Refusal::invalid(
                "longer than the client's MaxFragmentedSize",
            ));
        }
        return carry_out(ctx).await;
    }
    let channel = (request.channel, &request.channel_info[..]);
    let remote = buffers(ctx, channel, request.length)?;
    let protection = rdma_transform::required(ctx)?;
    (request.channel, request.channel_info) = (0, Vec::new());
    let mut message = ctx.message[..HEADER_SIZE].to_vec();
    request.encode(&mut message);
    ctx.message = message.into();
    let read = carry_out(ctx).await?;
    let (status, mut buffer) = (read.status, read.into_buffer());
    // MS-SMB2 2.2.20: DataLength.
    let count = u32::from_le_bytes(*buffer[BODY + 4..].first_chunk().expect("a READ response"));
    buffer.truncate(READ_DATA + count as usize);
    let remote = Descriptor::covering(&remote, count as usize).ok_or(BROKEN)?;
    let protect = |kind| rdma_transform::protect(ctx, kind, &mut buffer[READ_DATA..]);
    let transform = protection.map(protect).transpose()?;
    let sent = rdma.transfer(Direction::ToPeer, (buffer, READ_DATA), remote);
    sent.await.ok_or(BROKEN)?;
    let body = ReadResponse {
        data_remaining: count,
        flags: transform.is_some().into(),
        data: transform.map(|it| it.to_bytes().into()).unwrap_or_default(),
    };
    // Without the byte that pads an empty response: Linux would take it for the next message.
    Ok(Response::encode(status, |out| {
        body.encode(out);
        out.pop_if(|_| body.data.is_empty());
    }))
}

async fn write(ctx: &mut RequestContext, rdma: &Rdma) -> Result<Response, Refusal> {
    let (request, transform) = decode_write(ctx)?;
    if request.channel == 0 && transform.is_none() {
        return carry_out(ctx).await;
    }
    if transform.as_ref().map(|it| it.kind) != rdma_transform::required(ctx)? {
        return Err(Refusal::invalid(
            "the data are not protected as their request is",
        ));
    }
    let (count, channel) = (request.remaining_bytes, request.channel);
    let remote = buffers(ctx, (channel, &request.channel_info), count)?;
    let in_band = WriteRequest {
        channel: 0,
        remaining_bytes: 0,
        channel_info: Vec::new(),
        ..request
    };
    let mut fixed = ctx.message[..HEADER_SIZE].to_vec();
    in_band.encode(&mut fixed);
    fixed[WRITE_LENGTH].copy_from_slice(&count.to_le_bytes());
    let mut message = vec![0; WRITE_DATA + count as usize];
    message[..WRITE_DATA].copy_from_slice(&fixed[..WRITE_DATA]);
    let fetched = rdma.transfer(Direction::FromPeer, (message, WRITE_DATA), remote);
    let mut message = fetched.await.ok_or(BROKEN)?;
    if let Some(transform) = &transform {
        rdma_transform::verify(ctx, transform, &mut message[WRITE_DATA..])?;
    }
    ctx.message = Bytes::from(message);
    // The handler checks the node lease, which may have ended meanwhile.
    carry_out(ctx).await
}
