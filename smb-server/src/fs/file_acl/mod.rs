//! File permissions for operators: shows an ACL, changes it with everything below it, and tells why
//! a user may or may not use a file. Knows no names of accounts, and no words for operators.

mod change;
mod check;
mod operator;
mod path;
mod show;

use smb_backend::BackendError;

pub use crate::access::{AclEdit, Action, Decision, Obstacle, Rule, Source, UnixClass};
use crate::error::Refusal;
pub use change::{NOTES_MAX, Note, Progress, Report, change};
pub use check::{Checked, Subject, check};
pub use operator::Operator;
pub use path::shown;
pub use show::{AclEntry, FileAcl, show};

/// Why permissions were not read or changed.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum AclError {
    /// The share is unavailable here.
    #[error("this node does not serve the share, or its storage does not answer: use another node")]
    NotServed,
    /// No file can have the path.
    #[error("the path is invalid: write the names from the share's root, without . and ..")]
    InvalidPath,
    /// The path leads to nothing.
    #[error("the share has no file or folder {0:?}: check the path, and name a junction's target")]
    NotFound(String),
    /// A change does not follow a symbolic link.
    #[error("the path is a link or a short name that leads to {0:?}: name that path instead")]
    Link(String),
    /// A snapshot cannot be changed.
    #[error("a snapshot cannot be changed: change the present file or folder")]
    Snapshot,
    /// The share's `veto-files` hides the path.
    #[error("veto-files hides the path: change that option first")]
    Vetoed,
    /// The file system stores no ACLs.
    #[error("the share's file system cannot store ACLs: use chown, chmod or setfacl on a node")]
    Unsupported,
    /// The named file or folder cannot be changed.
    #[error("nothing was changed, because {0}")]
    Obstacle(#[from] Obstacle),
    /// The change was ended before it was complete. It can be repeated.
    #[error(
        "the change is incomplete, because its session was closed or the node has stopped serving \
         the share: run the command again"
    )]
    Interrupted,
    /// The file system fails.
    #[error("{0}: correct that, and run the command again")]
    Storage(#[from] BackendError),
    /// The server refuses an operation.
    #[error("{} ({}): run the command again when that is corrected", .0.because, .0.status)]
    Refused(Refusal),
}

impl From<Refusal> for AclError {
    fn from(refusal: Refusal) -> Self {
        Self::Refused(refusal)
    }
}
