//! Records crashes and lost handles, and keeps nodes out of service.

use std::sync::Arc;

use serde::{Deserialize, Serialize};
use smb_types::AccessMask;

use super::node;
use crate::{
    Event, Incarnation, Incidents, LossCause, LostHandle, Node, NodeId, NodeState, Open, OpenState,
    OutOfService, Outcome, Rejection, State,
    arbiter::close::client_of,
    effects::{CommandResult, Effects, reject},
    state::RecordKey,
    upgrade::level,
};

/// This many crashes within the length of a quarantine start one.
const QUARANTINE_CRASHES: usize = 3;
const LOST_FILES_MAX: usize = 5;

/// A change of the [`Incidents`]. The position is part of the format.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[non_exhaustive]
pub enum IncidentCommand {
    /// A node reports a crash of its own. A repeated report has no effect.
    Crashed {
        /// The node.
        node: NodeId,
        /// The incarnation that has ended.
        incarnation: Incarnation,
        /// The node's clock, in seconds since 1970.
        unix_s: u64,
        /// The length of a quarantine; 0: none.
        quarantine_s: u64,
    },
    /// Acknowledges all incidents, if [`Incidents::total`] is still this number.
    Acknowledge(u64),
    /// Drains a node, also while it is down and across restarts, until it is undrained.
    KeepOutOfService(NodeId),
    /// Undrains a node if it is quarantined.
    EndQuarantine(NodeId),
}

pub(crate) fn apply(
    state: &mut State,
    fx: &mut Effects,
    command: IncidentCommand,
) -> CommandResult {
    match command {
        IncidentCommand::Crashed {
            node,
            incarnation,
            unix_s,
            quarantine_s,
        } => crashed(state, fx, (node, incarnation), unix_s, quarantine_s),
        IncidentCommand::Acknowledge(total) if total != state.incidents().total => {
            reject(Rejection::Changed)
        }
        IncidentCommand::Acknowledge(_) => {
            edit(state, |all| {
                (all.lost_handles, all.lost_files) = (0, Vec::new());
                all.restored_fences.clear();
                all.crashes
                    .values_mut()
                    .for_each(|crashes| crashes.unacknowledged = 0);
            });
            Ok(Outcome::Done)
        }
        IncidentCommand::KeepOutOfService(id) => take_out(state, fx, id, OutOfService::Maintenance),
        IncidentCommand::EndQuarantine(id) if state.quarantined_until(id).is_some() => {
            node::drain(state, fx, id, false)
        }
        IncidentCommand::EndQuarantine(_) => Ok(Outcome::Done),
    }
}

fn crashed(
    state: &mut State,
    fx: &mut Effects,
    (id, incarnation): (NodeId, Incarnation),
    unix_s: u64,
    quarantine_s: u64,
) -> CommandResult {
    let Some(node) = state.node(id) else {
        return reject(Rejection::NoSuchNode);
    };
    // The end of a quarantine must not undo an operator's drain.
    let is_eligible = node.state == NodeState::Up || state.quarantined_until(id).is_some();
    let mut crashes = state
        .incidents()
        .crashes
        .get(&id)
        .cloned()
        .unwrap_or_default();
    if incarnation <= crashes.last {
        return Ok(Outcome::Done);
    }
    crashes.last = incarnation;
    crashes.unacknowledged += 1;
    crashes
        .recent_unix_s
        .retain(|earlier| earlier.abs_diff(unix_s) < quarantine_s);
    crashes.recent_unix_s.insert(0, unix_s);
    crashes.recent_unix_s.truncate(QUARANTINE_CRASHES);
    let keeps_failing = crashes.recent_unix_s.len() == QUARANTINE_CRASHES;
    edit(state, |all| {
        all.total += 1;
        all.crashes.insert(id, crashes);
    });
    if keeps_failing && is_eligible && state.can_spare(id) {
        let until_unix_s = unix_s.saturating_add(quarantine_s);
        return take_out(state, fx, id, OutOfService::Quarantine { until_unix_s });
    }
    Ok(Outcome::Done)
}

fn take_out(
    state: &mut State,
    fx: &mut Effects,
    id: NodeId,
    reason: OutOfService,
) -> CommandResult {
    match state.node(id).map(Node::is_live) {
        None => return reject(Rejection::NoSuchNode),
        Some(true) => drop(node::drain(state, fx, id, true)?),
        Some(false) => {}
    }
    edit(state, |all| _ = all.out_of_service.insert(id, reason));
    Ok(Outcome::Done)
}

/// Changes the record, and drops its entries of removed nodes.
pub(crate) fn edit(state: &mut State, change: impl FnOnce(&mut Incidents)) {
    let mut all = state.incidents().clone();
    change(&mut all);
    all.crashes.retain(|id, _| state.node(*id).is_some());
    all.out_of_service.retain(|id, _| state.node(*id).is_some());
    if all != *state.incidents() {
        state.incidents = all;
        state.touch(RecordKey::Incidents);
    }
}

/// Reports an open that was closed, if its client was disconnected or its node has ended.
pub(crate) fn closed(state: &mut State, fx: &mut Effects, open: &Open) {
    let cause = match (open.expires_at(), open.owner) {
        _ if state.level() < level::INCIDENTS || open.state != OpenState::Open => return,
        (Some(deadline), _) if deadline <= fx.now => LossCause::Expired,
        (Some(_), _) => LossCause::Closed,
        (None, Some(owner)) if state.is_over(&owner) => LossCause::NodeEnded,
        (None, _) => return,
    };
    if cause == LossCause::Expired && open.is_persistent() {
        // Linux reclaims no directory, and opens it again when it needs it.
        if open.is_directory && state.level() >= level::FORGOTTEN_DIRECTORIES {
            return;
        }
        let file = format!(
            "{}\\{}",
            state.name_of_share(open.share).unwrap_or_default(),
            open.path
        );
        edit(state, |all| {
            all.total += 1;
            all.lost_handles += 1;
            if all.lost_files.len() < LOST_FILES_MAX && !all.lost_files.contains(&file) {
                all.lost_files.push(file);
            }
        });
    }
    let writes = !open.is_directory && open.granted_access.contains(AccessMask::WRITE_DATA);
    fx.event(Event::HandleLost(Box::new(LostHandle {
        open: open.id,
        share: open.share,
        path: Arc::clone(&open.path),
        client: client_of(state, open, fx.now),
        is_persistent: open.is_persistent(),
        cause,
        written_file: open.file.filter(|_| writes),
    })));
}

impl State {
    /// The crashes, lost handles and nodes out of service.
    #[must_use]
    pub fn incidents(&self) -> &Incidents {
        &self.incidents
    }

    /// The end of a node's quarantine, in seconds since 1970.
    #[must_use]
    pub fn quarantined_until(&self, node: NodeId) -> Option<u64> {
        match self.incidents().out_of_service.get(&node)? {
            OutOfService::Quarantine { until_unix_s } => Some(*until_unix_s),
            OutOfService::Maintenance => None,
        }
    }

    /// Tells whether other file servers are up, and serve every share that this node serves.
    #[must_use]
    pub fn can_spare(&self, id: NodeId) -> bool {
        let others = || {
            self.nodes().filter(|node| {
                node.id != id && node.state == NodeState::Up && !node.is_voter_only()
            })
        };
        let mut served = self
            .shares()
            .filter(|share| self.node(id).is_some_and(|node| node.serves(share.id)));
        others().next().is_some() && served.all(|share| others().any(|node| node.serves(share.id)))
    }
}
