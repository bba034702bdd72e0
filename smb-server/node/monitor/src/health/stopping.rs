//! What the cluster loses if one node stops.

use persistence::Quorum;
use persistence_model::{Node, NodeId, NodeState, ShareTrouble, State as Records};

/// Shares that a message names.
const NAMES_MAX: usize = 5;

/// Empty if the other nodes can take over.
pub fn risks(quorum: &Quorum, records: &Records, node: NodeId) -> Vec<String> {
    let stays = |id: NodeId| {
        let answers =
            id == quorum.node || quorum.members.get(&id).is_some_and(|it| it.reach.answers());
        id != node && answers && !quorum.stalled.contains_key(&id)
    };
    let voters = quorum
        .members
        .iter()
        .filter(|(id, seen)| seen.votes && stays(**id));
    let (left, all, mut risks) = (voters.count(), quorum.voters(), Vec::new());
    if left <= all / 2 {
        risks.push(format!(
            "only {left} of {all} voters would be left, which is no quorum"
        ));
    }
    risks.extend(unserved(records, node, stays));
    let is_drained = records
        .node(node)
        .is_some_and(|it| it.state == NodeState::Draining);
    let owned = records
        .devices()
        .filter(|it| is_drained && it.owner() == Some(node));
    risks.extend(owned.map(|it| format!("it still owns storage {}", it.name)));
    risks
}

/// What clients lose without a node. `stays` tells which other nodes can be counted on.
pub fn unserved(records: &Records, node: NodeId, stays: impl Fn(NodeId) -> bool) -> Option<String> {
    let is_server = |it: &&Node| it.is_live() && !it.is_voter_only();
    let own = records.node(node).filter(|own| !own.is_voter_only())?;
    let others: Vec<_> = records
        .nodes()
        .filter(|it| is_server(it) && stays(it.id))
        .collect();
    // A node stands by from the moment that it begins to hand a share over.
    let can_serve = |id| own.serves(id) || own.troubles.get(&id) == Some(&ShareTrouble::Standby);
    let shares = records.shares().filter(|share| {
        can_serve(share.id) && !others.iter().any(|it| records.could_serve(it, share.id))
    });
    let names: Vec<_> = shares
        .take(NAMES_MAX)
        .map(|share| share.name.as_str())
        .collect();
    if others.is_empty() {
        return Some("no other node serves clients".to_owned());
    }
    (!names.is_empty()).then(|| format!("no other node serves {}", names.join(", ")))
}
