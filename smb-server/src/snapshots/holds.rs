//! The shares whose changes wait at this node for the last pass of a snapshot. A hold expires by
//! itself, because the node that has asked for it may die.

use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use parking_lot::Mutex;
use persistence_model::ShareId;
use tokio::time::{Instant, timeout_at};
use tokio_util::sync::CancellationToken;

/// The longest hold. VSS holds the writes of a Windows volume for as long.
pub(super) const HOLD_MAX: Duration = Duration::from_secs(10);

#[derive(Debug)]
struct Hold {
    id: u64,
    shares: Vec<ShareId>,
    until: Instant,
    released: CancellationToken,
}

/// The holds at one node.
#[derive(Debug, Default)]
pub(crate) struct Holds {
    /// False spares a change the lock.
    has_any: AtomicBool,
    all: Mutex<Vec<Hold>>,
}

impl Holds {
    pub(super) fn begin(&self, id: u64, shares: Vec<ShareId>) {
        let mut all = self.all.lock();
        all.push(Hold {
            id,
            shares,
            until: Instant::now() + HOLD_MAX,
            released: CancellationToken::new(),
        });
        self.has_any.store(true, Ordering::Release);
    }

    pub(crate) fn release(&self, id: u64) {
        let mut all = self.all.lock();
        for hold in all.extract_if(.., |hold| hold.id == id) {
            hold.released.cancel();
        }
        self.has_any.store(!all.is_empty(), Ordering::Release);
    }

    /// Waits until a share may be changed. Call it before the access is announced.
    pub(crate) async fn pass(&self, share: ShareId) {
        if self.has_any.load(Ordering::Acquire) {
            Box::pin(self.wait(share)).await;
        }
    }

    async fn wait(&self, share: ShareId) {
        // The holds of several snapshots may overlap, and must not add up.
        let latest = Instant::now() + HOLD_MAX;
        while let Some((until, released)) = self.first_on(share).filter(|_| Instant::now() < latest)
        {
            _ = timeout_at(until.min(latest), released.cancelled()).await;
        }
    }

    fn first_on(&self, share: ShareId) -> Option<(Instant, CancellationToken)> {
        let (mut all, now) = (self.all.lock(), Instant::now());
        all.retain(|hold| hold.until > now);
        self.has_any.store(!all.is_empty(), Ordering::Release);
        let hold = all.iter().find(|hold| hold.shares.contains(&share))?;
        Some((hold.until, hold.released.clone()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_hold_stops_only_its_shares_until_it_is_released_or_expires() {
        let (holds, began) = (Holds::default(), Instant::now());
        holds.begin(1, vec![ShareId(1)]);
        holds.begin(2, vec![ShareId(2)]);
        holds.pass(ShareId(3)).await;
        tokio::join!(holds.pass(ShareId(1)), async { holds.release(1) });
        assert_eq!(began.elapsed(), Duration::ZERO);
        holds.pass(ShareId(2)).await;
        assert_eq!(began.elapsed(), HOLD_MAX);
    }
}
