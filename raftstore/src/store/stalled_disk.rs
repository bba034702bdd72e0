//! What a node does while the disk of its data directory is stalled.
//!
//! It works from memory and acknowledges nothing, for a limited time. Reasons and limits:
//! docs/design/log.md, A stalled disk.

use std::time::Duration;

use super::Core;
use crate::storage::log::backlog::{Backlog, STALL_MAX};
use crate::types::Vote;

/// A healthy disk may need this long for a burst of entries.
const BURST_MAX: Duration = Duration::from_secs(1);

impl Core {
    pub(super) fn backlog(&self) -> &Backlog {
        self.state.database().backlog()
    }

    /// Whether the disk has been stalled for too long to work from memory.
    pub(super) fn is_disk_overdue(&self) -> bool {
        let stalled = self.backlog().stalled_for();
        let is_short_of_memory =
            || self.backlog().is_full() || self.state.is_far_ahead_of_database();
        stalled >= STALL_MAX || (stalled >= BURST_MAX && is_short_of_memory())
    }

    /// Whether this follower takes further entries into its memory.
    pub(super) fn accepts_entries(&self) -> bool {
        !self.is_disk_overdue() && !self.backlog().is_full()
    }

    /// Notes the sender of an append request. Raft names a new leader only after it has saved the
    /// vote, but the application must reach that leader meanwhile, or this node would seem dead.
    pub(super) fn note_leader(&self, vote: Vote) {
        if vote.committed
            && self.current_leader() < Some(vote.leader_id)
            && self.backlog().stalled_for() >= self.config.timing.heartbeat
            && !self.halted.is_cancelled()
        {
            *self.unsaved_leader.lock() = Some(vote);
            self.take_note();
        }
    }
}
