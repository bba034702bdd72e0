//! What ends with a connection (MS-SMB2 3.3.7.1), and the ends of sessions and trees: which opens
//! go is the records' decision.

use std::{collections::BTreeSet, net::IpAddr, sync::Arc, time::Duration};

use persistence_model::{Command, DisconnectReason, OpenId, ShareId};
use tokio_util::task::TaskTracker;

use crate::{
    Disconnect, cached_writes,
    fs::{disconnect::propose_until_taken, preallocation},
    metrics as names,
    state::{Connection, Open, Server, Session, TreeConnect},
};

/// Opens that one command closes: at most 36 KiB.
const CLOSED_AT_ONCE: usize = 4096;

/// Requests on a share that is dropped count as hung when they have not ended after this time.
const HUNG_AFTER: Duration = Duration::from_secs(1);

/// The connection is gone and nothing of it runs any more: sessions without another channel end.
// MS-SMB2 3.3.7.1
// A session with another channel keeps its opens; the others keep what the records have promised.
pub(crate) async fn connection_lost(server: &Arc<Server>, connection: &Arc<Connection>) {
    server.clients.remove(connection.client_guid(), connection);
    for session in connection.sessions() {
        connection.remove_session(session.session_id);
        session
            .authentications
            .lock()
            .remove(&connection.connection_id);
        if session.remove_channel(connection.connection_id)
            && server.remove_session(session.session_id).is_some()
        {
            let reports = end_session(server, &session, connection.loss()).await;
            // A node that stops waits for its connections, and so for these reports.
            _ = tokio::time::timeout(server.config.propose_timeout, reports.wait()).await;
        }
    }
}

/// Ends a session that is in no table any more: its local opens are gone at once, the records learn
/// of it as soon as they can. The result tracks the sync of the handles that can be reclaimed.
pub(crate) async fn end_session(
    server: &Arc<Server>,
    session: &Arc<Session>,
    why: DisconnectReason,
) -> TaskTracker {
    let reports = cached_writes::leave(server, &session.opens());
    end_session_without(server, session, why, None).await;
    reports
}

/// Ends a session without waiting for its requests on the share `hung`.
async fn end_session_without(
    server: &Arc<Server>,
    session: &Arc<Session>,
    why: DisconnectReason,
    hung: Option<ShareId>,
) {
    session.end();
    for connection in session
        .channel_connections()
        .into_iter()
        .filter_map(|id| server.connection(id))
    {
        connection.remove_session(session.session_id);
    }
    for tree in session.take_trees() {
        tree.disconnect();
    }
    quiesce_without(server, session, hung).await;
    for open in session.opens() {
        // A handle that its client may come back for keeps its room.
        if !open.is_durable && !is_on(&open, hung) {
            preallocation::give_back(server, &open);
        }
        server.forget_open(session, &open);
    }
    // The channels' keys sign the answers to what was under way.
    for connection in session.channel_connections() {
        session.remove_channel(connection);
    }
    if session.security().is_none() {
        // It never got as far as a record.
        return;
    }
    metrics::gauge!(names::SESSIONS).decrement(1.0);
    let command = Command::DisconnectOpens {
        session: session.session_id,
        why,
    };
    propose_until_taken(server, command).await;
}

/// Takes a session out of service and waits until nothing of it touches a file any more: only then
/// may its opens be given to its successor.
// A replayed WRITE must not overtake its twin of the old session.
pub(crate) async fn quiesce(server: &Server, session: &Session) {
    quiesce_without(server, session, None).await;
}

fn is_on(open: &Open, share: Option<ShareId>) -> bool {
    Some(open.tree.share.share_id) == share
}

async fn quiesce_without(server: &Server, session: &Session, hung: Option<ShareId>) {
    server.remove_session(session.session_id);
    let opens = session.opens();
    opens.iter().for_each(|open| open.revoke());
    cancel_waiting(server, session, &opens);
    let all_idle = async {
        for open in opens.iter().filter(|open| !is_on(open, hung)) {
            open.idle().await;
        }
    };
    if tokio::time::timeout(server.config.propose_timeout, all_idle)
        .await
        .is_err()
    {
        tracing::warn!(
            session = session.session_id.0,
            "requests of a closed session are still running: a share's file system may hang"
        );
    } else {
        let idle = Vec::from_iter(opens.iter().filter(|open| !is_on(open, hung)));
        crate::local_programs::record_final_times(server, session.session_id, idle).await;
    }
    crate::handle_records::record_all(server, &opens).await;
}

/// Ends the requests that wait on these opens, whatever they wait for.
fn cancel_waiting(server: &Server, session: &Session, opens: &[Arc<Open>]) {
    for connection in session
        .channel_connections()
        .into_iter()
        .filter_map(|id| server.connection(id))
    {
        for request in connection.requests() {
            let file_id = *request.file_id.lock();
            if opens
                .iter()
                .any(|open| Some(open.file_id) == file_id && open.session_id == session.session_id)
            {
                request.cancel.cancel();
            }
        }
    }
}

/// A tree is disconnected: all its opens are closed, whatever they were promised.
// MS-SMB2 3.3.5.8
pub(crate) async fn end_tree(
    server: &Arc<Server>,
    session: &Arc<Session>,
    tree: &Arc<TreeConnect>,
) {
    end_tree_until(server, session, tree, std::future::pending()).await;
}

/// Ends a tree, and waits for its requests only until `hung` returns.
async fn end_tree_until(
    server: &Arc<Server>,
    session: &Arc<Session>,
    tree: &Arc<TreeConnect>,
    hung: impl Future<Output = ()>,
) {
    tree.disconnect();
    let opens: Vec<Arc<Open>> = session
        .opens()
        .into_iter()
        .filter(|open| open.tree.tree_id == tree.tree_id)
        .collect();
    opens.iter().for_each(|open| open.revoke());
    cancel_waiting(server, session, &opens);
    let all_idle = async {
        for open in &opens {
            open.idle().await;
        }
    };
    let is_idle = tokio::select! {
        biased;
        () = all_idle => true,
        () = hung => false,
    };
    let mut open_ids: Vec<OpenId> = Vec::new();
    for open in &opens {
        if is_idle {
            preallocation::give_back(server, open);
        }
        server.forget_open(session, open);
        if open.pipe().is_none() {
            open_ids.push(open.open_id);
        }
    }
    for opens in open_ids.chunks(CLOSED_AT_ONCE) {
        propose_until_taken(
            server,
            Command::DisconnectOpens {
                session: session.session_id,
                why: DisconnectReason::TreeDisconnect(opens.to_vec()),
            },
        )
        .await;
    }
    // The end of the session may have come first, and kept some for their client.
    cached_writes::leave(server, &opens);
}

/// A floating IP has left this node. Closes all channels of the sessions that began there and use a
/// continuously available share: their witness registrations now watch the address's next node, so
/// nobody would notify them of this node's failure.
pub fn drop_address(server: &Server, address: IpAddr) {
    let must_follow = |session: &Arc<Session>| {
        session.logon_address.get() == Some(&address.to_canonical())
            && session.trees().iter().any(|tree| tree.share.is_ca)
    };
    let sessions = server.sessions().into_iter().filter(must_follow);
    let channels = sessions.flat_map(|session| session.channel_connections());
    for connection in channels.filter_map(|id| server.connection(id)) {
        connection.disconnect(Disconnect::because("the session's floating IP has moved"));
    }
}

/// Addresses of the clients with a tree connect to a share at this node.
#[must_use]
pub fn clients_of_share(server: &Server, share: ShareId) -> BTreeSet<IpAddr> {
    let sessions = server.sessions().into_iter().filter(|session| {
        session
            .trees()
            .iter()
            .any(|tree| tree.share.share_id == share)
    });
    let connections = sessions
        .flat_map(|session| session.channel_connections())
        .filter_map(|id| server.connection(id));
    connections
        .map(|connection| connection.peer.ip().to_canonical())
        .collect()
}

/// Tells whether a session's client would reclaim its handles in a share after a disconnect.
pub(crate) fn keeps_handles(session: &Session, share: ShareId) -> bool {
    let is_promised = |open: &Arc<Open>| {
        open.tree.share.share_id == share
            && (open.is_durable || open.is_resilient.load(std::sync::atomic::Ordering::Acquire))
    };
    let is_ca = |tree: &Arc<TreeConnect>| tree.share.share_id == share && tree.share.is_ca;
    session.trees().iter().any(is_ca) || session.opens().iter().any(is_promised)
}

/// Ends all use of a share whose file system is gone or was remounted; returns the clients'
/// addresses.
///
/// Clients of a continuously available share, and clients with durable handles there, lose their
/// connection: they reconnect and reclaim the handles, here or at another node. All others lose
/// only their tree connects.
///
/// A request that hangs in the share keeps neither its session nor its tree. The store records
/// their end when the request's I/O has returned or was abandoned after an eviction.
pub fn drop_share(server: &Arc<Server>, share: ShareId) -> BTreeSet<IpAddr> {
    server.close_share_root(share);
    let users = clients_of_share(server, share);
    for session in server.sessions() {
        let trees: Vec<_> = session
            .trees()
            .into_iter()
            .filter(|tree| tree.share.share_id == share)
            .collect();
        if trees.is_empty() {
            continue;
        }
        let connections = session
            .channel_connections()
            .into_iter()
            .filter_map(|id| server.connection(id));
        if keeps_handles(&session, share) {
            for connection in connections {
                connection.disconnect(Disconnect::because(
                    "a share that the client uses is not served at this node any more",
                ));
            }
            tokio::spawn(end_if_hung(Arc::clone(server), session, share));
            continue;
        }
        for tree in trees {
            session.remove_tree(tree.tree_id);
            let (server, session) = (Arc::clone(server), Arc::clone(&session));
            tokio::spawn(async move {
                end_tree_until(&server, &session, &tree, tokio::time::sleep(HUNG_AFTER)).await;
            });
        }
    }
    users
}

/// Ends the tree connects whose share has given its clients another root or identity.
pub(crate) fn end_outdated_trees(server: &Arc<Server>) {
    for session in server.sessions() {
        for tree in session
            .trees()
            .into_iter()
            .filter(|tree| tree.is_outdated())
        {
            session.remove_tree(tree.tree_id);
            let (server, session) = (Arc::clone(server), Arc::clone(&session));
            tokio::spawn(async move { end_tree(&server, &session, &tree).await });
        }
    }
}

/// A connection ends with its last request, and only then its session: ends a disconnected session
/// that is still there.
async fn end_if_hung(server: Arc<Server>, session: Arc<Session>, share: ShareId) {
    tokio::time::sleep(HUNG_AFTER).await;
    if server.remove_session(session.session_id).is_some() {
        cached_writes::leave(&server, &session.opens());
        let why = DisconnectReason::ConnectionLost;
        end_session_without(&server, &session, why, Some(share)).await;
    }
}
