//! Whether there is a majority to decide: which members this node reaches now, and whether a
//! majority of them has confirmed a leader.
//!
//! Nothing of this comes from the records: without a majority they are only the last that this node
//! has heard.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use futures::StreamExt;
use futures::stream::FuturesUnordered;
use persistence_model::NodeId;
use raftstore::Reach;
use tokio::time::Instant;

use crate::error::StoreError;
use crate::liveness::node_lease::NodeLease;
use crate::peer::rpc::{Answer, Call, silence};
use crate::replica::local_node::LocalNode;

/// Longest look.
const LOOK_MAX: Duration = Duration::from_millis(1500);
/// Longest wait for the rest of the members when a majority has confirmed the leader.
const REST_MAX: Duration = Duration::from_millis(400);
/// A look this young is shown again: everybody who reaches the admin port can ask.
const FRESH: Duration = Duration::from_millis(250);
/// Pause between two questions of a node that does not serve whether it belongs to the cluster.
const BELONG_PAUSE: Duration = Duration::from_millis(500);

/// A member as this node sees it now.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Seen {
    /// It votes.
    pub votes: bool,
    /// What it answers.
    pub reach: Reach,
}

/// What one node sees of the cluster at one moment.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Quorum {
    /// The node that looked.
    pub node: NodeId,
    /// A majority has confirmed its leader.
    pub is_confirmed: bool,
    /// The members that this node knows, itself among them.
    pub members: BTreeMap<NodeId, Seen>,
    /// Nodes that answer, and apply nothing of what the others decide: why, as the node says that
    /// gives the leases.
    pub stalled: BTreeMap<NodeId, String>,
}

impl Quorum {
    /// How many nodes vote.
    #[must_use]
    pub fn voters(&self) -> usize {
        self.members.values().filter(|seen| seen.votes).count()
    }

    /// How many of them this node reaches, itself included.
    #[must_use]
    pub fn reached(&self) -> usize {
        self.members
            .values()
            .filter(|seen| seen.votes && seen.reach.answers())
            .count()
    }

    /// Whether enough nodes are there to decide something, now or in a moment.
    #[must_use]
    pub fn has_majority(&self) -> bool {
        self.is_confirmed || self.reached() * 2 > self.voters()
    }

    /// The problem, if there is one; for every reader.
    #[must_use]
    pub fn summary(&self) -> Option<String> {
        let (node, reached, voters) = (self.node, self.reached(), self.voters());
        match (self.is_confirmed, voters, self.has_majority()) {
            (true, ..) => None,
            (false, 0, _) => Some(format!(
                "node {node} has not been admitted to a cluster yet"
            )),
            (false, _, true) => Some(format!(
                "no leader: node {node} reaches {reached} of {voters}"
            )),
            (false, _, false) => Some(format!(
                "no quorum: node {node} reaches {reached} of {voters}"
            )),
        }
    }

    /// The problem and its cure, if there is one; for operators.
    #[must_use]
    pub fn problem(&self) -> Option<String> {
        let summary = self.summary()?;
        if self.voters() == 0 {
            return Some(summary);
        }
        if self.has_majority() {
            return Some(format!(
                "{summary}, and they have not agreed on a leader yet; try again in a few seconds"
            ));
        }
        let missing = self
            .members
            .iter()
            .filter(|(_, seen)| seen.votes && !seen.reach.answers());
        let missing: Vec<String> = missing
            .map(|(id, seen)| format!("node {id}: {}", silence(&seen.reach)))
            .collect();
        Some(format!(
            "{summary} ({}); the cluster has no quorum and is out of service until {} nodes run and reach each other: start them, or check the network between them",
            missing.join("; "),
            self.voters() / 2 + 1
        ))
    }
}

/// Looks at the members, and keeps the last look for a moment.
pub(crate) struct QuorumProbe {
    node: Arc<LocalNode>,
    lease: Arc<NodeLease>,
    last: tokio::sync::Mutex<Option<(Instant, Arc<Quorum>)>>,
}

impl QuorumProbe {
    pub(crate) fn new(node: Arc<LocalNode>, lease: Arc<NodeLease>) -> Self {
        Self {
            node,
            lease,
            last: tokio::sync::Mutex::default(),
        }
    }

    /// Looks which members answer and whether a majority has a leader; [`LOOK_MAX`] at most.
    pub(crate) async fn quorum(&self) -> Arc<Quorum> {
        let now = Instant::now();
        let fresh = now.checked_sub(FRESH).unwrap_or(now);
        let quorum = self.quorum_since(fresh).await;
        if !quorum.is_confirmed && self.lease.valid() {
            // The kept result may be from before this node began to serve.
            return self.quorum_since(now).await;
        }
        quorum
    }

    /// A look that begins after the call.
    pub(crate) async fn quorum_now(&self) -> Quorum {
        self.look_for_quorum().await
    }

    /// A look that ended at this time or later.
    async fn quorum_since(&self, since: Instant) -> Arc<Quorum> {
        let mut kept = self.last.lock().await;
        if let Some((ended, quorum)) = &*kept
            && *ended >= since
        {
            return quorum.clone();
        }
        let quorum = Arc::new(self.look_for_quorum().await);
        *kept = Some((Instant::now(), quorum.clone()));
        quorum
    }

    /// Fails when no majority can decide about a change, and says why.
    pub(crate) async fn check_majority(&self) -> Result<(), StoreError> {
        let mut quorum = self.quorum().await;
        let was_early = quorum.voters() == 0;
        if !quorum.has_majority()
            && (was_early
                || quorum
                    .members
                    .values()
                    .any(|seen| seen.reach == Reach::Silent))
        {
            // A node that was silent may only have been busy, and this node may have begun since.
            quorum = self.quorum_since(Instant::now()).await;
        }
        match quorum.problem().filter(|_| !quorum.has_majority()) {
            Some(because) => Err(StoreError::NoMajority(because)),
            None => Ok(()),
        }
    }

    async fn look_for_quorum(&self) -> Quorum {
        let raft = &self.node.raft;
        let members = raft.status().members;
        let mut quorum = Quorum {
            node: self.node.id,
            is_confirmed: false,
            members: BTreeMap::new(),
            stalled: BTreeMap::new(),
        };
        quorum.members = members
            .iter()
            .map(|(id, member)| {
                (
                    NodeId(*id),
                    Seen {
                        votes: member.voter,
                        reach: Reach::Silent,
                    },
                )
            })
            .collect();
        let mut asked: FuturesUnordered<_> = members
            .keys()
            .map(|id| async move { (NodeId(*id), raft.reach(*id, LOOK_MAX).await) })
            .collect();
        let confirmed = raft.read_barrier(LOOK_MAX);
        tokio::pin!(confirmed);
        let mut is_answered = false;
        let mut end = Instant::now() + LOOK_MAX;
        // Without a majority of answers there is no use in waiting for a leader.
        while !asked.is_empty() || (!is_answered && quorum.has_majority()) {
            tokio::select! {
                Some((node, reach)) = asked.next() => if let Some(seen) = quorum.members.get_mut(&node) { seen.reach = reach },
                answer = &mut confirmed, if !is_answered => {
                    (is_answered, quorum.is_confirmed) = (true, answer.is_ok());
                    if quorum.is_confirmed {
                        end = end.min(Instant::now() + REST_MAX);
                    }
                }
                () = tokio::time::sleep_until(end) => break,
            }
        }
        if quorum.is_confirmed {
            quorum.stalled = self.stalled_nodes().await;
        }
        quorum
    }

    /// The nodes that apply nothing, as the leader knows.
    async fn stalled_nodes(&self) -> BTreeMap<NodeId, String> {
        let Some(leader) = self.node.raft.leader() else {
            return BTreeMap::new();
        };
        let leader = NodeId(leader.node_id);
        match self.node.call(leader, &Call::Stalled, REST_MAX).await {
            Ok(Answer::StalledNodes(nodes)) => nodes.into_iter().collect(),
            // Another one leads by now.
            Ok(_) | Err(_) => BTreeMap::new(),
        }
    }

    /// While this node does not serve, asks the members whether it still belongs to them: a node
    /// that was removed while it was away hears it at once.
    pub(crate) async fn ask_whether_removed(self: Arc<Self>) {
        let raft = &self.node.raft;
        while raft.watch_removed_by().borrow().is_none() {
            tokio::time::sleep(BELONG_PAUSE).await;
            if !self.lease.valid() {
                let members = raft.status().members.into_keys();
                let others = members.filter(|id| *id != self.node.id.0);
                futures::future::join_all(others.map(|id| raft.reach(id, LOOK_MAX))).await;
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn quorum(is_confirmed: bool, members: &[(u64, bool, Reach)]) -> Quorum {
        let seen = |(id, votes, reach): &(u64, bool, Reach)| {
            (
                NodeId(*id),
                Seen {
                    votes: *votes,
                    reach: reach.clone(),
                },
            )
        };
        Quorum {
            node: NodeId(1),
            is_confirmed,
            members: members.iter().map(seen).collect(),
            stalled: BTreeMap::new(),
        }
    }

    #[test]
    fn says_who_is_missing_and_what_to_do() {
        let here = Reach::Answers { in_doubt: false };
        let lost = quorum(
            false,
            &[
                (1, true, here.clone()),
                (2, true, Reach::Refused),
                (3, true, Reach::Silent),
                (4, false, here.clone()),
            ],
        );
        let because = lost.problem().unwrap();
        assert!(
            because.starts_with("no quorum: node 1 reaches 1 of 3 "),
            "{because}"
        );
        for word in [
            "node 2: its process is not running",
            "node 3: no answer",
            "until 2 nodes run",
        ] {
            assert!(because.contains(word), "{because}");
        }
        assert!(!lost.has_majority());
        let electing = quorum(
            false,
            &[
                (1, true, here.clone()),
                (2, true, here.clone()),
                (3, true, Reach::Refused),
            ],
        );
        assert!(
            electing.has_majority()
                && electing
                    .problem()
                    .is_some_and(|because| because.starts_with("no leader: node 1 reaches 2 of 3"))
        );
        assert_eq!(
            quorum(true, &[(1, true, here.clone()), (2, true, Reach::Silent)]).problem(),
            None
        );
        assert!(
            quorum(false, &[])
                .problem()
                .is_some_and(|because| because.contains("not been admitted"))
        );
        // Half is no majority.
        assert!(!quorum(false, &[(1, true, here), (2, true, Reach::Refused)]).has_majority());
    }
}
