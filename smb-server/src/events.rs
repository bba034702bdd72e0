//! Carries out what the records' events ask of this node: breaks to deliver, opens that were taken
//! away, sessions that ended, deletions.

use std::{collections::BTreeSet, net::IpAddr, sync::Arc, time::Duration};

use persistence_model::{
    BreakFailure, Class, Command, DisconnectReason, Event, Network, OpenId, OpenState, Outcome,
    SessionId, ShareId,
};
use tokio_util::{sync::CancellationToken, task::AbortOnDropHandle};

use crate::{
    cached_writes, connection_loss,
    fs::deletion,
    metrics as names, notify,
    send::{breaks, overdue, second_break},
    state::{Open, Server},
    store::{EventStream, StoreExt as _},
};

/// How often opens without an owner here are looked for; one is closed when it is found twice.
const ORPHAN_SWEEP: Duration = Duration::from_secs(30);

/// Listens until `stop` fires. Events count from the call of this function, not from the first poll
/// of what it returns: call it before the first connection is accepted. Begins with the deletions
/// that fell to this node while it did not listen.
pub fn run(server: Arc<Server>, stop: CancellationToken) -> impl Future<Output = ()> + Send {
    let mut events = server.store.watch();
    let mut questions = server.pending_breaks.questions();
    async move {
        let _overdue = AbortOnDropHandle::new(tokio::spawn(overdue::run(Arc::clone(&server))));
        let _ended = server.share_health.events_ended.clone().drop_guard();
        start_due_deletions(&server);
        let mut orphans = BTreeSet::new();
        let mut sweep = tokio::time::interval(ORPHAN_SWEEP);
        loop {
            handle_ready(&server, &mut *events);
            tokio::select! {
                () = stop.cancelled() => return,
                changed = events.changed() => if changed.is_err() {
                    return;
                },
                // What was committed before the question is here already.
                Some(question) = questions.recv() => {
                    handle_ready(&server, &mut *events);
                    drop(question);
                }
                _ = sweep.tick() => {
                    if let Some(left_out) = server.failed_logons.left_out(tokio::time::Instant::now()) {
                        tracing::warn!(left_out, "further logons were refused and not logged \
                            individually");
                    }
                    orphans = close_orphans(&server, &orphans);
                    deletion::sweep_set_aside(&server);
                    crate::fs::fence_locks::seize_later(&server);
                }
            }
        }
    }
}

/// Handles every event that is there.
fn handle_ready(server: &Arc<Server>, events: &mut dyn EventStream) {
    loop {
        match events.next_ready() {
            Ok(Some(event)) => {
                handle(server, &event);
                if matches!(
                    *event,
                    Event::NodeUp { .. }
                        | Event::NodeDown { .. }
                        | Event::ShareChanged { .. }
                        | Event::ShareTrouble { .. }
                ) {
                    server.notify.cluster_changed();
                    server.share_health.owners.notify_waiters();
                }
                if matches!(*event, Event::StorageChanged { .. }) {
                    server.share_health.owners.notify_waiters();
                }
            }
            Ok(None) => return,
            Err(_) => {
                tracing::error!("cluster events were missed: comparing the full state instead");
                resynchronise(server);
                server.share_health.owners.notify_waiters();
            }
        }
    }
}

/// Handles one event without waiting: what takes time runs in a task of its own.
fn handle(server: &Arc<Server>, event: &Event) {
    let node = server.store.node();
    match event {
        Event::LeaseBreak { lease, file, nodes, current, new, epoch, ack_required } => {
            if nodes.contains(&node) {
                let notice = breaks::LeaseBreak {
                    lease: *lease,
                    file: *file,
                    current: *current,
                    new: *new,
                    epoch: *epoch,
                    ack_required: *ack_required,
                    only_here: nodes.len() == 1,
                };
                let (server, before) = (Arc::clone(server), nodes.iter().take_while(|other| **other != node));
                if nodes.first() == Some(&node) {
                    let pending_break = server.pending_breaks.add(*file);
                    tokio::spawn(breaks::lease_break(server, notice, pending_break));
                } else {
                    tokio::spawn(second_break::stand_by(server, notice, before.copied().collect()));
                }
            }
        }
        Event::OplockBreak { open, node: owner, session, level, ack_required } => {
            if *owner == node {
                let file = server.store.with_state(|state| state.open(*open).and_then(|open| open.file));
                let pending_break = file.map(|file| server.pending_breaks.add(file));
                let notice = breaks::OplockNotice { open: *open, session: *session, level: *level, ack_required: *ack_required };
                tokio::spawn(breaks::oplock_break(Arc::clone(server), notice, pending_break));
            }
        }
        Event::OpenTaken { open, node: owner, incarnation } => {
            if *owner == node && *incarnation == server.store.incarnation() {
                forget(server, *open);
            }
        }
        Event::SessionEnded { session, node: owner } => {
            if *owner == node {
                end_session(server, *session);
            }
        }
        Event::DeleteDue { delete } => {
            if delete.node == node {
                let (server, delete) = (Arc::clone(server), delete.clone());
                tokio::spawn(async move { deletion::perform(&server, &delete).await });
            }
        }
        Event::RenameInterrupted { open, node: owner } => {
            if *owner == node {
                tokio::spawn(crate::fs::names::report_interrupted(Arc::clone(server), *open));
            }
        }
        Event::BreakFailed { failure, node: owner, share, path, user, client, .. } => {
            if *owner == node {
                break_failed(server, *failure, *share, path, (user.as_str(), client.as_str()));
            }
        }
        Event::WritesLost { .. } => writes_lost(server, event),
        Event::HandleLost(lost) => crate::failed_writers::note_lost(server, lost),
        // A real node never gets this event here: see `Store::watch`.
        Event::FileChanged { file } => notify::file_changed(server, *file),
        // Only a reclaimed handle writes to a journal.
        Event::OpenReclaimed { .. } => crate::fs::journal::local_opens::guard(server),
        Event::ShareChanged { share } => {
            let is_gone = server.store.with_state(|state| state.share(*share).is_none());
            if is_gone { end_share(server, *share) } else { server.share_changed(*share) }
            crate::connection_loss::end_outdated_trees(server);
        }
        Event::ClientsBlocked { network } => clients_blocked(server, network),
        Event::UserChanged { .. } => {
            server.accounts_changed();
            end_fallen(server);
        }
        Event::GroupChanged { .. } => server.accounts_changed(),
        Event::OpensExpired { opens } => opens.iter().for_each(|open| forget(server, *open)),
        Event::NodeDown { node: dead, incarnation } => {
            if *dead == node && *incarnation == server.store.incarnation() {
                stand_down(server);
            }
            crate::failed_writers::note_failure(server, *dead, None);
            // What it had open may have its turn later, but who asks for one of its files anew
            // finds it free of that node.
            server.file_watches.all_changed();
        }
        Event::FilesBlocked { .. } => {
            server.file_watches.all_changed();
            crate::fs::fence_locks::seize_later(server);
        }
        Event::NodeUp { .. }
        | Event::NodeDraining { .. }
        | Event::NodeAddresses { .. }
        | Event::ShareMoved { .. }
        | Event::StorageChanged { .. }
        | Event::ShareTrouble { .. }
        // The next logon reads them in the records.
        | Event::SettingsChanged
        | Event::PublicAddress { .. }
        | Event::ClientsLeft { .. }
        | Event::DomainChanged => {}
    }
}

/// Names the client, the file and what became of its handles.
fn break_failed(
    server: &Server,
    failure: BreakFailure,
    share: ShareId,
    path: &str,
    (user, client): (&str, &str),
) {
    let share = server
        .store
        .with_state(|state| state.share(share).map(|share| share.name.clone()))
        .unwrap_or_default();
    match failure {
        BreakFailure::Unreachable => tracing::warn!(
            client,
            user,
            share,
            path,
            "a client acknowledged a lease or oplock break on none of its channels: it is disconnected, and keeps only durable and persistent handles; check its power and network"
        ),
        BreakFailure::Downgraded => tracing::warn!(
            client,
            user,
            share,
            path,
            "a client did not answer a lease or oplock break in time: it loses its cache permission, and its writes fail once the file has changed, unless the share has `on-break-timeout=downgrade`; check for a hung application or host"
        ),
        BreakFailure::Revoked => tracing::warn!(
            client,
            user,
            share,
            path,
            "a client did not answer a lease or oplock break in time: its handles of the file are closed, so that stale cached data cannot overwrite newer data; check for a hung application or host"
        ),
    }
}

/// The node that had the writes may be dead, so every node names the file.
fn writes_lost(server: &Server, event: &Event) {
    let Event::WritesLost {
        node,
        share,
        path,
        user,
        client,
        ..
    } = event
    else {
        return;
    };
    let share = server
        .store
        .with_state(|state| state.share(*share).map(|share| share.name.clone()));
    tracing::warn!(
        client,
        user,
        share,
        path,
        node = node.0,
        "writes that a client has not flushed may be lost with the cache of their node: the client gets an error instead of its durable handle; check the file, or write it again"
    );
}

/// Ends the sessions whose user may not be in any more, or has another password. Most have ended
/// with their records; one that is not recorded yet has not.
fn end_fallen(server: &Arc<Server>) {
    let fallen = server
        .sessions()
        .into_iter()
        .filter(|session| !session.is_of_operator)
        .filter(|session| session.user().is_some_and(|user| !server.stands(&user)));
    for session in fallen {
        end_session(server, session.session_id);
    }
}

/// Ends a session on behalf of an operator, or of its user's end.
fn end_session(server: &Arc<Server>, session: SessionId) {
    let Some(session) = server.remove_session(session) else {
        return;
    };
    // From here on its requests are refused, even while some are still under way.
    session.end();
    let server = Arc::clone(server);
    tokio::spawn(async move {
        connection_loss::end_session(&server, &session, DisconnectReason::Logoff).await;
    });
}

/// An open was closed or taken by another client. Events may be late: one that has come back to
/// this very session since stays.
fn forget(server: &Arc<Server>, open: OpenId) {
    let Some(open) = server.open(open) else {
        return;
    };
    if !is_ours(server, &open) {
        cached_writes::leave(server, std::slice::from_ref(&open));
        open.revoke();
        server.remove_open(&open);
    }
}

/// Closes the opens that this node has decided by itself in a share that is gone.
fn end_share(server: &Arc<Server>, share: persistence_model::ShareId) {
    server.share_removed(share);
    for open in server.opens_of_removed(share) {
        open.revoke();
        server.remove_open(&open);
        let server = Arc::clone(server);
        tokio::spawn(async move { crate::fs::create::close(&server, open.open_id).await });
    }
}

/// Tells whether the records still give an open to the session that has it here.
fn is_ours(server: &Server, open: &Open) -> bool {
    let (node, incarnation) = (server.store.node(), server.store.incarnation());
    server.store.with_state(|state| {
        let owner = state.open(open.open_id).and_then(|record| record.owner);
        owner.is_some_and(|owner| {
            owner.node == node
                && owner.incarnation == incarnation
                && owner.session == open.session_id
        })
    })
}

/// The others have declared this node dead: whatever it has open belongs to them. Nothing is
/// answered any more.
fn stand_down(server: &Arc<Server>) {
    tracing::error!(
        "this node was declared dead: its clients are disconnected and reconnect automatically"
    );
    cached_writes::leave(server, &server.opens());
    for open in server.opens() {
        open.revoke();
        server.remove_open(&open);
    }
    for connection in server.connections() {
        connection.disconnect(crate::Disconnect::because(
            "this node has been declared dead",
        ));
    }
}

/// Ends the connections of clients that an operator has shut out.
pub fn clients_blocked(server: &Server, network: &Network) {
    cut_off(server, |peer| network.contains(peer));
}

fn cut_off(server: &Server, is_blocked: impl Fn(IpAddr) -> bool) {
    for connection in server
        .connections()
        .into_iter()
        .filter(|connection| is_blocked(connection.peer.ip()))
    {
        tracing::warn!(peer = %connection.peer, "a client was disconnected: its address is blocked; `holdfast client list` shows why");
        connection.disconnect(crate::Disconnect::because("its address is blocked"));
    }
}

/// After missed events: whatever the records no longer give to this node is taken away, breaks that
/// wait for a client of this node are announced to it, and deletions that are due are done.
fn resynchronise(server: &Arc<Server>) {
    metrics::counter!(names::EVENTS_MISSED).increment(1);
    crate::fs::journal::local_opens::guard(server);
    server.accounts_changed();
    server.shares_changed();
    crate::connection_loss::end_outdated_trees(server);
    server.notify.cluster_changed();
    cut_off(server, |peer| {
        server
            .store
            .with_state(|state| state.client_block(peer).is_some())
    });
    server.file_watches.all_changed();
    for open in server
        .opens()
        .into_iter()
        .filter(|open| open.pipe().is_none())
    {
        forget(server, open.open_id);
        let is_renaming = |state: &persistence_model::State| {
            (state.open(open.open_id)).is_some_and(|it| it.pending_path.is_some())
        };
        if server.store.with_state(is_renaming) {
            let report = crate::fs::names::report_interrupted(Arc::clone(server), open.open_id);
            tokio::spawn(report);
        }
    }
    for session in server.sessions() {
        let known = session.security().is_none()
            || session.awaits_proof()
            || server
                .store
                .with_state(|state| state.session(session.session_id).is_some());
        if !known {
            end_session(server, session.session_id);
            continue;
        }
        // A client that was told already acknowledges twice; the second time nothing is pending.
        let breaks = server
            .store
            .with_state(|state| state.pending_breaks(session.session_id));
        breaks.iter().for_each(|event| handle(server, event));
    }
    end_fallen(server);
    start_due_deletions(server);
}

/// Does what the records want this node to delete.
pub fn start_due_deletions(server: &Arc<Server>) {
    deletion::start_due(server, |_| true);
}

/// Closes opens that the records give to this node and that are unknown here, if they were like
/// that at the last look, too: their CREATE was committed when its proposer had given up, and
/// without a CreateGuid no client can come for them. Tells which ones it found.
fn close_orphans(server: &Arc<Server>, before: &BTreeSet<OpenId>) -> BTreeSet<OpenId> {
    let (node, incarnation) = (server.store.node(), server.store.incarnation());
    // One session after the other: no entry is applied while a session is looked at.
    let sessions: Vec<SessionId> = server.store.with_state(|state| {
        state
            .sessions_of_node(node)
            .map(|session| session.id)
            .collect()
    });
    let of_session = |session: SessionId| -> Vec<OpenId> {
        let is_creating = server
            .session(session)
            .is_some_and(|session| session.is_reserving());
        // A persistent reservation waits for the replay of its CREATE.
        let may_be_orphan = |open: &&persistence_model::Open| match open.state {
            OpenState::Open => open.create_guid.is_none(),
            OpenState::Reserved => !is_creating && open.class != Class::Persistent,
        };
        server.store.with_state(|state| {
            let opens = state
                .opens_of_session(session)
                .filter(|open| open.is_owned_by(incarnation));
            opens.filter(may_be_orphan).map(|open| open.id).collect()
        })
    };
    let mine: Vec<OpenId> = sessions.into_iter().flat_map(of_session).collect();
    let orphans: BTreeSet<OpenId> = mine
        .into_iter()
        .filter(|open| server.open(*open).is_none())
        .collect();
    for open in orphans.intersection(before).copied() {
        tracing::warn!(open = open.0, "orphaned handle closed: it has no session");
        let server = Arc::clone(server);
        tokio::spawn(async move {
            let by = server.store.incarnation();
            let command = match server
                .store
                .with_state(|state| state.open(open).map(|open| open.state))
            {
                Some(OpenState::Reserved) => Command::AbortOpen { open, by },
                _ => Command::CloseOpen { open, by },
            };
            if let Ok(Outcome::Closed {
                delete: Some(delete),
            }) = server.propose(command).await
            {
                deletion::perform(&server, &delete).await;
            }
        });
    }
    orphans
}
