//! Converting the Apple metadata that Samba has stored into streams.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// The most skipped files that a view lists.
pub const SKIPPED_FILES_MAX: usize = 10_000;

/// A share, or a part of it.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[non_exhaustive]
pub struct AppleDoubleRequest {
    /// The share.
    pub name: String,
    /// A file or directory in the share, with either separator; empty for the whole share.
    #[serde(default)]
    pub path: String,
    /// Report what would be converted, and change nothing.
    #[serde(default)]
    pub dry_run: bool,
}

/// The progress or result of a conversion.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[non_exhaustive]
pub struct AppleDoubleView {
    /// It has finished.
    pub done: bool,
    /// It changes nothing.
    pub dry_run: bool,
    /// Files and directories that were examined.
    pub files: u64,
    /// Files and directories whose metadata was converted; in a dry run, can be converted.
    pub converted: u64,
    /// Files and directories whose metadata stays in Samba's format.
    pub skipped: u64,
    /// The first 10,000 of these, when the conversion has finished.
    pub skipped_files: Vec<SkippedFile>,
}

/// A file whose metadata was not converted.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[non_exhaustive]
pub struct SkippedFile {
    /// Its path in the share.
    pub path: String,
    /// `in-use`, `conflict`, `unknown-data`, `untrusted`, `private`, `invalid`, `orphan` or `error`.
    pub reason: String,
    /// The cause and the remedy.
    pub message: String,
}
