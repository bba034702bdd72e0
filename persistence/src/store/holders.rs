//! What a store reports about delegations.

use persistence_model::NodeId;

use super::Store;

impl Store {
    /// The live nodes that hold a delegation for which clients of this node are waiting, and have
    /// not released it for several seconds.
    #[must_use]
    pub fn unresponsive_holders(&self) -> Vec<NodeId> {
        self.parts.proposer.unresponsive_holders()
    }
}
