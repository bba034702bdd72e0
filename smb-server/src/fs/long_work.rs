//! Work that may take long: copies and zeros of gigabytes, in steps that the file system does in a
//! moment each, and calls that cannot be divided.
//!
//! Between two steps other calls of the share have their turn, and the client may cancel. A client
//! that waits for longer hears that its request is pending.

use std::time::{Duration, Instant};

use smb_types::NtStatus;
use tokio::sync::oneshot;

use super::{Caller, conflicts};
use crate::state::share_io::Demand;
use crate::state::stalled::Subject;
use crate::{blocking::waiting, error::Refusal, executor, state::Open};

/// Bytes of a step: even a slow disk is done before its share counts as hung.
pub(crate) const STEP_BYTES: u64 = 16 << 20;
/// After this time the client hears that its request is pending.
const ANSWER_AFTER: Duration = Duration::from_secs(1);
/// Others have their turn after this time.
const TURN: Duration = Duration::from_millis(50);

/// Makes a call that may take long, such as a sync after gigabytes.
///
/// # Errors
/// What going asynchronous refuses; the call goes on.
pub(crate) async fn long_call<R: Send + 'static>(
    caller: &mut dyn Caller,
    open: &Open,
    call: impl FnOnce() -> R + Send + 'static,
) -> Result<R, Refusal> {
    let Some(io) = open.tree.share.io.clone() else {
        return Ok(waiting(call));
    };
    let demand = Demand::SERVER.about(Subject::open(open.open_id.0, None));
    let (tell, called) = oneshot::channel();
    executor::spawn(async move {
        let _slot = io.slot_for(demand).await;
        // The client may have gone.
        let _ = tell.send(waiting(call));
    });
    let failed = |_| Refusal::new(NtStatus::INTERNAL_ERROR, "a call has no result");
    long_wait(caller, called).await?.map_err(failed)
}

/// Waits for work that may take long, and sends an interim response if it does.
///
/// # Errors
/// The request cannot become asynchronous.
pub(super) async fn long_wait<R>(
    caller: &mut dyn Caller,
    work: impl Future<Output = R>,
) -> Result<R, Refusal> {
    let mut work = std::pin::pin!(work);
    let answer_after = ANSWER_AFTER.min(caller.server().config.share_wait);
    if let Ok(result) = tokio::time::timeout(answer_after, &mut work).await {
        return Ok(result);
    }
    caller.begin_wait().await?;
    Ok(work.await)
}

/// Work that has begun.
#[derive(Debug)]
pub(crate) struct LongWork {
    began: Instant,
    turn_began: Instant,
}

impl LongWork {
    /// Begins.
    pub(crate) fn begin(caller: &dyn Caller) -> Self {
        let now = caller.server().clock.instant();
        Self {
            began: now,
            turn_began: now,
        }
    }

    /// Between two steps; hold no guard of an access meanwhile.
    ///
    /// # Errors
    /// CANCELLED; FILE_CLOSED; what going asynchronous refuses.
    pub(crate) async fn pause(
        &mut self,
        caller: &mut dyn Caller,
        open: &Open,
    ) -> Result<(), Refusal> {
        let now = caller.server().clock.instant();
        let patience = caller.server().config.share_wait;
        if now.saturating_duration_since(self.turn_began) < TURN.min(patience) {
            return Ok(());
        }
        let answer_after = ANSWER_AFTER.min(patience);
        if now.saturating_duration_since(self.began) >= answer_after {
            caller.begin_wait().await?;
        }
        tokio::task::yield_now().await;
        if caller.cancelled().is_cancelled() {
            return Err(Refusal::new(
                NtStatus::CANCELLED,
                "cancelled between two steps",
            ));
        }
        if open.ended.is_cancelled() {
            return Err(Refusal::new(
                NtStatus::FILE_CLOSED,
                "closed between two steps",
            ));
        }
        conflicts::check_still_owned(caller, open)?;
        self.turn_began = caller.server().clock.instant();
        Ok(())
    }
}
