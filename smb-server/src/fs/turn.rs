//! How a request waits for its turn at a share's storage.
//!
//! While the queue moves, the storage is merely busy: the request waits as long as it takes, and
//! never fails. Only a storage that stands still makes it fail, with a status that clients retry.

use std::{pin::pin, time::Duration};

use smb_types::NtStatus;
use tokio::time::Instant;

use super::Caller;
use crate::{error::Refusal, limits::Limit, state::ShareIo};

/// How often a request that waits looks whether its queue has moved.
pub(super) const LOOK_PAUSE: Duration = Duration::from_secs(1);
/// A client whose requests wait so long has too many in flight.
const OVERLOAD: Duration = Duration::from_secs(5);
/// Windows gives a request up after a minute without an interim response.
const SILENCE_MAX: Duration = Duration::from_secs(20);

/// Waits for `turn`. `progress` changes whenever another request leaves the same queue.
///
/// # Errors
/// CANCELLED; FILE_NOT_AVAILABLE when the storage has stood still for `share_wait`.
pub(crate) async fn wait<T>(
    caller: &mut dyn Caller,
    io: &ShareIo,
    progress: impl Fn() -> u64,
    turn: impl Future<Output = T>,
) -> Result<T, Refusal> {
    let (config, cancelled) = (&caller.server().config, caller.cancelled());
    let (patience, waiting_max) = (config.share_wait, config.limits.share_requests_waiting);
    let (mut turn, began) = (pin!(turn), Instant::now());
    let (mut seen, mut moved, mut stalled) = (progress(), began, None);
    loop {
        tokio::select! {
            biased;
            turn = &mut turn => return Ok(turn),
            () = cancelled.cancelled() => return Err(Refusal::new(NtStatus::CANCELLED, "cancelled while it waited")),
            () = tokio::time::sleep(LOOK_PAUSE.min(patience)) => {}
        }
        let (now, before) = (Instant::now(), std::mem::replace(&mut seen, progress()));
        if seen != before && io.is_hung_since().is_none() {
            (moved, stalled) = (now, None);
            if now - began >= OVERLOAD {
                caller.slow_down();
            }
        } else if now - moved >= patience {
            return Err(refusal(caller, Limit::ShareCalls));
        } else if stalled.is_none() {
            let place = io.queue(waiting_max);
            stalled = Some(place.ok_or_else(|| refusal(caller, Limit::ShareRequestsWaiting))?);
        }
        if stalled.is_some() || now - began >= SILENCE_MAX {
            caller.tell_pending().await;
        }
    }
}

fn refusal(caller: &dyn Caller, limit: Limit) -> Refusal {
    (caller.server()).refused(limit, caller.connection().peer.ip());
    Refusal::new(
        NtStatus::FILE_NOT_AVAILABLE,
        "the share's file system does not answer",
    )
}
