//! Reserves the memory of each message and each response from the node's budget, before it is
//! allocated. Connections without a user have limits of their own.

use std::{pin::pin, sync::Arc, time::Duration};

use bytes::Bytes;
use smb_proto::Command;
use smb_types::NtStatus;
use tokio::time::{sleep, timeout};

use super::{RequestContext, carry_out::data_bytes, context::SILENCE_MAX};
use crate::{
    error::{Disconnect, Refusal},
    fs::throttle::Debt,
    state::{
        Connection, Server, Share,
        memory_budget::{Account, Pool, Reservation},
    },
};

/// The task and the table entries of a message, and a response without data.
const BOOKKEEPING_BYTES: usize = 8 << 10;
/// Requests and responses without data are usually shorter.
pub(super) const SHORT_BYTES_MAX: usize = 2 << 10;
/// A connection that is not read cannot be seen to close. Windows has given up by this time.
const UNREAD_MAX: Duration = Duration::from_secs(60);

/// Reserves memory for a message that is about to be read.
pub(crate) async fn for_message(
    server: &Server,
    connection: &Connection,
    length: usize,
) -> Result<Option<Reservation>, Disconnect> {
    let pools: &[Pool] = match length {
        ..=SHORT_BYTES_MAX => &[Pool::ShortRequests],
        _ => &[Pool::LongRequests, Pool::FastRequests],
    };
    for_reader(server, connection, pools, length).await
}

/// Reserves memory while the connection's further messages stay in its socket.
pub(super) async fn for_reader(
    server: &Server,
    connection: &Connection,
    pools: &[Pool],
    length: usize,
) -> Result<Option<Reservation>, Disconnect> {
    let Some(account) = account(server, connection) else {
        return Ok(None);
    };
    let bytes = length + BOOKKEEPING_BYTES;
    if let Some(reserved) = account.try_reserve(pools, bytes) {
        return Ok(Some(reserved));
    }
    let reserved = Box::pin(timeout(UNREAD_MAX, account.reserve(pools, bytes))).await;
    reserved.map(Some).map_err(|_| {
        tracing::warn!(address = %connection.peer.ip(), "connection closed after a minute without memory for its requests: check for a hung share, or raise smb.buffer_memory_mib");
        Disconnect::because("no memory for a request")
    })
}

/// Reserves memory for the longest response that a request can get.
///
/// # Errors
/// CANCELLED.
pub(super) async fn for_response(ctx: &mut RequestContext) -> Result<Option<Reservation>, Refusal> {
    let bytes = response_bytes(ctx);
    let Some(account) = account(&ctx.server, &ctx.connection).filter(|_| bytes > 0) else {
        return Ok(None);
    };
    let held = account.try_reserve(&[Pool::Responses], bytes);
    if let Some(reserved) = held.or_else(|| account.try_reserve(response_pools(ctx), bytes)) {
        return Ok(Some(reserved));
    }
    let account = Arc::clone(account);
    Box::pin(wait(ctx, &account, bytes)).await.map(Some)
}

async fn wait(
    ctx: &mut RequestContext,
    account: &Arc<Account>,
    bytes: usize,
) -> Result<Reservation, Refusal> {
    // Earlier responses of the compound may hold the very memory that this one waits for.
    if ctx.finished.iter().any(|it| it.response.memory.is_some()) {
        ctx.flush_finished().await?;
    }
    let cancelled = ctx.cancelled();
    let mut reserving = pin!(account.reserve(response_pools(ctx), bytes));
    loop {
        tokio::select! {
            biased;
            () = cancelled.cancelled() => return Err(Refusal::new(NtStatus::CANCELLED, "cancelled while it waited")),
            reserved = &mut reserving => return Ok(reserved),
            () = sleep(SILENCE_MAX) => {}
        }
        // A client that does not read blocks this, and must not block the queue for memory too.
        let mut telling = pin!(ctx.tell_pending());
        tokio::select! {
            biased;
            () = &mut telling => {}
            reserved = &mut reserving => {
                telling.await;
                return Ok(reserved);
            }
        }
    }
}

/// Frees the data of a WRITE that has passed a rate limit early, and then waits for its turn.
pub(super) async fn release_and_wait(ctx: &mut RequestContext, debt: &Debt) {
    let fixed_part = ctx.message.len().min(SHORT_BYTES_MAX);
    ctx.message = Bytes::copy_from_slice(&ctx.message[..fixed_part]);
    (ctx.memory, ctx.counted) = (None, None);
    let ended = &ctx.connection.ended;
    ended.run_until_cancelled(debt.paid()).await;
}

/// A request that its share will keep waiting stays out of the fast lane.
fn response_pools(ctx: &RequestContext) -> &'static [Pool] {
    let is_slow = |share: &Share| {
        share.features().has_limits()
            || (share.io.as_ref()).is_some_and(|io| io.is_hung_since().is_some())
    };
    if ctx.tree.as_ref().is_some_and(|tree| is_slow(&tree.share)) {
        &[Pool::Responses]
    } else {
        &[Pool::Responses, Pool::FastResponses]
    }
}

fn response_bytes(ctx: &RequestContext) -> usize {
    // A pipe's output is in memory already, and a request may wait for it for ever. So may a
    // CHANGE_NOTIFY.
    if ctx.tree.as_ref().is_none_or(|tree| tree.share.is_ipc()) {
        return 0;
    }
    // Handlers refuse a request whose credits do not cover its response.
    let charged = |max: u32| (usize::from(ctx.header.credit_charge.max(1)) << 16).min(max as usize);
    match ctx.header.command {
        Command::Read => data_bytes(ctx),
        Command::QueryDirectory | Command::QueryInfo | Command::Ioctl => {
            charged(ctx.negotiated().transact_bytes_max)
        }
        // Its data may still have to be fetched.
        Command::Write if ctx.connection.transport.rdma().is_some() => {
            charged(ctx.negotiated().write_bytes_max)
        }
        _ => 0,
    }
}

/// A connection counts for its first user.
fn account<'a>(server: &Server, connection: &'a Connection) -> Option<&'a Arc<Account>> {
    let open = || server.memory.account(connection.first_user());
    connection
        .is_admitted()
        .then(|| connection.memory.get_or_init(open))
}
