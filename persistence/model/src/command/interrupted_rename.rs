//! An open that ends between the announcement of a rename and its report leaves the announcement to
//! another open of the file. Else the other opens would keep a name that may be gone.

use crate::arbiter::close::goes_with_its_node;
use crate::effects::Effects;
use crate::event::Event;
use crate::record::{Open, OpenState, Owner};
use crate::state::State;
use crate::upgrade::level;

/// Passes the announcement of a removed open on, with its claim of the new name.
pub(crate) fn pass_on(state: &mut State, fx: &mut Effects, ended: &Open) {
    let (Some(new), Some(file)) = (&ended.pending_path, ended.file) else {
        return;
    };
    let is_of_stream = file != file.unnamed() || new.contains(':');
    if state.level() < level::INTERRUPTED_RENAMES || is_of_stream {
        return;
    }
    let can_report = |other: &&Open| {
        other.file == Some(file)
            && other.state == OpenState::Open
            && other.pending_path.is_none()
            && other.claim.is_none()
            && !goes_with_its_node(state, other)
    };
    let others = state.opens_at(ended.share, &ended.path).into_iter();
    let candidates = others.filter(can_report).filter_map(|other| {
        let path = state.path_in(ended.share, new, other.share)?;
        Some((other.id, live_owner(state, other), path))
    });
    // A disconnected open reports only at its reclaim.
    let Some((open, owner, path)) = candidates.min_by_key(|(id, owner, _)| (owner.is_none(), *id))
    else {
        return;
    };
    state.edit_open(open, |o| {
        (o.pending_path, o.claim) = (Some(path.as_str().into()), ended.claim);
    });
    if let Some(Owner { node, .. }) = owner {
        fx.event(Event::RenameInterrupted { open, node });
    }
}

fn live_owner(state: &State, open: &Open) -> Option<Owner> {
    open.owner.filter(|owner| !state.is_over(owner))
}
