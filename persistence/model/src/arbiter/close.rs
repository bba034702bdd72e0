//! How opens end or outlive their connection (MS-SMB2 3.3.4.17, 3.3.7.1): closing, taking away,
//! detaching, attaching.

use std::sync::Arc;

use smb_types::{LeaseState, OplockLevel};

use crate::arbiter::breaks;
use crate::command::{cached_writes, interrupted_rename, late_writer, rename};
use crate::effects::{Effects, file_of};
use crate::event::Event;
use crate::id::{FileKey, LogTime, NodeId, OpenId};
use crate::record::{Away, Durability, Link, NodeState, Open, OpenState, Owner, PendingDelete};
use crate::state::{RecordKey, State};

/// Why an open lost its session; decides what a durable one has to hold to be kept.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Loss {
    /// Connection or node.
    Connection,
    /// LOGOFF or a newer session.
    Logoff,
    /// An operator has ended it: nothing is kept.
    Operator,
}

/// Closes an open for good; gives what `node` (or, without one, any live node) has to remove from
/// the backend now.
// MS-FSA 2.1.5.4 Delete-on-close marks the name; the name goes with its last open, of whatever
// client, and with the last open of its streams.
pub(crate) fn close(
    state: &mut State,
    fx: &mut Effects,
    id: OpenId,
    node: Option<NodeId>,
) -> Option<PendingDelete> {
    let lock = state.fence_locks.get(&id).copied();
    let open = state.remove_open(id)?;
    late_writer::note(state, fx, (&open, lock), fx.is_proposed_by_owner(&open));
    crate::command::incident::closed(state, fx, &open);
    rename::hand_down(state, &open);
    interrupted_rename::pass_on(state, fx, &open);
    open.claim
        .into_iter()
        .for_each(|name| fx.changed(name.key()));
    let key = open.file?;
    fx.changed(key);
    let marks = open.delete_on_close && open.state == OpenState::Open;
    let link = Link::of(key, &open);
    assert!(state.set_listed(key, id, false), "a file lists its opens");
    if let Some(lease) = open.lease {
        state.edit_lease(key, lease, |l| _ = l.opens.remove(&id));
    }
    let newly_marked = marks && state.mark(key, link.clone());
    let node = node
        .or_else(|| live_node(state))
        .or(open.owner.map(|o| o.node));
    let mut deletes = let_go(
        state,
        fx,
        key,
        &Link {
            path: Arc::clone(&open.path),
            ..link
        },
        node,
    )
    .into_iter();
    let delete = deletes.next();
    deletes.for_each(|delete| fx.event(Event::DeleteDue { delete }));
    if newly_marked {
        for lease in breaks::leases_to_break(state, key, (LeaseState::RW, None), |_| false) {
            breaks::break_lease(state, fx, key, lease, LeaseState::RW);
        }
    }
    delete
}

/// What an open had at `link` is let go; gives what has to be removed from the backend now. Forgets
/// the file with its last open.
pub(crate) fn let_go(
    state: &mut State,
    fx: &mut Effects,
    key: FileKey,
    link: &Link,
    node: Option<NodeId>,
) -> Vec<PendingDelete> {
    let Some(file) = state.file(&key) else {
        return Vec::new();
    };
    let (is_last, is_directory) = (file.opens.is_empty(), file.is_directory);
    // Also by who is about to rename the file to that name.
    let holds = |mark: &Link, o: &Open| {
        let announced = o
            .pending_path
            .as_deref()
            .map(|path| Link::new(key, o.share, path));
        state.is_same_link(key, mark, &Link::of(key, o))
            || announced.is_some_and(|link| state.is_same_link(key, mark, &link))
    };
    let is_held = |mark: &Link| {
        file.opens
            .iter()
            .filter_map(|id| state.open(*id))
            .any(|o| holds(mark, o))
    };
    let gone: Vec<Link> = file
        .marked
        .iter()
        .filter(|mark| !is_held(mark))
        .cloned()
        .collect();
    if is_last {
        state.remove_file(key);
    } else if !gone.is_empty() {
        gone.iter().for_each(|mark| state.unmark(key, mark));
    }
    fx.changed(key);
    // The file itself may have waited for its streams. It keeps the node that it had, which hears
    // of it.
    if key != key.unnamed() {
        let file_link = Link::new(key.unnamed(), link.share, &link.path);
        let waited = state.deletes_of(key.unnamed()).filter(|delete| {
            state.is_same_link(delete.file, &delete.link(), &file_link) && state.is_due(delete)
        });
        waited
            .cloned()
            .collect::<Vec<_>>()
            .into_iter()
            .for_each(|delete| fx.event(Event::DeleteDue { delete }));
    }
    let node = node.or_else(|| live_node(state)).unwrap_or_default();
    let removal = |mark: Link| {
        // A stream is found by whatever name its file still has; a file loses the name that was
        // marked.
        let at = if key == key.unnamed() {
            mark
        } else {
            link.clone()
        };
        PendingDelete {
            file: key,
            share: at.share,
            path: at.path.to_string(),
            is_directory,
            node,
        }
    };
    let deletes: Vec<PendingDelete> = gone.into_iter().map(removal).collect();
    for delete in &deletes {
        state.pending_deletes.insert(delete.id(), delete.clone());
        state.touch(RecordKey::PendingDelete(delete.id()));
    }
    deletes
        .into_iter()
        .filter(|delete| state.is_due(delete))
        .collect()
}

/// Closes an open for another client's sake: its node is told, and so is the node that has to
/// remove the file.
pub(crate) fn take(state: &mut State, fx: &mut Effects, id: OpenId) {
    state.remember_open(id);
    if let Some(owner) = state.open(id).and_then(|o| o.owner) {
        fx.event(Event::OpenTaken {
            open: id,
            node: owner.node,
            incarnation: owner.incarnation,
        });
        fx.interest(owner.node);
    }
    // Its own node does not wait for the I/O of an open that it takes from one client for another.
    if let Some(open) = state
        .open(id)
        .filter(|it| fx.is_proposed_by_owner(it))
        .cloned()
    {
        let lock = state.fence_locks.get(&id).copied();
        late_writer::note(state, fx, (&open, lock), false);
    }
    if let Some(delete) = close(state, fx, id, None) {
        fx.event(Event::DeleteDue { delete });
    }
}

/// The node that does what any node could do: the first that is up, else the first that is live.
pub(crate) fn live_node(state: &State) -> Option<NodeId> {
    let up = state.nodes().find(|n| n.state == NodeState::Up);
    up.or_else(|| state.nodes().find(|n| n.is_live()))
        .map(|n| n.id)
}

/// Tells whether an open outlives its session.
// MS-SMB2 3.3.7.1, 3.3.5.6
// Resilient and persistent opens always; durable ones at a connection's loss only with BATCH, or
// with a lease with H, that is not being broken.
// windows: durable ones with byte-range locks only if their client has the file for itself, so that
// no other client relies on the locks meanwhile.
pub(crate) fn outlives(state: &State, open: &Open, loss: Loss) -> bool {
    if loss == Loss::Operator {
        return false;
    }
    let lease = open.lease.and_then(|id| state.lease(&file_of(open), id));
    let shared = lease.is_some_and(|l| !l.state.contains(LeaseState::WRITE));
    match open.durability {
        Durability::None => false,
        Durability::Persistent | Durability::Resilient => true,
        Durability::V1 | Durability::V2 if shared && !open.locks.is_empty() => false,
        Durability::V1 | Durability::V2 if loss == Loss::Logoff => true,
        Durability::V1 | Durability::V2 => match open.lease {
            Some(id) => state
                .lease(&file_of(open), id)
                .is_some_and(|l| l.state.contains(LeaseState::HANDLE) && !l.breaking),
            None => open.oplock.level == OplockLevel::Batch && !open.oplock.breaking,
        },
    }
}

/// Tells whether an open's node is dead and the open will be closed for that when it has its turn:
/// it is in no request's way any more.
pub(crate) fn goes_with_its_node(state: &State, open: &Open) -> bool {
    open.owner.is_some_and(|w| state.is_over(&w))
        && open.state == OpenState::Open
        && !outlives(state, open, Loss::Connection)
}

/// What became of an open that lost its session.
pub(crate) enum Lost {
    /// It waits for its client.
    Detached,
    /// It is closed.
    Closed(Option<PendingDelete>),
}

/// The client that may reclaim an open that loses its session now.
fn away_since(state: &State, open: &Open, since: LogTime) -> Away {
    let session = open.owner.and_then(|owner| state.session(owner.session));
    Away {
        since,
        node: open.owner.map(|owner| owner.node).unwrap_or_default(),
        user_name: session.map_or_else(|| "".into(), |session| Arc::clone(&session.user_name)),
        client_address: session
            .map_or_else(|| "".into(), |session| Arc::clone(&session.client_address)),
    }
}

/// An open's owner: its session's client, or the one that is away.
pub(crate) fn client_of(state: &State, open: &Open, now: LogTime) -> Away {
    open.away
        .as_deref()
        .cloned()
        .unwrap_or_else(|| away_since(state, open, now))
}

/// An open loses its session: it is detached or closed, by what it was promised. A reservation for
/// a persistent open waits for its replay.
pub(crate) fn lose(
    state: &mut State,
    fx: &mut Effects,
    id: OpenId,
    loss: Loss,
    node: Option<NodeId>,
) -> Lost {
    let Some(open) = state.open(id) else {
        return Lost::Closed(None);
    };
    let keep = match open.state {
        OpenState::Reserved => {
            open.class == crate::class::Class::Persistent && loss != Loss::Operator
        }
        OpenState::Open => outlives(state, open, loss),
    };
    if !keep {
        return Lost::Closed(close(state, fx, id, node));
    }
    let (file, lease) = (open.file, open.lease);
    let away = Box::new(away_since(state, open, fx.now));
    // A link is not taken up again; a rename that is announced, and a CREATE, may be.
    let taken_up = open.state == OpenState::Reserved || open.pending_path.is_some();
    let claim = open.claim;
    let (open, lock) = (open.clone(), state.fence_locks.remove(&id));
    if lock.is_some() {
        state.touch(crate::state::RecordKey::FenceLock(id));
    }
    late_writer::note(state, fx, (&open, lock), fx.is_proposed_by_owner(&open));
    if open.pending_path.is_some() {
        rename::hand_down(state, &open);
    }
    cached_writes::detach(state, id);
    state.edit_open(id, |o| {
        (o.owner, o.away, o.claim) = (None, Some(away), claim.filter(|_| taken_up))
    });
    claim.into_iter().for_each(|name| fx.changed(name.key()));
    breaks::wait_for_client(state, fx, id);
    let Some(key) = file else {
        return Lost::Detached;
    };
    fx.changed(key);
    if let Some(l) = lease
        .and_then(|l| state.lease(&key, l))
        .filter(|l| l.breaking)
        && breaks::lease_nodes(state, l).is_empty()
    {
        let lease = l.id;
        breaks::lease_undeliverable(state, fx, key, lease);
    }
    match state.open(id) {
        Some(_) => Lost::Detached,
        None => Lost::Closed(None),
    }
}

/// An open finds a session again; breaks that its client has not heard of are announced now.
pub(crate) fn attach(state: &mut State, fx: &mut Effects, id: OpenId, owner: Owner) {
    let Some(open) = state.open(id) else { return };
    let (file, lease, oplock) = (open.file, open.lease, open.oplock);
    state.remember_reclaim(id);
    state.edit_open(id, |o| (o.owner, o.away) = (Some(owner), None));
    cached_writes::attach(state, id, owner);
    fx.event(Event::OpenReclaimed {
        open: id,
        node: owner.node,
    });
    if oplock.breaking {
        fx.event(Event::OplockBreak {
            open: id,
            node: owner.node,
            session: owner.session,
            level: oplock.break_to,
            ack_required: true,
        });
        let deadline = breaks::deadline(state, fx, breaks::BREAK_TIMEOUT_PERSISTENT_OPLOCK_MS);
        state.edit_open(id, |o| o.oplock.break_deadline = Some(deadline));
    }
    let Some(key) = file else { return };
    fx.changed(key);
    fx.interest_in(state, key);
    let Some(l) = lease
        .and_then(|l| state.lease(&key, l))
        .filter(|l| l.notification_pending)
    else {
        return;
    };
    // Breaks that became due while the client was away go into one announcement.
    let (lease, current, new, epoch) = (l.id, l.state, l.break_to & l.break_wanted, l.epoch);
    fx.event(Event::LeaseBreak {
        lease,
        file: key,
        nodes: vec![owner.node],
        current,
        new,
        epoch,
        ack_required: true,
    });
    let deadline = breaks::deadline(state, fx, breaks::BREAK_TIMEOUT_PERSISTENT_LEASE_MS);
    state.edit_lease(key, lease, |l| {
        (l.notification_pending, l.break_to, l.break_wanted) = (false, new, new);
        l.break_deadline = Some(deadline);
    });
}

/// Gives a reservation's place back. Others may have marked the file meanwhile: then its node has
/// to remove it.
pub(crate) fn take_back(state: &mut State, fx: &mut Effects, id: OpenId, node: NodeId) {
    if let Some(delete) = close(state, fx, id, Some(node)) {
        fx.event(Event::DeleteDue { delete });
    }
}
