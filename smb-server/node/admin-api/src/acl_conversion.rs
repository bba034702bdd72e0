//! The conversion of a share's ACLs to the other extended attribute.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// An extended attribute that holds ACLs.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum AclAttribute {
    /// `security.NTACL`, which needs CAP_SYS_ADMIN.
    Protected,
    /// `user.NTACL`, which local users can write.
    Unprotected,
}

/// What becomes of a `user.NTACL` that a local user may have written.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum UntrustedAcls {
    /// It becomes the file's ACL.
    Adopt,
    /// It is removed, and the file's Unix permissions apply.
    Discard,
}

/// Begins a conversion of a share, and of the shares that are nested with it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct AclConversionRequest {
    /// The share.
    pub name: String,
    /// The attribute that holds the ACLs afterwards.
    pub to: AclAttribute,
    /// Without this, untrusted ACLs are listed, and the share keeps its attribute.
    #[serde(default)]
    pub untrusted: Option<UntrustedAcls>,
}

/// A step of a conversion. No node serves the shares from `stopping` to `resuming`.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum AclPhase {
    /// The files are examined.
    #[default]
    Counting,
    /// The nodes disconnect the clients.
    Stopping,
    /// The ACLs are copied to the new attribute.
    Copying,
    /// The old attributes are removed.
    Removing,
    /// The nodes serve the shares again.
    Resuming,
}

/// The progress or result of a conversion.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct AclConversionView {
    /// It has ended.
    pub done: bool,
    /// The shares have their ACLs in the new attribute.
    pub converted: bool,
    /// The shares that are converted together.
    pub shares: Vec<String>,
    /// The present or last step.
    pub phase: AclPhase,
    /// Files and directories so far in this step.
    pub files: u64,
    /// All files and directories; 0 while they are counted.
    pub total: u64,
    /// Those whose attributes the conversion changes.
    pub changed: u64,
    /// Those with a `user.NTACL` that a local user may have written, and that needs a decision.
    pub untrusted: u64,
    /// The first twenty of these.
    pub untrusted_paths: Vec<String>,
    /// Read-only mounts and subvolumes inside the shares that keep the old attribute.
    pub read_only: u64,
}
