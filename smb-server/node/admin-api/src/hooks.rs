//! Programs of the operator that a node runs, and how they ended.

use std::path::PathBuf;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// Last run of a hook.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize, JsonSchema)]
pub struct HookView {
    /// File name.
    pub name: String,
    /// The event.
    pub event: String,
    /// `ok`, or the error.
    pub result: String,
    /// End of the run, in s since 1970.
    pub at: u64,
    /// Duration in ms.
    pub took_ms: u64,
    /// Number of runs.
    pub runs: u64,
    /// Number of failed runs.
    pub failures: u64,
    /// End of its output.
    pub output: String,
}

/// All hooks of a node.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct HooksView {
    /// Directory of the programs.
    pub directory: PathBuf,
    /// The hooks that have run since the start of the node, by name.
    pub hooks: Vec<HookView>,
}
