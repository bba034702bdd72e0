//! Why the CephFS sessions of a node were not evicted.

use holdfast_base::{peers::PeerError, remote_error::RemoteError};
use persistence::StoreError;
use persistence_model::{NodeId, Outcome};

use super::CephError;

/// Why an eviction is not proven.
#[derive(Debug, thiserror::Error)]
pub enum EvictionError {
    /// Ceph has not confirmed it.
    #[error(transparent)]
    Ceph(#[from] CephError),
    /// The cluster has answered its record with this result.
    #[error("the eviction was not recorded: {0:?}")]
    NotRecorded(Box<Result<Outcome, StoreError>>),
    /// No other node could be asked to evict.
    #[error("no other node is up")]
    NoOtherNode,
    /// The node that was asked has not answered.
    #[error(transparent)]
    Unanswered(PeerError),
    /// The node that was asked has failed.
    #[error("{source}")]
    AtOtherNode {
        /// That node.
        by: NodeId,
        /// Its error.
        source: RemoteError,
    },
    /// The request names sessions that this node has not recorded.
    #[error("node {0} has other CephFS sessions by now")]
    OtherSessions(NodeId),
}
