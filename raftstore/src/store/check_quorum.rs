//! A leader that has no answer from a quorum for two election timeouts steps down.
//!
//! Raft itself lets such a leader lead on: its heartbeats hold back the nodes that still get them,
//! and nothing can be committed. It steps down by giving its vote for the next term to no node.
//! Nothing is at risk: a vote that no candidate knows of counts for none, and the core refuses it
//! while a quorum answers. Reasons and alternatives: docs/design/membership.md, A leader that no
//! quorum answers.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use openraft::ServerState;
use openraft::async_runtime::watch::WatchReceiver;
use openraft::raft::VoteRequest;
use openraft::rt::Instant as _;
use tokio::time::Instant;

use super::Core;
use super::power_loss_recovery::Standing;
use super::standstill::Standstill;
use crate::config::Timing;
use crate::types::{LeaderId, LogId, Vote};

/// The node that a leader votes for when it steps down: ids begin with 1.
const NO_NODE: u64 = 0;

impl Timing {
    /// How long a leader leads on without an answer from a quorum.
    pub(crate) fn quorum_silence_max(self) -> Duration {
        self.election_max * 2
    }
}

impl Core {
    /// Looks after the answers of a quorum while this node leads, and whether it gets on.
    pub(super) async fn check_quorum(self: Arc<Self>) {
        let limit = self.config.timing.quorum_silence_max();
        let (mut known, mut standstill) = (None, Standstill::default());
        let mut may_elect = true;
        loop {
            tokio::select! {
                () = tokio::time::sleep(self.config.timing.heartbeat) => {}
                () = self.halted.cancelled() => return,
            }
            self.rest_while_alone().await;
            self.pace_elections(&mut may_elect);
            let Some(leader) = self.current_leader().filter(|leader| self.leads(*leader)) else {
                known = None;
                continue;
            };
            let metrics = self.raft.metrics().borrow_watched().clone();
            let voters: BTreeSet<u64> = metrics.membership_config.voter_ids().collect();
            if voters == BTreeSet::from([self.node_id]) {
                known = None;
                continue;
            }
            // Other voters are another quorum: their silence begins now.
            let quorum = (leader, *metrics.membership_config.log_id());
            let since = match known {
                Some((before, since)) if before == quorum => since,
                _ => Instant::now(),
            };
            known = Some((quorum, since));
            let silence = metrics
                .last_quorum_acked
                .map_or(Duration::MAX, |heard| heard.into_inner().elapsed());
            if silence.min(since.elapsed()) >= limit {
                if self.step_down(leader, false).await {
                    tracing::warn!(
                        node = self.node_id,
                        term = leader.term,
                        "leadership given up, no quorum: check the network between the nodes"
                    );
                }
            } else if let Some(successor) = self.who_could_lead(&mut standstill, leader).await {
                if self.is_disk_overdue() {
                    // Stepping down would wait for the disk, to save a vote.
                    self.transfer_to(successor).await;
                    continue;
                }
                let until = Instant::now() + self.config.timing.abstention();
                self.pace.lock().abstain(until);
                if self.step_down(leader, true).await {
                    self.ask_to_lead(leader, successor).await;
                    tracing::warn!(
                        node = self.node_id,
                        term = leader.term,
                        "leadership given up, replication has stalled: check the MTU of this node's network link, and its disk"
                    );
                }
            }
        }
    }

    /// Waits while this node leads a cluster that has no other member. There is no node to hear
    /// from and none to be heard by, so Raft's beat rests too: it would cost more than all else
    /// that an idle node does.
    async fn rest_while_alone(&self) {
        let mut metrics = self.raft.server_metrics();
        let mut rests = false;
        loop {
            let is_alone = {
                let metrics = metrics.borrow_watched();
                metrics.state == ServerState::Leader
                    && metrics.membership_config.nodes().count() == 1
            };
            if is_alone != rests {
                self.raft.runtime_config().tick(!is_alone);
                rests = is_alone;
            }
            if !is_alone {
                return;
            }
            tokio::select! {
                changed = metrics.changed() => if changed.is_err() { return },
                () = self.halted.cancelled() => return,
            }
        }
    }

    /// Has Raft begin elections only while this node may want one.
    fn pace_elections(&self, may_elect: &mut bool) {
        let now = Instant::now();
        let metrics = self.raft.server_metrics().borrow_watched().clone();
        let (vote, state) = (metrics.vote, metrics.state);
        let may = {
            let mut pace = self.pace.lock();
            // A leader that was restarted still has its vote, and leads no more.
            if state == ServerState::Leader {
                pace.hear(vote.leader_id, now);
            } else if state == ServerState::Candidate && vote.leader_id.node_id == self.node_id {
                pace.begin(self.node_id, vote.leader_id.term, now);
            }
            pace.may_begin(now)
        };
        // A node in doubt has reasons of its own.
        if may != *may_elect && *self.standing.borrow() == Standing::Sound {
            self.raft.runtime_config().elect(may);
            *may_elect = may;
        }
    }

    /// Ends this leadership, and says whether it did. The node follows, and may be elected again.
    /// `although_answered`: also while a quorum answers.
    async fn step_down(&self, leader: LeaderId, although_answered: bool) -> bool {
        let vote = Vote {
            leader_id: LeaderId {
                term: leader.term + 1,
                node_id: NO_NODE,
            },
            committed: false,
        };
        // No log is too long for a vote that counts for no candidate.
        let last = LogId {
            leader_id: leader,
            index: u64::MAX,
        };
        let mut request = VoteRequest::new(vote, Some(last));
        request.leadership_transfer_from = although_answered.then_some(Vote {
            leader_id: leader,
            committed: true,
        });
        match self.raft.vote(request).await {
            // Refused: a quorum has answered in this moment, or another node leads already.
            Ok(answer) => answer.vote_granted,
            Err(err) => {
                tracing::debug!(%err, "not stepped down: the node is stopping");
                false
            }
        }
    }
}
