//! The cluster as the witness sees it: interfaces of all nodes from the records, and their events
//! carried to it.

use std::{
    collections::{BTreeMap, BTreeSet},
    net::IpAddr,
    sync::Arc,
};

use holdfast_domain::service_names;
use holdfast_monitor::observer::FailoverHistory;
use holdfast_network::interfaces::addresses;
use persistence::{EventPosition, Scope, WatchError};
use persistence_model::{
    Event, Incarnation, Node, NodeId, NodeState, PublicAddress, ShareId, State,
};
use tokio_util::sync::CancellationToken;
use witness::{
    WitnessService,
    cluster::{ClusterEvent, ClusterView, Interface, InterfaceState, Share},
    message::Address,
};

/// The records, looked at with the witness's eyes.
pub struct Records {
    store: persistence::Store,
    aliases: Vec<String>,
}

impl Records {
    /// Over this node's replica.
    #[must_use]
    pub fn new(store: persistence::Store, aliases: Vec<String>) -> Arc<Self> {
        Arc::new(Self { store, aliases })
    }
}

impl ClusterView for Records {
    fn net_names(&self) -> Vec<String> {
        let mut names = self.aliases.clone();
        self.store.with_state(|state| {
            names.extend(state.cluster().map(|cluster| cluster.net_name.clone()));
            names.extend(state.domain().into_iter().flat_map(service_names::of));
        });
        names
    }

    fn principal(&self) -> String {
        self.store.with_state(|state| {
            let name = state.cluster().map(|cluster| &*cluster.net_name);
            smb_server::logon_policy::rpc_principal(state, name.unwrap_or_default())
        })
    }

    fn interfaces(&self) -> Vec<Interface> {
        let own = self.store.node();
        self.store.with_state(|state| {
            let mut all = Vec::new();
            for node in state.nodes() {
                let is_live = node.state != NodeState::Down;
                for address in addresses(node) {
                    let (ipv4, ipv6) = match address {
                        IpAddr::V4(v4) => (Some(v4), None),
                        IpAddr::V6(v6) => (None, Some(v6)),
                    };
                    all.push(Interface {
                        node_id: node.id.0,
                        group_name: node.name.clone(),
                        ipv4,
                        ipv6,
                        state: if is_live {
                            InterfaceState::Available
                        } else {
                            InterfaceState::Unavailable
                        },
                        local: node.id == own,
                    });
                }
            }
            all
        })
    }

    fn floating_addresses(&self) -> Vec<Address> {
        self.store.with_state(|state| {
            let view = |record: &PublicAddress| Address {
                ip: record.address,
                is_online: record.holder.is_some_and(|holder| holder.is_there),
            };
            state.public_addresses().map(view).collect()
        })
    }

    fn leave_for(&self, address: IpAddr) -> Vec<Address> {
        self.store.with_state(|state| {
            let drains = |node: &Node| {
                node.state == NodeState::Draining && addresses(node).contains(&address)
            };
            if !state.nodes().any(drains) {
                return Vec::new();
            }
            let others = state.nodes().filter(|node| node.state == NodeState::Up);
            let all: BTreeSet<IpAddr> = others.flat_map(addresses).collect();
            all.into_iter()
                .map(|ip| Address {
                    ip,
                    is_online: true,
                })
                .collect()
        })
    }

    fn shares(&self) -> Vec<Share> {
        self.store.with_state(|state| {
            state
                .shares()
                .map(|share| Share {
                    name: share.name.clone(),
                    sofs: is_sofs(share),
                })
                .collect()
        })
    }

    fn owner_of(&self, share: &str) -> Vec<Address> {
        self.store.with_state(|state| {
            let owner = state
                .share_by_name(share)
                .and_then(|share| state.node(share.owner?));
            let owner = owner.filter(|node| node.state == NodeState::Up);
            owner
                .into_iter()
                .flat_map(addresses)
                .map(|ip| Address {
                    ip,
                    is_online: true,
                })
                .collect()
        })
    }
}

/// A share that one node owns is one of a scale-out server's: its clients register for it by name.
fn is_sofs(share: &persistence_model::Share) -> bool {
    share.settings.scaleout || share.owner.is_some()
}

/// What the witness was told of a node.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct WitnessedNode {
    incarnation: Incarnation,
    state: NodeState,
}

/// Carries the records' events to the witness.
pub struct Carrier {
    store: persistence::Store,
    told: BTreeMap<NodeId, WitnessedNode>,
    /// Who owned each asymmetric share when it was last told.
    owners: BTreeMap<ShareId, NodeId>,
    /// The floating IPs that answer, with their nodes.
    floating: BTreeMap<IpAddr, NodeId>,
    from: EventPosition,
    history: Arc<FailoverHistory>,
}

impl Carrier {
    /// From now on: made before the witness is, so that no event falls between the two.
    #[must_use]
    pub fn new(store: persistence::Store, history: Arc<FailoverHistory>) -> Self {
        let ((told, owners), floating, from) =
            store.with_state_at(|state, at| (witnessed(state), floating(state), at));
        Self {
            floating,
            store,
            told,
            owners,
            from,
            history,
        }
    }

    /// Carries until cancelled. Where events are missing (this node was sent a snapshot), states
    /// are compared instead: what a client has to know is told late, and not lost.
    pub async fn run(mut self, service: Arc<WitnessService>, cancel: CancellationToken) {
        let mut events = self.store.watch(self.from, Scope::News);
        loop {
            let next = tokio::select! {
                () = cancel.cancelled() => return,
                next = events.next() => next,
            };
            match next {
                Ok(placed) => self.carry(&service, &placed.event),
                Err(WatchError::Gap { .. }) => {
                    let (present, held, from) = self
                        .store
                        .with_state_at(|state, at| (witnessed(state), floating(state), at));
                    let addresses: BTreeSet<IpAddr> =
                        held.keys().chain(self.floating.keys()).copied().collect();
                    for address in addresses {
                        self.floats_to(&service, address, held.get(&address).copied());
                    }
                    tracing::warn!(%from, "cluster events were missed: comparing the node states \
                        instead");
                    self.compare(&service, &present.0);
                    self.compare_owners(&service, present.1);
                    events = self.store.watch(from, Scope::News);
                }
                Err(WatchError::Stopped) => return,
            }
        }
    }

    fn carry(&mut self, service: &WitnessService, event: &Event) {
        match event {
            Event::NodeUp { node, incarnation } => {
                self.told.insert(
                    *node,
                    WitnessedNode {
                        incarnation: *incarnation,
                        state: NodeState::Up,
                    },
                );
                service.raise(&ClusterEvent::NodeUp { node_id: node.0 });
            }
            Event::NodeDown { node, incarnation } => {
                self.told.insert(
                    *node,
                    WitnessedNode {
                        incarnation: *incarnation,
                        state: NodeState::Down,
                    },
                );
                let told = service.raise(&ClusterEvent::NodeDown { node_id: node.0 });
                self.history.notices_sent(*node, *incarnation, told);
            }
            Event::NodeDraining { node, on } => {
                if let Some(told) = self.told.get_mut(node) {
                    told.state = if *on {
                        NodeState::Draining
                    } else {
                        NodeState::Up
                    };
                }
                service.raise(&ClusterEvent::NodeDraining {
                    node_id: node.0,
                    on: *on,
                });
            }
            Event::NodeAddresses { node } => {
                service.raise(&ClusterEvent::NodeAddresses { node_id: node.0 });
            }
            Event::PublicAddress {
                address,
                holder,
                is_there,
                ..
            } => {
                self.floats_to(service, *address, holder.filter(|_| *is_there));
            }
            Event::ShareMoved { share, owner } => {
                self.owners.insert(*share, *owner);
                // If it has moved on meanwhile, the event that says so is still to come.
                if self.store.with_state(|state| state.share(*share)?.owner) == Some(*owner) {
                    self.tell_owner(service, *share);
                }
            }
            Event::ShareChanged { share } => {
                let owner = self.store.with_state(|state| state.share(*share)?.owner);
                if let Some(owner) = owner {
                    self.owners.entry(*share).or_insert(owner);
                } else {
                    self.owners.remove(share);
                }
            }
            _ => {}
        }
    }

    /// A floating IP answers at this node now, or nowhere. Its clients have lost their connections
    /// if it answered elsewhere.
    fn floats_to(&mut self, service: &WitnessService, address: IpAddr, node: Option<NodeId>) {
        let before = match node {
            Some(node) => self.floating.insert(address, node),
            None => self.floating.remove(&address),
        };
        for (holder, is_available) in [(before, false), (node, true)] {
            if holder.is_some() && before != node {
                service.raise(&ClusterEvent::ResourceChange {
                    address,
                    is_available,
                });
            }
        }
    }

    fn tell_owner(&self, service: &WitnessService, share: ShareId) {
        // Gone meanwhile: no client is told where it is.
        if let Some(share) = self
            .store
            .with_state(|state| state.share(share).map(|share| share.name.clone()))
        {
            service.raise(&ClusterEvent::ShareOwner { share });
        }
    }

    /// Raises the owners that have changed since they were last told.
    fn compare_owners(&mut self, service: &WitnessService, present: BTreeMap<ShareId, NodeId>) {
        let before = std::mem::replace(&mut self.owners, present);
        for (share, owner) in &self.owners {
            if before.get(share).is_some_and(|was| was != owner) {
                self.tell_owner(service, *share);
            }
        }
    }

    /// Raises what has changed since it was last told.
    fn compare(&mut self, service: &WitnessService, present: &BTreeMap<NodeId, WitnessedNode>) {
        for (node, now) in present {
            let was = self.told.get(node);
            let was_live = was.is_some_and(|was| was.state != NodeState::Down);
            let is_same_incarnation = was.is_some_and(|was| was.incarnation == now.incarnation);
            let is_live = now.state != NodeState::Down;
            if was_live && !(is_live && is_same_incarnation) {
                service.raise(&ClusterEvent::NodeDown { node_id: node.0 });
            }
            if is_live {
                // Also when nothing is known to have happened: its addresses may have changed.
                service.raise(&ClusterEvent::NodeUp { node_id: node.0 });
                service.raise(&ClusterEvent::NodeDraining {
                    node_id: node.0,
                    on: now.state == NodeState::Draining,
                });
            }
        }
        for (node, was) in &self.told {
            if was.state != NodeState::Down && !present.contains_key(node) {
                service.raise(&ClusterEvent::NodeDown { node_id: node.0 });
            }
        }
        self.told.clone_from(present);
    }
}

fn floating(state: &State) -> BTreeMap<IpAddr, NodeId> {
    let held = |record: &PublicAddress| {
        let holder = record.holder.filter(|holder| holder.is_there)?;
        Some((record.address, holder.node))
    };
    state.public_addresses().filter_map(held).collect()
}

fn witnessed(state: &State) -> (BTreeMap<NodeId, WitnessedNode>, BTreeMap<ShareId, NodeId>) {
    let nodes = state
        .nodes()
        .map(|node| {
            (
                node.id,
                WitnessedNode {
                    incarnation: node.incarnation,
                    state: node.state,
                },
            )
        })
        .collect();
    (
        nodes,
        state
            .shares()
            .filter_map(|share| Some((share.id, share.owner?)))
            .collect(),
    )
}
