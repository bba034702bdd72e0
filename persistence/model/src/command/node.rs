//! NodeJoin, NodeEnd, NodeDrain, NodeRemove, NodeListen: the incarnations of nodes.

use std::{
    cmp::Reverse,
    collections::{BTreeMap, BinaryHeap},
    net::{IpAddr, SocketAddr},
};

use super::{incident, late_writer, storage::device};
use crate::{
    arbiter::{
        addresses::assign,
        close::{self, Loss, Lost},
    },
    effects::{CommandResult, Effects, live, reject},
    event::Event,
    id::{Incarnation, NodeId, OpenId, SessionId},
    outcome::{Outcome, Rejection},
    record::{DeleteId, Node, NodeAddresses, NodeState, PendingDelete},
    state::{RecordKey, State},
    upgrade::level,
};

/// More nodes than any Raft group should have.
const NODES_MAX: usize = 64;
/// More addresses for its clients than any node has.
const SMB_ADDRESSES_MAX: usize = 64;

pub(crate) fn join(
    state: &mut State,
    fx: &mut Effects,
    id: NodeId,
    name: &str,
    addresses: &NodeAddresses,
    boot_id: &str,
) -> CommandResult {
    fx.proposed_by(id);
    if !state.nodes.contains_key(&id) && state.nodes.len() >= NODES_MAX {
        return reject(Rejection::LimitReached);
    }
    if name.is_empty() || name.len() > 255 {
        return reject(Rejection::InvalidName);
    }
    // Programs of level 1 let everything pass, so all do until none is left.
    let is_checked = state.level() >= level::CHECKED_NODES;
    if is_checked && is_address_taken(state, id, &new_addresses(state, id, &addresses.smb)) {
        return reject(Rejection::Exists);
    }
    let name = if is_checked {
        name_of_its_own(state, id, name)
    } else {
        name.to_owned()
    };
    super::storage::before_serving(state, fx, None);
    // A node joins only when its earlier incarnations cannot write.
    late_writer::forget(state, fx, id);
    if state.node(id).is_some_and(Node::is_live) {
        declare(state, fx, id);
    }
    end_part(state, fx, id, usize::MAX);
    state.forget_delegations_of(id);
    let incarnation = next_incarnation(state);
    let is_drained = state.incidents().out_of_service.contains_key(&id);
    let node = Node {
        id,
        incarnation,
        name,
        addresses: addresses.clone(),
        state: if is_drained {
            NodeState::Draining
        } else {
            NodeState::Up
        },
        boot_id: boot_id.to_owned(),
        since: fx.now,
        troubles: BTreeMap::new(),
    };
    state.nodes.insert(id, node);
    state.touch(RecordKey::Node(id));
    fx.event(Event::NodeUp {
        node: id,
        incarnation,
    });
    if is_drained {
        fx.event(Event::NodeDraining { node: id, on: true });
    }
    device::follow_nodes(state, fx);
    hand_out_deletes(state, fx, Some(id));
    Ok(Outcome::Joined { incarnation })
}

fn next_incarnation(state: &mut State) -> Incarnation {
    let cluster = state
        .cluster
        .as_mut()
        .expect("apply has checked that the cluster exists");
    let incarnation = Incarnation(cluster.next_incarnation);
    cluster.next_incarnation += 1;
    // Ids given out since the last synced entry may be forgotten by all nodes at once; the next
    // incarnation starts above any of them.
    cluster.next_open = cluster.next_open.max(incarnation.0 << 32 | 1);
    state.touch(RecordKey::Cluster);
    incarnation
}

/// The name that a node goes by: the one that it wants, if no other node has it. A fence program
/// that goes by names must never switch off another machine than the silent one.
fn name_of_its_own(state: &State, id: NodeId, wanted: &str) -> String {
    let former = state.node(id).map(|node| node.name.clone());
    let is_free = |name: &String| {
        // Two may have one name since before this was looked at: the older one keeps it.
        let has_it = former
            .as_ref()
            .is_some_and(|former| former.eq_ignore_ascii_case(name));
        !state.nodes().any(|other| {
            other.id != id && other.name.eq_ignore_ascii_case(name) && (!has_it || other.id < id)
        })
    };
    let numbered = (2..).map(|n: u32| format!("node-{id}-{n}"));
    [wanted.to_owned()]
        .into_iter()
        .chain(former.clone())
        .chain([format!("node-{id}")])
        .chain(numbered)
        .find(is_free)
        .expect("there are fewer nodes than numbers")
}

/// Those of a node's addresses that it did not have before and that others know it by. Port 0 is
/// chosen when it starts; several nodes of one machine share its loopback. What two nodes have in
/// common since before this was looked at stays with both.
fn new_addresses(state: &State, id: NodeId, smb: &[SocketAddr]) -> Vec<SocketAddr> {
    let had = |ip: IpAddr| {
        state.node(id).is_some_and(|node| {
            let mut known = node.addresses.smb.iter();
            known.any(|known| known.ip().to_canonical() == ip.to_canonical())
        })
    };
    smb.iter()
        .filter(|address| {
            let is_known = address.port() != 0 && !address.ip().to_canonical().is_loopback();
            is_known && !had(address.ip())
        })
        .copied()
        .collect()
}

/// Whether another living node serves at one of these addresses, or one of them is public.
/// Whatever the port: clients and witnesses know a node by its address alone.
fn is_address_taken(state: &State, id: NodeId, wanted: &[SocketAddr]) -> bool {
    if wanted
        .iter()
        .any(|own| state.public_address(own.ip()).is_some())
    {
        return true;
    }
    let others = state.nodes().filter(|n| n.id != id && n.is_live());
    others.flat_map(|n| &n.addresses.smb).any(|taken| {
        wanted
            .iter()
            .any(|own| own.ip().to_canonical() == taken.ip().to_canonical())
    })
}

/// Ends an incarnation: so many opens now, the rest when it is said again.
pub(crate) fn end(
    state: &mut State,
    fx: &mut Effects,
    id: NodeId,
    incarnation: Incarnation,
    at_most: u32,
) -> CommandResult {
    match state.node(id) {
        None => return reject(Rejection::NoSuchNode),
        Some(n) if n.incarnation != incarnation => return reject(Rejection::StaleIncarnation),
        Some(n) if !n.is_live() && !state.is_ending(id) => {
            return reject(Rejection::StaleIncarnation);
        }
        Some(n) if n.is_live() => declare(state, fx, id),
        Some(_) => {}
    }
    if state.delegates() {
        state.forget_delegations_of(id);
    }
    end_part(
        state,
        fx,
        id,
        usize::try_from(at_most.max(1)).unwrap_or(usize::MAX),
    );
    Ok(Outcome::Done)
}

pub(crate) fn drain(state: &mut State, fx: &mut Effects, id: NodeId, on: bool) -> CommandResult {
    // An undrain ends any reason to stay drained. A drain replaces a quarantine.
    let is_released = match on {
        true => state.quarantined_until(id).is_some() && state.node(id).is_some_and(Node::is_live),
        false => state.incidents().out_of_service.contains_key(&id),
    };
    if is_released {
        incident::edit(state, |all| _ = all.out_of_service.remove(&id));
    }
    let now = fx.now;
    match state.nodes.get_mut(&id) {
        None => return reject(Rejection::NoSuchNode),
        Some(n) if !n.is_live() && is_released => return Ok(Outcome::Done),
        Some(n) if !n.is_live() => return reject(Rejection::StaleIncarnation),
        Some(n) => {
            let wanted = if on {
                NodeState::Draining
            } else {
                NodeState::Up
            };
            if n.state == wanted {
                return Ok(Outcome::Done);
            }
            (n.state, n.since) = (wanted, now);
        }
    }
    state.touch(RecordKey::Node(id));
    fx.event(Event::NodeDraining { node: id, on });
    device::follow_nodes(state, fx);
    assign(state, fx);
    Ok(Outcome::Done)
}

/// A living node gains and loses addresses. Said twice, it is done once.
pub(crate) fn listen(
    state: &mut State,
    fx: &mut Effects,
    id: NodeId,
    by: Incarnation,
    add: &[SocketAddr],
    remove: &[SocketAddr],
) -> CommandResult {
    live(state, fx, id, by)?;
    if is_address_taken(state, id, add) {
        return reject(Rejection::Exists);
    }
    let node = state.nodes.get_mut(&id).expect("a live node has a record");
    let mut smb: Vec<SocketAddr> = node
        .addresses
        .smb
        .iter()
        .filter(|address| !remove.contains(address))
        .copied()
        .collect();
    for address in add {
        if !smb.contains(address) && !remove.contains(address) {
            smb.push(*address);
        }
    }
    if smb.is_empty() {
        return reject(Rejection::LastAddress);
    }
    if smb.len() > SMB_ADDRESSES_MAX {
        return reject(Rejection::LimitReached);
    }
    if node.addresses.smb != smb {
        node.addresses.smb = smb;
        state.touch(RecordKey::Node(id));
        fx.event(Event::NodeAddresses { node: id });
    }
    Ok(Outcome::Done)
}

pub(crate) fn remove(state: &mut State, fx: &mut Effects, id: NodeId) -> CommandResult {
    match state.node(id) {
        None => return reject(Rejection::NoSuchNode),
        Some(n) if n.is_live() || state.is_ending(id) => return reject(Rejection::NodeIsLive),
        Some(_) => {}
    }
    state.nodes.remove(&id);
    incident::edit(state, |_| {});
    super::storage::edit(state, |_| {});
    device::follow_nodes(state, fx);
    state.touch(RecordKey::Node(id));
    if state.node_mounts.remove(&id).is_some() {
        state.touch(RecordKey::NodeMounts(id));
    }
    if state.watchdogs.remove(&id).is_some() {
        state.touch(RecordKey::NodeWatchdog(id));
    }
    if state.node_fences.remove(&id).is_some() {
        state.touch(RecordKey::NodeFence(id));
    }
    Ok(Outcome::Done)
}

/// Nothing that this incarnation proposes counts any more; its duties go to others.
fn declare(state: &mut State, fx: &mut Effects, id: NodeId) {
    mark_down(state, fx, id);
    if state.unfenced_incarnation(id).is_none() {
        late_writer::forget(state, fx, id);
    }
    device::follow_nodes(state, fx);
    // While its sessions are known.
    assign(state, fx);
    hand_out_deletes(state, fx, None);
}

fn mark_down(state: &mut State, fx: &mut Effects, id: NodeId) {
    let now = fx.now;
    let Some(node) = state.nodes.get_mut(&id) else {
        return;
    };
    (node.state, node.since) = (NodeState::Down, now);
    let incarnation = node.incarnation;
    state.remember_end(incarnation, now);
    state.touch(RecordKey::Node(id));
    fx.event(Event::NodeDown {
        node: id,
        incarnation,
    });
}

/// Of an ended incarnation, so many opens are detached or closed, the oldest first, and sessions
/// without opens removed.
pub(crate) fn end_part(state: &mut State, fx: &mut Effects, id: NodeId, at_most: usize) {
    for open in oldest_opens(state, id, at_most) {
        end_open(state, fx, open);
    }
    let empty = state
        .sessions_of_node(id)
        .map(|s| s.id)
        .filter(|s| state.opens_of_session(*s).next().is_none());
    for session in empty.take(at_most).collect::<Vec<_>>() {
        end_session(state, fx, session, id);
    }
}

/// The oldest opens of a node, of all its sessions.
fn oldest_opens(state: &State, node: NodeId, at_most: usize) -> Vec<OpenId> {
    let mut sessions: Vec<_> = state
        .sessions_of_node(node)
        .map(|s| state.opens_of_session(s.id).map(|o| o.id))
        .collect();
    let mut next: BinaryHeap<Reverse<(OpenId, usize)>> = sessions
        .iter_mut()
        .enumerate()
        .filter_map(|(at, opens)| Some(Reverse((opens.next()?, at))))
        .collect();
    let mut oldest = Vec::new();
    while oldest.len() < at_most
        && let Some(Reverse((open, at))) = next.pop()
    {
        oldest.push(open);
        next.extend(sessions[at].next().map(|open| Reverse((open, at))));
    }
    oldest
}

/// A session whose incarnation has ended has lost its last open.
pub(crate) fn end_session(state: &mut State, fx: &mut Effects, session: SessionId, node: NodeId) {
    assert!(
        state.opens_of_session(session).next().is_none(),
        "no open is left with a dead session"
    );
    state.remember_session(session);
    state.remove_session(session);
    fx.event(Event::SessionEnded { session, node });
}

/// An open loses the incarnation that had it. Its time without a client counts from the end of that
/// incarnation, whenever it has its turn.
pub(crate) fn end_open(state: &mut State, fx: &mut Effects, open: OpenId) {
    let owner = state.open(open).and_then(|o| o.owner);
    let Some(since) = owner.and_then(|w| state.node(w.node)).map(|n| n.since) else {
        return;
    };
    let now = std::mem::replace(&mut fx.now, since);
    let lost = close::lose(state, fx, open, Loss::Connection, None);
    fx.now = now;
    if let Lost::Closed(Some(delete)) = lost {
        fx.event(Event::DeleteDue { delete });
    }
}

/// Files to remove whose node is dead, or has just been born anew, get a living one.
fn hand_out_deletes(state: &mut State, fx: &mut Effects, joined: Option<NodeId>) {
    let Some(heir) = joined.or_else(|| close::live_node(state)) else {
        return;
    };
    let orphans: Vec<DeleteId> = state
        .pending_deletes()
        .filter(|d| Some(d.node) == joined || !state.node(d.node).is_some_and(Node::is_live))
        .map(PendingDelete::id)
        .collect();
    for id in orphans {
        let Some(delete) = state.pending_deletes.get_mut(&id) else {
            continue;
        };
        delete.node = heir;
        let delete = delete.clone();
        state.touch(RecordKey::PendingDelete(id));
        if state.is_due(&delete) {
            fx.event(Event::DeleteDue { delete });
        }
    }
}
