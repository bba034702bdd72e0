//! Waiting for the rate limits of a share. Whoever uses the bytes waits for them, step by step.

use std::{pin::pin, sync::Arc, time::Duration};

use smb_types::NtStatus;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use super::Caller;
use crate::{
    error::Refusal,
    metrics as names,
    state::{Share, throttle::Usage},
};

/// After this time the client is told that its request is pending. It is also the longest wait
/// before a changed limit is noticed.
const WAIT_SHORT: Duration = Duration::from_secs(1);
/// A step of a copy takes this part of a second's bytes, so that others wait no longer for it.
const STEPS_PER_SECOND: u64 = 10;
/// Steps keep the alignment that block sharing needs.
pub(super) const BLOCK_BYTES: u64 = 4096;

pub(super) fn limits_bytes(share: &Share) -> bool {
    share.live.is_observed() && share.features().bytes_per_second > 0
}

/// The most bytes of one step under a share's limit; None without a limit.
pub(super) fn step_bytes(share: &Share) -> Option<u64> {
    let limit = share.features().bytes_per_second;
    (limit > 0).then(|| (limit / STEPS_PER_SECOND / BLOCK_BYTES).max(1) * BLOCK_BYTES)
}

/// Waits until `max-iops` lets the share serve another request.
///
/// # Errors
/// CANCELLED.
pub(crate) async fn admit_request(
    caller: &mut dyn Caller,
    share: &Arc<Share>,
) -> Result<(), Refusal> {
    let usage = Usage {
        bytes: 0,
        operations: 1,
    };
    admit(caller, share, usage, &CancellationToken::new(), &mut false).await
}

/// Waits until `max-bandwidth` lets the share move these bytes. `ended` fires when the handle is
/// closed. `has_waited`: the request is counted as throttled already.
pub(super) async fn admit_bytes(
    caller: &mut dyn Caller,
    share: &Arc<Share>,
    bytes: u64,
    ended: &CancellationToken,
    has_waited: &mut bool,
) -> Result<(), Refusal> {
    if share.features().bytes_per_second == 0 {
        return Ok(());
    }
    let usage = Usage {
        bytes,
        operations: 0,
    };
    admit(caller, share, usage, ended, has_waited).await
}

async fn admit(
    caller: &mut dyn Caller,
    share: &Arc<Share>,
    usage: Usage,
    ended: &CancellationToken,
    has_waited: &mut bool,
) -> Result<(), Refusal> {
    let (throttle, server) = (&share.live.throttle, Arc::clone(caller.server()));
    let moves_data = usage.bytes > 0;
    let take = || {
        throttle.take(usage, Instant::now());
        server.has_usage_to_report.notify_one();
    };
    let turn = async {
        // Requests without data do not queue behind those with data.
        let _first = if moves_data {
            Some(throttle.queue.lock().await)
        } else {
            None
        };
        while let Some(until) = throttle.closed_until(moves_data, Instant::now()) {
            if !std::mem::replace(has_waited, true) {
                metrics::counter!(names::THROTTLED).increment(1);
            }
            tokio::time::sleep_until(until.min(Instant::now() + WAIT_SHORT)).await;
        }
        take();
    };
    // A waiting WRITE would keep the requests behind it in the socket, also those of other shares.
    let account = caller.payload_account();
    let early = async {
        account.as_ref()?.is_wanted().await;
        take();
        Some(throttle.closed_until(moves_data, Instant::now()))
    };
    let cancelled = caller.cancelled();
    let mut turn = pin!(async {
        tokio::select! {
            biased;
            () = turn => Ok(None),
            Some(until) = early => Ok(until),
            () = ended.cancelled() => Err(Refusal::new(NtStatus::FILE_CLOSED, "closed while it waited")),
            () = cancelled.cancelled() => Err(Refusal::new(NtStatus::CANCELLED, "cancelled while it waited")),
        }
    });
    let owed_until = match tokio::time::timeout(WAIT_SHORT, &mut turn).await {
        Ok(result) => result?,
        Err(_) => {
            // Where too many are asynchronous already, it waits as before.
            _ = caller.begin_wait().await;
            turn.await?
        }
    };
    if let Some(until) = owed_until {
        caller.delay_response(Debt {
            share: Arc::clone(share),
            moves_data,
            until,
        });
    }
    Ok(())
}

/// What a request owes that has passed a limit before its turn.
#[derive(Debug)]
pub(crate) struct Debt {
    share: Arc<Share>,
    moves_data: bool,
    until: Instant,
}

impl Debt {
    /// Waits until the limit has caught up with the request, or has changed.
    pub(crate) async fn paid(&self) {
        let throttle = &self.share.live.throttle;
        while Instant::now() < self.until
            && (throttle.closed_until(self.moves_data, Instant::now())).is_some()
        {
            tokio::time::sleep_until(self.until.min(Instant::now() + WAIT_SHORT)).await;
        }
    }
}
