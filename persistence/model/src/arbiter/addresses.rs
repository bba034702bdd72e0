//! Which node has which public address: a function of the records.
//!
//! An address stays where it is as long as that node is as good as any other. It goes to another
//! one only when its holder has released it, or has ended. After that the nodes' numbers of
//! addresses are evened out, one address at a time.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, SocketAddr};

use crate::effects::Effects;
use crate::event::Event;
use crate::id::{LogTime, NodeId};
use crate::record::{AddressHolder, Node, NodeState, PublicAddress, ShareTrouble};
use crate::state::{RecordKey, State};

/// So long a new address waits for what all living nodes say about it.
const FIRST_WAIT_MS: u64 = 2000;
/// Clients that are named when their node loses an address; others find out by themselves.
const CLIENTS_MAX: usize = 10_000;

/// What the records said before a command.
pub(crate) type Before = BTreeMap<IpAddr, PublicAddress>;

/// How well a node serves; less is better: it only stands by for failover storage, it is drained,
/// and so many shares are not served there.
type Rank = (bool, bool, usize);

/// Gives free addresses to nodes, and asks holders to release those that should be elsewhere.
pub(crate) fn assign(state: &mut State, fx: &mut Effects) {
    if !state.public_addresses.is_empty() {
        let before = state.public_addresses.clone();
        assign_after(state, fx, &before);
    }
}

/// The same, after a command that has changed the records of addresses itself.
pub(crate) fn assign_after(state: &mut State, fx: &mut Effects, before: &Before) {
    forget_ended(state);
    let ranks = ranks(state);
    for (address, node) in plan(state, &ranks, fx.now) {
        give(state, address, node);
    }
    if (state.public_addresses.values()).all(|record| record.next.is_none()) {
        even_out(state, &ranks);
    }
    announce(state, fx, before);
}

/// What an ended incarnation had is free, and what it said does not count.
fn forget_ended(state: &mut State) {
    let State {
        public_addresses,
        nodes,
        ..
    } = state;
    let is_live = |node: NodeId, incarnation| {
        let node = nodes.get(&node);
        node.is_some_and(|node| node.is_live() && node.incarnation == incarnation)
    };
    for record in public_addresses.values_mut() {
        record.holder = record.holder.filter(|h| is_live(h.node, h.incarnation));
        record
            .findings
            .retain(|node, finding| is_live(*node, finding.incarnation));
        if record.is_removed {
            record.next = None;
        }
    }
    public_addresses.retain(|_, record| !record.is_removed || record.holder.is_some());
}

fn ranks(state: &State) -> BTreeMap<NodeId, Rank> {
    let rank = |node: &Node| {
        let unserved = state.shares().filter(|share| !node.serves(share.id));
        let unserved = unserved.count();
        let stands_by = unserved == state.shares.len()
            && (node.troubles.values()).any(|it| *it == ShareTrouble::NotOwner);
        (stands_by, node.state != NodeState::Up, unserved)
    };
    let live = state.nodes().filter(|node| node.is_live());
    live.map(|node| (node.id, rank(node))).collect()
}

/// The nodes of the best rank among those that can have an address, or the owner that it follows.
fn best(state: &State, record: &PublicAddress, ranks: &BTreeMap<NodeId, Rank>) -> BTreeSet<NodeId> {
    let able = record.findings.iter().filter_map(|(node, finding)| {
        let rank = ranks.get(node).filter(|_| finding.hindrance.is_none())?;
        Some((*rank, *node))
    });
    let able: Vec<_> = able.collect();
    let owner = (state.device_of_address(record.address)).and_then(crate::Device::owner);
    if let Some(owner) = owner.filter(|owner| able.iter().any(|(_, node)| node == owner)) {
        return [owner].into();
    }
    let first = able.iter().map(|(rank, _)| *rank).min();
    let of_first = able.iter().filter(|(rank, _)| Some(*rank) == first);
    of_first.map(|(_, node)| *node).collect()
}

/// Where each address should be.
fn plan(state: &State, ranks: &BTreeMap<NodeId, Rank>, now: LogTime) -> BTreeMap<IpAddr, NodeId> {
    let mut planned = BTreeMap::new();
    let mut load: BTreeMap<NodeId, usize> = BTreeMap::new();
    let mut homeless = Vec::new();
    for record in state.public_addresses.values().filter(|r| !r.is_removed) {
        let best = best(state, record, ranks);
        let present = record.next.or(record.holder.map(|holder| holder.node));
        let stays = [record.pinned, present]
            .into_iter()
            .flatten()
            .find(|node| best.contains(node));
        if let Some(node) = stays {
            planned.insert(record.address, node);
            *load.entry(node).or_default() += 1;
        } else if !is_awaited(record, ranks, now) {
            homeless.push((record.address, best));
        }
    }
    for (address, best) in homeless {
        let load_of = |node: &NodeId| load.get(node).copied().unwrap_or_default();
        if let Some(node) = best.into_iter().min_by_key(|node| (load_of(node), *node)) {
            planned.insert(address, node);
            *load.entry(node).or_default() += 1;
        }
    }
    planned
}

/// Whether living nodes have not said yet if they can have a new address: it would go to the
/// fastest of them.
fn is_awaited(record: &PublicAddress, ranks: &BTreeMap<NodeId, Rank>, now: LogTime) -> bool {
    let is_new = |since: LogTime| now.0 < since.0.saturating_add(FIRST_WAIT_MS);
    record.waits_since.is_some_and(is_new)
        && ranks.keys().any(|node| !record.findings.contains_key(node))
}

fn give(state: &mut State, address: IpAddr, node: NodeId) {
    let incarnation = state.node(node).map(|node| node.incarnation);
    let record = state.public_addresses.get_mut(&address);
    let (Some(incarnation), Some(record), Some(cluster)) =
        (incarnation, record, state.cluster.as_mut())
    else {
        return;
    };
    record.next = record
        .holder
        .and_then(|holder| (holder.node != node).then_some(node));
    if record.holder.is_none() {
        record.holder = Some(AddressHolder {
            node,
            incarnation,
            grant: cluster.next_open,
            is_there: false,
        });
        record.waits_since = None;
        cluster.next_open += 1;
        state.touch(RecordKey::Cluster);
    }
}

/// Asks for one address of a node that has at least two more than another one.
fn even_out(state: &mut State, ranks: &BTreeMap<NodeId, Rank>) {
    let held = || {
        let records = state.public_addresses.values().filter(|r| !r.is_removed);
        records.filter_map(|record| Some((record, record.holder?.node)))
    };
    let mut load: BTreeMap<NodeId, usize> = BTreeMap::new();
    for (_, holder) in held() {
        *load.entry(holder).or_default() += 1;
    }
    let load_of = |node: &NodeId| load.get(node).copied().unwrap_or_default();
    let mut moved: Option<(usize, IpAddr, NodeId)> = None;
    for (record, holder) in held() {
        let best = best(state, record, ranks);
        if record.pinned.is_some_and(|pinned| best.contains(&pinned)) {
            continue;
        }
        for node in best {
            let gain = load_of(&holder).saturating_sub(load_of(&node));
            if gain > moved.map_or(1, |(gain, ..)| gain) {
                moved = Some((gain, record.address, node));
            }
        }
    }
    if let Some((_, address, node)) = moved
        && let Some(record) = state.public_addresses.get_mut(&address)
    {
        record.next = Some(node);
    }
}

/// Has the nodes look at what has changed. The clients of a node that has lost an address are
/// named, so that the next holder can end their connections.
fn announce(state: &mut State, fx: &mut Effects, before: &Before) {
    let addresses: BTreeSet<IpAddr> = before
        .keys()
        .chain(state.public_addresses.keys())
        .copied()
        .collect();
    let (mut losers, mut events) = (BTreeSet::new(), Vec::new());
    for address in addresses {
        let (was, is) = (before.get(&address), state.public_addresses.get(&address));
        if was == is {
            continue;
        }
        let lost = was.and_then(|was| was.holder);
        let grant = |holder: Option<AddressHolder>| holder.map(|holder| holder.grant);
        if lost.is_some() && grant(lost) != grant(is.and_then(|is| is.holder)) {
            losers.extend(lost.map(|holder| holder.node));
        }
        let seen = |record: &PublicAddress| (record.holder, record.next, record.is_removed);
        if was.map(seen) != is.map(seen) {
            events.push(Event::PublicAddress {
                address,
                holder: is.and_then(|is| Some(is.holder?.node)),
                is_there: is.and_then(|is| is.holder).is_some_and(|h| h.is_there),
                next: is.and_then(|is| is.next),
            });
        }
        state.touch(RecordKey::PublicAddress(address));
    }
    for node in losers {
        let clients = clients(state, node);
        fx.event(Event::ClientsLeft { node, clients });
    }
    events.into_iter().for_each(|event| fx.event(event));
}

/// Addresses and ports of a node's clients.
fn clients(state: &State, node: NodeId) -> Vec<SocketAddr> {
    let sessions = state.sessions_of_node(node);
    let clients = sessions.filter_map(|session| session.client_address.parse().ok());
    clients.take(CLIENTS_MAX).collect()
}
