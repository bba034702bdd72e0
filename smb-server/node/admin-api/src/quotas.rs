//! Quotas of users on a share's file system.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// The quotas of one share.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct QuotasView {
    /// The file system, or a quota program, keeps quotas.
    pub supported: bool,
    /// By uid; 1,000 at most.
    pub users: Vec<QuotaView>,
}

/// The quota of one user.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct QuotaView {
    /// The user on disk.
    pub uid: u32,
    /// The account with that uid.
    pub user: Option<String>,
    /// In use.
    pub used_bytes: u64,
    /// May be exceeded for a while.
    pub soft_bytes: Option<u64>,
    /// Cannot be exceeded.
    pub hard_bytes: Option<u64>,
}

/// New limits for a user; one that is left out is lifted.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct QuotaSet {
    /// The share.
    pub share: String,
    /// A user that has a uid, or a uid.
    pub user: String,
    /// May be exceeded for a while.
    #[serde(default)]
    pub soft_bytes: Option<u64>,
    /// Cannot be exceeded.
    #[serde(default)]
    pub hard_bytes: Option<u64>,
}
