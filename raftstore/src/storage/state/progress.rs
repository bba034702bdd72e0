//! How far a state is, and how one entry moves it on: the same in a running node and offline.

use std::collections::BTreeMap;

use openraft::EntryPayload;
use serde::{Deserialize, Serialize};

use super::super::log::must_be_stable;
use super::super::snapshot::Head;
use crate::layout;
use crate::machine::Machine;
use crate::types::{Entry, LogId, StoredMembership};

/// How far the state is.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Progress {
    #[serde(with = "layout")]
    pub(crate) log_id: Option<LogId>,
    #[serde(with = "layout")]
    pub(crate) membership: StoredMembership,
    pub(crate) time_ms: u64,
    /// The last applied entry that a majority had on its disks before it was committed, and with it
    /// everything before it.
    #[serde(with = "layout")]
    pub(crate) stable: Option<LogId>,
}

impl Progress {
    /// How far the state in a snapshot is.
    pub(crate) fn of(head: &Head) -> Self {
        Self {
            log_id: head.meta.last_log_id,
            membership: head.meta.last_membership.clone(),
            time_ms: head.time_ms,
            stable: head.stable,
        }
    }

    /// Applies the next entry, and returns the outcome of its command.
    pub(crate) fn apply(&mut self, entry: &Entry, machine: &dyn Machine) -> Vec<u8> {
        self.log_id = Some(entry.log_id);
        if must_be_stable(entry) {
            self.stable = Some(entry.log_id);
        }
        match &entry.payload {
            EntryPayload::Blank => {}
            EntryPayload::Membership(membership) => {
                self.membership = StoredMembership::new(Some(entry.log_id), membership.clone());
            }
            EntryPayload::Normal(command) => {
                // Two proposals may overtake each other between stamp and log: the log's order is
                // time's order.
                self.time_ms = self.time_ms.max(command.time_ms);
                if !command.data.0.is_empty() {
                    return machine.apply(entry.log_id.index, self.time_ms, &command.data.0);
                }
            }
        }
        Vec::new()
    }

    /// The members and their addresses.
    pub(crate) fn members(&self) -> BTreeMap<u64, String> {
        let nodes = self.membership.nodes();
        nodes.map(|(id, node)| (*id, node.addr.clone())).collect()
    }
}
