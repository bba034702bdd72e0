//! Shares: what they are, what their file systems can do, what is wrong with them.

mod basic;
mod features;
mod options;
mod preset;

pub use basic::{OPTION_NAMES, ShareOptions, ShareView, option_info};
pub use features::{AUDITED, FeatureChange, OFFLINE_CACHING, ShareFeatures};
pub use options::{
    AclAccount, AclChange, AclStep, BreakTimeoutChoice, CA_TIMEOUT_S_MAX, EntryView, ShareSet,
    ShareUpdate, directory_mode_of, mode_of,
};
pub use preset::{Preset, UnknownPreset};

use schemars::{JsonSchema, Schema, SchemaGenerator};
use serde::{Deserialize, Serialize};
use smb_types::file_system::Capabilities;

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
    /// `no_directory`, `no_marker`, `other_volume`, `failing`, `hung`, `read_only`, `full`,
    /// `standby` or `not_owner`.
    pub trouble: String,
    /// The node is a healthy standby of the share's failover storage.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub can_take_over: bool,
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
