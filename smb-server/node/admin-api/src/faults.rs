//! Links between nodes that are cut on purpose.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// Links that are cut; all others are mended.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
pub struct Links {
    /// From which node to which.
    pub cut: Vec<(u64, u64)>,
}
