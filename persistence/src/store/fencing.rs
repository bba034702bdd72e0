//! What a program and its operator have to do with fencing.

use std::sync::Arc;

use futures::future::BoxFuture;
use persistence_model::NodeId;

use super::Store;
use crate::error::StoreError;
use crate::liveness::exit_report::ExitReport;
use crate::liveness::fence::FenceAgent;

impl Store {
    /// Has silent nodes fenced by this agent instead of the configured fence; a configured watchdog
    /// is still fed. Only the first call counts.
    pub fn fence_with(&self, agent: Arc<dyn FenceAgent>) {
        self.parts.fencing.use_agent(agent);
    }

    /// Tells whether there is a fence, or no other node that serves clients.
    #[must_use]
    pub fn is_fenced_or_alone(&self) -> bool {
        let node = &self.parts.node;
        self.has_fence()
            || node.with_state(|state| {
                (state.nodes()).all(|it| it.id == node.id || it.is_voter_only())
            })
    }

    fn has_fence(&self) -> bool {
        let node = &self.parts.node;
        node.config.fence.stops_machine()
            || node.with_state(|state| {
                (state.fence_settings()).is_some_and(|it| !it.levels.is_empty())
            })
    }

    /// Declares a silent node dead without its fence, and releases its blocked files: the caller
    /// vouches that its machine is off. Does nothing for a node that is down and blocks no file.
    ///
    /// # Errors
    /// The node renews its lease, there is no such node, or there is no quorum.
    pub fn confirm_dead(&self, node: NodeId) -> BoxFuture<'_, Result<(), StoreError>> {
        Box::pin(async move { self.parts.fencing.confirm_dead(node).await })
    }

    /// What another process must report when this one exits. `None`: this process has not served,
    /// or there is no other member.
    #[must_use]
    pub fn exit_report(&self) -> Option<ExitReport> {
        let node = &self.parts.node;
        Some(ExitReport {
            incarnation: self.parts.renewal.own_end.served()?,
            members: Some(node.other_members()).filter(|members| !members.is_empty())?,
            identity: node.raft.identity(),
            lease: node.config.lease,
            is_needed: self.has_fence() || node.config.fence.blocks_files(),
        })
    }

    /// States that the previous process has left a change that may still reach the storage. Unless
    /// the machine has rebooted, the restart then does not end that process's incarnation: the
    /// leader does, after the fence. Call it before [`Store::serve`].
    pub fn note_abandoned_change(&self) {
        self.parts.renewal.own_end.note_abandoned_change();
    }

    /// Stops waiting for this node's accesses to a volume that are in progress. The caller vouches
    /// that none of them can reach the storage any more, because its session there was evicted.
    pub fn abandon_io(&self, volume: u64) {
        self.parts.node.replica.inflight.abandon(volume);
    }
}
