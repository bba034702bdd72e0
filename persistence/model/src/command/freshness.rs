//! Applies the command Freshness. `arbiter/stale_caches.rs` has the rules.

use smb_types::NtStatus;

use super::{ChangeOf, FreshnessCommand, IoKind};
use crate::arbiter::breaks;
use crate::arbiter::stale_caches::{change, make_stale};
use crate::effects::{CommandResult, Effects, owned, refuse};
use crate::id::{FileKey, Incarnation};
use crate::outcome::Outcome;
use crate::record::freshness::{Cache, LastChange};
use crate::state::State;

pub(crate) fn apply(
    state: &mut State,
    fx: &mut Effects,
    command: &FreshnessCommand,
) -> CommandResult {
    match *command {
        FreshnessCommand::Change(id, of) => {
            let Some((file, lease)) = state.open(id).and_then(|o| Some((o.file?, o.lease))) else {
                return refuse(NtStatus::FILE_CLOSED);
            };
            if of == ChangeOf::Data && make_stale(state, file, (Some(id), lease)) {
                return refuse(NtStatus::FILE_INVALID);
            }
            change(state, fx, (file, of), (Some(id), lease));
            fx.interest_in(state, file);
        }
        FreshnessCommand::ChangedLocally(file, by) => changed_locally(state, fx, file, by),
        FreshnessCommand::ProposeTime(id, time, by) => {
            if let Some(file) = owned(state, fx, id, by)?.file {
                fx.interest_in(state, file);
            }
            state.edit_freshness(id, |it| it.last_change = LastChange::Proposed(time));
        }
        FreshnessCommand::ConfirmTime(id, time, by) => {
            owned(state, fx, id, by)?;
            state.edit_freshness(id, |it| {
                if it.last_change == LastChange::Proposed(time) {
                    it.last_change = LastChange::Confirmed(time);
                }
            });
        }
        FreshnessCommand::FinalTimes(session, ref times) => {
            for &(id, time) in times {
                let owner = state.open(id).and_then(|open| open.owner);
                if owner.is_some_and(|it| it.session == session) && state.caches_writes(id) {
                    state.edit_freshness(id, |it| it.last_change = LastChange::Confirmed(time));
                }
            }
        }
    }
    Ok(Outcome::Done)
}

/// The time that another node has recorded stays: that node may have failed before the change.
fn changed_locally(state: &mut State, fx: &mut Effects, file: FileKey, by: Incarnation) {
    for id in breaks::open_ids(state, file, |_| true) {
        let is_own = state.open(id).is_some_and(|open| open.is_owned_by(by));
        let caches_writes = state.caches_writes(id);
        state.edit_freshness(id, |it| {
            it.cache = match it.cache {
                Cache::Protected if caches_writes => Cache::Breaking,
                Cache::Unprotected => Cache::Stale,
                other => other,
            };
            if is_own {
                it.last_change = LastChange::Unknown;
            }
        });
    }
    breaks::break_for(state, fx, file, None, IoKind::Write);
    fx.changed(file);
    fx.interest_in(state, file);
}
