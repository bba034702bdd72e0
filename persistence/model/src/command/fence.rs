//! The fence setting, the storage sessions of nodes, and fences that fail.

use crate::command::{FenceCommand, late_writer, node};
use crate::effects::{CommandResult, Effects, reject};
use crate::id::{Incarnation, NodeId};
use crate::outcome::{Outcome, Rejection};
use crate::record::{
    CephSession, FENCE_REASON_BYTES_MAX, FenceSettings, MountAddress, NodeFence, NodeMounts,
    NodeStorage,
};
use crate::state::{RecordKey, State};

pub(crate) fn apply(state: &mut State, fx: &mut Effects, command: &FenceCommand) -> CommandResult {
    match command {
        FenceCommand::EndUnfenced { unfenced, at_most } => {
            late_writer::block(state, fx, unfenced)?;
            return node::end(state, fx, unfenced.node, unfenced.incarnation, *at_most);
        }
        FenceCommand::Release { node, incarnation } => {
            return late_writer::release(state, fx, *node, *incarnation);
        }
        FenceCommand::MayChange { node, by, files } => {
            return late_writer::announce(state, fx, (*node, *by), files);
        }
        FenceCommand::Settled { node, by, writers } => {
            return late_writer::settle(state, fx, (*node, *by), writers);
        }
        FenceCommand::Locked(lock) => return late_writer::locked(state, fx, *lock),
        FenceCommand::LockLost(writer) => return late_writer::lock_lost(state, fx, writer),
        FenceCommand::Watchdog(watchdog) => {
            check_live(state, watchdog.node, watchdog.incarnation)?;
            state.watchdogs.insert(watchdog.node, *watchdog);
            state.touch(RecordKey::NodeWatchdog(watchdog.node));
        }
        FenceCommand::Set {
            settings,
            instead_of,
        } => {
            if state.fence_settings != *instead_of {
                return reject(Rejection::Changed);
            }
            if settings.check().is_err() {
                return reject(Rejection::InvalidName);
            }
            state.fence_settings = Some(settings.clone());
            state.touch(RecordKey::FenceSettings);
        }
        FenceCommand::Storage { node, by, storage } => {
            if !storage.is_within_limits() {
                return reject(Rejection::LimitReached);
            }
            record_of(state, *node, *by)?.storage = storage.clone();
        }
        FenceCommand::Failure {
            node,
            incarnation,
            reason,
        } => {
            if reason.as_ref().map_or(0, String::len) > FENCE_REASON_BYTES_MAX {
                return reject(Rejection::LimitReached);
            }
            record_of(state, *node, *incarnation)?
                .failure
                .clone_from(reason);
        }
        FenceCommand::Addresses {
            node,
            by,
            addresses,
        } => {
            record_addresses(state, *node, *by, addresses)?;
        }
    }
    Ok(Outcome::Done)
}

fn record_addresses(
    state: &mut State,
    node: NodeId,
    incarnation: Incarnation,
    addresses: &[MountAddress],
) -> CommandResult<()> {
    let mounts = NodeMounts {
        node,
        incarnation,
        addresses: addresses.to_vec(),
    };
    if !mounts.is_within_limits() {
        return reject(Rejection::LimitReached);
    }
    check_live(state, node, incarnation)?;
    state.node_mounts.insert(node, mounts);
    state.touch(RecordKey::NodeMounts(node));
    Ok(())
}

fn check_live(state: &State, node: NodeId, incarnation: Incarnation) -> CommandResult<()> {
    match state.node(node) {
        None => reject(Rejection::NoSuchNode),
        Some(known) if !known.is_live() || known.incarnation != incarnation => {
            reject(Rejection::StaleIncarnation)
        }
        Some(_) => Ok(()),
    }
}

/// The record of a live incarnation, to be changed; it replaces that of an earlier one.
fn record_of(
    state: &mut State,
    node: NodeId,
    incarnation: Incarnation,
) -> CommandResult<&mut NodeFence> {
    check_live(state, node, incarnation)?;
    state.touch(RecordKey::NodeFence(node));
    let empty = || NodeFence {
        node,
        incarnation,
        storage: NodeStorage::default(),
        failure: None,
    };
    let record = state.node_fences.entry(node).or_insert_with(empty);
    if record.incarnation != incarnation {
        *record = empty();
    }
    Ok(record)
}

impl State {
    /// The cluster's fence; None if it was never set.
    #[must_use]
    pub fn fence_settings(&self) -> Option<&FenceSettings> {
        self.fence_settings.as_ref()
    }

    /// The timeout of the watchdog that a node's present incarnation has armed.
    #[must_use]
    pub fn watchdog_timeout_ms(&self, node: NodeId) -> Option<u64> {
        let (watchdog, node) = (self.watchdogs.get(&node)?, self.node(node)?);
        (watchdog.incarnation == node.incarnation).then_some(watchdog.timeout_ms)
    }

    /// The storage that an incarnation has reported.
    #[must_use]
    pub fn node_storage(&self, node: NodeId, incarnation: Incarnation) -> Option<&NodeStorage> {
        let record = self.node_fences.get(&node)?;
        (record.incarnation == incarnation).then_some(&record.storage)
    }

    /// The storage that a node has reported last, in whichever incarnation.
    #[must_use]
    pub fn last_node_storage(&self, node: NodeId) -> Option<&NodeStorage> {
        self.node_fences.get(&node).map(|record| &record.storage)
    }

    /// The addresses of the mounts that an incarnation has reported.
    #[must_use]
    pub fn mount_addresses(&self, node: NodeId, incarnation: Incarnation) -> &[MountAddress] {
        let record = self.node_mounts.get(&node);
        let record = record.filter(|record| record.incarnation == incarnation);
        record.map_or(&[], |record| &record.addresses)
    }

    /// The address of a session in [`Self::last_node_storage`], if its incarnation has reported one.
    /// That of another incarnation does not count: the kernel's client keeps its id when it changes
    /// its address.
    #[must_use]
    pub fn mount_address(&self, node: NodeId, session: &CephSession) -> Option<&str> {
        let addresses = self.mount_addresses(node, self.node_fences.get(&node)?.incarnation);
        let found = addresses.iter().find(|mount| mount.is_of(session));
        found.map(|mount| mount.address.as_str())
    }

    /// Why a silent node cannot be declared dead, if its fence has failed.
    #[must_use]
    pub fn fence_failure(&self, node: NodeId) -> Option<&str> {
        let live = self.node(node).filter(|node| node.is_live())?;
        let record = self.node_fences.get(&node)?;
        let failure = record.failure.as_deref();
        failure.filter(|_| record.incarnation == live.incarnation)
    }
}
