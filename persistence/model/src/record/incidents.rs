//! Crashes and lost handles that no operator has acknowledged, and the nodes that stay drained.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::{Incarnation, NodeId};

/// What the cluster keeps for its operator.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug, Default, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Incidents {
    /// All incidents so far, including the acknowledged ones.
    pub total: u64,
    /// The crashes of each node.
    pub crashes: BTreeMap<NodeId, Crashes>,
    /// Persistent handles that have expired since the last acknowledgement.
    pub lost_handles: u64,
    /// The first few of their files, each with its share.
    pub lost_files: Vec<String>,
    /// The nodes that start drained.
    pub out_of_service: BTreeMap<NodeId, OutOfService>,
    /// The first few evicted mounts whose blocklist entries had to be restored, by address.
    pub restored_fences: Vec<String>,
}

/// The incarnations of one node that have ended without an orderly stop.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug, Default, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Crashes {
    /// The latest of them.
    pub last: Incarnation,
    /// Their number since the last acknowledgement.
    pub unacknowledged: u64,
    /// When the crashes that count towards a quarantine were reported, in seconds since 1970.
    pub recent_unix_s: Vec<u64>,
}

/// Why a node stays drained across restarts.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Serialize, Deserialize)]
pub enum OutOfService {
    /// An operator has chosen that.
    Maintenance,
    /// The node keeps crashing.
    Quarantine {
        /// The end, in seconds since 1970.
        until_unix_s: u64,
    },
}
