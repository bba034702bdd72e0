//! Which changes of the membership are refused, and what the operator is told to do instead.
//!
//! The only place that decides. It is pure: a [`Roster`] holds what the records, the replication
//! and the members themselves say at one moment. What two changes could race for is looked at again
//! when it is applied: names and addresses by [`taken`] in the log, the majority by the leader.
//! Why: docs/design/membership.md, Changes of the membership.

use std::collections::BTreeMap;
use std::net::SocketAddr;

use persistence_model::{Node, NodeAddresses, NodeId};
use raftstore::Reach;
use serde::{Deserialize, Serialize};

use crate::peer::rpc::silence;

/// What a node is known by. No two nodes share any of it.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Seat {
    /// Its name; empty when it has said none.
    pub(crate) name: String,
    /// Where other nodes reach it.
    pub(crate) raft: String,
    /// Where it serves, if it has said so.
    pub(crate) serves: Option<NodeAddresses>,
}

impl Seat {
    pub(crate) fn of(node: &Node) -> Self {
        Self {
            name: node.name.clone(),
            raft: node.addresses.raft.to_string(),
            serves: Some(node.addresses.clone()),
        }
    }

    /// Its addresses with the settings that hold them. Those that are chosen when the node starts
    /// are left out.
    fn addresses(&self) -> Vec<(&'static str, SocketAddr)> {
        let raft = self
            .raft
            .parse()
            .ok()
            .map(|address| ("listen.raft", address));
        let served = self.serves.iter().flat_map(|serves| {
            let smb = serves.smb.iter().map(|address| ("listen.smb", *address));
            smb.chain([
                ("listen.witness", serves.witness),
                ("listen.mapper", serves.mapper),
                ("listen.admin", serves.admin),
            ])
        });
        let known =
            |(_, address): &(_, SocketAddr)| address.port() != 0 && !address.ip().is_unspecified();
        raft.into_iter().chain(served).filter(known).collect()
    }

    /// What this seat wants and the other one has.
    fn clash(&self, other: &Self) -> Option<String> {
        if !self.name.is_empty() && self.name.eq_ignore_ascii_case(&other.name) {
            return Some(format!("the name {}", self.name));
        }
        let theirs = other.addresses();
        for (setting, address) in self.addresses() {
            let same = |(their_setting, their): &(&str, SocketAddr)| {
                // Clients and witnesses know a node by its address, whatever the port.
                let is_smb = setting == "listen.smb" && *their_setting == setting;
                address.ip().to_canonical() == their.ip().to_canonical()
                    && (is_smb || address.port() == their.port())
            };
            if theirs.iter().any(same) {
                return Some(format!("the address {address} ({setting})"));
            }
        }
        // A host name cannot be compared with anything else.
        (!self.raft.is_empty()
            && self.raft.parse::<SocketAddr>().is_err()
            && self.raft == other.raft)
            .then(|| format!("the address {} (listen.raft)", self.raft))
    }
}

/// The first node that has something of what this seat wants, and what that is.
pub(crate) fn taken(
    wanted: &Seat,
    seats: impl IntoIterator<Item = (NodeId, Seat)>,
) -> Option<(NodeId, String)> {
    seats
        .into_iter()
        .find_map(|(node, seat)| Some((node, wanted.clash(&seat)?)))
}

/// What the records say of a node.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Liveness {
    /// It serves, or was not declared dead yet.
    Live,
    /// It was declared dead.
    Down,
    /// It has joined and never served.
    Expected,
}

/// One node of a roster.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Entry {
    pub(crate) seat: Seat,
    pub(crate) liveness: Liveness,
    /// Whether it votes; `None` when the replication does not know it.
    pub(crate) votes: Option<bool>,
    /// What it answers now.
    pub(crate) reach: Reach,
    /// Whether it says that it holds the key of the cluster's authority.
    pub(crate) holds_key: bool,
}

/// The known state of all nodes at one moment.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Roster {
    /// The node that is asked.
    pub(crate) own: NodeId,
    pub(crate) nodes: BTreeMap<NodeId, Entry>,
}

/// A change of the membership that was asked for.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum MembershipChange<'a> {
    /// A new node wants this seat, if need be that of a lost one.
    Join {
        seat: &'a Seat,
        instead_of: Option<NodeId>,
    },
    /// A node goes for good. `force`: also with the only key of the authority.
    Remove { node: NodeId, force: bool },
    /// As `Remove`, of one that is lost.
    Replace { node: NodeId, force: bool },
    /// A node votes from now on.
    Promote { node: NodeId },
    /// A node leads.
    Lead { node: NodeId },
    /// A node is reached here from now on.
    Address { node: NodeId, address: &'a str },
}

impl Roster {
    /// Allows a change, or says what is wrong with it and what to do.
    pub(crate) fn judge(&self, request: MembershipChange<'_>) -> Result<(), String> {
        match request {
            MembershipChange::Join { seat, instead_of } => self.join(seat, instead_of),
            MembershipChange::Remove { node, force } => self.remove(node, force),
            MembershipChange::Replace { node, force } => {
                if self
                    .nodes
                    .get(&node)
                    .is_some_and(|entry| entry.liveness == Liveness::Live)
                {
                    return Err(format!(
                        "node {node} is alive; only a lost node can be replaced: stop it, or use \
                         `holdfast node remove {node}`"
                    ));
                }
                self.remove(node, force)
            }
            MembershipChange::Promote { node } => self
                .member(node)
                .and_then(|entry| self.answers(node, entry)),
            MembershipChange::Lead { node } => {
                let entry = self.member(node)?;
                if entry.votes != Some(true) {
                    return Err(format!(
                        "node {node} is not a voter, so it cannot be the leader: run `holdfast \
                         node promote {node}` first"
                    ));
                }
                self.answers(node, entry)
            }
            MembershipChange::Address { node, address } => {
                self.member(node)?;
                let wanted = Seat {
                    raft: address.to_owned(),
                    ..Seat::default()
                };
                match taken(
                    &wanted,
                    self.seats(Some(node))
                        .filter(|(other, _)| self.nodes[other].reach.answers()),
                ) {
                    Some((other, what)) => Err(format!(
                        "{what} belongs to node {other}, which answers there: specify the address \
                         of node {node}"
                    )),
                    None => Ok(()),
                }
            }
        }
    }

    fn seats(&self, but: Option<NodeId>) -> impl Iterator<Item = (NodeId, Seat)> {
        self.nodes
            .iter()
            .filter(move |(node, _)| Some(**node) != but)
            .map(|(node, entry)| (*node, entry.seat.clone()))
    }

    fn member(&self, node: NodeId) -> Result<&Entry, String> {
        self.nodes
            .get(&node)
            .filter(|entry| entry.votes.is_some())
            .ok_or_else(|| no_such(node))
    }

    fn answers(&self, node: NodeId, entry: &Entry) -> Result<(), String> {
        let because = match &entry.reach {
            Reach::Answers { in_doubt: false } => return Ok(()),
            Reach::Answers { in_doubt: true } => {
                return Err(format!(
                    "node {node} lost power and has not caught up yet: try again when `holdfast \
                     status` on that node shows that it has caught up"
                ));
            }
            reach => silence(reach),
        };
        let at = &entry.seat.raft;
        Err(format!(
            "node {node} is unreachable at {at}: {because}; start it, or set its address with `holdfast node address {node}`"
        ))
    }

    /// The node that has joined with all of this and has never run: the same machine, whose command
    /// did not come to its end.
    pub(crate) fn former_attempt(&self, seat: &Seat) -> Option<NodeId> {
        let is_it = |entry: &Entry| {
            entry.liveness == Liveness::Expected && !entry.reach.answers() && entry.seat == *seat
        };
        let (node, _) = self.nodes.iter().find(|(_, entry)| is_it(entry))?;
        (!seat.name.is_empty()).then_some(*node)
    }

    fn join(&self, seat: &Seat, instead_of: Option<NodeId>) -> Result<(), String> {
        if let Some(lost) = instead_of {
            self.judge(MembershipChange::Replace {
                node: lost,
                force: false,
            })?;
        }
        let Some((node, what)) = taken(seat, self.seats(instead_of)) else {
            return Ok(());
        };
        Err(match self.nodes[&node].liveness {
            Liveness::Live => format!(
                "{what} belongs to node {node}, which is alive: choose another one in the \
                 configuration of this node"
            ),
            Liveness::Down => format!(
                "{what} belongs to node {node}, which is down. If this machine was node {node} and \
                 has lost its disk, replace it with `holdfast join --replace {node}` or with a \
                 token from `holdfast node replace {node}`; if node {node} is permanently lost, \
                 run `holdfast node remove {node}` on another node; otherwise change this node's \
                 configuration"
            ),
            Liveness::Expected => format!(
                "{what} belongs to node {node}, which has joined and never started: start it, or \
                 run `holdfast node remove {node}` on a member and join again"
            ),
        })
    }

    fn remove(&self, node: NodeId, force: bool) -> Result<(), String> {
        let Some(entry) = self.nodes.get(&node) else {
            return Err(no_such(node));
        };
        if entry.votes == Some(true) {
            let left: Vec<(&NodeId, &Entry)> = self
                .nodes
                .iter()
                .filter(|(id, entry)| **id != node && entry.votes == Some(true))
                .collect();
            if left.is_empty() {
                return Err(format!(
                    "node {node} is the only voter: add another voter first"
                ));
            }
            let silent: Vec<String> = left
                .iter()
                .filter(|(_, entry)| !entry.reach.answers())
                .map(|(id, entry)| format!("node {id}: {}", silence(&entry.reach)))
                .collect();
            let answering = left.len() - silent.len();
            if answering * 2 <= left.len() {
                return Err(format!(
                    "without node {node} the cluster would lose its quorum: {answering} of the {} \
                     remaining voters answer ({}); start or remove the others first",
                    left.len(),
                    silent.join("; ")
                ));
            }
        }
        if node == self.own {
            return Err(format!(
                "node {node} cannot remove itself: run the command on another node"
            ));
        }
        if force
            || self
                .nodes
                .iter()
                .any(|(id, entry)| *id != node && entry.holds_key)
        {
            return Ok(());
        }
        let effect = "without it no node can join and no certificate can be renewed";
        if entry.holds_key {
            return Err(format!(
                "no other reachable node holds the CA key, and {effect}: copy it first, with \
                 `holdfast authority export --to FILE` on node {node} and `holdfast authority \
                 import --from FILE` on another one; --force removes it anyway"
            ));
        }
        if entry.reach.answers() {
            return Ok(());
        }
        Err(format!(
            "no reachable node holds the CA key, and node {node} may have the only copy; {effect}: \
             start the nodes that are down, or run `holdfast authority import --from FILE` on \
             another node with a copy of it; --force removes it anyway"
        ))
    }
}

fn no_such(node: NodeId) -> String {
    format!("there is no node {node}; `holdfast node list` shows the nodes")
}

#[cfg(test)]
mod tests {
    use super::*;

    const ANSWERS: Reach = Reach::Answers { in_doubt: false };

    /// Node n of the tests has the name `fs-n` and the address 192.0.2.n.
    fn seat(n: u8) -> Seat {
        let at = |port| SocketAddr::from(([192, 0, 2, n], port));
        let serves = NodeAddresses {
            smb: vec![at(445)],
            witness: at(13501),
            mapper: at(135),
            admin: at(8450),
            raft: at(7450),
        };
        Seat {
            name: format!("fs-{n}"),
            raft: at(7450).to_string(),
            serves: Some(serves),
        }
    }

    fn entry(n: u8) -> Entry {
        Entry {
            seat: seat(n),
            liveness: Liveness::Live,
            votes: Some(true),
            reach: ANSWERS,
            holds_key: n == 1,
        }
    }

    /// Of `size` voters, all alive but these; node 1 holds the key and is not the one that is
    /// asked.
    fn roster(size: u8, dead: &[u8]) -> Roster {
        let mut nodes: BTreeMap<NodeId, Entry> = (1..=size)
            .map(|n| (NodeId(u64::from(n)), entry(n)))
            .collect();
        for n in dead {
            let entry = nodes.get_mut(&NodeId(u64::from(*n))).unwrap();
            (entry.liveness, entry.reach, entry.holds_key) =
                (Liveness::Down, Reach::Refused, false);
        }
        Roster {
            own: NodeId(2),
            nodes,
        }
    }

    fn changed(mut roster: Roster, node: u64, change: impl FnOnce(&mut Entry)) -> Roster {
        change(roster.nodes.get_mut(&NodeId(node)).unwrap());
        roster
    }

    #[test]
    fn what_is_refused_and_what_helps() {
        let (three, third_dead) = (roster(3, &[]), roster(3, &[3]));
        let remove = |node| MembershipChange::Remove {
            node: NodeId(node),
            force: false,
        };
        let replace = |node| MembershipChange::Replace {
            node: NodeId(node),
            force: false,
        };
        let join = |seat| MembershipChange::Join {
            seat,
            instead_of: None,
        };
        let (again, new) = (seat(3), seat(4));
        let renamed = Seat {
            name: "FS-1".into(),
            ..seat(4)
        };
        let other_port = {
            let mut seat = seat(4);
            seat.serves.as_mut().unwrap().smb = vec!["192.0.2.1:4450".parse().unwrap()];
            seat
        };
        let other_name = Seat {
            name: "new".into(),
            ..seat(3)
        };
        let crossed = Seat {
            raft: "192.0.2.1:8450".into(),
            ..Seat::default()
        };
        let learner = changed(roster(4, &[]), 4, |entry| entry.votes = Some(false));
        let dead_learner = changed(learner.clone(), 4, |entry| entry.reach = Reach::Silent);
        let expected = changed(third_dead.clone(), 3, |entry| {
            entry.liveness = Liveness::Expected
        });
        let in_doubt = changed(three.clone(), 3, |entry| {
            entry.reach = Reach::Answers { in_doubt: true }
        });
        let no_key = changed(three.clone(), 1, |entry| entry.holds_key = false);
        let table: &[(&Roster, MembershipChange<'_>, &[&str])] = &[
            // A wiped machine comes back as a new node.
            (
                &third_dead,
                join(&again),
                &[
                    "the name fs-3",
                    "node 3",
                    "join --replace 3",
                    "node replace 3",
                    "node remove 3",
                ],
            ),
            (
                &third_dead,
                join(&other_name),
                &["192.0.2.3:7450 (listen.raft)", "node replace 3"],
            ),
            (
                &three,
                join(&again),
                &["node 3, which is alive", "choose another one"],
            ),
            (&expected, join(&again), &["never started", "node remove 3"]),
            (&three, join(&renamed), &["the name FS-1", "node 1"]),
            (
                &three,
                join(&other_port),
                &["192.0.2.1:4450 (listen.smb)", "node 1"],
            ),
            (
                &three,
                join(&crossed),
                &["192.0.2.1:8450 (listen.raft)", "node 1"],
            ),
            (
                &three,
                MembershipChange::Join {
                    seat: &again,
                    instead_of: Some(NodeId(3)),
                },
                &["node 3 is alive"],
            ),
            (
                &third_dead,
                MembershipChange::Join {
                    seat: &again,
                    instead_of: Some(NodeId(9)),
                },
                &["there is no node 9"],
            ),
            // Removals, and the nodes that remain.
            (&three, remove(9), &["there is no node 9"]),
            (&three, remove(2), &["cannot remove itself"]),
            (&three, replace(3), &["alive", "node remove 3"]),
            (&roster(1, &[]), remove(1), &["only voter"]),
            (
                &third_dead,
                remove(1),
                &[
                    "lose its quorum",
                    "1 of the 2",
                    "node 3: its process is not running",
                ],
            ),
            (
                &roster(5, &[4, 5]),
                remove(3),
                &["lose its quorum", "2 of the 4"],
            ),
            (
                &three,
                remove(1),
                &["authority", "export --to FILE` on node 1", "--force"],
            ),
            (
                &roster(3, &[1]),
                replace(1),
                &["authority", "node 1 may have the only copy", "--force"],
            ),
            // Changes of voters and of the leader.
            (
                &three,
                MembershipChange::Promote { node: NodeId(9) },
                &["there is no node 9"],
            ),
            (
                &dead_learner,
                MembershipChange::Promote { node: NodeId(4) },
                &["192.0.2.4:7450", "no answer", "start it"],
            ),
            (
                &learner,
                MembershipChange::Lead { node: NodeId(4) },
                &["is not a voter", "node promote 4"],
            ),
            (
                &third_dead,
                MembershipChange::Lead { node: NodeId(3) },
                &["its process is not running"],
            ),
            (
                &in_doubt,
                MembershipChange::Lead { node: NodeId(3) },
                &["has not caught up"],
            ),
            // Where it is reached.
            (
                &three,
                MembershipChange::Address {
                    node: NodeId(9),
                    address: "192.0.2.9:7450",
                },
                &["there is no node 9"],
            ),
            (
                &three,
                MembershipChange::Address {
                    node: NodeId(3),
                    address: "192.0.2.1:7450",
                },
                &["belongs to node 1"],
            ),
            (
                &three,
                MembershipChange::Address {
                    node: NodeId(3),
                    address: "192.0.2.1:8450",
                },
                &["belongs to node 1"],
            ),
        ];
        for (roster, request, words) in table {
            let because = roster.judge(*request).expect_err(&format!("{request:?}"));
            for word in *words {
                assert!(
                    because.contains(word),
                    "{request:?}: {because:?} says nothing of {word:?}"
                );
            }
        }
        let allowed: &[(&Roster, MembershipChange<'_>)] = &[
            (&three, join(&new)),
            (&third_dead, join(&new)),
            (
                &third_dead,
                MembershipChange::Join {
                    seat: &again,
                    instead_of: Some(NodeId(3)),
                },
            ),
            (&three, remove(3)),
            (&third_dead, remove(3)),
            (&third_dead, replace(3)),
            (&roster(5, &[4, 5]), remove(4)),
            (
                &three,
                MembershipChange::Remove {
                    node: NodeId(1),
                    force: true,
                },
            ),
            (
                &roster(3, &[1]),
                MembershipChange::Replace {
                    node: NodeId(1),
                    force: true,
                },
            ),
            // It says that it has no key: nothing is lost with it.
            (&no_key, remove(3)),
            (&dead_learner, remove(4)),
            (&learner, MembershipChange::Promote { node: NodeId(4) }),
            (&three, MembershipChange::Lead { node: NodeId(3) }),
            (
                &three,
                MembershipChange::Address {
                    node: NodeId(3),
                    address: "192.0.2.33:7450",
                },
            ),
            // No node answers there any more: the leader looks who does.
            (
                &third_dead,
                MembershipChange::Address {
                    node: NodeId(1),
                    address: "192.0.2.3:7450",
                },
            ),
        ];
        for (roster, request) in allowed {
            assert_eq!(roster.judge(*request), Ok(()), "{request:?}");
        }
    }

    #[test]
    fn addresses_that_are_chosen_later_clash_with_nothing() {
        let any: SocketAddr = "127.0.0.1:0".parse().unwrap();
        let serves = NodeAddresses {
            smb: vec![any],
            witness: any,
            mapper: any,
            admin: any,
            raft: any,
        };
        let (one, two) = (
            Seat {
                raft: any.to_string(),
                serves: Some(serves),
                ..Seat::default()
            },
            seat(1),
        );
        assert_eq!(
            (one.clash(&one), one.clash(&two), two.clash(&one)),
            (None, None, None)
        );
        let by_name = |name: &str| Seat {
            raft: name.to_owned(),
            ..Seat::default()
        };
        assert!(
            by_name("fs3:7450").clash(&by_name("fs3:7450")).is_some()
                && by_name("fs3:7450").clash(&by_name("fs4:7450")).is_none()
        );
    }
}
