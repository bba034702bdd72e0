//! When this node last got a request from each other node. A majority's reports bound the last
//! moment at which a quorum can have confirmed a node as its leader.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use openraft::async_runtime::watch::WatchReceiver as _;
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use tokio::time::Instant;

use super::RaftStore;

/// The time of each node's last request.
#[derive(Debug)]
pub(super) struct LastHeard {
    started: Instant,
    of_nodes: Mutex<BTreeMap<u64, Instant>>,
}

impl LastHeard {
    pub(super) fn new() -> Self {
        Self {
            started: Instant::now(),
            of_nodes: Mutex::default(),
        }
    }

    /// Must be called before the request is answered.
    pub(super) fn note(&self, node: u64) {
        self.of_nodes.lock().insert(node, Instant::now());
    }
}

/// For how long one node has got no request from the others, rounded down.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Silences {
    /// It knows nothing of the time before its start.
    running_ms: u64,
    of_nodes_ms: BTreeMap<u64, u64>,
}

impl Silences {
    /// The report of a node that has run for `running_ms`.
    #[must_use]
    pub const fn new(running_ms: u64, of_nodes_ms: BTreeMap<u64, u64>) -> Self {
        Self {
            running_ms,
            of_nodes_ms,
        }
    }

    /// For how long all nodes but these have been silent.
    #[must_use]
    pub fn of_all_but(&self, nodes: &BTreeSet<u64>) -> Duration {
        let others = self
            .of_nodes_ms
            .iter()
            .filter(|(id, _)| !nodes.contains(id));
        Duration::from_millis(others.map(|(_, ms)| *ms).fold(self.running_ms, u64::min))
    }
}

impl RaftStore {
    /// This node's report.
    #[must_use]
    pub fn silences(&self) -> Silences {
        let heard = &self.core.last_heard;
        let ms = |at: &Instant| u64::try_from(at.elapsed().as_millis()).unwrap_or_default();
        let of_nodes = heard.of_nodes.lock();
        let of_nodes_ms = of_nodes.iter().map(|(id, at)| (*id, ms(at))).collect();
        Silences::new(ms(&heard.started), of_nodes_ms)
    }

    /// Tells whether these nodes are a majority of the voters, on both sides of a change.
    #[must_use]
    pub fn is_quorum(&self, nodes: &BTreeSet<u64>) -> bool {
        let config = self
            .core
            .raft
            .metrics()
            .borrow_watched()
            .membership_config
            .clone();
        let mut sides = config.membership().get_joint_config().iter();
        sides.all(|voters| 2 * voters.intersection(nodes).count() > voters.len())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_latest_request_counts_and_a_restart_hides_earlier_ones() {
        let report = Silences {
            running_ms: 900,
            of_nodes_ms: [(1, 700), (2, 10), (4, 600)].into(),
        };
        let silence = |ignored: &[u64]| report.of_all_but(&ignored.iter().copied().collect());
        let found = [&[][..], &[2], &[2, 4], &[1, 2, 4]].map(|it| silence(it).as_millis());
        assert_eq!(found, [10, 600, 700, 900]);
    }
}
