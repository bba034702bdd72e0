//! What happens in the cluster, one line of JSON each.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// Everything that may happen.
pub const KINDS: [&str; 26] = [
    "node_up",
    "node_down",
    "node_draining",
    "node_addresses",
    "files_blocked",
    "files_released",
    "public_address",
    "share_changed",
    "share_moved",
    "share_trouble",
    "user_changed",
    "settings_changed",
    "group_changed",
    "clients_blocked",
    "session_ended",
    "open_taken",
    "open_reclaimed",
    "opens_expired",
    "handle_lost",
    "lease_break",
    "oplock_break",
    "break_failed",
    "writes_lost",
    "delete_due",
    "rename_interrupted",
    FILE_CHANGED,
];

/// There are as many as commands: told only when asked for.
pub const FILE_CHANGED: &str = "file_changed";

/// Kind of the line that says that events are missing before it.
pub const GAP: &str = "gap";

/// Kind of the line that says that nothing has happened.
pub const IDLE_LINE: &str = "idle";

/// One line of the answer.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize, JsonSchema)]
pub struct EventLine {
    /// Ask again from here for what follows, on whichever node.
    pub position: String,
    /// When the answering node saw it: UTC, RFC 3339.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub time: Option<String>,
    /// What happened; also `gap` (events before this place are not known any more: look at the
    /// status) and `idle`.
    pub kind: String,
    /// The node that it is about.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub node: Option<u64>,
    /// That node's incarnation.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub incarnation: Option<u64>,
    /// The handle, as `holdfast handles` names it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub open: Option<String>,
    /// The session.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub session: Option<String>,
    /// The file: volume, inode, generation and stream.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub file: Option<String>,
    /// The share's id.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub share: Option<u64>,
    /// The share's name.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub share_name: Option<String>,
    /// The file's path in the share.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub path: Option<String>,
    /// The user's name.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub user: Option<String>,
    /// The client's address.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub client: Option<String>,
    /// In an idle line: the answering node is part of the cluster at present. If not, another node
    /// knows more.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub serving: Option<bool>,
    /// For people.
    pub text: String,
}

/// Something that has happened, with its time.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct RecentEvent {
    /// When the answering node saw it: UTC, RFC 3339.
    pub time: String,
    /// How many it stands for: repetitions, and those of its kind beyond ten in one second.
    pub count: usize,
    /// The event.
    pub event: EventLine,
}
