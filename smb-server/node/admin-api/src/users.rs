//! Users.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// One user.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct UserView {
    /// Name.
    pub name: String,
    /// SID.
    pub sid: String,
    /// May not log on.
    pub disabled: bool,
    /// Locked out for a time, after too many failed logons.
    #[serde(default)]
    pub locked_out: bool,
    /// Failed logons since the last success, where the cluster counts them.
    #[serde(default)]
    pub failed_logons: u32,
    /// The user on disk.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub uid: Option<u32>,
    /// That user's group there.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub gid: Option<u32>,
    /// The groups that the user belongs to, also through other groups, by name.
    #[serde(default)]
    pub groups: Vec<String>,
}

/// A user with a password.
#[derive(Serialize, Deserialize, JsonSchema)]
pub struct UserChange {
    /// Name.
    pub name: String,
    /// NT hash as hex: the password itself does not travel.
    pub nt_hash: String,
    /// A new user: the SID that it had on another server.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub sid: Option<String>,
    /// A new user: the user on disk.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub uid: Option<u32>,
    /// That user's group there.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub gid: Option<u32>,
}

impl std::fmt::Debug for UserChange {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("UserChange")
            .field("name", &self.name)
            .finish_non_exhaustive()
    }
}

/// A user is allowed to log on, or not.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
pub struct UserEnable {
    /// Name.
    pub name: String,
    /// Allowed.
    pub enabled: bool,
}

/// What a user is on disk.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct UserMapping {
    /// The user's name.
    pub name: String,
    /// The user on disk; left out: none.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub uid: Option<u32>,
    /// That user's group there.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub gid: Option<u32>,
}
