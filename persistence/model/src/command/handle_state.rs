//! RecordHandle, and the table that it fills.

use smb_types::NtStatus;

use crate::class::Class;
use crate::effects::{CommandResult, refuse};
use crate::envelope::{self, Kind};
use crate::id::OpenId;
use crate::outcome::Outcome;
use crate::record::handle_state::HandleState;
use crate::state::{RecordKey, State};

/// A listing that advances waits for no disk: from an earlier position it omits no name.
pub(crate) fn class(state: &State, new: &HandleState) -> Class {
    let class = state.open(new.open).map_or(Class::Volatile, |it| it.class);
    let old = state.handle_state(new.open);
    let advances = match (old.and_then(|it| it.listing.as_ref()), &new.listing) {
        (_, None) => false,
        (None, Some(_)) => true,
        (Some(old), Some(new)) => {
            old != new
                && old.pattern == new.pattern
                && [&new.replay, &new.next].contains(&&old.next)
        }
    };
    if advances {
        class.min(Class::Durable)
    } else {
        class
    }
}

pub(crate) fn record(state: &mut State, new: &HandleState) -> CommandResult {
    let owner = state.open(new.open).and_then(|open| open.owner);
    if owner.is_none_or(|it| it.session != new.session || state.is_over(&it)) {
        return refuse(NtStatus::FILE_CLOSED);
    }
    let old = state.handle_state(new.open);
    if old.is_none_or(|old| old.session != new.session || old.number < new.number) {
        state.handle_states.insert(new.open, new.clone());
        state.touch(RecordKey::HandleState(new.open));
    }
    Ok(Outcome::Done)
}

impl State {
    /// What requests have set on an open, if anything.
    #[must_use]
    pub fn handle_state(&self, open: OpenId) -> Option<&HandleState> {
        self.handle_states.get(&open)
    }

    pub(crate) fn encode_handle_state(&self, open: OpenId) -> Option<Vec<u8>> {
        Some(envelope::encode(
            Kind::HandleState,
            self.handle_state(open)?,
        ))
    }

    pub(crate) fn forget_handle_state(&mut self, open: OpenId) {
        if self.handle_states.remove(&open).is_some() {
            self.touch(RecordKey::HandleState(open));
        }
    }
}
