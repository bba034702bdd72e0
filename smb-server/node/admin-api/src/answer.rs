//! What many routes have in common.

use std::collections::BTreeSet;

use hyper::{HeaderMap, StatusCode, header::HeaderName};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// Header of an answer that comes from records which may be old: why they may be.
pub const STALE: HeaderName = HeaderName::from_static("holdfast-stale");

/// Header of an answer that was gathered from the nodes, once for each node that it lacks: its id.
pub const MISSING_NODE: HeaderName = HeaderName::from_static("holdfast-missing-node");

/// What is known about the completeness of one answer, or of several.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Gaps {
    /// Why the records may be old.
    pub stale: Option<String>,
    /// The nodes whose part is missing.
    pub missing_nodes: BTreeSet<u64>,
}

impl Gaps {
    /// Adds what the headers of an answer say.
    pub fn add(&mut self, headers: &HeaderMap) {
        let texts = |name| (headers.get_all(name).iter()).filter_map(|it| it.to_str().ok());
        self.stale = (texts(STALE).next().map(str::to_owned)).or(self.stale.take());
        (self.missing_nodes).extend(texts(MISSING_NODE).filter_map(|id| id.parse::<u64>().ok()));
    }

    /// A sentence for each gap.
    #[must_use]
    pub fn lines(&self) -> Vec<String> {
        let stale = (self.stale.iter()).map(|because| format!("This data may be stale: {because}"));
        let missing = (self.missing_nodes.iter())
            .map(|node| format!("Node {node} is down or did not answer, so its data is missing."));
        stale.chain(missing).collect()
    }
}

/// An error answer.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
pub struct Problem {
    /// What was wrong and what to do.
    pub error: String,
    /// There is no majority to decide, and nothing was done.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub no_majority: bool,
    /// The status line has it.
    #[serde(skip)]
    pub status: StatusCode,
}

/// The answer when there is nothing more to say.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
pub struct Done {
    /// Always true: failures are errors.
    pub done: bool,
}

/// Something by its name.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
pub struct Named {
    /// The name.
    pub name: String,
}
