//! A leader that applies nothing, although its log has more, gives the lead up.
//!
//! Its heartbeats are answered, so no other node misses it: what hangs are its entries (longer than
//! a port on their way lets through), its disk, or its machine. It hands the lead over when the
//! others can go on without it, and stands for no election for a while: its log may be the longest.
//! They can when a majority of them answers, and one holds everything that the leader has applied.
//! That one is asked to lead, also if it gave the lead up itself a moment ago: a leader that stood
//! still may have waited for a node that answers again. A leader that is still needed for entries
//! committed before leads on, however long that takes.
//!
//! A leader whose disk is stalled for too long hands over too, although it applies from memory.

use std::time::Duration;

use openraft::async_runtime::watch::WatchReceiver;
use openraft::raft::TransferLeaderRequest;

use super::Core;
use crate::config::Timing;
use crate::transport::peers::Lane;
use crate::types::{LeaderId, LogId, Vote};
use crate::wire::{Request, Response};

/// Longest wait for what another node says of its log, and for its answer to the lead.
const ASK_MAX: Duration = Duration::from_millis(500);

impl Timing {
    /// How long a leader leads on that applies nothing.
    pub(crate) fn standstill_max(self) -> Duration {
        self.election_max * 8
    }

    /// How long such a leader stands for no election.
    pub(super) fn abstention(self) -> Duration {
        self.election_max * 25
    }
}

/// How long a leader has applied nothing.
#[derive(Debug, Default)]
pub(super) struct Standstill {
    known: Option<(LeaderId, u64)>,
    lasted: Duration,
}

impl Standstill {
    /// Takes note of what a leader has applied, and of what is in its log. `passed` is the time
    /// since the last look.
    fn observe(&mut self, leader: LeaderId, applied: u64, log: u64, passed: Duration) -> Duration {
        let seen = (applied < log).then_some((leader, applied));
        if seen.is_some() && seen == self.known {
            self.lasted += passed;
        } else {
            (self.known, self.lasted) = (seen, Duration::ZERO);
        }
        self.lasted
    }
}

/// Another voter, and where its log ends.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Successor {
    node: u64,
    last: Option<LogId>,
}

/// The voter with the longest log among those who answered, when they are a majority of all voters
/// and it holds everything up to `applied`.
fn successor(voters: usize, answered: &[Successor], applied: Option<LogId>) -> Option<Successor> {
    let longest = answered.iter().copied().max_by_key(|other| other.last)?;
    (answered.len() * 2 > voters && longest.last >= applied).then_some(longest)
}

impl Core {
    /// The node that can lead in the place of this leader, if it has stood still for too long and
    /// the others can go on without it.
    pub(super) async fn who_could_lead(
        &self,
        standstill: &mut Standstill,
        leader: LeaderId,
    ) -> Option<Successor> {
        let timing = self.config.timing;
        let metrics = self.raft.metrics().borrow_watched().clone();
        let applied = self.state.watch_applied().borrow().log_id;
        let index = applied.map_or(0, |log_id| log_id.index);
        // A process that was stopped itself has not looked meanwhile: that counts as one look.
        let log = metrics.last_log_index.unwrap_or(0);
        let lasted = standstill.observe(leader, index, log, timing.heartbeat);
        if lasted < timing.standstill_max() && !self.is_disk_overdue() {
            return None;
        }
        // Their entries may not have been acknowledged to this leader: they are asked.
        let voters: Vec<u64> = metrics.membership_config.voter_ids().collect();
        let others = voters.iter().filter(|voter| **voter != self.node_id);
        let asked = futures::future::join_all(others.map(|&node| async move {
            let answer = self
                .peers
                .request(node, Lane::Requests, &Request::Standing, ASK_MAX);
            match answer.await {
                Ok(Response::Standing {
                    last, votes: true, ..
                }) => Some(Successor { node, last }),
                Ok(_) | Err(_) => None,
            }
        }));
        let mut answered: Vec<Successor> = asked.await.into_iter().flatten().collect();
        let stores = |other: &Successor| self.stores_entries(*other, leader, applied);
        if !answered.iter().all(stores) {
            tokio::time::sleep(timing.heartbeat).await;
        }
        answered.retain(stores);
        // The followers' disks may have come back during the wait.
        let is_still_so =
            self.is_disk_overdue() || self.state.watch_applied().borrow().log_id == applied;
        successor(voters.len(), &answered, applied).filter(|_| is_still_so)
    }

    /// False for a voter that has received this leader's entries and does not acknowledge them.
    /// Its disk is stalled, so it could not vote either.
    fn stores_entries(&self, other: Successor, leader: LeaderId, applied: Option<LogId>) -> bool {
        let matched = (self.raft.metrics().borrow_watched().replication.as_ref())
            .and_then(|all| *all.get(&other.node)?);
        matched > applied || matched >= other.last.filter(|last| last.leader_id == leader)
    }

    /// Hands the lead to a voter without writing to this node's disk.
    pub(super) async fn transfer_to(&self, to: Successor) {
        tracing::warn!(
            node = self.node_id,
            to = to.node,
            "handing the leadership over: check the stalled disk of this node's data directory"
        );
        if self.raft.trigger().transfer_leader(to.node).await.is_ok() {
            // Time for the election, before another successor is chosen.
            tokio::time::sleep(self.config.timing.election_max).await;
        }
    }

    /// Asks a node to lead at once, after this leader has stepped down. One that does not hear it
    /// may be elected as ever.
    pub(super) async fn ask_to_lead(&self, leader: LeaderId, to: Successor) {
        let from = Vote {
            leader_id: leader,
            committed: true,
        };
        let lead = Request::TransferLeader(TransferLeaderRequest::new(from, to.node, to.last));
        let answer = self.peers.request(to.node, Lane::Raft, &lead, ASK_MAX);
        if let Err(err) = answer.await {
            tracing::debug!(%err, node = to.node, "the lead was not taken over at once");
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const LOOK: Duration = Duration::from_millis(50);

    #[test]
    fn stands_still_who_has_more_and_applies_nothing() {
        let leader = |term| LeaderId { term, node_id: 1 };
        let mut standstill = Standstill::default();
        let mut observe = |term, applied, log| standstill.observe(leader(term), applied, log, LOOK);
        assert_eq!(observe(1, 7, 7), Duration::ZERO);
        assert_eq!(observe(1, 7, 7), Duration::ZERO, "nothing to apply");
        assert_eq!(observe(1, 7, 9), Duration::ZERO);
        assert_eq!(observe(1, 7, 12), LOOK);
        assert_eq!(observe(1, 7, 12), LOOK * 2);
        assert_eq!(observe(1, 8, 12), Duration::ZERO, "slow, but it goes on");
        assert_eq!(observe(1, 8, 12), LOOK);
        assert_eq!(observe(2, 8, 12), Duration::ZERO, "another leadership");
    }

    #[test]
    fn a_majority_goes_on_with_the_one_that_holds_most() {
        let entry = |term, index| {
            let leader_id = LeaderId { term, node_id: 1 };
            Some(LogId { leader_id, index })
        };
        let other = |node, last| Successor { node, last };
        let (short, long) = (other(1, entry(2, 76)), other(2, entry(3, 937)));
        let both = [long, short];
        assert_eq!(successor(3, &both, entry(3, 915)), Some(long));
        assert_eq!(successor(3, &both, entry(3, 940)), None, "it lacks some");
        assert_eq!(successor(3, &[long], entry(3, 915)), None, "one of three");
        assert_eq!(successor(5, &both, entry(3, 915)), None, "two of five");
        let stale = other(4, entry(2, 2000));
        assert_eq!(successor(3, &[stale, short], entry(3, 915)), None);
    }
}
