//! A node's own lease: asked at every I/O, so it is one clock read and one atomic load.

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use parking_lot::Mutex;
use persistence_model::Incarnation;
use tokio::sync::watch;
use tokio::time::Instant;

use crate::liveness::lease_clock::LeaseClock;

/// This node's incarnation, as it knows it. For waiting and display; each I/O asks
/// [`crate::Store::lease_valid`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct ServiceState {
    /// The present incarnation; `None` before the first one and between two.
    pub incarnation: Option<Incarnation>,
    /// It has got its lease at least once.
    pub serving: bool,
}

/// The lease that this node holds.
pub(crate) struct NodeLease {
    pub(super) clock: LeaseClock,
    /// By that clock; 0: no lease. An I/O is registered before it reads this, and an end clears this
    /// before it looks for I/O. Both are sequentially consistent, so one sees the other.
    until_ns: AtomicU64,
    /// 0: none.
    incarnation: AtomicU64,
    /// Held while the two above change.
    turn: Mutex<()>,
    state: watch::Sender<ServiceState>,
}

impl NodeLease {
    pub(crate) fn new(clock: LeaseClock) -> Self {
        Self {
            clock,
            until_ns: AtomicU64::new(0),
            incarnation: AtomicU64::new(0),
            turn: Mutex::new(()),
            state: watch::Sender::new(ServiceState::default()),
        }
    }

    /// Says whether the node may answer clients now.
    pub(crate) fn valid(&self) -> bool {
        self.valid_at(self.clock.now())
    }

    /// When the lease ends, unless it is renewed; `None`: it has ended.
    pub(crate) fn end_at(&self) -> Option<Instant> {
        let until = Duration::from_nanos(self.until_ns.load(Ordering::Acquire));
        (self.clock.now() < until).then(|| self.clock.instant_of(until))
    }

    /// How long the lease lasts, unless it is renewed.
    pub(crate) fn left(&self) -> Duration {
        Duration::from_nanos(self.until_ns.load(Ordering::Acquire)).saturating_sub(self.clock.now())
    }

    fn valid_at(&self, now: Duration) -> bool {
        nanos(now) < self.until_ns.load(Ordering::SeqCst)
    }

    pub(crate) fn incarnation(&self) -> Option<Incarnation> {
        Some(self.incarnation.load(Ordering::Acquire))
            .filter(|&incarnation| incarnation != 0)
            .map(Incarnation)
    }

    pub(crate) fn watch(&self) -> watch::Receiver<ServiceState> {
        self.state.subscribe()
    }

    /// Begins an incarnation, without a lease yet.
    pub(crate) fn start_incarnation(&self, incarnation: Incarnation) {
        let _turn = self.turn.lock();
        self.until_ns.store(0, Ordering::SeqCst);
        self.incarnation.store(incarnation.0, Ordering::Release);
        self.state.send_replace(ServiceState {
            incarnation: Some(incarnation),
            serving: false,
        });
    }

    /// Takes a renewal that was asked for at `sent`. Void when that incarnation has ended.
    pub(crate) fn extend(&self, incarnation: Incarnation, sent: Duration, lease: Duration) {
        let _turn = self.turn.lock();
        if self.incarnation() != Some(incarnation) {
            return;
        }
        let until = nanos(sent + lease);
        self.until_ns.fetch_max(until, Ordering::AcqRel);
        let incarnation = ServiceState {
            incarnation: Some(incarnation),
            serving: true,
        };
        self.state
            .send_if_modified(|old| std::mem::replace(old, incarnation) != incarnation);
    }

    /// Ends this incarnation, if it is the present one.
    pub(crate) fn revoke(&self, incarnation: Incarnation) {
        if self.incarnation() == Some(incarnation) {
            self.end();
        }
    }

    /// Ends whatever incarnation there is.
    pub(crate) fn end(&self) {
        let _turn = self.turn.lock();
        self.until_ns.store(0, Ordering::SeqCst);
        self.incarnation.store(0, Ordering::Release);
        self.state
            .send_if_modified(|old| std::mem::take(old) != ServiceState::default());
    }
}

fn nanos(time: Duration) -> u64 {
    u64::try_from(time.as_nanos()).unwrap_or(u64::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    const LEASE: Duration = Duration::from_secs(2);

    #[test]
    fn runs_from_the_question_and_never_back() {
        let holder = NodeLease::new(LeaseClock::Boot);
        let sent = holder.clock.now();
        assert!(!holder.valid_at(sent));
        holder.start_incarnation(Incarnation(1));
        assert!(!holder.valid_at(sent));
        holder.extend(Incarnation(1), sent, LEASE);
        assert!(holder.valid_at(sent + LEASE - Duration::from_millis(1)));
        assert!(!holder.valid_at(sent + LEASE));
        // An older answer that comes later takes nothing away.
        holder.extend(Incarnation(1), sent - Duration::from_millis(1), LEASE);
        assert!(holder.valid_at(sent + LEASE - Duration::from_millis(1)));
    }

    #[test]
    fn an_ended_incarnation_gets_nothing() {
        let holder = NodeLease::new(LeaseClock::Boot);
        let sent = holder.clock.now();
        holder.start_incarnation(Incarnation(1));
        holder.extend(Incarnation(1), sent, LEASE);
        holder.revoke(Incarnation(7));
        assert!(holder.valid_at(sent));
        holder.revoke(Incarnation(1));
        assert!(!holder.valid_at(sent));
        holder.extend(Incarnation(1), sent, LEASE);
        assert!(!holder.valid_at(sent));
        holder.start_incarnation(Incarnation(2));
        holder.extend(Incarnation(1), sent, LEASE);
        assert!(!holder.valid_at(sent));
        assert_eq!(
            *holder.watch().borrow(),
            ServiceState {
                incarnation: Some(Incarnation(2)),
                serving: false
            }
        );
    }
}
