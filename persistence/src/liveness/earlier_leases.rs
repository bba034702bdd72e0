//! Finds out when earlier leaders can last have granted a lease to the nodes that do not answer.
//! The proof is in docs/design/membership.md, The leases of earlier leaders.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use futures::future::join_all;
use persistence_model::NodeId;
use raftstore::Silences;

use crate::peer::rpc::{Answer, Call};
use crate::replica::local_node::LocalNode;

/// The result of asking all members.
pub(super) struct Survey {
    /// The members that have answered.
    pub(super) answered: BTreeSet<u64>,
    /// No lease of any other node has begun in so long.
    pub(super) silence: Duration,
}

impl Survey {
    fn of(reports: &BTreeMap<u64, Silences>) -> Option<Self> {
        let answered: BTreeSet<u64> = reports.keys().copied().collect();
        let silence = reports.values().map(|it| it.of_all_but(&answered)).min()?;
        Some(Self { answered, silence })
    }
}

/// Must be called after this node has taken authority. None: no majority has answered.
pub(super) async fn survey(node: &LocalNode, limit: Duration) -> Option<Survey> {
    let ask = |id: u64| async move {
        match node.call(NodeId(id), &Call::Silences, limit).await {
            Ok(Answer::Silences(report)) => Some((id, report)),
            _ => None,
        }
    };
    let others = node.raft.status().members.into_keys();
    let answers = join_all(others.filter(|id| *id != node.id.0).map(ask)).await;
    let mut reports: BTreeMap<_, _> = answers.into_iter().flatten().collect();
    reports.insert(node.id.0, node.raft.silences());
    Survey::of(&reports).filter(|it| node.raft.is_quorum(&it.answered))
}

#[cfg(test)]
mod simulation;
