//! Rewriting a file on CephFS with another layout.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// A file of a share.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct RestripeRequest {
    /// The share.
    pub name: String,
    /// The file's path in the share, with either separator.
    pub path: String,
}

/// The progress or result of a rewrite.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct RestripeView {
    /// It has ended.
    pub done: bool,
    /// The file was replaced; false if it had the layout already.
    pub rewritten: bool,
    /// The size of the file.
    pub size_bytes: u64,
    /// Bytes so far, holes included.
    pub copied_bytes: u64,
    /// The striping that the file had.
    pub old_layout: String,
    /// The striping that it gets.
    pub new_layout: String,
}
