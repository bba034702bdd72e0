//! SetDeletePending and DeleteDone: a name of a file on its way out.

use crate::arbiter::breaks;
use crate::command::{IoKind, rename};
use crate::effects::{CommandResult, Effects, file_of, owned, reject};
use crate::id::{Incarnation, OpenId};
use crate::outcome::{Outcome, Rejection};
use crate::record::{DeleteId, Link};
use crate::state::{RecordKey, State};

// MS-FSA 2.1.5.15.3 Clients that keep the file open just in case are asked to let go first;
// afterwards the file cannot be opened by this name.
pub(crate) fn set_pending(
    state: &mut State,
    fx: &mut Effects,
    id: OpenId,
    on: bool,
    by: Incarnation,
) -> CommandResult {
    let open = owned(state, fx, id, by)?;
    let (key, link) = (file_of(&open), Link::of(file_of(&open), &open));
    // A deletion names a path, which must not change under it.
    rename::check_steady(state, Some(id), open.share, &open.path)?;
    if on && breaks::break_for(state, fx, key, Some(id), IoKind::Delete) {
        return Err(Outcome::MustWait { file: key });
    }
    if on {
        state.mark(key, link);
    } else {
        state.unmark(key, &link);
    }
    fx.changed(key);
    fx.interest_in(state, key);
    Ok(Outcome::Done)
}

pub(crate) fn done(state: &mut State, fx: &mut Effects, delete: DeleteId) -> CommandResult {
    if state.pending_deletes.remove(&delete).is_none() {
        return reject(Rejection::NoSuchRecord);
    }
    state.touch(RecordKey::PendingDelete(delete));
    fx.changed(delete.file);
    Ok(Outcome::Done)
}
