//! Hooks about nodes and public addresses: which ones the state of the cluster triggers, compared
//! with what was known before. So a monitor that has missed events still triggers what they would
//! have.

use std::{collections::BTreeMap, net::IpAddr};

use persistence_model::{Event, Incarnation, NodeId, NodeState, State};

use super::HookEvent;

/// The nodes as their hooks know them.
pub struct KnownNodes {
    own: NodeId,
    nodes: BTreeMap<NodeId, (Incarnation, NodeState)>,
    addresses: Vec<IpAddr>,
}

impl KnownNodes {
    /// Begins with the present state, which triggers nothing. `own`: this node, whose own death is
    /// no failover.
    #[must_use]
    pub fn new(own: NodeId, state: &State) -> Self {
        let mut known = Self {
            own,
            nodes: BTreeMap::new(),
            addresses: Vec::new(),
        };
        known.compare(state);
        known
    }

    /// Follows one event.
    pub fn follow(&mut self, event: &Event) -> Vec<HookEvent> {
        match *event {
            Event::NodeUp { node, incarnation } => self.learn(node, incarnation, NodeState::Up),
            Event::NodeDown { node, incarnation } => self.learn(node, incarnation, NodeState::Down),
            Event::NodeDraining { node, on } => {
                let state = if on {
                    NodeState::Draining
                } else {
                    NodeState::Up
                };
                match self.nodes.get(&node) {
                    Some(&(incarnation, _)) => self.learn(node, incarnation, state),
                    None => Vec::new(),
                }
            }
            _ => Vec::new(),
        }
    }

    /// Catches up with a state after events were missed.
    pub fn compare(&mut self, state: &State) -> Vec<HookEvent> {
        let nodes = state.nodes();
        let triggered = nodes.flat_map(|node| self.learn(node.id, node.incarnation, node.state));
        let mut triggered: Vec<HookEvent> = triggered.collect();
        triggered.extend(self.compare_addresses(state));
        triggered
    }

    /// Tells whether the cluster has other public addresses, wherever they are.
    pub fn compare_addresses(&mut self, state: &State) -> Option<HookEvent> {
        let records = state.public_addresses().filter(|record| !record.is_removed);
        let all: Vec<IpAddr> = records.map(|record| record.address).collect();
        let before = std::mem::replace(&mut self.addresses, all);
        (before != self.addresses).then(|| HookEvent::Addresses(self.addresses.clone()))
    }

    fn learn(
        &mut self,
        node: NodeId,
        incarnation: Incarnation,
        state: NodeState,
    ) -> Vec<HookEvent> {
        let Some((old_incarnation, before)) = self.nodes.insert(node, (incarnation, state)) else {
            return Vec::new();
        };
        let mut triggered = Vec::new();
        let has_died = before != NodeState::Down
            && (state == NodeState::Down || old_incarnation != incarnation);
        if has_died && node != self.own {
            triggered.push(HookEvent::Failover { node: node.0 });
        }
        let is_draining = state == NodeState::Draining;
        let was_draining = old_incarnation == incarnation && before == NodeState::Draining;
        if state != NodeState::Down && is_draining != was_draining {
            triggered.push(HookEvent::Drain {
                node: node.0,
                on: is_draining,
            });
        }
        triggered
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn missed_events_trigger_what_they_would_have() {
        let (own, other) = (NodeId(1), NodeId(2));
        let up = |node, incarnation| Event::NodeUp {
            node,
            incarnation: Incarnation(incarnation),
        };
        let mut known = KnownNodes::new(own, &State::default());
        assert_eq!(known.follow(&up(own, 1)), []);
        assert_eq!(known.follow(&up(other, 2)), []);
        let drain = |on| HookEvent::Drain { node: 2, on };
        let on = Event::NodeDraining {
            node: other,
            on: true,
        };
        assert_eq!(known.follow(&on), [drain(true)]);
        assert_eq!(known.follow(&on), []);
        // It died and came back, and neither event was seen.
        let failover = HookEvent::Failover { node: 2 };
        assert_eq!(
            known.learn(other, Incarnation(3), NodeState::Up),
            std::slice::from_ref(&failover)
        );
        // Its draining began, then it died.
        assert_eq!(
            known.learn(other, Incarnation(3), NodeState::Draining),
            [drain(true)]
        );
        assert_eq!(
            known.learn(other, Incarnation(3), NodeState::Down),
            [failover]
        );
        // A node's own former incarnation is no failover.
        assert_eq!(known.learn(own, Incarnation(4), NodeState::Up), []);
    }
}
