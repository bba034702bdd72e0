//! `Delegate`, `Flush` and `BringOpens`: a node takes delegations, records the opens and locks that
//! it has granted, and gives delegations back.

use crate::arbiter::close::{Loss, Lost, lose};
use crate::arbiter::{grant, share_mode};
use crate::command::Flush;
use crate::effects::{CommandResult, Effects, live};
use crate::event::Event;
use crate::id::{FileKey, Incarnation, NodeId, OpenId};
use crate::outcome::Outcome;
use crate::record::{FileState, FlushMark, Grip, LockSequences, Open};
use crate::state::State;

/// Gives a node those of the files that are free; None stands for all files.
pub(crate) fn delegate(
    state: &mut State,
    fx: &mut Effects,
    node: NodeId,
    incarnation: Incarnation,
    files: &[Option<FileKey>],
) -> CommandResult {
    live(state, fx, node, incarnation)?;
    for file in files {
        state.delegate(fx.now, *file, (node, incarnation));
    }
    Ok(Outcome::Done)
}

/// The opens that a node has granted locally.
pub(crate) struct Granted<'a> {
    pub(crate) opens: &'a [Open],
    pub(crate) files: &'a [FileState],
}

/// Records local opens and locks as they were granted, once.
pub(crate) fn flush(
    state: &mut State,
    fx: &mut Effects,
    flush: &Flush,
    sequences: &[(OpenId, LockSequences)],
) -> CommandResult {
    let Flush {
        node,
        incarnation,
        sequence,
        ..
    } = *flush;
    live(state, fx, node, incarnation)?;
    if state.has_flushed(node, incarnation, sequence) {
        return Ok(Outcome::Done);
    }
    state.set_flush_mark(FlushMark {
        node,
        incarnation,
        sequence,
    });
    let granted = Granted {
        opens: &flush.opens,
        files: &flush.files,
    };
    record_opens(state, fx, (node, incarnation), &granted);
    for (id, locks) in &flush.locks {
        state.forget_local_locks(*id);
        // An open that was closed meanwhile has lost its locks.
        let open = state.open(*id).filter(|open| open.is_owned_by(incarnation));
        if open.is_some() {
            state.add_locks(*id, locks);
        }
    }
    for (id, sequences) in sequences {
        if (state.open(*id)).is_some_and(|open| open.is_owned_by(incarnation)) {
            state.edit_open(*id, |open| open.lock_sequences = sequences.clone());
        }
    }
    Ok(Outcome::Done)
}

/// Takes delegations back, and records the local opens of a node of version 0.2.0.
pub(crate) fn bring(
    state: &mut State,
    fx: &mut Effects,
    (node, incarnation): (NodeId, Incarnation),
    granted: &Granted<'_>,
    back: &[Grip],
) -> CommandResult {
    live(state, fx, node, incarnation)?;
    record_opens(state, fx, (node, incarnation), granted);
    for grip in back {
        state.return_delegation(*grip, fx.now);
    }
    Ok(Outcome::Done)
}

/// An open is left out only if its share, session or lease has ended meanwhile.
fn record_opens(
    state: &mut State,
    fx: &mut Effects,
    (node, incarnation): (NodeId, Incarnation),
    &Granted { opens, files }: &Granted<'_>,
) {
    let keys = files.iter().map(|file| file.key);
    state.forget_local(keys.chain(opens.iter().filter_map(|open| open.file)));
    for file in files {
        let opens: Vec<&Open> = opens.iter().filter(|o| o.file == Some(file.key)).collect();
        // Said twice, as its first answer was lost.
        if opens.iter().any(|open| state.open(open.id).is_some()) {
            continue;
        }
        let is_complete = !opens.is_empty()
            && opens.len() == file.opens.len()
            && opens.iter().all(|open| file.opens.contains(&open.id));
        let is_possible = |open: &&Open| {
            state.share(open.share).is_some()
                && open.owner.is_some_and(|o| o.incarnation == incarnation)
        };
        if state.has_record_of(file.key) || !is_complete || !opens.iter().all(is_possible) {
            for open in opens {
                fx.event(Event::OpenTaken {
                    open: open.id,
                    node,
                    incarnation,
                });
            }
            continue;
        }
        enter(state, fx, node, file, &opens);
    }
    let beside = |open: &&Open| !files.iter().any(|file| Some(file.key) == open.file);
    for open in opens.iter().filter(beside) {
        if state.open(open.id).is_none() && !enter_beside(state, fx, node, open, incarnation) {
            fx.event(Event::OpenTaken {
                open: open.id,
                node,
                incarnation,
            });
        }
    }
}

fn enter(state: &mut State, fx: &mut Effects, node: NodeId, file: &FileState, opens: &[&Open]) {
    state.insert_file(file.clone());
    for open in opens {
        state.insert_open((*open).clone());
    }
    leave_behind(state, fx, node, opens.iter().map(|open| open.id));
}

/// An open that stood beside its file's record. False: something has come between.
fn enter_beside(
    state: &mut State,
    fx: &mut Effects,
    node: NodeId,
    open: &Open,
    incarnation: Incarnation,
) -> bool {
    let Some(file) = open.file else { return false };
    let wanted = (open.granted_access, open.share_access);
    let record = state.file(&file);
    let excludes =
        |other: &Open| share_mode::conflict(wanted, (other.granted_access, other.share_access));
    let has_lease = open
        .lease
        .is_none_or(|lease| record.is_some_and(|f| f.leases.get(&lease).is_some()));
    let mut others = record.iter().flat_map(|f| &f.opens);
    let is_possible = state.share(open.share).is_some()
        && open.is_owned_by(incarnation)
        && has_lease
        && !state.is_delete_pending(&file, open.share, &open.path)
        && !others.any(|id| state.open(*id).is_some_and(excludes));
    if !is_possible {
        return false;
    }
    state.insert_open(open.clone());
    grant::enlist(state, open.id, file);
    if let Some(lease) = open.lease {
        state.edit_lease(file, lease, |lease| _ = lease.opens.insert(open.id));
    }
    leave_behind(state, fx, node, [open.id]);
    true
}

/// A session that has ended meanwhile has left these opens behind.
fn leave_behind(
    state: &mut State,
    fx: &mut Effects,
    node: NodeId,
    opens: impl IntoIterator<Item = OpenId>,
) {
    for id in opens {
        let session = state
            .open(id)
            .and_then(|open| open.owner)
            .map(|o| o.session);
        if session.is_some_and(|session| state.session(session).is_none())
            && let Lost::Closed(Some(delete)) = lose(state, fx, id, Loss::Logoff, Some(node))
        {
            fx.event(Event::DeleteDue { delete });
        }
    }
}
