//! Whether the cluster would survive the failure of a node now.

use std::{collections::BTreeSet, net::IpAddr};

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// The checks, as `readiness-ignore` names them.
pub const CHECKS: &[&str] = &["quorum", "fence", "shares", "clients", "pause"];

/// The result of all checks; the worst sorts first.
#[derive(
    Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, JsonSchema,
)]
#[serde(rename_all = "snake_case")]
pub enum ReadinessState {
    /// A check has failed.
    NotReady,
    /// A check has no result.
    Unknown,
    /// All checks that are not ignored have passed.
    Ready,
}

/// The cluster's failover readiness.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Readiness {
    /// The worst result.
    pub state: ReadinessState,
    /// The answer in one line.
    pub summary: String,
    /// An estimate of the clients' pause after a power loss, without the run time of a fence program.
    pub pause_s: u64,
    /// The checks that have not passed and are not ignored, the worst first.
    pub gaps: Vec<ReadinessGap>,
}

/// A check that has not passed.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct ReadinessGap {
    /// One of [`CHECKS`].
    pub check: String,
    /// Whether it has failed, or has no result.
    pub state: ReadinessState,
    /// What is missing.
    pub message: String,
    /// What to do.
    pub hint: String,
}

/// What only a node knows about its readiness.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct NodeReadiness {
    /// Its last test of the fence. None: that test has not finished.
    pub fence: Option<FenceTest>,
    /// The addresses of each client that has persistent handles there, and uses no floating IP.
    pub fixed_clients: BTreeSet<BTreeSet<IpAddr>>,
    /// The addresses of the clients that are registered with its witness.
    pub witness_clients: BTreeSet<IpAddr>,
}

/// The result of testing the fence without fencing.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct FenceTest {
    /// A continuously available share on shared storage that no fence protects.
    pub unprotected_share: Option<String>,
    /// Why a level of the fence would fail.
    pub failure: Option<String>,
    /// A fence program that cannot be tested.
    pub untested_program: Option<String>,
    /// The known time from the end of a node lease until the storage is usable.
    pub delay_s: u64,
    /// The run time of a fence program comes on top.
    pub runs_program: bool,
    /// Why this node could not serve a file from a failover journal.
    pub journal_failure: Option<String>,
}
