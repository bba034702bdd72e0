//! What the nodes have agreed on about themselves, beside the records: the format level, the
//! trusted authorities, the removed nodes.
//!
//! A node's program knows levels up to its newest. The leader raises the cluster's level when every
//! member has been heard to know the higher one; until then nothing is written that an older
//! program would not understand.
//!
//! ```text
//! entry:   tag 4 | version u8 | bincode of Change
//! record:  key F2 | version u8 | bincode of ClusterConfig
//! ```

use std::collections::{BTreeMap, BTreeSet};

use persistence_model::{NodeId, upgrade};
use raftstore::pki::fingerprint_of_pem;
use serde::{Deserialize, Serialize};

use crate::cluster::member_rules::Seat;
use crate::peer::codec;

/// Key of the cluster configuration; the model's keys begin with lower bytes.
pub(crate) const CLUSTER_CONFIG_KEY: &[u8] = &[0xF2];
const VERSION: u8 = 1;
/// More authorities than any replacement needs.
const AUTHORITIES_MAX: usize = 4;
/// Longest certificate of an authority, as text.
const AUTHORITY_BYTES_MAX: usize = 8 << 10;
/// More nodes than any cluster has.
const SEATS_MAX: usize = 64;
/// Longest name or address of a seat, and most addresses.
const SEAT_TEXT_MAX: usize = 255;
const SEAT_ADDRESSES_MAX: usize = 64;
/// More nodes than any cluster ever removes.
const REMOVED_MAX: usize = 10_000;

/// The agreement.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct ClusterConfig {
    /// Programs that know this level understand everything that is written.
    pub(crate) level: u16,
    /// Certificates of the authorities that every node trusts; empty: those in the nodes' own
    /// files.
    pub(crate) authorities: Vec<String>,
    /// The fingerprint of the one that issues certificates now.
    pub(crate) active: Option<[u8; 32]>,
    /// Nodes that were removed: their certificates are good, they are not.
    pub(crate) removed: BTreeSet<u64>,
    /// No id below was ever free: it was given, or passed over.
    pub(crate) next_node: u64,
    /// Names and addresses of the nodes that have joined: from here until a node has a record of
    /// its own.
    pub(crate) seats: BTreeMap<u64, Seat>,
}

impl Default for ClusterConfig {
    fn default() -> Self {
        Self {
            level: upgrade::FIRST,
            authorities: Vec::new(),
            active: None,
            removed: BTreeSet::new(),
            next_node: 1,
            seats: BTreeMap::new(),
        }
    }
}

/// A change of the agreement. New ones are added at the end: the position is part of the format.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum ConfigChange {
    /// Every member knows this level.
    Level(u16),
    /// Trust these authorities too.
    Trust { pems: Vec<String> },
    /// From now on this one issues certificates.
    Activate { fingerprint: [u8; 32] },
    /// Trust this one no longer.
    Forget { fingerprint: [u8; 32] },
    /// This id is given to a node that joins, and so are these names and addresses. Passed over
    /// when another node has one of them.
    Give { node: NodeId, seat: Seat },
    /// This node does not belong to the cluster any more, whatever it shows.
    Remove { node: NodeId },
}

impl ClusterConfig {
    /// Makes a change, or says why it makes no sense.
    pub(crate) fn apply(&mut self, change: &ConfigChange) -> Result<(), &'static str> {
        match change {
            ConfigChange::Level(level) if *level <= self.level => {
                return Err("the level is not higher");
            }
            ConfigChange::Level(level) => self.level = *level,
            ConfigChange::Trust { pems } => self.trust(pems)?,
            ConfigChange::Activate { fingerprint } => {
                self.find(fingerprint)
                    .ok_or("that authority is not trusted")?;
                self.active = Some(*fingerprint);
            }
            ConfigChange::Forget { fingerprint } => {
                let place = self
                    .find(fingerprint)
                    .ok_or("that authority is not trusted")?;
                if self.active == Some(*fingerprint) {
                    return Err("that authority issues certificates");
                }
                self.authorities.remove(place);
            }
            ConfigChange::Give { node, seat } => {
                if node.0 < self.next_node {
                    return Err("that id was given before");
                }
                let smb = seat.serves.as_ref().map_or(0, |serves| serves.smb.len());
                if seat.name.len().max(seat.raft.len()) > SEAT_TEXT_MAX || smb > SEAT_ADDRESSES_MAX
                {
                    return Err("the name or the addresses are too long");
                }
                if self.seats.len() >= SEATS_MAX {
                    return Err("the cluster has as many nodes as it can have");
                }
                self.seats.insert(node.0, seat.clone());
                self.next_node = node.0.saturating_add(1);
            }
            ConfigChange::Remove { node } => {
                if self.removed.len() >= REMOVED_MAX {
                    return Err("too many nodes were removed");
                }
                self.removed.insert(node.0);
                self.seats.remove(&node.0);
                self.next_node = self.next_node.max(node.0.saturating_add(1));
            }
        }
        assert!(
            self.active
                .is_none_or(|active| self.find(&active).is_some()),
            "the issuing authority is trusted"
        );
        Ok(())
    }

    fn trust(&mut self, pems: &[String]) -> Result<(), &'static str> {
        let mut all = self.authorities.clone();
        for pem in pems {
            if pem.len() > AUTHORITY_BYTES_MAX {
                return Err("that is no certificate");
            }
            let fingerprint = fingerprint_of_pem(pem).map_err(|_| "that is no certificate")?;
            if !all
                .iter()
                .any(|known| fingerprint_of_pem(known) == Ok(fingerprint))
            {
                all.push(pem.clone());
            }
        }
        if all.len() > AUTHORITIES_MAX {
            return Err("too many authorities are trusted; retire one first");
        }
        // The first list begins with the authority that issues certificates already.
        if self.active.is_none() {
            self.active = pems.first().and_then(|pem| fingerprint_of_pem(pem).ok());
        }
        self.authorities = all;
        Ok(())
    }

    fn find(&self, fingerprint: &[u8; 32]) -> Option<usize> {
        self.authorities
            .iter()
            .position(|pem| fingerprint_of_pem(pem).as_ref() == Ok(fingerprint))
    }

    pub(crate) fn encode(&self) -> Vec<u8> {
        [&[VERSION][..], &codec::encode(self)].concat()
    }

    /// Reads the record. A level above `newest` was agreed on by newer programs.
    pub(crate) fn decode(bytes: &[u8], newest: u16) -> Result<Self, String> {
        let cluster_config = match bytes.split_first() {
            Some((&VERSION, rest)) => codec::decode_record::<Self>(rest)
                .ok_or("the cluster configuration record is invalid")?,
            Some((version, _)) => {
                return Err(format!(
                    "the cluster configuration record has format version {version}: use a newer \
                     version"
                ));
            }
            None => return Err("the cluster configuration record is empty".to_owned()),
        };
        if cluster_config.level > newest {
            let level = cluster_config.level;
            return Err(format!(
                "the cluster has agreed on format level {level}, this version supports up to {newest}: use a newer version"
            ));
        }
        Ok(cluster_config)
    }
}

impl ConfigChange {
    pub(crate) fn encode(&self) -> Vec<u8> {
        [&[VERSION][..], &codec::encode(self)].concat()
    }

    /// Reads a change; the version of one that is not understood otherwise.
    pub(crate) fn decode(bytes: &[u8]) -> Result<Self, Option<u8>> {
        match bytes.split_first() {
            Some((&VERSION, rest)) => codec::decode_record(rest).ok_or(None),
            Some((version, _)) => Err(Some(*version)),
            None => Err(None),
        }
    }
}

#[cfg(test)]
mod tests {
    use raftstore::pki::ClusterCa;

    use super::*;

    /// Version 1. These bytes are in logs and databases: a change here is a new version.
    #[test]
    fn the_bytes_of_version_one_stay() {
        let changes = [
            (ConfigChange::Level(2), "010002"),
            (
                ConfigChange::Trust {
                    pems: vec!["a".to_owned()],
                },
                "0101010161",
            ),
            (
                ConfigChange::Activate {
                    fingerprint: [7; 32],
                },
                "01020707070707070707070707070707070707070707070707070707070707070707",
            ),
            (
                ConfigChange::Forget {
                    fingerprint: [8; 32],
                },
                "01030808080808080808080808080808080808080808080808080808080808080808",
            ),
            (
                ConfigChange::Give {
                    node: NodeId(4),
                    seat: Seat {
                        name: "d".into(),
                        raft: "e:5".into(),
                        serves: None,
                    },
                },
                "010404016403653a3500",
            ),
            (ConfigChange::Remove { node: NodeId(3) }, "010503"),
        ];
        for (change, bytes) in changes {
            assert_eq!(hex::encode(change.encode()), bytes);
            assert_eq!(ConfigChange::decode(&change.encode()), Ok(change));
        }
        let cluster_config = ClusterConfig {
            level: 2,
            authorities: vec!["x".to_owned()],
            active: None,
            removed: BTreeSet::from([3]),
            next_node: 5,
            seats: BTreeMap::new(),
        };
        assert_eq!(hex::encode(cluster_config.encode()), "01020101780001030500");
        assert_eq!(
            ClusterConfig::decode(&cluster_config.encode(), 2),
            Ok(cluster_config)
        );
        assert_eq!(ConfigChange::decode(&[9, 0, 2]), Err(Some(9)));
        assert_eq!(ConfigChange::decode(&[]), Err(None));
    }

    #[test]
    fn a_newer_agreement_is_refused_by_name() {
        let cluster_config = ClusterConfig {
            level: 5,
            ..ClusterConfig::default()
        };
        let because = ClusterConfig::decode(&cluster_config.encode(), 2).unwrap_err();
        assert!(
            because.contains("level 5") && because.contains("newer version"),
            "{because}"
        );
    }

    #[test]
    fn levels_only_rise_and_ids_are_given_once() {
        let mut cluster_config = ClusterConfig::default();
        assert_eq!(cluster_config.apply(&ConfigChange::Level(2)), Ok(()));
        assert!(
            cluster_config.apply(&ConfigChange::Level(2)).is_err()
                && cluster_config.apply(&ConfigChange::Level(1)).is_err()
        );
        let give = |node| ConfigChange::Give {
            node: NodeId(node),
            seat: Seat::default(),
        };
        assert_eq!(cluster_config.apply(&give(4)), Ok(()));
        assert!(cluster_config.apply(&give(4)).is_err() && cluster_config.apply(&give(2)).is_err());
        assert_eq!(
            cluster_config.apply(&ConfigChange::Remove { node: NodeId(9) }),
            Ok(())
        );
        assert_eq!(
            (
                cluster_config.next_node,
                cluster_config.removed.contains(&9)
            ),
            (10, true)
        );
        assert_eq!(
            cluster_config.apply(&ConfigChange::Remove { node: NodeId(4) }),
            Ok(())
        );
        assert!(
            cluster_config.seats.is_empty(),
            "its name and addresses are free"
        );
    }

    #[test]
    fn an_authority_gives_way_to_the_next() {
        let old = ClusterCa::create().unwrap();
        let new = old.successor().unwrap();
        let print = |ca: &ClusterCa| ca.fingerprint().unwrap();
        let mut cluster_config = ClusterConfig::default();
        assert!(
            cluster_config
                .apply(&ConfigChange::Trust {
                    pems: vec!["nonsense".to_owned()]
                })
                .is_err()
        );
        let both = vec![old.certificate_pem.clone(), new.certificate_pem.clone()];
        assert_eq!(
            cluster_config.apply(&ConfigChange::Trust { pems: both.clone() }),
            Ok(())
        );
        assert_eq!(
            cluster_config.apply(&ConfigChange::Trust { pems: both }),
            Ok(()),
            "it can be said again"
        );
        assert_eq!(
            (cluster_config.authorities.len(), cluster_config.active),
            (2, Some(print(&old)))
        );
        assert!(
            cluster_config
                .apply(&ConfigChange::Forget {
                    fingerprint: print(&old)
                })
                .is_err(),
            "it issues certificates"
        );
        assert_eq!(
            cluster_config.apply(&ConfigChange::Activate {
                fingerprint: print(&new)
            }),
            Ok(())
        );
        assert_eq!(
            cluster_config.apply(&ConfigChange::Forget {
                fingerprint: print(&old)
            }),
            Ok(())
        );
        assert!(
            cluster_config
                .apply(&ConfigChange::Activate {
                    fingerprint: print(&old)
                })
                .is_err(),
            "nobody trusts it any more"
        );
    }
}
