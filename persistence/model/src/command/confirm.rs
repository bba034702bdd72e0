//! ConfirmOpen and AbortOpen: the backend has answered.

use std::sync::Arc;

use smb_types::{CreateAction, NtStatus};

use crate::arbiter::create::{self, Verdict, arbitrate};
use crate::arbiter::{close, grant};
use crate::command::{OpenRequest, claim, open};
use crate::effects::{CommandResult, Effects, owned, refuse};
use crate::event::Event;
use crate::id::{FileKey, Incarnation, OpenId};
use crate::outcome::Outcome;
use crate::record::{Link, Open, OpenState};
use crate::state::State;
use crate::upgrade::level;

/// The reservation, if this incarnation made it (its session may have ended since).
fn reservation(
    state: &State,
    fx: &mut Effects,
    id: OpenId,
    by: Incarnation,
) -> CommandResult<OpenRequest> {
    let request = state
        .open(id)
        .filter(|o| o.state == OpenState::Reserved)
        .and_then(|o| o.request.as_deref());
    match request {
        Some(r)
            if r.incarnation == by
                && state
                    .node(r.node)
                    .is_some_and(|n| n.is_live() && n.incarnation == by) =>
        {
            fx.proposed_by(r.node);
            Ok(r.clone())
        }
        _ => refuse(NtStatus::FILE_CLOSED),
    }
}

/// Makes the reservation an open and grants what it asked for.
pub(crate) fn confirm(
    state: &mut State,
    fx: &mut Effects,
    id: OpenId,
    key: FileKey,
    create_action: CreateAction,
    is_directory: bool,
    by: Incarnation,
) -> CommandResult {
    let mut r = reservation(state, fx, id, by)?;
    let reserved = r.file;
    r.file = Some(key);
    if reserved == Some(key) {
        // An open made since the reservation may have begun to cache the discarded data.
        create::break_caches(state, fx, &r, key, Some(id));
    } else {
        // The file was unknown, or is another one now: the place has to be won here.
        match arbitrate(state, fx, &r, key, Some(id)) {
            Verdict::Clear => {}
            Verdict::Wait(file) => return Err(Outcome::MustWait { file }),
            Verdict::Refuse(status) => {
                close::take_back(state, fx, id, r.node);
                return refuse(status);
            }
        }
        if let Some(old) = reserved {
            leave(state, fx, id, old);
        }
    }
    claim::set(state, fx, id, None);
    state.edit_open(id, |o| {
        (o.state, o.request) = (OpenState::Open, None);
        (o.create_action, o.is_directory) = (create_action, is_directory);
    });
    grant::enlist(state, id, key);
    grant::grant(state, id, &r);
    fx.changed(key);
    open::interest(state, fx, id, &r);
    Ok(Outcome::Opened(grant::answer(state, id)))
}

/// The reservation's place at a file that it turned out not to open.
fn leave(state: &mut State, fx: &mut Effects, id: OpenId, old: FileKey) {
    let Some(link) = state.open(id).map(|open| Link {
        share: open.share,
        path: Arc::clone(&open.path),
    }) else {
        return;
    };
    state.set_listed(old, id, false);
    // Others may have marked it meanwhile: the open that has the name as its own removes it.
    for delete in close::let_go(state, fx, old, &link, None) {
        fx.event(Event::DeleteDue { delete });
    }
}

impl State {
    /// Tells whether an open has to be given back by AbortOpen, because CloseOpen would carry out
    /// its delete-on-close.
    #[must_use]
    pub fn is_withdrawn_by_abort(&self, id: OpenId) -> bool {
        let deletes = |open: &Open| open.state == OpenState::Open && open.delete_on_close;
        self.level() >= level::WITHDRAWN_OPENS && self.open(id).is_some_and(deletes)
    }
}

/// Gives back a reservation, or an open with delete-on-close that its client has not received.
pub(crate) fn abort(
    state: &mut State,
    fx: &mut Effects,
    id: OpenId,
    by: Incarnation,
) -> CommandResult {
    if state.is_withdrawn_by_abort(id) {
        owned(state, fx, id, by)?;
        state.edit_open(id, |open| open.delete_on_close = false);
        close::take(state, fx, id);
        return Ok(Outcome::Done);
    }
    let r = reservation(state, fx, id, by)?;
    close::take_back(state, fx, id, r.node);
    Ok(Outcome::Done)
}
