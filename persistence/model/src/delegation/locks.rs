//! Local byte-range locks: of files that are open at no other node, through opens that end with
//! their connection.

use super::Permit;
use crate::arbiter::close::{Loss, outlives};
use crate::command::{Command, IoKind, lock};
use crate::id::{Incarnation, LogTime, OpenId};
use crate::outcome::Outcome;
use crate::record::{Open, OpenState, lock_page::LockPages};
use crate::state::State;
use crate::upgrade::level;

/// An open with more local locks has them recorded.
const LOCAL_LOCKS_MAX: usize = 1024;

impl State {
    /// Decides `Lock` and `Unlock`.
    pub(super) fn lock_here(
        &mut self,
        now: LogTime,
        command: &Command,
        permit: Permit<'_>,
    ) -> Option<Outcome> {
        let keeps_sequences = self.level() >= level::LOCAL_LOCK_SEQUENCES;
        match *command {
            Command::Lock {
                open,
                ref elements,
                fail_immediately,
                sequence,
                by,
            } if sequence.is_none() || keeps_sequences => {
                // Its locks split and merge with those that the log has.
                if self.open(open)?.is_posix() {
                    return None;
                }
                let held = self.local_locks_of(open).map_or(0, LockPages::len);
                let is_few = held + elements.len() <= LOCAL_LOCKS_MAX;
                if !is_few || !permit.is_settled || !self.may_lock_here(open, by, permit) {
                    return None;
                }
                let outcome = self.apply_locally(now, |state, fx| {
                    lock::lock(state, fx, open, elements, fail_immediately, sequence, by)
                });
                // Only the log wakes a request that waits.
                (!matches!(outcome, Outcome::LockConflict { .. })).then_some(outcome)
            }
            Command::Unlock {
                open,
                ref ranges,
                sequence,
                by,
            } if sequence.is_none() || keeps_sequences => {
                self.local_locks_of(open)?;
                if ranges
                    .iter()
                    .any(|range| self.has_recorded_lock(open, *range))
                {
                    return None;
                }
                Some(self.apply_locally(now, |state, fx| {
                    lock::unlock(state, fx, open, ranges, sequence, by)
                }))
            }
            _ => None,
        }
    }

    /// Whether no other client's cache, no other node and no later incarnation is concerned.
    fn may_lock_here(&self, id: OpenId, by: Incarnation, permit: Permit<'_>) -> bool {
        let is_ours = |open: &Open| open.is_owned_by(by) && open.state == OpenState::Open;
        let Some((open, file)) = self.open(id).and_then(|o| Some((o, self.file(&o.file?)?))) else {
            return false;
        };
        // A range stops covering the file when its open is flushed, which leaves the locks local.
        file.key == file.key.unnamed()
            && (self.grip_on(file.key, by, permit)).is_some_and(|grip| !grip.is_range())
            && is_ours(open)
            && !outlives(self, open, Loss::Connection)
            && self.profiles(file.key).all(|it| {
                it.owner.is_some_and(|(_, owner)| owner == by)
                    && it.state == OpenState::Open
                    && it.lease.is_none_or(|lease| !lease.breaking)
            })
            && !self.must_break_for(&file.key, id, IoKind::Lock)
    }
}
