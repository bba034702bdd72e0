//! The cluster as one node sees it.

use std::net::SocketAddr;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::{
    addresses::PublicAddressView,
    health::{Finding, ShareSpace},
    shares::TroubleView,
};

/// GET /api/v1/status without a token: no shares, users, clients or addresses.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct BriefStatus {
    /// The answering node.
    pub node: u64,
    /// It may answer clients.
    pub serving: bool,
    /// The Raft leader; none when no majority has confirmed it just now.
    pub leader: Option<u64>,
    /// How many nodes there are.
    pub nodes: usize,
    /// How many of them are up and not draining; without a majority, how many answer.
    pub nodes_up: usize,
    /// Why nothing can be changed at the moment, if that is so.
    pub problem: Option<String>,
}

/// GET /api/v1/status, for viewers.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct Status {
    /// The answering node.
    pub node: u64,
    /// The cluster's name.
    pub net_name: String,
    /// The cluster's id: a name can be given to several clusters.
    #[serde(default)]
    pub cluster: String,
    /// It may answer clients.
    pub serving: bool,
    /// The shares that it must serve before another node is stopped, and does not serve yet.
    #[serde(default)]
    pub awaited_shares: Vec<String>,
    /// Its incarnation.
    pub incarnation: Option<u64>,
    /// The Raft leader; none when no majority has confirmed it just now.
    pub leader: Option<u64>,
    /// A majority has answered just now. Otherwise everything that comes from the records is the
    /// last that this node has heard.
    pub majority: bool,
    /// Why nothing can be changed at the moment and what to do, if that is so.
    pub problem: Option<String>,
    /// Raft term.
    pub term: u64,
    /// Its role: Leader, Follower, …
    pub role: String,
    /// Last log index that this node has applied.
    pub applied: u64,
    /// Log time, ms with a leader.
    pub log_time_ms: u64,
    /// All nodes.
    pub nodes: Vec<NodeView>,
    /// Session records of the cluster.
    pub sessions: usize,
    /// Open records of the cluster.
    pub opens: usize,
    /// Those without a client at the moment.
    pub disconnected_opens: usize,
    /// SMB connections of this node.
    pub connections: usize,
    /// Witness registrations at this node.
    pub registrations: usize,
    /// The format level that the cluster has agreed on.
    #[serde(default)]
    pub level: u16,
    /// The newest level that this node's program knows.
    #[serde(default)]
    pub newest_level: u16,
    /// The version of this node's program.
    #[serde(default)]
    pub program: String,
    /// Days until this node's certificate is over; negative afterwards.
    #[serde(default)]
    pub certificate_days: Option<i64>,
    /// Free bytes on the disk of the data directory.
    #[serde(default)]
    pub disk_free_bytes: Option<u64>,
    /// Shares in trouble, by node.
    #[serde(default)]
    pub troubles: Vec<TroubleView>,
    /// The findings as lines of text. Only `holdfast top` of 0.5.0 reads them, during an upgrade.
    #[serde(default)]
    #[schemars(skip)]
    pub attention: Vec<String>,
    /// The cluster's health, the worst first.
    pub findings: Vec<Finding>,
    /// Counts all crashes and lost handles so far. An acknowledgement can name it.
    #[serde(default)]
    pub incidents: u64,
    /// Whether a failure would be survived now.
    pub readiness: crate::readiness::Readiness,
    /// The number of shares.
    #[serde(default)]
    pub shares: usize,
    /// The 20 fullest ones, the fullest first.
    #[serde(default)]
    pub fullest_shares: Vec<ShareSpace>,
    /// The floating IPs.
    #[serde(default)]
    pub addresses: Vec<PublicAddressView>,
}

/// Whether a node is in service.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
pub enum NodeState {
    /// It takes clients.
    Up,
    /// Its clients move to other nodes.
    Draining,
    /// It has stopped, or was declared dead.
    Down,
    /// There is no quorum, or a later version has another state.
    #[default]
    #[serde(other)]
    Unknown,
}

impl NodeState {
    /// As it is written.
    #[must_use]
    pub const fn word(self) -> &'static str {
        match self {
            Self::Up => "up",
            Self::Draining => "draining",
            Self::Down => "down",
            Self::Unknown => "unknown",
        }
    }
}

/// One node.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct NodeView {
    /// Id.
    pub id: u64,
    /// Name.
    pub name: String,
    /// up, draining or down; unknown while no majority answers.
    pub state: NodeState,
    /// Whether the answering node reaches it now: answers, or why not.
    pub reach: String,
    /// Its incarnation.
    pub incarnation: u64,
    /// SMB addresses; a node that only votes has none.
    pub smb: Vec<SocketAddr>,
    /// The admin API.
    pub admin: SocketAddr,
    /// The endpoint mapper, through which clients find the witness.
    pub mapper: SocketAddr,
    /// Opens attached to it.
    pub opens: usize,
    /// It votes.
    pub voter: bool,
    /// Where other nodes reach it.
    #[serde(default)]
    pub raft: String,
    /// The newest format level that it was heard to know.
    #[serde(default)]
    pub newest_level: Option<u16>,
    /// It is silent and not fenced, so its handles or files are blocked: the reason.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub fence_failure: Option<String>,
}
