//! Every order in which three nodes can start, ask each other and decide. The steps are a model of
//! `compare_before_serving`; the decisions are the real ones.

use std::collections::HashSet;

use persistence_model::NodeId;

use super::decision::{Comparison, Decision, Facts, Peer, Phase};

const NODES: usize = 3;
/// The inode number of the marker in the share's own directory.
const REAL: u64 = 10;

/// What stays the same while the nodes run.
struct Setup {
    /// Which nodes have a copy of the directory, and the inode number of the copy's marker.
    has_copy: [bool; NODES],
    copy_inode: u64,
    recorded_inode: Option<u64>,
    /// Nodes die and start again, and answers and comparisons come too late.
    has_faults: bool,
}

#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
enum Answer {
    Dead,
    Silent,
    Said(Phase, Comparison),
}

#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug, Default)]
struct Node {
    /// None: it is down.
    phase: Option<Phase>,
    answers: [Option<Answer>; NODES],
}

type Cluster = [Node; NODES];

impl Node {
    fn in_phase(phase: Phase) -> Self {
        Self {
            phase: Some(phase),
            ..Self::default()
        }
    }

    fn serves(self) -> bool {
        self.phase.is_some_and(Phase::is_serving)
    }
}

impl Setup {
    const fn inode(&self, node: usize) -> u64 {
        if self.has_copy[node] {
            self.copy_inode
        } else {
            REAL
        }
    }

    fn possible_answers(&self, cluster: &Cluster, own: usize, other: usize) -> Vec<Answer> {
        let mut answers = vec![match cluster[other].phase {
            None => Answer::Dead,
            Some(Phase::Waiting) => Answer::Said(Phase::Waiting, Comparison::Unknown),
            Some(phase) if self.has_copy[own] == self.has_copy[other] => {
                Answer::Said(phase, Comparison::Same)
            }
            Some(phase) => Answer::Said(phase, Comparison::Different),
        }];
        if self.has_faults {
            let late = |phase| Answer::Said(phase, Comparison::Unknown);
            answers.push(Answer::Silent);
            answers.extend(cluster[other].phase.map(late));
        }
        answers
    }

    /// None: the node waits for more answers.
    fn decide(&self, own: usize, answers: [Option<Answer>; NODES]) -> Option<Decision> {
        let peer = |other: usize| match answers[other]? {
            Answer::Said(phase, comparison) => Some(Peer {
                node: NodeId(other as u64),
                phase,
                marker_inode: Some(self.inode(other)),
                comparison,
            }),
            Answer::Dead | Answer::Silent => None,
        };
        let facts = Facts {
            node: NodeId(own as u64),
            marker_inode: self.inode(own),
            recorded_inode: self.recorded_inode,
            recorded_refusal: None,
            peers: (0..NODES).filter_map(peer).collect(),
            has_silent_peer: answers.contains(&Some(Answer::Silent)),
            has_dead_peer: answers.contains(&Some(Answer::Dead)),
        };
        let has_all = answers.iter().flatten().count() == NODES - 1;
        (has_all || facts.peers.iter().any(Peer::confirms)).then(|| facts.before_serving())
    }

    /// What one node can be after its next step.
    fn steps(&self, cluster: &Cluster, own: usize) -> Vec<Node> {
        let node = cluster[own];
        let mut next = Vec::from_iter(self.has_faults.then(Node::default));
        match (node.phase, self.decide(own, node.answers)) {
            (None, _) => next.push(Node::in_phase(Phase::Waiting)),
            (Some(Phase::Waiting), _) => next.push(Node::in_phase(Phase::Checking)),
            (Some(Phase::Unconfirmed | Phase::Confirmed), _) => {}
            (Some(Phase::Checking), Some(decision)) => next.push(Node::in_phase(match decision {
                Decision::Serve(phase) => phase,
                Decision::Contend(rival) if rival > NodeId(own as u64) => Phase::Checking,
                Decision::Contend(_) | Decision::Refuse(_) => Phase::Waiting,
            })),
            (Some(Phase::Checking), None) => {
                let is_open = |other: &usize| *other != own && node.answers[*other].is_none();
                for other in (0..NODES).filter(is_open) {
                    for answer in self.possible_answers(cluster, own, other) {
                        let mut asked = node;
                        asked.answers[other] = Some(answer);
                        next.push(asked);
                    }
                }
            }
        }
        next
    }

    /// Which nodes serve together, in any state that the cluster can reach.
    fn serving(&self) -> HashSet<[bool; NODES]> {
        let mut open = vec![Cluster::default()];
        let mut seen: HashSet<Cluster> = open.iter().copied().collect();
        while let Some(cluster) = open.pop() {
            for own in 0..NODES {
                for node in self.steps(&cluster, own) {
                    let mut next = cluster;
                    next[own] = node;
                    open.extend(seen.insert(next).then_some(next));
                }
            }
        }
        let serving = |cluster: Cluster| cluster.map(Node::serves);
        seen.into_iter().map(serving).collect()
    }
}

#[test]
fn no_fault_lets_a_node_serve_a_copy() {
    for has_copy in [[true, false, false], [true, false, true]] {
        let setup = Setup {
            has_copy,
            copy_inode: REAL + 1,
            recorded_inode: Some(REAL),
            has_faults: true,
        };
        let serving = setup.serving();
        let copy_serves = |nodes: &&[bool; NODES]| (0..NODES).any(|n| nodes[n] && has_copy[n]);
        assert_eq!(serving.iter().find(copy_serves), None, "{has_copy:?}");
        assert!(serving.contains(&has_copy.map(|is_copy| !is_copy)));
    }
}

#[test]
fn nodes_that_start_together_serve_one_directory_even_if_inode_numbers_tell_nothing() {
    for (copy_inode, recorded_inode) in [(REAL, Some(REAL)), (REAL + 1, None)] {
        for has_copy in [[true, false, false], [false, true, false]] {
            let setup = Setup {
                has_copy,
                copy_inode,
                recorded_inode,
                has_faults: false,
            };
            let serving = setup.serving();
            let is_split = |nodes: &&[bool; NODES]| {
                let is_served = |copy| (0..NODES).any(|n| nodes[n] && has_copy[n] == copy);
                is_served(true) && is_served(false)
            };
            assert_eq!(serving.iter().find(is_split), None, "{has_copy:?}");
            assert!(serving.contains(&has_copy.map(|is_copy| !is_copy)));
        }
    }
}
