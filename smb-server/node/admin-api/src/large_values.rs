//! The check of streams, attributes and descriptors that are kept beside their files.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// Begins a check of all shares on a share's file system.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct CheckRequest {
    /// The share.
    pub name: String,
    /// Mend what can be, and free the values of deleted files.
    #[serde(default)]
    pub repair: bool,
}

/// A check; its findings are 0 until it is done.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct CheckView {
    /// It has ended.
    pub done: bool,
    /// It repairs.
    pub repair: bool,
    /// Files and directories so far.
    pub files: u64,
    /// Those with large streams or attributes.
    pub owners: u64,
    /// Copies that use the values of their original.
    pub copies: u64,
    /// Files that had lost the pointer to their values.
    pub found_again: u64,
    /// Values without a file, for the first time.
    pub orphans: u64,
    /// Values of deleted files.
    pub deleted: u64,
    /// Files with lost values or a damaged descriptor.
    pub damaged: u64,
    /// The first hundred of these.
    pub damaged_paths: Vec<String>,
}
