//! Ends incarnations of nodes that had more open than one command should look at.
//!
//! The node that has authority declares a death with the first part, and goes on with the next ones
//! while other commands come between them. A node that takes authority meanwhile continues: the
//! remaining work is in the records. Why: docs/design/membership.md, End of a node with many opens.

use std::sync::Arc;
use std::time::Duration;

use persistence_model::{Command, FenceCommand, Incarnation, NodeId, UnfencedNode};
use tokio::time::timeout;

use crate::barrier::propose::Proposer;
use crate::liveness::evidence::Evidence;
use crate::liveness::one_per_node::OnePerNode;
use crate::replica::log_entry::Entry;

/// Opens of a dead node that have their turn with the command that declares its death.
const OPENS_FIRST: u32 = 10_000;
/// Opens that have their turn with each of the next commands: as many as are looked at within a few
/// milliseconds.
const OPENS_NEXT: u32 = 2_000;
/// Longest wait for one part.
const PART_MAX: Duration = Duration::from_secs(5);
/// Pause before a part that failed is tried again.
const RETRY_PAUSE: Duration = Duration::from_millis(25);

/// The command that declares an incarnation over.
pub(crate) fn first_part(node: NodeId, incarnation: Incarnation, evidence: Evidence) -> Command {
    tracing::debug!(
        node = node.0,
        incarnation = incarnation.0,
        ?evidence,
        "ending an incarnation"
    );
    Command::NodeEnd {
        node,
        incarnation,
        at_most: OPENS_FIRST,
    }
}

/// The command that declares an incarnation over, and blocks the files that it could write on
/// other volumes than these.
pub(crate) fn first_part_unfenced(
    node: NodeId,
    incarnation: Incarnation,
    fenced_volumes: Vec<u64>,
) -> Command {
    let unfenced = UnfencedNode {
        node,
        incarnation,
        fenced_volumes,
    };
    let at_most = OPENS_FIRST;
    Command::Fence(FenceCommand::EndUnfenced { unfenced, at_most })
}

/// Takes dead nodes' opens out of the records, part by part.
pub(crate) struct NodeEnd {
    proposer: Arc<Proposer>,
    running: OnePerNode,
}

impl NodeEnd {
    pub(crate) fn new(proposer: Arc<Proposer>) -> Self {
        Self {
            proposer,
            running: OnePerNode::default(),
        }
    }

    /// Goes on with every node whose end is declared and not complete, while `goes_on`.
    pub(crate) fn resume(self: &Arc<Self>, goes_on: impl Fn() -> bool + Clone + Send + 'static) {
        let node = &self.proposer.node;
        let ending: Vec<NodeId> = node.with_state(|state| {
            state
                .nodes()
                .map(|node| node.id)
                .filter(|node| state.is_ending(*node))
                .collect()
        });
        for dead in ending {
            let (own, goes_on) = (self.clone(), goes_on.clone());
            node.spawn(async move { own.complete(dead, goes_on).await });
        }
    }

    /// Before a new incarnation of this node: the end of its former one, if that takes more than
    /// one command.
    pub(crate) async fn end_own_former(&self, evidence: Option<Evidence>) {
        let node = &self.proposer.node;
        let crowded = node.with_state(|state| {
            let former = state.node(node.id).filter(|node| node.is_live())?;
            (state.open_count_of_node(node.id) > OPENS_FIRST as usize).then_some(former.incarnation)
        });
        if let Some((incarnation, evidence)) = crowded.zip(evidence)
            && let Err(error) = self
                .proposer
                .propose(
                    Entry::Plain(first_part(node.id, incarnation, evidence)),
                    PART_MAX,
                )
                .await
        {
            tracing::debug!(%error, "the former incarnation was not ended yet");
        }
        self.complete(node.id, || true).await;
    }

    /// Proposes the rest of a node's end, as long as it is this node's business.
    async fn complete(&self, dead: NodeId, goes_on: impl Fn() -> bool) {
        let Some(_running) = self.running.try_start(dead) else {
            return;
        };
        let node = &self.proposer.node;
        let rest = || {
            node.with_state(|state| {
                state
                    .node(dead)
                    .filter(|_| state.is_ending(dead))
                    .map(|node| node.incarnation)
            })
        };
        let mut leader = node.raft.watch_leader();
        if rest().is_some() {
            let opens = node.with_state(|state| state.open_count_of_node(dead));
            tracing::info!(
                node = dead.0,
                opens,
                "taking over the remaining handles of a dead node"
            );
        }
        while let Some(incarnation) = rest().filter(|_| goes_on() && !node.stop.is_cancelled()) {
            let part = Command::NodeEnd {
                node: dead,
                incarnation,
                at_most: OPENS_NEXT,
            };
            if let Err(error) = self.proposer.propose(Entry::Plain(part), PART_MAX).await {
                tracing::debug!(node = dead.0, %error, "a part of a dead node's handles has to wait");
                // Nothing tells when a leader takes proposals again.
                drop(timeout(RETRY_PAUSE, leader.changed()).await);
            }
        }
    }
}
