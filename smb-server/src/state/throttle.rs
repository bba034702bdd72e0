//! One node's copy of a share's rate limits.
//!
//! Every node keeps a token bucket for the whole cluster, and takes from it what it serves itself
//! and what the other nodes report. A bucket is kept as the time at which it is out of debt.

use std::time::Duration;

use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use tokio::time::Instant;

/// An idle share saves up the allowance of so much time.
const BURST: Duration = Duration::from_millis(100);

/// What was served.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Usage {
    pub(crate) bytes: u64,
    pub(crate) operations: u64,
}

#[derive(Debug, Default)]
struct Bucket {
    /// 0: no limit.
    per_second: u64,
    paid_at: Option<Instant>,
}

impl Bucket {
    fn take(&mut self, amount: u64, now: Instant) {
        let nanos = (u128::from(amount) * 1_000_000_000).checked_div(self.per_second.into());
        let Some(nanos) = nanos else { return };
        let cost = Duration::from_nanos(u64::try_from(nanos).unwrap_or(u64::MAX));
        let full = now.checked_sub(BURST).unwrap_or(now);
        self.paid_at = self
            .paid_at
            .map_or(full, |at| at.max(full))
            .checked_add(cost);
    }

    /// Debts of another limit are forgiven.
    fn set_limit(&mut self, per_second: u64) {
        if self.per_second != per_second {
            *self = Self {
                per_second,
                paid_at: None,
            };
        }
    }
}

#[derive(Debug, Default)]
struct Buckets {
    bytes: Bucket,
    operations: Bucket,
    unreported: Usage,
}

/// The limits of one share.
#[derive(Debug, Default)]
pub(crate) struct Throttle {
    buckets: Mutex<Buckets>,
    /// Waiting requests are served in the order of their arrival.
    pub(crate) queue: tokio::sync::Mutex<()>,
}

impl Throttle {
    pub(super) fn set_limits(&self, bytes: u64, operations: u32) {
        let mut buckets = self.buckets.lock();
        buckets.bytes.set_limit(bytes);
        buckets.operations.set_limit(operations.into());
    }

    /// The time until which data, or else a request, has to wait; None: it may be served.
    pub(crate) fn closed_until(&self, moves_data: bool, now: Instant) -> Option<Instant> {
        let buckets = self.buckets.lock();
        let bucket = if moves_data {
            &buckets.bytes
        } else {
            &buckets.operations
        };
        bucket.paid_at.filter(|at| *at > now)
    }

    /// Counts what this node serves.
    pub(crate) fn take(&self, usage: Usage, now: Instant) {
        self.learn(usage, now);
        let unreported = &mut self.buckets.lock().unreported;
        unreported.bytes = unreported.bytes.saturating_add(usage.bytes);
        unreported.operations += usage.operations;
    }

    /// Counts what another node has served.
    pub(crate) fn learn(&self, usage: Usage, now: Instant) {
        let mut buckets = self.buckets.lock();
        buckets.bytes.take(usage.bytes, now);
        buckets.operations.take(usage.operations, now);
    }

    /// What this node has served since the last call.
    pub(crate) fn report(&self) -> Usage {
        std::mem::take(&mut self.buckets.lock().unreported)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Greedy clients at some nodes, which report every 20 ms; the bytes of each node in 10 s.
    fn served(nodes: usize, request: u64) -> Vec<u64> {
        let all: Vec<Throttle> = (0..nodes).map(|_| Throttle::default()).collect();
        all.iter().for_each(|node| node.set_limits(10_000_000, 0));
        let (start, mut bytes) = (Instant::now(), vec![0; nodes]);
        for ms in 0..10_000 {
            let now = start + Duration::from_millis(ms);
            for (at, node) in all.iter().enumerate() {
                if node.closed_until(true, now).is_none() {
                    node.take(
                        Usage {
                            bytes: request,
                            operations: 1,
                        },
                        now,
                    );
                    bytes[at] += request;
                }
            }
            for (at, node) in all.iter().enumerate().filter(|_| ms % 20 == 0) {
                let usage = node.report();
                let others = all.iter().enumerate().filter(|(other, _)| *other != at);
                others.for_each(|(_, other)| other.learn(usage, now));
            }
        }
        bytes
    }

    #[test]
    fn all_nodes_together_keep_the_limit_and_share_it() {
        for (nodes, request) in [(1, 65_536), (3, 65_536), (5, 1 << 20)] {
            let bytes = served(nodes, request);
            let sum: u64 = bytes.iter().sum();
            assert!((97_000_000..107_000_000).contains(&sum), "{bytes:?}");
            assert!(
                bytes.iter().all(|one| *one > sum / nodes as u64 / 2),
                "{bytes:?}"
            );
        }
    }

    #[test]
    fn a_debt_of_bytes_delays_no_request_without_data_and_ends_with_its_limit() {
        let (throttle, now) = (Throttle::default(), Instant::now());
        throttle.set_limits(1000, 0);
        throttle.take(
            Usage {
                bytes: 1 << 20,
                operations: 1,
            },
            now,
        );
        assert!(throttle.closed_until(true, now).is_some());
        assert_eq!(throttle.closed_until(false, now), None);
        throttle.set_limits(0, 0);
        assert_eq!(throttle.closed_until(true, now), None);
    }
}
