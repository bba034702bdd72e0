//! What became of the clients of nodes that have ended.
//!
//! Times are in ms from the moment at which the cluster declared the node's end, which every node
//! sees within a few milliseconds: their clocks need not agree.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// What every list of failovers must add.
pub const PLAIN_HANDLES: &str = "Handles that are neither durable nor persistent are always lost with their node, and may not be counted.";

/// The end of one incarnation of a node.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct FailoverView {
    /// The node.
    pub node: u64,
    /// The node's name.
    pub name: String,
    /// Its incarnation.
    pub incarnation: u64,
    /// When its end was declared: UTC, RFC 3339.
    pub ended: String,
    /// `process_gone`, `silent`, `stopped` when it had said so itself, `cluster_down`, or
    /// `not_fenced` while the failover waits for the fence; `ended` is then the present time.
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
    /// The log time at which its end was declared, ms. Left out before 0.5.0, like the files.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub log_time_ms: Option<u64>,
    /// Lost handles were counted. They are not while a node runs a version before 0.5.0.
    pub is_complete: bool,
    /// Handles that their clients have reclaimed.
    pub kept: usize,
    /// Handles that were lost.
    pub lost: usize,
    /// Handles that are still waiting.
    pub waiting: usize,
    /// Up to 200 of these handles, the lost ones first.
    pub files: Vec<FailoverFile>,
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
    /// From the node's last sign until the client had its last handle back.
    pub pause_ms: i64,
}

/// What became of a handle; the worst sorts first.
#[derive(
    Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, JsonSchema,
)]
#[serde(rename_all = "lowercase")]
pub enum HandleOutcome {
    /// Its client can no longer reclaim it.
    Lost,
    /// Its client has not reclaimed it yet.
    Waiting,
    /// Its client has reclaimed it.
    Kept,
}

impl HandleOutcome {
    /// As it is written.
    #[must_use]
    pub const fn word(self) -> &'static str {
        match self {
            Self::Lost => "lost",
            Self::Waiting => "waiting",
            Self::Kept => "kept",
        }
    }
}

/// A file that was open at the node.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct FailoverFile {
    /// The handle, as `holdfast handles` names it.
    pub handle: String,
    /// The client's address.
    pub client: String,
    /// The user.
    pub user: String,
    /// The share.
    pub share: String,
    /// The path in the share.
    pub path: String,
    /// What became of the handle.
    pub outcome: HandleOutcome,
    /// Why it was lost, what it waits for, or where it was reclaimed.
    pub reason: String,
}

impl FailoverView {
    /// The node and the cause, for people.
    #[must_use]
    pub fn title(&self) -> String {
        let cause = match self.cause.as_str() {
            "process_gone" => "its process exited",
            "silent" => "it stopped responding",
            "cluster_down" => "the whole cluster was down",
            "not_fenced" => "it does not respond, and cannot be fenced",
            _ => "it was stopped",
        };
        match self.name.as_str() {
            "" => format!("Node {}: {cause}", self.node),
            name => format!("Node {name}: {cause}"),
        }
    }

    /// What became of the handles, for people.
    #[must_use]
    pub fn outcome(&self) -> String {
        let Self {
            kept,
            lost,
            waiting,
            ..
        } = self;
        match self.is_complete {
            true => format!("Handles: {kept} kept, {lost} lost, {waiting} waiting"),
            false => "Handles: unknown, because nodes of an earlier version took part".to_owned(),
        }
    }

    /// The time from which a timeline counts: the last sign of the node.
    #[must_use]
    pub fn begin_ms(&self) -> i64 {
        self.last_seen_ms.unwrap_or_default().min(0)
    }

    /// The steps of the timeline that are known, with their times.
    #[must_use]
    pub fn steps(&self) -> Vec<(String, i64)> {
        let notices = format!("{} witness registrations notified", self.notices);
        let steps = [
            ("Last contact", self.last_seen_ms),
            ("Failure detected", self.detected_ms),
            (
                "Declared dead: handles can be reclaimed",
                (self.cause != "not_fenced").then_some(0),
            ),
            (&notices, self.noticed_ms.filter(|_| self.notices > 0)),
        ];
        steps
            .into_iter()
            .filter_map(|(step, at)| Some((step.to_owned(), at?)))
            .collect()
    }
}

/// Which incidents are acknowledged.
#[derive(Debug, Clone, Copy, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct Acknowledgement {
    /// The field `incidents` of a status. If others have been recorded since, the request fails.
    pub incidents: Option<u64>,
}

/// The incidents that were acknowledged.
#[derive(Debug, Clone, Copy, Serialize, Deserialize, JsonSchema)]
pub struct Acknowledged {
    /// Crashes of nodes.
    pub crashes: u64,
    /// Lost persistent handles.
    pub lost_handles: u64,
}
