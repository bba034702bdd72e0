//! Recognises a leader to which no voter can connect, as behind a firewall on its Raft port.
//!
//! Such a leader keeps its quorum over its own connections. It receives no lease renewal, so it
//! would fence all healthy nodes.

use futures::StreamExt as _;
use futures::stream::FuturesUnordered;
use persistence_model::NodeId;

use crate::peer::rpc::{Answer, Call};
use crate::replica::local_node::LocalNode;

/// Gives the leadership away if voters answer this node, and none of them can call it back. Tells
/// whether that is so. A reachable leader waits only for the quickest voter.
pub(super) async fn hand_over(node: &LocalNode) -> bool {
    // Such an environment has no firewall.
    if node.config.environment.refusal_proves_exit {
        return false;
    }
    let Some(successor) = voter_if_unreachable(node).await else {
        return false;
    };
    tracing::error!(
        to = successor.0,
        "no node can connect to this leader, so it hands the leadership over: open its Raft port \
         in the firewall"
    );
    if let Err(error) = node.raft.transfer_leader(successor.0).await {
        tracing::debug!(%error, "leadership transfer failed");
    }
    true
}

async fn voter_if_unreachable(node: &LocalNode) -> Option<NodeId> {
    let ask = |id| async move {
        (
            id,
            node.call(id, &Call::ProbeSender, node.config.lease).await,
        )
    };
    let mut answers = FuturesUnordered::new();
    for (id, member) in node.raft.status().members {
        if member.voter && id != node.id.0 {
            answers.push(ask(NodeId(id)));
        }
    }
    let mut voter = None;
    while let Some((id, answer)) = answers.next().await {
        match answer {
            Ok(Answer::Refused(_)) => voter = voter.or(Some(id)),
            Ok(_) => return None,
            Err(_) => {}
        }
    }
    voter
}

/// Calls the sender of [`Call::ProbeSender`] as a lease renewal would.
pub(crate) async fn answer_probe(node: &LocalNode, from: NodeId) -> Answer {
    match node
        .call(from, &Call::LiveIncarnation, node.config.lease / 2)
        .await
    {
        Ok(_) => Answer::Done,
        Err(error) => Answer::Refused(error.to_string()),
    }
}
