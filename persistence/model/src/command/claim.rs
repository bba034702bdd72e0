//! ClaimName, and what CREATE and rename do of the same: no name is given in a directory in which
//! another open is about to give it, and no file is opened by that name meanwhile.
//!
//! File systems keep two files from having one name in one spelling. That two spellings are one
//! name is known here.

use smb_types::{CreateAction, NtStatus};

use crate::effects::{CommandResult, Effects, live, owned, refuse};
use crate::id::{Incarnation, NameClaim, OpenId};
use crate::outcome::Outcome;
use crate::record::OpenState;
use crate::state::State;
use crate::upgrade::level;

/// A hard link is about to be made, or has been. From a reservation: its stream is missing, so a
/// stream that a replay finds there is its own.
pub(crate) fn claim(
    state: &mut State,
    fx: &mut Effects,
    id: OpenId,
    name: Option<NameClaim>,
    by: Incarnation,
) -> CommandResult {
    let reserved = (state.open(id))
        .filter(|open| open.state == OpenState::Reserved)
        .and_then(|open| open.request.as_deref())
        .filter(|it| it.incarnation == by && state.level() >= level::CLAIMED_STREAMS);
    if let Some(request) = reserved {
        live(state, fx, request.node, by)?;
        state.edit_open(id, |open| open.create_action = CreateAction::Created);
        return Ok(Outcome::Done);
    }
    let open = owned(state, fx, id, by)?;
    if let Some(name) = name {
        check_free(state, Some(id), name)?;
    }
    set(state, fx, open.id, name);
    Ok(Outcome::Done)
}

/// Waits while another open is about to give a name. One whose client is away keeps it until that
/// client is back, or its time is up.
pub(crate) fn check_free(state: &State, own: Option<OpenId>, name: NameClaim) -> CommandResult<()> {
    let mut others = state
        .claimants(name)
        .filter(|open| Some(open.id) != own)
        .peekable();
    if others.peek().is_none() {
        return Ok(());
    }
    if others.any(|open| open.is_detached()) {
        refuse(NtStatus::FILE_NOT_AVAILABLE)
    } else {
        Err(Outcome::MustWait { file: name.key() })
    }
}

/// Changes what an open is about to give; requests that wait for the name it had look again.
pub(crate) fn set(state: &mut State, fx: &mut Effects, id: OpenId, name: Option<NameClaim>) {
    let Some(before) = state.open(id).map(|open| open.claim) else {
        return;
    };
    if before != name {
        state.edit_open(id, |open| open.claim = name);
        before.into_iter().for_each(|name| fx.changed(name.key()));
    }
}
