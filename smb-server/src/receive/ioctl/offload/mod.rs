//! FSCTL_OFFLOAD_READ and FSCTL_OFFLOAD_WRITE (MS-FSA 2.1.5.10): copies by token.
//!
//! A token holds at every node while its handle exists and its file is unchanged. A client that is
//! refused reads and writes the data itself.

mod token;
mod write;

use std::time::Duration;

use persistence_model::{ClusterKey, Command, IoKind, State};
use smb_proto::fsctl::offload::{OffloadReadRequest, OffloadReadResponse};
use smb_proto::{message::ioctl::IoctlRequest, wire::len_u32};
use smb_types::{AccessMask, NtStatus};

use super::{Output, whole};
use crate::{
    clock::random,
    error::{Refusal, check_outcome},
    fs::{
        conflicts::{self, Touch},
        metadata,
    },
    receive::RequestContext,
    state::Open,
    store::StoreExt as _,
};
use token::{Token, version_of};
pub(super) use write::write;

const SECTOR_BYTES: u64 = 512;
/// Of a token and of one write; the client asks again for the rest.
const BYTES_MAX: u64 = 1 << 30;
/// Unless the client says otherwise; longer than a failover takes.
const TIME_TO_LIVE_MS: u32 = 300_000;
/// Two changes of a file within this time may leave the same time stamp.
const STAMP_STEP: Duration = Duration::from_millis(20);
const TOO_SMALL: Refusal = Refusal::new(NtStatus::BUFFER_TOO_SMALL, "a buffer is too short");

/// Gives a token for a range.
pub(super) async fn read(
    ctx: &mut RequestContext,
    open: &Open,
    request: &IoctlRequest,
) -> Result<Output, Refusal> {
    let input = OffloadReadRequest::decode(&request.input).map_err(|_| TOO_SMALL)?;
    if input.size != len_u32(OffloadReadRequest::SIZE) {
        return Err(Refusal::invalid("Size"));
    }
    if open.is_directory || open.stream.is_some() {
        return Err(Refusal::new(
            NtStatus::OFFLOAD_READ_FILE_NOT_SUPPORTED,
            "not the data of a file",
        ));
    }
    open.require_any(AccessMask::READ_DATA)?;
    let key = cluster_key(ctx).await?;
    // Other nodes look for the open in the records. It is there after any command about its file.
    let command = Command::BreakForIo {
        file: open.file,
        by_open: Some(open.open_id),
        kind: IoKind::Read,
    };
    check_outcome(&ctx.server.propose(command).await?)?;
    let (mut file, view) = (metadata::of(open)?, open.view()?);
    file.change = crate::blocking(|| view.last_change())?;
    let (offset, length) = (
        input.file_offset,
        within(file.size, input.file_offset, input.copy_length)?,
    );
    drop(
        conflicts::check_conflicts(ctx, open, IoKind::Read, Some(Touch { offset, length })).await?,
    );
    if Duration::from_micros(ctx.server.clock.now().0.saturating_sub(file.change.0) / 10)
        < STAMP_STEP
    {
        tokio::time::sleep(STAMP_STEP).await;
    }
    let time_ms = if input.time_to_live_ms == 0 {
        TIME_TO_LIVE_MS
    } else {
        input.time_to_live_ms
    };
    let (length, expires) = (
        length.next_multiple_of(SECTOR_BYTES),
        ctx.server.store.log_time().plus(time_ms.into()),
    );
    let token = Token {
        open: open.open_id,
        offset,
        length,
        expires,
        version: version_of(&file),
    }
    .encode(&key);
    let output = OffloadReadResponse {
        size: len_u32(OffloadReadResponse::SIZE),
        flags: 0,
        transfer_length: length,
        token,
    };
    whole(output.to_bytes(), request)
}

/// The key that authenticates tokens; the first token of a cluster makes it.
async fn cluster_key(ctx: &RequestContext) -> Result<ClusterKey, Refusal> {
    let store = &ctx.server.store;
    let create = Command::ClusterKeyCreate(ClusterKey(random()));
    if store.with_state(|state| state.cluster_key().is_none() && state.level() >= create.format()) {
        check_outcome(&ctx.server.propose(create).await?)?;
    }
    store.with_state(State::cluster_key).ok_or(Refusal::new(
        NtStatus::OFFLOAD_READ_FILE_NOT_SUPPORTED,
        "offload tokens need this version at every node",
    ))
}

/// The bytes of a range that are copied at once: whole sectors, or up to the end of the file.
fn within(size: u64, offset: u64, length: u64) -> Result<u64, Refusal> {
    let is_aligned = |end: u64| {
        offset.is_multiple_of(SECTOR_BYTES) && (end.is_multiple_of(SECTOR_BYTES) || end == size)
    };
    if !offset.checked_add(length).is_some_and(is_aligned) {
        return Err(Refusal::invalid("not a range of sectors"));
    }
    if offset >= size && length > 0 {
        return Err(Refusal::new(
            NtStatus::END_OF_FILE,
            "behind the end of the file",
        ));
    }
    Ok(length.min(size.saturating_sub(offset)).min(BYTES_MAX))
}
