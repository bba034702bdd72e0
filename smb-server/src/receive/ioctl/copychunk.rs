//! FSCTL_SRV_COPYCHUNK and _WRITE (MS-SMB2 3.3.5.15.6): copies between two opens without the client
//! in between.

use std::sync::Arc;

use smb_proto::{
    apple::AppleCapabilities,
    fsctl::{CopychunkChunk, CopychunkRequest, CopychunkResponse, code},
    message::ioctl::{IoctlRequest, IoctlResponse},
    wire::len_u32,
};
use smb_types::{AccessMask, NtStatus};

use super::{output::Output, resume_key};
use crate::{
    error::Refusal,
    fs::{self, copy::Extent},
    receive::RequestContext,
    state::Open,
};

/// Most chunks of a request.
pub(super) const CHUNKS_MAX: u32 = 256;
/// Most bytes of a chunk.
pub(super) const CHUNK_BYTES_MAX: u32 = 1 << 20;
/// Most bytes of a request.
pub(super) const TOTAL_BYTES_MAX: u32 = 16 << 20;
/// Length of the output.
const OUTPUT_BYTES: u32 = 12;

/// Copies the chunks in order.
pub(super) async fn copy(
    ctx: &mut RequestContext,
    open: &Arc<Open>,
    request: &IoctlRequest,
) -> Result<Output, Refusal> {
    if request.max_output_response < OUTPUT_BYTES {
        return Err(Refusal::invalid("no room for the output"));
    }
    let input = CopychunkRequest::decode(&request.input)?;
    let source = resume_key::find(ctx, &input.source_key).await?;
    check_limits(open, request, &input.chunks)?;
    if open.is_directory || source.is_directory || source.pipe().is_some() {
        return Err(Refusal::new(
            NtStatus::INVALID_DEVICE_REQUEST,
            "only files are copied",
        ));
    }
    // MS-SMB2 3.3.5.15.6
    // The first of the two codes wants to read the target, too.
    let target = match request.ctl_code {
        code::SRV_COPYCHUNK => (open, AccessMask::READ_DATA),
        _ => (open, AccessMask::WRITE_DATA),
    };
    let mut counts = CopychunkResponse::default();
    if input.chunks.is_empty() && ctx.session()?.has_apple(AppleCapabilities::COPYFILE) {
        let size = Box::pin(fs::copy::whole_file(ctx, target, &source)).await?;
        counts.total_bytes_written = u32::try_from(size).unwrap_or(u32::MAX);
        return Ok((counts.to_bytes(), NtStatus::SUCCESS));
    }
    let extent = |chunk: &CopychunkChunk| Extent {
        from: chunk.source_offset,
        to: chunk.target_offset,
        length: chunk.length.into(),
    };
    let (chunks, mut done) = (input.chunks.iter().map(extent).collect::<Vec<_>>(), 0);
    let result = fs::copy::chunks(ctx, target, &source, &chunks, &mut done).await;
    counts.chunks_written = len_u32(done);
    counts.total_bytes_written = input.chunks[..done].iter().map(|chunk| chunk.length).sum();
    match result {
        Ok(()) => Ok((counts.to_bytes(), NtStatus::SUCCESS)),
        Err(refusal) if done == 0 && refusal.status == NtStatus::ACCESS_DENIED => Err(refusal),
        Err(refusal) => Err(with_counts(open, request, refusal, &counts)),
    }
}

// MS-SMB2 3.3.5.15.6
// Who fails in the middle tells how far it came.
fn with_counts(
    open: &Open,
    request: &IoctlRequest,
    refusal: Refusal,
    counts: &CopychunkResponse,
) -> Refusal {
    if refusal.body.is_some() || !refusal.data.is_empty() {
        return refusal;
    }
    let mut body = Vec::new();
    IoctlResponse {
        file_id: open.file_id,
        ..IoctlResponse::to(request, counts.to_bytes())
    }
    .encode(&mut body);
    Refusal::with_body(refusal.status, refusal.because, body)
}

// MS-SMB2 3.3.5.15.6
// Beyond a limit the client is told the three limits, with the error.
fn check_limits(
    open: &Open,
    request: &IoctlRequest,
    chunks: &[CopychunkChunk],
) -> Result<(), Refusal> {
    let total: u64 = chunks.iter().map(|chunk| u64::from(chunk.length)).sum();
    let good = chunks.len() <= CHUNKS_MAX as usize
        && total <= u64::from(TOTAL_BYTES_MAX)
        && chunks
            .iter()
            .all(|chunk| (1..=CHUNK_BYTES_MAX).contains(&chunk.length));
    if good {
        return Ok(());
    }
    let limits = CopychunkResponse {
        chunks_written: CHUNKS_MAX,
        chunk_bytes_written: CHUNK_BYTES_MAX,
        total_bytes_written: TOTAL_BYTES_MAX,
    };
    let mut body = Vec::new();
    IoctlResponse {
        file_id: open.file_id,
        ..IoctlResponse::to(request, limits.to_bytes())
    }
    .encode(&mut body);
    Err(Refusal::with_body(
        NtStatus::INVALID_PARAMETER,
        "beyond the limits of a copy",
        body,
    ))
}
