//! Assigning a home folder to another account.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// A home folder and its new owner.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct HomeAssign {
    /// The share.
    pub name: String,
    /// The folder's name in the share's directory.
    pub folder: String,
    /// The new owner: a local user, `DOMAIN\user` or a SID.
    pub user: String,
}

/// A home folder.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct HomeFolder {
    /// The share.
    pub name: String,
    /// The folder's name in the share's directory.
    pub folder: String,
}

/// The progress or result of an assignment.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct HomeAssignView {
    /// It has ended.
    pub done: bool,
    /// Files and directories that were checked so far.
    pub files: u64,
    /// The SID of the new owner.
    pub owner: String,
    /// The SID of the previous owner, once it has ended and if one is known.
    pub previous_owner: Option<String>,
}
