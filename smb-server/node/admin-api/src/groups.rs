//! Local groups.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// One group.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct GroupView {
    /// Name.
    pub name: String,
    /// SID.
    pub sid: String,
    /// For people.
    pub comment: String,
    /// The group on disk.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub gid: Option<u32>,
    /// Every cluster has it.
    pub built_in: bool,
    /// Users and groups in it, by name where they have one.
    pub members: Vec<String>,
}

/// A group that is made or changed.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct GroupRequest {
    /// Name.
    pub name: String,
    /// For people; left out: empty, or as it is.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub comment: Option<String>,
    /// The group on disk; left out: none, or as it is.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub gid: Option<u32>,
    /// Changed: it has no group on disk any more.
    #[serde(default)]
    pub no_gid: bool,
    /// For a new group: the SID that it had before, so that it keeps its files.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub sid: Option<String>,
}

/// Membership.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct MemberRequest {
    /// The group's name.
    pub group: String,
    /// A user's or group's name, or a SID.
    pub member: String,
    /// In, or out.
    pub on: bool,
}
