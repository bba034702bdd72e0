//! Certificates of nodes, and the authorities that issue them.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// What one node shows, and whom it trusts.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct CertificateView {
    /// The node.
    pub node: u64,
    /// Why nothing is known of it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub error: Option<String>,
    /// Its certificate.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub certificate: Option<FactsView>,
    /// The authority that issued it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub issuer: Option<String>,
    /// The authorities that it trusts.
    #[serde(default)]
    pub trusted: Vec<FactsView>,
    /// The authority whose key it holds.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub holds: Option<String>,
}

/// One certificate.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct FactsView {
    /// SHA-256.
    pub fingerprint: String,
    /// No longer good after that, seconds since 1970.
    pub until_unix_s: i64,
    /// Days that are left.
    pub days: i64,
}

/// What became of the renewal of the authority.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct RenewalView {
    /// The one that issues certificates now.
    pub active: String,
    /// The one that did before.
    pub former: String,
    /// Nodes that have not renewed their certificates yet.
    pub behind: Vec<u64>,
}

/// How many authorities are trusted no longer.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Retired {
    /// Authorities.
    pub retired: usize,
}

/// Trust anchors of the cluster's certificates.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Authorities {
    /// The name in every node's certificate.
    pub server_name: String,
    /// The certificates of the authorities (PEM).
    pub pem: String,
}
