//! What a program and its operator have to do with fencing.

use std::sync::Arc;

use persistence_model::NodeId;

use super::Store;
use crate::error::StoreError;
use crate::liveness::fence::FenceAgent;

impl Store {
    /// Has silent nodes fenced by this agent instead of the configured fence; a configured watchdog
    /// is still fed. Only the first call counts.
    pub fn fence_with(&self, agent: Arc<dyn FenceAgent>) {
        self.parts.fencing.use_agent(agent);
    }

    /// Declares a silent node dead without its fence: the caller vouches that its machine is off.
    /// Does nothing for a node that is down already.
    ///
    /// # Errors
    /// The node renews its lease, there is no such node, or there is no quorum.
    pub async fn confirm_dead(&self, node: NodeId) -> Result<(), StoreError> {
        self.parts.fencing.confirm_dead(node).await
    }

    /// Stops waiting for this node's accesses to a volume that are in progress. The caller vouches
    /// that none of them can reach the storage any more, because its session there was evicted.
    pub fn abandon_io(&self, volume: u64) {
        self.parts.node.replica.inflight.abandon(volume);
    }
}
