//! What became of the clients of nodes that have ended.
//!
//! Times are in ms from the moment at which the cluster declared the node's end, which every node
//! sees within a few milliseconds: their clocks need not agree.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// The end of one incarnation of a node.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct FailoverView {
    /// The node.
    pub node: u64,
    /// Its incarnation.
    pub incarnation: u64,
    /// When its end was declared: UTC, RFC 3339.
    pub ended: String,
    /// `process_gone`, `silent`, `stopped` when it had said so itself, or `cluster_down`.
    pub cause: String,
    /// The last sign of the node.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub last_seen_ms: Option<i64>,
    /// No node has served since then.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub outage_ms: Option<i64>,
    /// Another node was sure that it was dead.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub detected_ms: Option<i64>,
    /// The witness told clients to go elsewhere.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub noticed_ms: Option<i64>,
    /// Witness registrations that were told.
    pub notices: usize,
    /// The clients that have come back for their handles, in that order; no more than 50 of each
    /// node.
    pub clients: Vec<ReturnView>,
    /// The live nodes that did not answer. What only they have seen is missing.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub missing_nodes: Vec<u64>,
}

/// One client that has come back.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct ReturnView {
    /// Its address.
    pub client: String,
    /// Its user.
    pub user: String,
    /// The node that serves it now.
    pub node: u64,
    /// Handles that it has taken back.
    pub handles: usize,
    /// The first of them.
    pub first_ms: i64,
    /// The last of them.
    pub last_ms: i64,
    /// It has written through one of them again.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub write_ms: Option<i64>,
}
