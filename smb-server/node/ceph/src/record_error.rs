//! Why a node's CephFS sessions were not recorded.

use persistence::StoreError;
use persistence_model::{Outcome, Rejection};

/// Why the cluster does not know a session, through which no client may then be served.
#[derive(Debug, thiserror::Error)]
pub enum RecordError {
    /// The command was not committed.
    #[error(transparent)]
    Propose(StoreError),
    /// The command was refused.
    #[error("{0} (a node can have 256 CephFS mounts)")]
    Rejected(Rejection),
    /// The command has had an outcome that belongs to other commands.
    #[error("{0:?}")]
    Unexpected(Box<Outcome>),
    /// The node's runtime has ended.
    #[error("the node is stopping")]
    Stopping,
}
