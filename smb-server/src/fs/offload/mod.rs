//! Copies by token (ODX, MS-FSA 2.1.5.10).
//!
//! A token holds at every node while its handle exists and its file is unchanged. A client that is
//! refused reads and writes the data itself.

mod token;
mod write;

use std::{sync::Arc, time::Duration};

use persistence_model::{ClusterKey, Command, IoKind, State};
use smb_backend::Range;
use smb_proto::fsctl::offload::OffloadToken;
use smb_types::NtStatus;
use token::{Token, version_of};
pub(crate) use write::write;

use super::{
    Caller, FileOp,
    change::{Change, Step},
    metadata,
};
use crate::{
    blocking::blocking,
    clock::random,
    error::{Refusal, check_outcome},
    state::Open,
    store::StoreExt as _,
};

pub(crate) const SECTOR_BYTES: u64 = 512;
/// Of a token and of one write; the client asks again for the rest.
const BYTES_MAX: u64 = 1 << 30;
/// Unless the client says otherwise; longer than a failover takes.
const TIME_TO_LIVE_MS: u32 = 300_000;
/// Two changes of a file within this time may leave the same time stamp.
const STAMP_STEP: Duration = Duration::from_millis(20);

/// Gives a token for a range, and the bytes that it stands for. 0 milliseconds: the usual lifetime.
pub(crate) async fn read(
    caller: &mut dyn Caller,
    open: &Arc<Open>,
    range: Range,
    time_to_live_ms: u32,
) -> Result<(OffloadToken, u64), Refusal> {
    let time_ms = if time_to_live_ms == 0 {
        TIME_TO_LIVE_MS
    } else {
        time_to_live_ms
    };
    let mut change = Change::begin(caller, open, FileOp::OffloadRead)?;
    let result = make_token(caller, &mut change, range, time_ms).await;
    change.finish(caller, result).await
}

async fn make_token(
    caller: &mut dyn Caller,
    change: &mut Change<'_>,
    range: Range,
    time_ms: u32,
) -> Result<(OffloadToken, u64), Refusal> {
    let (open, backend) = (change.open, change.file()?);
    let key = cluster_key(caller).await?;
    // Other nodes look for the open in the records. It is there after any command about its file.
    let command = Command::BreakForIo {
        file: open.file,
        by_open: Some(open.open_id),
        kind: IoKind::Read,
    };
    check_outcome(&caller.server().propose(command).await?)?;
    let mut file = metadata::of(open)?;
    file.change = blocking(|| backend.last_change())?;
    let length = within(file.size, range.offset, range.length)?;
    let step = Step {
        range: Some(Range { length, ..range }),
        bytes: 0,
    };
    change.enter(caller, step).await?;
    change.leave();
    let server = caller.server();
    if Duration::from_micros(server.clock.now().0.saturating_sub(file.change.0) / 10) < STAMP_STEP {
        tokio::time::sleep(STAMP_STEP).await;
    }
    let token = Token {
        open: open.open_id,
        offset: range.offset,
        length: length.next_multiple_of(SECTOR_BYTES),
        expires: server.store.log_time().plus(time_ms.into()),
        version: version_of(&file),
    };
    Ok((token.encode(&key), token.length))
}

/// The key that authenticates tokens; the first token of a cluster makes it.
async fn cluster_key(caller: &dyn Caller) -> Result<ClusterKey, Refusal> {
    let store = &caller.server().store;
    let create = Command::ClusterKeyCreate(ClusterKey(random()));
    if store.with_state(|state| state.cluster_key().is_none()) {
        check_outcome(&caller.server().propose(create).await?)?;
    }
    store.with_state(State::cluster_key).ok_or(Refusal::new(
        NtStatus::OFFLOAD_READ_FILE_NOT_SUPPORTED,
        "the cluster has no key for offload tokens",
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
