//! Shares: what they are, what their file systems can do, what is wrong with them.

mod features;
mod options;

pub use features::{AUDITED, FeatureChange, OFFLINE_CACHING, ShareFeatures};
pub use options::{
    AclChange, AclStep, BreakTimeoutChoice, CA_TIMEOUT_S_MAX, EntryView, OPTION_NAMES,
    ShareOptions, ShareSet, mode_of,
};

use schemars::{JsonSchema, Schema, SchemaGenerator};
use serde::{Deserialize, Serialize};
use smb_types::file_system::Capabilities;

/// One share.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize, JsonSchema)]
pub struct ShareView {
    /// Name.
    pub name: String,
    /// Directory.
    pub path: String,
    /// Comment.
    #[serde(default)]
    pub comment: String,
    /// Continuously available.
    #[serde(default)]
    pub ca: bool,
    /// Scale-out.
    #[serde(default)]
    pub scaleout: bool,
    /// Encrypted.
    #[serde(default)]
    pub encrypt: bool,
    /// One node owns it.
    #[serde(default)]
    pub asymmetric: bool,
    /// That node. To add a share without naming one lets the cluster choose.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub owner: Option<u64>,
    /// Nothing is changed through it.
    #[serde(default)]
    pub read_only: bool,
    /// Users and groups that may connect; empty: all.
    #[serde(default)]
    pub valid_users: Vec<String>,
    /// Networks from which clients may connect; empty: all.
    #[serde(default)]
    pub hosts_allow: Vec<String>,
    /// Listings leave out what the client may not read.
    #[serde(default)]
    pub access_based_enumeration: bool,
    /// Files belong on disk to the user who makes them.
    #[serde(default)]
    pub map: bool,
    /// To whom the other files belong on disk: UID or UID:GID.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub force_user: Option<String>,
    /// What becomes of handles whose client does not answer a break in time. Left out: `revoke` for
    /// a continuously available share, else `downgrade`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub on_break_timeout: Option<BreakTimeoutChoice>,
    /// How long a persistent handle waits for its client, s, where that one does not say; left out:
    /// 60.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub ca_timeout: Option<u32>,
    /// TRIM frees disk space in files that are not sparse, too.
    #[serde(default)]
    pub trim_all: bool,
    /// Access to files is checked as `force_user`.
    #[serde(default)]
    pub force_identity: bool,
    /// Permission bits of new files, in octal; left out: they inherit permissions.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub file_mode: Option<String>,
    /// The same for new directories.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub directory_mode: Option<String>,
    /// Its further options.
    #[serde(flatten)]
    pub features: ShareFeatures,
    /// The access list with which it is added; left out: everyone has full access. Never shown.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub initial_acl: Option<Vec<EntryView>>,
    /// Create the directory if it is missing, so that all users can write to it. Never shown.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub create_directory: bool,
    /// The size of its file system at the answering node. Not read when a share is added.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub space: Option<crate::health::ShareSpace>,
    /// Who may do how much through it. Not read when a share is added.
    #[serde(default)]
    pub acl: Vec<EntryView>,
    /// Where the answering node keeps the descriptors of its files: protected (only root can write
    /// them), unprotected (the owner of a file on disk can) or unsupported. Not read when a share
    /// is added.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub descriptors: Option<String>,
    /// UUID of the marker in its directory. Ignored when a share is added.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub marker: String,
    /// Troubles of its file system, by node. Ignored when a share is added.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub troubles: Vec<TroubleView>,
    /// What the last check whether nodes see each other's changes has found. Not read when a share
    /// is added.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub coherence: Option<CoherenceView>,
    /// Add it although nodes do not see each other's changes in time. Never shown.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub force: bool,
    /// What the file system can do at the answering node. Not read when a share is added.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(schema_with = "capabilities_schema")]
    pub file_system: Option<Capabilities>,
}

/// Made from a value, so that `smb-types` needs no JSON library.
fn capabilities_schema(_: &mut SchemaGenerator) -> Schema {
    let mut schema = schemars::schema_for_value!(Capabilities::default());
    schema.remove("$schema");
    schema.remove("examples");
    schema
}

/// Trouble of a share at one node.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct TroubleView {
    /// The share.
    pub share: String,
    /// The node.
    pub node: u64,
    /// The node serves the share nevertheless.
    pub served: bool,
    /// `no_directory`, `no_marker`, `other_volume`, `failing`, `hung`, `read_only` or `full`.
    pub trouble: String,
    /// For people.
    pub text: String,
}

/// A share was added or changed, or its directory adopted.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Added {
    /// Always true: failures are errors.
    pub done: bool,
    /// Nodes that do not serve the share, with the reason.
    #[serde(default)]
    pub warnings: Vec<String>,
}

/// The last check of a share.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize, JsonSchema)]
pub struct CoherenceView {
    /// Every node saw everything as it was.
    pub good: bool,
    /// The trouble in words.
    pub faults: Vec<String>,
    /// When, in seconds since 1970.
    pub checked_unix_s: u64,
    /// The nodes that took part.
    pub nodes: Vec<u64>,
    /// The largest difference between clocks, ms.
    pub clocks_ms: u32,
}
