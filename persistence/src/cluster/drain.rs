//! A node that is drained asks its clients to move, and does not lead while another node can.

use std::sync::Arc;
use std::time::Duration;

use persistence_model::{Command, NodeId, NodeState, Outcome, Rejection};
use tokio::time::Instant;

use crate::barrier::propose::Proposer;
use crate::error::StoreError;
use crate::replica::local_node::LocalNode;
use crate::replica::log_entry::Entry;

/// Longest wait for another leader.
const HAND_OVER_MAX: Duration = Duration::from_secs(15);
/// Pause between two looks at whether this node should lead.
const LOOK_PAUSE: Duration = Duration::from_millis(500);

/// Drains a node, or ends that. When this returns, a drained node does not lead, unless no other
/// can.
pub(crate) async fn drain(
    proposer: &Proposer,
    drained: NodeId,
    on: bool,
) -> Result<(), StoreError> {
    let node = &proposer.node;
    let command = Command::NodeDrain { node: drained, on };
    match proposer
        .propose(Entry::Plain(command), node.config.proposal_timeout)
        .await?
    {
        Outcome::Done => {}
        Outcome::Rejected(Rejection::StaleIncarnation) => {
            return Err(StoreError::Refused(format!(
                "node {drained} is down: it has no clients to move; `--keep` keeps it out of service when it starts"
            )));
        }
        outcome => return Err(StoreError::rejected(&outcome)),
    }
    let leads = || {
        node.raft
            .leader()
            .is_some_and(|leader| leader.node_id == drained.0)
    };
    let deadline = Instant::now() + HAND_OVER_MAX;
    while on && leads() && Instant::now() < deadline {
        let Some(successor) = node.successor(drained) else {
            break;
        };
        match node
            .raft
            .transfer_leader(successor.0)
            .await
            .map_err(StoreError::from)
        {
            Ok(()) | Err(StoreError::Unknown | StoreError::NoLeader) => {}
            Err(error) => return Err(error),
        }
    }
    Ok(())
}

/// Has a drained node that is elected after all hand the lead over.
pub(crate) async fn run(node: Arc<LocalNode>) {
    let mut leader = node.raft.watch_leader();
    loop {
        leader.mark_unchanged();
        let is_drained = node.with_state(|state| {
            state
                .node(node.id)
                .is_some_and(|node| node.state == NodeState::Draining)
        });
        if node.leads()
            && is_drained
            && let Some(successor) = node.successor(node.id)
        {
            tracing::info!(to = successor.0, "node drained: transferring leadership");
            if let Err(error) = node.raft.transfer_leader(successor.0).await {
                tracing::debug!(%error, "leadership transfer failed");
            }
        }
        tokio::select! {
            changed = leader.changed() => if changed.is_err() { return },
            () = tokio::time::sleep(LOOK_PAUSE) => {}
        }
    }
}
