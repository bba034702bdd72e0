//! Nodes: their addresses, draining, leaving, joining.

use std::net::SocketAddr;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::in_use::WaitView;

/// Addresses that a node gains and loses.
#[derive(Debug, Default, Serialize, Deserialize, JsonSchema)]
pub struct AddressesChange {
    /// The node.
    pub id: u64,
    /// SMB addresses that it gains.
    #[serde(default)]
    pub add: Vec<SocketAddr>,
    /// SMB addresses that it loses.
    #[serde(default)]
    pub remove: Vec<SocketAddr>,
}

/// What became of it.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
pub struct Addresses {
    /// The node.
    pub node: u64,
    /// All its SMB addresses, until its process ends.
    pub smb: Vec<SocketAddr>,
}

/// Longest wait for a node's clients to move, s.
pub const DRAIN_SECONDS_MAX: u64 = 180;

/// A node by its id.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
pub struct NodeWord {
    /// The id.
    pub id: u64,
}

/// Start or end of draining.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
pub struct Drain {
    /// The node.
    pub id: u64,
    /// Drain, or serve again.
    pub on: bool,
    /// The longest wait for the node's handles to be elsewhere, s; 0: do not wait.
    #[serde(default)]
    pub wait_s: u64,
}

/// What became of it.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
pub struct Drained {
    /// The node.
    pub node: u64,
    /// It is being drained.
    pub draining: bool,
    /// The present leader.
    pub leader: Option<u64>,
    /// Handles that were at the node and are neither closed nor reclaimed at another one.
    #[serde(default)]
    pub handles: usize,
    /// From the order until there were none, or until the wait was over, ms.
    #[serde(default)]
    pub waited_ms: u64,
    /// Nothing is at the node any more, and it does not lead: stopping it interrupts no client.
    #[serde(default)]
    pub safe_to_stop: bool,
    /// What the cluster would lose if the node stopped now.
    #[serde(default)]
    pub risks: Vec<String>,
}

/// A node to be removed.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
pub struct Remove {
    /// The node.
    pub id: u64,
    /// Also with the only known key of the cluster's authority.
    #[serde(default)]
    pub force: bool,
}

/// A lost node and the token for its successor.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
pub struct Replace {
    /// The lost node.
    pub id: u64,
    /// Also with the only known key of the cluster's authority.
    #[serde(default)]
    pub force: bool,
    /// The token is good for this long, s.
    pub seconds: u64,
}

/// A node and where it is reached.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
pub struct Moved {
    /// The node.
    pub id: u64,
    /// Where other nodes reach it.
    pub raft: std::net::SocketAddr,
}

/// A body for a join token.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
pub struct CreateTokenRequest {
    /// Good for this long, s.
    pub seconds: u64,
}

/// A join token.
#[derive(Serialize, Deserialize, JsonSchema)]
pub struct Token {
    /// Its text.
    pub token: String,
}

/// What a live node tells of itself.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct NodeCondition {
    /// The node.
    pub node: u64,
    /// Why nothing else is known of it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub error: Option<String>,
    /// It may answer clients.
    pub serving: bool,
    /// The leader that it knows.
    pub leader: Option<u64>,
    /// Its Raft term.
    pub term: u64,
    /// The nodes that are live in its records.
    pub live_nodes: Vec<u64>,
    /// The format level in its records.
    pub level: u16,
    /// The version of its program.
    pub program: String,
    /// Last log index that it has applied.
    pub applied: u64,
    /// Free bytes on the disk of its data directory.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub disk_free_bytes: Option<u64>,
    /// Days until its certificate is over; negative afterwards.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub certificate_days: Option<i64>,
    /// Its SMB connections.
    pub connections: usize,
    /// Its witness registrations.
    pub registrations: usize,
    /// What clients move through its shares, those that are idle left out.
    pub shares: Vec<ShareRate>,
    /// Requests of its clients that wait for other clients, the oldest first; no more than 100.
    pub waits: Vec<WaitView>,
    /// Facts about its machine; left out if the node has not answered.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub machine: Option<crate::health::MachineFacts>,
    /// Facts about its failover readiness; left out if the node has not answered.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub readiness: Option<crate::readiness::NodeReadiness>,
}

/// What moves through one share, or through all of a node, each second.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct ShareRate {
    /// The share.
    pub share: String,
    /// Requests.
    pub operations: u64,
    /// Bytes read.
    pub read_bytes: u64,
    /// Bytes written.
    pub written_bytes: u64,
}

/// Nodes answer at different moments: a busy cluster commits fewer entries than this in between.
pub const BEHIND_MAX: u64 = 10_000;
