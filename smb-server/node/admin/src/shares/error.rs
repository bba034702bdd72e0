//! What can be wrong with the options and the permissions of a share.

use std::{error::Error, str::FromStr};

use admin_api::options::{OptionError, ValueError};
use persistence_model::Network;
use smb_backend::PathError;
use smb_server::{access::share_acl::UnknownRights, principal::PrincipalError};

/// Why the options or permissions of a share are refused.
#[derive(Debug, thiserror::Error)]
pub(crate) enum ShareError {
    #[error(transparent)]
    Option(#[from] OptionError),
    #[error(transparent)]
    Mode(#[from] ValueError),
    #[error(transparent)]
    Principal(#[from] PrincipalError),
    #[error(transparent)]
    Rights(#[from] UnknownRights),
    #[error("{0}")]
    Network(<Network as FromStr>::Err),
    #[error("force-identity needs force-user")]
    NoForcedUser,
    #[error("{0} has no Unix uid: set one with `holdfast user map {0} --uid UID`")]
    NoUid(String),
    #[error("{0:?} is neither UID, UID:GID, nor a user of the cluster")]
    UnknownUser(String),
    #[error(
        "the share's permissions are corrupt ({0}): restore the default with `share acl reset`"
    )]
    CorruptAcl(#[source] Box<dyn Error + Send + Sync>),
    #[error("the share permissions have no entry for {0}")]
    NoEntry(String),
    #[error("DFS link {path}: {source}")]
    LinkPath { path: String, source: PathError },
    #[error("the DFS links {path} and {other} lie within each other: remove one")]
    NestedLinks { path: String, other: String },
    #[error("DFS link {path}: write at most {most} targets")]
    TooManyTargets { path: String, most: usize },
}
