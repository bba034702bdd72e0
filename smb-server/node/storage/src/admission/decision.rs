//! Whether a node may serve its directory, given what the other nodes have answered. Pure.

use std::cmp::Reverse;

use persistence_model::{NodeId, VolumeRefusal};
use serde::{Deserialize, Serialize};

/// How far a node is with its directory.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug, Default, Serialize, Deserialize)]
pub enum Phase {
    /// It does not serve, and will ask the others before it does.
    #[default]
    Waiting,
    /// It is asking the others, and may begin to serve at any moment.
    Checking,
    /// It serves, although a node has not answered in time.
    Unconfirmed,
    /// It serves.
    Confirmed,
}

impl Phase {
    pub(super) const fn is_serving(self) -> bool {
        matches!(self, Self::Unconfirmed | Self::Confirmed)
    }
}

/// The result of comparing the directories of two nodes.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub(super) enum Comparison {
    /// A write of one node was seen by the other, and none was missed.
    Same,
    /// A write was missed.
    Different,
    /// The file system has failed, or has not answered in time; or the other node is waiting.
    Unknown,
    /// Neither node can write.
    ReadOnly,
}

/// Another file server that has answered.
#[derive(Clone, Copy, Debug)]
pub(super) struct Peer {
    pub(super) node: NodeId,
    pub(super) phase: Phase,
    /// None: it has not found the share's marker.
    pub(super) marker_inode: Option<u64>,
    pub(super) comparison: Comparison,
}

impl Peer {
    /// Its answer makes those of all other nodes unnecessary.
    pub(super) fn confirms(&self) -> bool {
        self.phase == Phase::Confirmed && self.comparison == Comparison::Same
    }
}

/// Everything that a decision depends on.
#[derive(Clone, Debug)]
pub(super) struct Facts {
    pub(super) node: NodeId,
    pub(super) marker_inode: u64,
    /// Of the directory that the cluster last served.
    pub(super) recorded_inode: Option<u64>,
    /// This node's last refusal, in any incarnation.
    pub(super) recorded_refusal: Option<VolumeRefusal>,
    pub(super) peers: Vec<Peer>,
    /// A live file server has not answered, or runs a version without this check.
    pub(super) has_silent_peer: bool,
    /// A file server is down.
    pub(super) has_dead_peer: bool,
}

/// What a node does.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) enum Decision {
    /// In the phase `Confirmed` or `Unconfirmed`.
    Serve(Phase),
    Refuse(VolumeRefusal),
    /// This other node is checking, too, and may have another directory: only one can be first.
    Contend(NodeId),
}

impl Facts {
    /// The marker is the file that the cluster last served, as far as that is known.
    pub(super) fn is_known_directory(&self) -> bool {
        self.recorded_inode
            .is_none_or(|inode| inode == self.marker_inode)
    }

    /// Decides for a node that does not serve yet.
    pub(super) fn before_serving(&self) -> Decision {
        if self.peers.iter().any(Peer::confirms) {
            return Decision::Serve(Phase::Confirmed);
        }
        if let Some(peer) = self.serving(Comparison::Different).next() {
            return Decision::Refuse(self.other_directory(peer));
        }
        if self.serving(Comparison::Same).next().is_some() {
            return Decision::Serve(Phase::Unconfirmed);
        }
        if self.serving(Comparison::ReadOnly).next().is_some() {
            return Decision::Serve(Phase::Confirmed);
        }
        if let Some(refusal @ VolumeRefusal::OtherDirectory { marker_inode, .. }) =
            &self.recorded_refusal
            && *marker_inode == self.marker_inode
        {
            return Decision::Refuse(refusal.clone());
        }
        // A comparison may wait for a dead machine. Until it ends, equal inode numbers suffice.
        let may_differ = |peer: &&Peer| match peer.comparison {
            Comparison::Same | Comparison::ReadOnly => false,
            Comparison::Different => true,
            Comparison::Unknown => peer.marker_inode != Some(self.marker_inode),
        };
        if let Some(peer) = self.serving(Comparison::Unknown).find(may_differ) {
            return Decision::Refuse(VolumeRefusal::NotCompared(peer.node));
        }
        if !self.is_known_directory() && !self.is_replaced_everywhere() {
            return Decision::Refuse(VolumeRefusal::UnknownDirectory);
        }
        let is_checking = |peer: &&Peer| peer.phase == Phase::Checking;
        let rivals = self.peers.iter().filter(is_checking).filter(may_differ);
        match rivals.map(|peer| peer.node).min() {
            Some(rival) => Decision::Contend(rival),
            None => Decision::Serve(self.phase_without_conflict()),
        }
    }

    /// Decides for a node that serves in the phase `own`. Of two groups of nodes with different
    /// directories, the one with the recorded directory continues; otherwise the one with more
    /// confirmed nodes, more nodes, or the lowest node id.
    pub(super) fn while_serving(&self, own: Phase) -> Decision {
        let Some(other) = self.serving(Comparison::Different).next() else {
            if own == Phase::Confirmed || self.peers.iter().any(Peer::confirms) {
                return Decision::Serve(Phase::Confirmed);
            }
            return Decision::Serve(self.phase_without_conflict());
        };
        let own = Peer {
            node: self.node,
            phase: own,
            marker_inode: Some(self.marker_inode),
            comparison: Comparison::Same,
        };
        let rank = |group: Vec<&Peer>| {
            let is_confirmed = |peer: &&&Peer| peer.phase == Phase::Confirmed;
            let is_recorded = |peer: &&Peer| peer.marker_inode == self.recorded_inode;
            (
                group.iter().any(is_recorded),
                group.iter().filter(is_confirmed).count(),
                group.len(),
                Reverse(group.iter().map(|peer| peer.node).min()),
            )
        };
        let ours = rank(self.serving(Comparison::Same).chain([&own]).collect());
        if ours > rank(self.serving(Comparison::Different).collect()) {
            Decision::Contend(other.node)
        } else {
            Decision::Refuse(self.other_directory(other))
        }
    }

    fn serving(&self, comparison: Comparison) -> impl Iterator<Item = &Peer> {
        let peers = self.peers.iter();
        peers.filter(move |peer| peer.phase.is_serving() && peer.comparison == comparison)
    }

    fn other_directory(&self, peer: &Peer) -> VolumeRefusal {
        VolumeRefusal::OtherDirectory {
            node: peer.node,
            marker_inode: self.marker_inode,
        }
    }

    /// No file server has the recorded directory any more: the files were restored or moved.
    fn is_replaced_everywhere(&self) -> bool {
        let has_another =
            |peer: &Peer| peer.marker_inode.is_some() && peer.marker_inode != self.recorded_inode;
        !self.has_silent_peer && !self.has_dead_peer && self.peers.iter().all(has_another)
    }

    fn phase_without_conflict(&self) -> Phase {
        let is_open =
            |peer: &Peer| peer.phase != Phase::Waiting && peer.comparison == Comparison::Unknown;
        if self.has_silent_peer || self.peers.iter().any(is_open) {
            Phase::Unconfirmed
        } else {
            Phase::Confirmed
        }
    }
}

#[cfg(test)]
mod tests {
    use super::{Comparison::*, Decision::*, Phase::*, *};

    const REAL: u64 = 10;
    const COPY: u64 = 20;

    /// Node 2 with this marker, and peers as (node, phase, marker, comparison).
    fn facts(marker_inode: u64, peers: &[(u64, Phase, u64, Comparison)]) -> Facts {
        let peer = |&(node, phase, inode, comparison)| Peer {
            node: NodeId(node),
            phase,
            marker_inode: Some(inode),
            comparison,
        };
        Facts {
            node: NodeId(2),
            marker_inode,
            recorded_inode: Some(REAL),
            recorded_refusal: None,
            peers: peers.iter().map(peer).collect(),
            has_silent_peer: false,
            has_dead_peer: false,
        }
    }

    fn apart(node: u64, marker_inode: u64) -> VolumeRefusal {
        let node = NodeId(node);
        VolumeRefusal::OtherDirectory { node, marker_inode }
    }

    #[test]
    fn a_serving_node_decides_whatever_the_inode_numbers_are() {
        let seen = facts(COPY, &[(1, Confirmed, REAL, Same)]);
        assert_eq!(seen.before_serving(), Serve(Confirmed));
        let clone = facts(REAL, &[(1, Confirmed, REAL, Different)]);
        assert_eq!(clone.before_serving(), Refuse(apart(1, REAL)));
    }

    #[test]
    fn a_lone_survivor_serves_the_recorded_directory_only() {
        let mut lone = facts(REAL, &[]);
        lone.has_dead_peer = true;
        assert_eq!(lone.before_serving(), Serve(Confirmed));
        lone.has_silent_peer = true;
        assert_eq!(lone.before_serving(), Serve(Unconfirmed));
        lone.recorded_refusal = Some(apart(1, COPY));
        assert_eq!(lone.before_serving(), Serve(Unconfirmed), "mounted since");
        lone.recorded_refusal = Some(apart(1, REAL));
        assert_eq!(lone.before_serving(), Refuse(apart(1, REAL)));
        lone.marker_inode = COPY;
        let unknown = Refuse(VolumeRefusal::UnknownDirectory);
        assert_eq!(lone.before_serving(), unknown);
    }

    #[test]
    fn slow_storage_delays_a_copy_and_no_other_node() {
        let slow = [(1, Confirmed, REAL, Unknown)];
        assert_eq!(facts(REAL, &slow).before_serving(), Serve(Unconfirmed));
        let refusal = Refuse(VolumeRefusal::NotCompared(NodeId(1)));
        assert_eq!(facts(COPY, &slow).before_serving(), refusal);
        let later = facts(REAL, &[(3, Confirmed, REAL, Different)]);
        assert_eq!(later.while_serving(Unconfirmed), Refuse(apart(3, REAL)));
    }

    #[test]
    fn files_that_were_restored_for_all_nodes_are_served() {
        let all = facts(COPY, &[(1, Waiting, COPY, Unknown)]);
        assert_eq!(all.before_serving(), Serve(Confirmed));
        let one = facts(COPY, &[(1, Waiting, REAL, Unknown)]);
        let unknown = Refuse(VolumeRefusal::UnknownDirectory);
        assert_eq!(one.before_serving(), unknown);
    }

    #[test]
    fn nodes_that_start_together_serve_one_directory() {
        let same = facts(REAL, &[(1, Checking, REAL, Same)]);
        assert_eq!(same.before_serving(), Serve(Confirmed));
        let other = facts(REAL, &[(3, Checking, REAL, Different)]);
        assert_eq!(other.before_serving(), Contend(NodeId(3)));
    }

    #[test]
    fn of_serving_nodes_with_different_directories_one_group_stops() {
        let decide = |inode, peers: &[_]| facts(inode, peers).while_serving(Confirmed);
        let [first, third] = [1, 3].map(|node| (node, Confirmed, REAL, Different));
        assert_eq!(decide(REAL, &[first]), Refuse(apart(1, REAL)));
        assert_eq!(decide(REAL, &[third]), Contend(NodeId(3)));
        assert_eq!(decide(COPY, &[third]), Refuse(apart(3, COPY)));
        let majority = [first, (3, Confirmed, REAL, Same)];
        assert_eq!(decide(REAL, &majority), Contend(NodeId(1)));
    }
}
