//! What a bug report needs: the trace of a client, and the logs of the nodes.

use std::{
    collections::BTreeMap,
    net::{IpAddr, SocketAddr},
};

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// The longest trace, in seconds.
pub const TRACE_SECONDS_MAX: u64 = 3600;
/// The most addresses in one trace.
pub const TRACE_CLIENTS_MAX: usize = 64;

/// Starts a trace.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
pub struct TraceRequest {
    /// The addresses of the client.
    pub clients: Vec<IpAddr>,
    /// The duration.
    pub seconds: u64,
}

/// What one node has recorded since its last line. The first line of a trace is empty, and tells
/// that the nodes are recording.
#[derive(Debug, Clone, Default, Serialize, Deserialize, JsonSchema)]
pub struct TraceLine {
    /// The node.
    pub node: u64,
    /// Its messages, the oldest first.
    pub messages: Vec<TracedMessage>,
    /// How many messages did not fit into its buffer.
    pub lost: u64,
    /// Why it records nothing now.
    pub error: Option<String>,
}

/// A message without its file data, signatures and tokens.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
pub struct TracedMessage {
    /// Microseconds since 1970, by the node's clock.
    pub unix_us: u64,
    /// The client's address.
    pub client: SocketAddr,
    /// The node's address.
    pub server: SocketAddr,
    /// It is DCE/RPC over TCP, not SMB.
    pub is_rpc: bool,
    /// Its direction.
    pub is_from_client: bool,
    /// The start of the message, in Base64.
    pub bytes: String,
    /// The length of the whole message; 0 at the end of a connection.
    pub length: usize,
}

/// The part of one node in a support bundle.
#[derive(Debug, Clone, Default, Serialize, Deserialize, JsonSchema)]
pub struct NodeFiles {
    /// The node.
    pub node: u64,
    /// The text of each file, by its name.
    pub files: BTreeMap<String, String>,
    /// Why there are no files.
    pub error: Option<String>,
}
