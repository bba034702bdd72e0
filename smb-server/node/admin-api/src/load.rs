//! What a node has done during the last day.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// The curves of one node.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct LoadView {
    /// The node; 0: the sum of all nodes that answer.
    pub node: u64,
    /// Length of an interval, s.
    pub interval_s: u64,
    /// One for each interval since the node was started, the last day at most.
    pub samples: Vec<LoadSample>,
    /// The live nodes that did not answer, and are missing from the sum.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub missing_nodes: Vec<u64>,
}

/// One interval. Lengths of time are exact to a quarter.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct LoadSample {
    /// Its end, seconds since 1970.
    pub at_unix_s: u64,
    /// Requests answered.
    pub operations: u64,
    /// Bytes read by clients.
    pub read_bytes: u64,
    /// Bytes written by clients.
    pub written_bytes: u64,
    /// Half of the requests took no longer, µs.
    pub p50_us: u64,
    /// Of a hundred requests 99 took no longer, µs.
    pub p99_us: u64,
    /// Commands of this node that were committed.
    pub commits: u64,
    /// Half of them took no longer, µs.
    pub commit_p50_us: u64,
    /// Of a hundred 99 took no longer, µs.
    pub commit_p99_us: u64,
}

/// Chooses the curves.
#[derive(Debug, Default, Serialize, Deserialize, JsonSchema)]
pub struct OfLoad {
    /// Those of the whole cluster: sums, and the longest of the nodes' times.
    #[serde(default)]
    pub cluster: bool,
    /// Only the samples of this many last seconds.
    #[serde(default)]
    pub last_s: Option<u64>,
}
