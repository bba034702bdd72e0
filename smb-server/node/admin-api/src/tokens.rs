//! Admin tokens: names and roles of its callers.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// Longest lifetime.
pub const DAYS_MAX: u64 = 3650;

/// A role in the API and on the command line.
#[derive(
    Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, clap::ValueEnum, JsonSchema,
)]
#[serde(rename_all = "lowercase")]
pub enum Role {
    /// May look.
    Viewer,
    /// May change.
    Operator,
}

/// Request to create a token.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
pub struct CreateAdminToken {
    /// Name of the holder, as the audit log shows it.
    pub name: String,
    /// Role.
    pub role: Role,
    /// Lifetime; unlimited if absent.
    #[serde(default)]
    pub days: Option<u64>,
}

/// A created token. Without `Debug`.
#[derive(Serialize, Deserialize, JsonSchema)]
pub struct CreatedAdminToken {
    /// Name of the holder, as the audit log shows it.
    pub name: String,
    /// Role.
    pub role: Role,
    /// End of its lifetime, seconds since 1970.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub expires_unix_s: Option<u64>,
    /// Its text.
    pub token: String,
}

/// A token in the list.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct AdminTokenView {
    /// Name of the holder.
    pub name: String,
    /// Role.
    pub role: Role,
    /// Time of creation, seconds since 1970.
    pub made_unix_s: u64,
    /// End of its lifetime, seconds since 1970.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub expires_unix_s: Option<u64>,
    /// Its lifetime is over.
    pub is_over: bool,
}

/// The caller, as the API knows it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct CallerView {
    /// The token's name, or that of the Unix user.
    pub name: String,
    /// What the caller may do.
    pub role: Role,
    /// The name under which clients reach the cluster.
    #[serde(default)]
    pub net_name: String,
    /// The admin addresses of the other nodes, by their names.
    #[serde(default)]
    pub other_nodes: std::collections::BTreeMap<String, std::net::SocketAddr>,
}

/// A logon with the password of a user of the cluster or of its domain. Without `Debug`.
#[derive(Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct PasswordLogon {
    /// `NAME`, `DOMAIN\NAME` or `NAME@DOMAIN`.
    pub user: String,
    /// The password.
    pub password: String,
}
