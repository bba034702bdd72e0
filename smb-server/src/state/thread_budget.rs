//! How many calls into file systems the shares of a node have under way together: each blocks a
//! thread, and the machine gives a process so many and no more.
//!
//! Half of the threads are kept for shares that have hardly any: however many hang, the next one
//! gets its first calls.

use std::{
    sync::atomic::{AtomicUsize, Ordering},
    time::Duration,
};

/// Calls of a share that may take any thread that is free.
const FIRST_CALLS: usize = 2;
/// How often a share that has its part looks whether there is more.
const PAUSE: Duration = Duration::from_millis(20);

#[derive(Debug)]
pub(super) struct ThreadBudget {
    calls_max: usize,
    under_way: AtomicUsize,
}

/// The right to block a thread; it is given back when this is dropped.
#[derive(Debug)]
pub(super) struct Thread<'a>(&'a ThreadBudget);

impl Drop for Thread<'_> {
    fn drop(&mut self) {
        self.0.under_way.fetch_sub(1, Ordering::AcqRel);
    }
}

impl ThreadBudget {
    pub(super) const fn new(calls_max: usize) -> Self {
        Self {
            calls_max,
            under_way: AtomicUsize::new(0),
        }
    }

    /// Takes a thread for a share that has `own` calls, this one included.
    pub(super) fn try_take(&self, own: usize) -> Option<Thread<'_>> {
        let limit = if own <= FIRST_CALLS {
            self.calls_max
        } else {
            self.calls_max / 2
        };
        let take = |now: usize| (now < limit).then_some(now + 1);
        self.under_way
            .try_update(Ordering::AcqRel, Ordering::Relaxed, take)
            .ok()
            .map(|_| Thread(self))
    }

    /// Waits for one. Only one caller of each share at a time.
    pub(super) async fn take(&self, own: impl Fn() -> usize) -> Thread<'_> {
        loop {
            if let Some(thread) = self.try_take(own()) {
                return thread;
            }
            tokio::time::sleep(PAUSE).await;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn whatever_hangs_leaves_something_for_the_next_share() {
        let budget = ThreadBudget::new(1000);
        let mut taken = Vec::new();
        for share in 0..200 {
            let calls = (1..=64).map_while(|own| budget.try_take(own));
            let before = taken.len();
            taken.extend(calls);
            let got = taken.len() - before;
            assert!(got >= FIRST_CALLS, "share {share} gets {got}");
        }
        assert!(taken.len() < 1000);
        taken.clear();
        taken.extend((1..=1000).map_while(|own| budget.try_take(own)));
        assert_eq!(taken.len(), 500, "one share alone");
    }
}
