//! Decides when a hang at a node that reaches the monitors is a fault of that node.

use std::time::{Duration, Instant};

/// From this age of a request, Ceph reports a slow or dead OSD (`osd_op_complaint_time`).
const REPORTED_AFTER: Duration = Duration::from_secs(30);
/// After a stall of Ceph has ended, a mount needs time to reconnect (`ms_max_backoff`) and to work
/// off its queue.
const RECOVERY_MAX: Duration = Duration::from_secs(15);

/// A write of this node that has not returned.
pub(super) struct Hang {
    /// Until when Ceph may have been the cause.
    explained_until: Instant,
    began: Instant,
    /// Until when the mount may still be recovering from a stall of Ceph.
    recovering_until: Instant,
}

impl Hang {
    pub(super) fn new(began: Instant) -> Self {
        Self {
            explained_until: began + REPORTED_AFTER,
            began,
            recovering_until: began,
        }
    }

    /// Tells whether Ceph could report the cause by now.
    pub(super) fn may_be_reported(&self, now: Instant) -> bool {
        now >= self.explained_until
    }

    /// Notes that Ceph stalls, or that no other node can write either.
    pub(super) fn explain(&mut self, now: Instant) {
        self.explained_until = self.explained_until.max(now);
        // A client's pause before it reconnects grows with the stall.
        self.recovering_until = now + (now - self.began).min(RECOVERY_MAX);
    }

    pub(super) fn is_recovering(&self, now: Instant) -> bool {
        now < self.recovering_until
    }

    pub(super) fn is_own_fault(&self, now: Instant) -> bool {
        now >= self.explained_until + RECOVERY_MAX
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_node_gets_time_to_recover_from_a_stall_of_ceph() {
        let began = Instant::now();
        let at = |seconds| began + Duration::from_secs(seconds);
        for (stall_ends, evicted) in [(0, 45), (20, 45), (44, 59), (60, 75)] {
            let mut hang = Hang::new(began);
            hang.explain(at(stall_ends));
            assert!(!hang.is_own_fault(at(evicted - 1)), "{stall_ends}");
            assert!(hang.is_own_fault(at(evicted)), "{stall_ends}");
        }
    }
}
