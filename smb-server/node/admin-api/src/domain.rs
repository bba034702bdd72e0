//! The membership in a domain.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// A user of the domain who may change its directory.
#[derive(Clone, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct LoginBody {
    /// The user.
    pub user: String,
    /// Its password.
    pub password: String,
}

/// A domain to join.
#[derive(Clone, Default, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields, default)]
pub struct JoinBody {
    /// The domain's DNS name.
    pub domain: String,
    /// The computer account; left out: as the cluster is called.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub account: Option<String>,
    /// The only controller to ask; left out: DNS names them.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub controller: Option<String>,
    /// The organisational unit for a new account.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub unit: Option<String>,
    /// The user that makes the account.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub login: Option<LoginBody>,
    /// Instead of a login: the keys of an account that exists, as hexadecimal digits.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub keytab: Option<String>,
}

/// Leaving a domain.
#[derive(Clone, Default, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields, default)]
pub struct LeaveBody {
    /// Who removes the account from the directory; left out: it stays there.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub login: Option<LoginBody>,
}

/// The membership.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct DomainView {
    /// The Kerberos realm.
    pub realm: String,
    /// The domain's short name.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub name: Option<String>,
    /// The domain's SID.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub sid: Option<String>,
    /// The computer account.
    pub account: String,
    /// The only controller to ask.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub controller: Option<String>,
    /// When its password was set, seconds since 1970.
    pub password_set_unix_s: u64,
    /// The cluster renews the password by itself; if not, the keys came from a keytab.
    pub is_renewed: bool,
    /// A renewal has begun and has not come to an end.
    pub is_renewing: bool,
}
