//! Lines of the audit log.

use std::net::SocketAddr;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::Value;

use crate::witness::Silent;

/// Default number of entries.
pub const LIMIT_DEFAULT: usize = 100;

/// A local command that reports itself to the running node.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
pub struct CommandNote {
    /// Name of the command.
    pub command: String,
    /// Its arguments and its failure, if any.
    pub about: serde_json::Value,
}

/// Origin of a request.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Origin {
    /// Peer address, over the network.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub address: Option<SocketAddr>,
    /// Unix user, over the socket or of a local command.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub uid: Option<u32>,
    /// Unix process, over the socket or of a local command.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub pid: Option<i32>,
}

/// Result of a request.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
pub enum AuditResult {
    /// Carried out.
    Done,
    /// Refused: no valid token, or not the role.
    Forbidden,
    /// Allowed, but not carried out.
    Failed,
}

/// One line.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Entry {
    /// Sequence number, ascending per node.
    pub number: u64,
    /// UTC, RFC 3339.
    pub time: String,
    /// The node that wrote the line.
    pub node: u64,
    /// Name of the token or of the Unix user; `-` if not authenticated.
    pub who: String,
    /// Role of the caller.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub role: Option<String>,
    /// Origin of the request.
    pub from: Origin,
    /// GET, POST, RPC, or COMMAND for a command that works on the node's files.
    pub method: String,
    /// Path of the request, name of the RPC method or of the command.
    pub route: String,
    /// Body of the request, redacted; of RPC what was changed.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub body: Option<Value>,
    /// The sessions or handles that it has closed, in words.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub objects: Vec<String>,
    /// `done`, `forbidden` or `failed`.
    pub result: AuditResult,
    /// HTTP status, error code of Windows, or exit code of a command.
    pub status: u16,
    /// Error text of the answer.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub error: Option<String>,
    /// Refusals before this one without a line, above the limit per minute.
    #[serde(default, skip_serializing_if = "is_zero")]
    pub left_out: u64,
}

#[expect(
    clippy::trivially_copy_pass_by_ref,
    reason = "serde calls it like this"
)]
fn is_zero(number: &u64) -> bool {
    *number == 0
}

/// Entries of one node or of all.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Entries {
    /// The newest, in ascending order.
    pub entries: Vec<Entry>,
    /// Nodes that are down or did not answer; their entries are missing.
    pub unanswered: Vec<Silent>,
}
