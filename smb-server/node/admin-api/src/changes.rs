//! Changes of the configuration that are planned first, and committed together.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::{
    answer::Named,
    groups::{GroupRequest, MemberRequest},
    settings::SettingsChange,
    shares::{AclChange, ShareUpdate, ShareView},
    snapshots::SnapshotSchedule,
    users::{UserChange, UserEnable, UserMapping},
};

/// The route that commits a [`Change`].
pub const COMMIT: &str = crate::routes::PostChanges::PATH;
/// The route that only plans it.
pub const PLAN: &str = crate::routes::PostChangesPlan::PATH;
/// The route that lists all of its steps that would be refused.
pub const REFUSALS: &str = crate::routes::PostChangesRefusals::PATH;

/// One request, as its own route takes it.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
#[serde(tag = "route", content = "body")]
pub enum Step {
    /// Changes settings.
    #[serde(rename = "/api/v1/settings")]
    Settings(Box<SettingsChange>),
    /// Adds a user.
    #[serde(rename = "/api/v1/users")]
    UserAdd(UserChange),
    /// Changes a password.
    #[serde(rename = "/api/v1/users/password")]
    UserPassword(UserChange),
    /// Lets a user log on, or not.
    #[serde(rename = "/api/v1/users/enable")]
    UserEnable(UserEnable),
    /// Sets a user's Unix ids.
    #[serde(rename = "/api/v1/users/map")]
    UserMap(UserMapping),
    /// Removes a user.
    #[serde(rename = "/api/v1/users/remove")]
    UserRemove(Named),
    /// Adds a group.
    #[serde(rename = "/api/v1/groups")]
    GroupAdd(GroupRequest),
    /// Changes a group.
    #[serde(rename = "/api/v1/groups/set")]
    GroupSet(GroupRequest),
    /// Changes a membership.
    #[serde(rename = "/api/v1/groups/member")]
    GroupMember(MemberRequest),
    /// Removes a group.
    #[serde(rename = "/api/v1/groups/remove")]
    GroupRemove(Named),
    /// Adds a share.
    #[serde(rename = "/api/v1/shares")]
    ShareAdd(Box<ShareView>),
    /// Changes a share.
    #[serde(rename = "/api/v1/shares/set")]
    ShareSet(Box<ShareUpdate>),
    /// Changes the permissions of a share.
    #[serde(rename = "/api/v1/shares/acl")]
    ShareAcl(AclChange),
    /// Renames a share.
    #[serde(rename = "/api/v1/shares/rename")]
    ShareRename(ShareRename),
    /// Removes a share.
    #[serde(rename = "/api/v1/shares/remove")]
    ShareRemove(Named),
    /// Sets a snapshot schedule.
    #[serde(rename = "/api/v1/shares/snapshots/schedule")]
    Schedule(SnapshotSchedule),
}

impl Step {
    /// The route and the body of the request that makes this step alone.
    #[must_use]
    pub fn request(&self) -> (String, serde_json::Value) {
        let mut step = serde_json::json!(self);
        (
            step["route"].as_str().unwrap_or_default().to_owned(),
            step["body"].take(),
        )
    }
}

/// Another name for a share.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct ShareRename {
    /// The present name.
    pub name: String,
    /// The new name.
    pub to: String,
}

/// Steps that take effect together.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct Change {
    /// Each step sees the result of those before it.
    pub steps: Vec<Step>,
}

impl Change {
    /// The change that consists of one request. None: its route cannot be planned.
    #[must_use]
    pub fn of(route: &str, body: &impl Serialize) -> Option<Self> {
        let step = serde_json::from_value(serde_json::json!({ "route": route, "body": body }));
        Some(Self {
            steps: vec![step.ok()?],
        })
    }
}

/// The query of a route that commits steps.
#[derive(Debug, Default, Serialize, Deserialize, JsonSchema)]
pub struct Planned {
    /// The version of a plan. The request is refused if the configuration has changed since then.
    pub version: Option<u32>,
    /// Makes the change even if it closes open handles or limits them. `version` does that too.
    #[serde(default)]
    pub confirmed: bool,
}

/// What a change does.
#[derive(Debug, Default, Serialize, Deserialize, JsonSchema)]
pub struct ChangePlan {
    /// Identifies the configuration before the change.
    pub version: u32,
    /// What clients or operators lose by it. Ask before you commit such a change.
    pub consequences: Vec<String>,
    /// It closes open handles of a share or limits them, and is refused without a confirmation.
    #[serde(default)]
    pub needs_confirmation: bool,
    /// Other things to know.
    pub warnings: Vec<String>,
}

/// A step that the cluster would refuse. The steps after it are checked without it.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
pub struct RefusedStep {
    /// Its position in the change, from 0.
    pub step: usize,
    /// The cause, and what to do.
    pub because: String,
}
