//! The audit log of file access, and how it is searched.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::witness::Silent;

/// Events that are shown when no number is given.
pub const LIMIT_DEFAULT: usize = 100;
/// Most events of one search.
pub const LIMIT_MAX: usize = 10_000;

/// One line of the log.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct FileAccess {
    /// RFC 3339 in UTC, with milliseconds.
    pub time: String,
    /// The node that served the request.
    pub node: u64,
    /// The user's name; empty for an anonymous client.
    pub user: String,
    /// The user's SID.
    pub sid: String,
    /// The client's address and port.
    pub client: String,
    /// The share.
    pub share: String,
    /// connect, open, reconnect, create, overwrite, read, write, set-attributes, rename, link,
    /// delete, cancel-delete or permissions; `dropped` for a gap in the log.
    pub operation: String,
    /// The path below the share's directory.
    pub path: String,
    /// The new name of a rename or link.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub new_path: Option<String>,
    /// The access mask that an open got, or was refused.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub access: Option<String>,
    /// `ok`, or the NT status of the refusal.
    pub result: String,
    /// The number of events that are missing here.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub dropped: Option<u64>,
}

/// Which events are wanted; all conditions must hold. Names are compared without case.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema, clap::Args)]
#[serde(default, deny_unknown_fields)]
pub struct FileSearch {
    /// Only this user, with or without the domain, or this SID
    #[arg(long, value_name = "NAME")]
    pub user: Option<String>,
    /// Only this client address
    #[arg(long, value_name = "ADDRESS")]
    pub client: Option<String>,
    /// Only this share
    #[arg(long, value_name = "NAME")]
    pub share: Option<String>,
    /// Only paths that contain this text
    #[arg(long, value_name = "TEXT")]
    pub path: Option<String>,
    /// Only this operation, such as read, write, rename, delete or permissions
    #[arg(long, value_name = "WORD")]
    pub operation: Option<String>,
    /// Only refused access
    #[arg(long)]
    pub denied: bool,
    /// From this time in UTC, like 2026-01-31 or 2026-01-31T14:00
    #[arg(long, value_name = "TIME")]
    pub since: Option<String>,
    /// Up to and including this time
    #[arg(long, value_name = "TIME")]
    pub until: Option<String>,
    /// The newest N events, up to 10000; default: 100
    #[arg(long, value_name = "N")]
    pub limit: Option<usize>,
}

/// The result of a search.
#[derive(Debug, Clone, Default, Serialize, Deserialize, JsonSchema)]
pub struct FileAccesses {
    /// The oldest first.
    pub events: Vec<FileAccess>,
    /// Nodes whose events are missing.
    pub unanswered: Vec<Silent>,
}
