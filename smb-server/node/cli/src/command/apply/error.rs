//! What can be wrong with the content of the file that `apply` reads.

use std::str::FromStr;

use admin_api::{options::OptionError, shares::UnknownPreset, snapshots::METHODS};
use persistence_model::Network;

/// Why a file cannot be applied.
#[derive(Debug, thiserror::Error)]
pub(super) enum PlanError {
    #[error("two users, groups or shares differ only in letter case")]
    SameName,
    #[error("share {name}: {source}")]
    Share { name: String, source: Box<Self> },
    #[error(
        "{place} names the group {group}, which --prune would remove; add that group to the file"
    )]
    GroupInUse { place: String, group: String },
    #[error("settings: {0}")]
    Setting(#[source] OptionError),
    #[error("group {group}: there is no user or group {member}; add it to the file")]
    NoSuchMember { group: String, member: String },
    #[error("asymmetric cannot be changed: remove the share, and add it again")]
    Asymmetric,
    #[error("the snapshot method is one of {}", METHODS.join(", "))]
    SnapshotMethod,
    #[error("write the mode in quotes, like {0} = \"0660\"")]
    UnquotedMode(String),
    #[error("it has no path")]
    NoPath,
    #[error("user {name}: {because}")]
    User { name: String, because: String },
    #[error(transparent)]
    Preset(#[from] UnknownPreset),
    #[error(transparent)]
    Option(#[from] OptionError),
    #[error("{0}")]
    Network(<Network as FromStr>::Err),
}
