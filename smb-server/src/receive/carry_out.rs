//! Calls a request's handler; where it asks the file system of a share, only while that takes another
//! call.

use std::{pin::pin, sync::Arc, time::Duration};

use smb_proto::{Command, HEADER_SIZE};

use super::{RequestContext, create, dispatch, storage_error};
use crate::state::stalled::Subject;
use crate::{
    cached_writes,
    error::Refusal,
    executor,
    fs::{self, handle_timeouts},
    send::Response,
    state::{
        Open, ShareIo, TreeConnect,
        fair_queue::Flow,
        share_io::{Demand, Slot},
    },
};

/// A request that moves no more than this is done in a moment.
const SHORT_BYTES: usize = 128 << 10;

/// Whether a request is usually done in a moment.
fn is_short(ctx: &RequestContext) -> bool {
    match ctx.header.command {
        Command::Echo | Command::Close | Command::Lock => true,
        Command::Read | Command::Write => data_bytes(ctx) <= SHORT_BYTES,
        _ => false,
    }
}

/// The bytes that a READ or WRITE moves; 0 for other requests.
pub(super) fn data_bytes(ctx: &RequestContext) -> usize {
    // MS-SMB2 2.2.19, 2.2.21: Length follows StructureSize and two more bytes.
    let length = ctx
        .message
        .get(HEADER_SIZE + 4..)
        .and_then(<[u8]>::first_chunk);
    let length = length.map_or(0, |length| u32::from_le_bytes(*length));
    match ctx.header.command {
        // A longer one is refused.
        Command::Read if length <= ctx.negotiated().read_bytes_max => length as usize,
        Command::Write => ctx.message.len().min(length as usize),
        _ => 0,
    }
}

/// Calls the handler; where it asks the file system of a share, only while that takes another call.
pub(super) async fn carry_out(ctx: &mut RequestContext) -> Result<Response, Refusal> {
    let is_limited = |tree: &&Arc<TreeConnect>| {
        let share = &tree.share;
        share.live.is_observed()
            && asks_storage(ctx.header.command)
            && share.features().operations_per_second > 0
    };
    if let Some(tree) = ctx.tree.as_ref().filter(is_limited) {
        let share = Arc::clone(&tree.share);
        // A handle that waits for its client times out.
        let is_reclaim = ctx.header.command == Command::Create
            && create::request_of(ctx).is_ok_and(|request| create::is_reconnect(&request));
        if !is_reclaim {
            Box::pin(fs::throttle::admit_request(ctx, &share)).await?;
        }
    }
    on_storage(ctx).await
}

/// The others change records only, or take a slot where they need one: a CLOSE or the answer to a
/// lease break must not wait for a file system that hangs.
const fn asks_storage(command: Command) -> bool {
    matches!(
        command,
        Command::Create
            | Command::Read
            | Command::Write
            | Command::Flush
            | Command::QueryDirectory
            | Command::QueryInfo
            | Command::SetInfo
            | Command::Ioctl
    )
}

async fn on_storage(ctx: &mut RequestContext) -> Result<Response, Refusal> {
    if !is_short(ctx) {
        executor::expect_long();
    }
    let io = ctx
        .tree
        .as_ref()
        .filter(|_| asks_storage(ctx.header.command))
        .and_then(|tree| tree.share.io.clone());
    let Some(io) = io else {
        return dispatch(ctx).await;
    };
    let (file, opening) = (
        file_of(ctx),
        created_name(ctx).map(|name| io.opening.enter(name)),
    );
    let subject = opening.as_ref().map_or_else(
        || Subject::open(file.unwrap_or(0), offset_of(ctx)),
        |it| it.1,
    );
    let flow = Flow::new(ctx.connection.client_guid(), file);
    let demand = Demand::new(flow, data_bytes(ctx)).about(subject);
    let slot = match io.try_slot_for(demand) {
        Some(slot) => slot,
        None => Box::pin(wait_for_slot(ctx, &io, demand)).await?,
    };
    let answer = {
        let handler = pin!(async {
            let answer = dispatch(ctx).await;
            answer.map_err(|refusal| storage_error::judge(ctx, refusal))
        });
        io.run_for(demand, slot, handler).await
    };
    if let (Err(refusal), Some(counted)) = (&answer, &ctx.counted)
        && refusal.because == fs::data::BEYOND_LARGEST_FILE
    {
        io.note_oversized(counted.open().path.read().as_str().to_owned());
    }
    // Also after an error: a copy that fails acknowledges its first part.
    if let Some(open) = with_unreported_writes(ctx) {
        Box::pin(cached_writes::report_unsynced(&ctx.server, &open)).await?;
    }
    answer
}

/// The request's open, if the records must learn of its unsynced writes before the answer.
fn with_unreported_writes(ctx: &RequestContext) -> Option<Arc<Open>> {
    let may_write = matches!(
        ctx.header.command,
        Command::Write | Command::SetInfo | Command::Ioctl
    );
    let open = ctx.counted.as_ref().filter(|_| may_write)?.open();
    (!open.write_through && cached_writes::needs_report(open)).then(|| Arc::clone(open))
}

/// Waits for the request's turn at the share's file system.
async fn wait_for_slot<'a>(
    ctx: &mut RequestContext,
    io: &'a ShareIo,
    demand: Demand,
) -> Result<Slot<'a>, Refusal> {
    let may_reclaim = ctx
        .tree
        .as_ref()
        .filter(|_| ctx.header.command == Command::Create);
    let _held = may_reclaim.map(|tree| handle_timeouts::hold(ctx, tree.share.share_id, None));
    fs::turn::wait(ctx, io, || io.progress(), io.slot_for(demand)).await
}

/// The name in a CREATE, for display. The handler checks it.
fn created_name(ctx: &RequestContext) -> Option<bytes::Bytes> {
    // MS-SMB2 2.2.13: NameOffset and NameLength.
    let fields = ctx
        .message
        .get(HEADER_SIZE + 44..)
        .filter(|_| ctx.header.command == Command::Create)?;
    let [at, length] = fields
        .as_chunks()
        .0
        .first_chunk()?
        .map(u16::from_le_bytes)
        .map(usize::from);
    (at + length <= ctx.message.len()).then(|| ctx.message.slice(at..at + length))
}

/// The offset of a READ or WRITE.
fn offset_of(ctx: &RequestContext) -> Option<u64> {
    let bytes = ctx.message.get(HEADER_SIZE + 8..)?.first_chunk()?;
    matches!(ctx.header.command, Command::Read | Command::Write).then(|| u64::from_le_bytes(*bytes))
}

/// The persistent half of a request's FileId. The handler checks it.
fn file_of(ctx: &RequestContext) -> Option<u64> {
    // MS-SMB2 2.2.17 to 2.2.39: where the FileId is.
    let at = match ctx.header.command {
        Command::Flush | Command::Ioctl | Command::QueryDirectory => Some(8),
        Command::Read | Command::Write | Command::SetInfo => Some(16),
        Command::QueryInfo => Some(24),
        _ => None,
    };
    let named = at.and_then(|at| ctx.message.get(HEADER_SIZE + at..)?.first_chunk());
    let related = ctx.chain.file_id.map(|file_id| file_id.persistent);
    named.map(|bytes| related.unwrap_or_else(|| u64::from_le_bytes(*bytes)))
}

/// Counts an answered request, with the bytes of its message and of its response's body.
pub(super) fn count(ctx: &RequestContext, bytes: (u64, u64), took: Duration) {
    let command = ctx.header.command;
    ctx.server.requests.count(command, took);
    if let Some(io) = ctx.tree.as_ref().and_then(|tree| tree.share.io.as_ref()) {
        io.traffic.count(command, bytes, took);
    }
    if let (Command::Read | Command::Write, Some(counted)) = (command, &ctx.counted) {
        let moved = (command == Command::Write, data_bytes(ctx) as u64);
        fs::traffic::answered(ctx, counted.open(), moved, took);
    }
}
