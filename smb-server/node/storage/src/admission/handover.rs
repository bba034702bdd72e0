//! Which node should serve a share that only one node can serve. Reads the records only. Safety does
//! not depend on it: the records admit no second node.

use std::{cmp::Reverse, collections::BTreeSet};

use persistence_model::{
    Durability, MountKey, Node, NodeId, NodeState, ShareId, ShareTrouble, State,
};

/// Whether a node should leave a share to one that stands by.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Due {
    No,
    /// It has handles that their clients could not reclaim.
    AfterCloses,
    Now,
}

/// A drained node leaves a share to a node in service. The shares of a file system move together.
pub(super) fn is_due(state: &State, share: ShareId, node: NodeId, mount: MountKey) -> Due {
    let is_up = |id: NodeId| state.node(id).is_some_and(|it| it.state == NodeState::Up);
    let is_successor = |other: &Node| is_up(other.id) && stands_by(other, share);
    if is_up(node)
        || state.active_servers(share).any(|(id, _)| is_up(id))
        || !state.nodes().any(is_successor)
    {
        return Due::No;
    }
    let is_on_mount =
        |share| (state.active_servers(share)).any(|(id, it)| id == node && it.mount.id == mount.id);
    let sessions = state.sessions_of_node(node);
    let mut opens = sessions.flat_map(|session| state.opens_of_session(session.id));
    if is_on_mount(share)
        && opens.any(|it| it.durability == Durability::None && is_on_mount(it.share))
    {
        return Due::AfterCloses;
    }
    Due::Now
}

/// The node that should take a share without a server. Floating IPs go to the node that serves the
/// most shares, so such shares gather at one node.
pub(super) fn preferred(state: &State, share: ShareId) -> Option<NodeId> {
    let alone = |node: NodeId| {
        let is_alone = |id: &ShareId| {
            let mut active = state.active_servers(*id);
            active.any(|(at, it)| at == node && !state.is_verified(*id, it.mount))
        };
        state.shares().map(|it| it.id).filter(is_alone).count()
    };
    let able = file_servers(state).filter(|it| it.serves(share) || stands_by(it, share));
    able.min_by_key(|it| (it.state != NodeState::Up, Reverse(alone(it.id)), it.id))
        .map(|node| node.id)
}

/// The nodes with which to check a mount, the best first. A rival whose mount is not verified must
/// take part itself. Otherwise any rival will do, so that one that hangs keeps no node out.
pub(super) fn partners(
    state: &State,
    share: ShareId,
    rivals: &BTreeSet<(NodeId, MountKey)>,
) -> Vec<(NodeId, MountKey)> {
    let mut all = Vec::from_iter(rivals.iter().copied());
    if let Some(rival) = all.iter().find(|(_, it)| !state.is_verified(share, *it)) {
        return vec![*rival];
    }
    all.sort_by_key(|(id, _)| !state.node(*id).is_some_and(|it| it.serves(share)));
    all
}

fn stands_by(node: &Node, share: ShareId) -> bool {
    node.troubles.get(&share) == Some(&ShareTrouble::Standby)
}

fn file_servers(state: &State) -> impl Iterator<Item = &Node> {
    (state.nodes()).filter(|node| node.is_live() && !node.is_voter_only())
}
