//! The life of a connection on any transport: a reader, a writer, a watch until its logon, and the
//! farewell.

use std::{net::SocketAddr, sync::Arc};

use tokio::{io::AsyncWrite, sync::mpsc};
use tokio_util::{sync::CancellationToken, task::TaskTracker};

use super::reader::{self, Messages};
use crate::{
    connection_loss,
    error::Disconnect,
    executor, metrics as names,
    send::{
        Frame,
        writer::{self, QUEUE_FRAMES_MAX},
    },
    state::{Connection, Server, Transport, connection::Ways, outgoing::Outgoing},
    store::StoreExt as _,
    timer, trace,
};

/// A connection that its transport has established.
pub(super) struct Accepted {
    pub(super) peer: SocketAddr,
    pub(super) local: SocketAddr,
    pub(super) transport: Transport,
    pub(super) outgoing: Outgoing,
    pub(super) ended: CancellationToken,
}

/// Starts the task that sends a connection's frames until the connection ends.
pub(super) trait StartWriter:
    FnOnce(&Arc<Connection>, mpsc::Receiver<Frame>, &TaskTracker)
{
}

impl<F: FnOnce(&Arc<Connection>, mpsc::Receiver<Frame>, &TaskTracker)> StartWriter for F {}

/// The writer of a byte stream.
pub(super) fn to_stream(socket: impl AsyncWrite + Unpin + Send + 'static) -> impl StartWriter {
    move |connection: &Arc<Connection>, queue, tasks: &TaskTracker| {
        let (outgoing, ended) = (Arc::clone(&connection.outgoing), connection.ended.clone());
        executor::spawn(tasks.track_future(writer::run(socket, outgoing, queue, ended)));
    }
}

/// Tells whether the operator has blocked a client's address.
pub(super) fn is_blocked(server: &Server, peer: SocketAddr) -> bool {
    let block = |state: &persistence_model::State| state.client_block(peer.ip()).is_some();
    let is_blocked = server.store.with_state(block);
    if is_blocked {
        // What comes again and again is not worth a line each time: the block itself was told.
        tracing::debug!(%peer, "a blocked client is turned away");
    }
    is_blocked
}

/// Serves a connection until it ends. Returns when its opens have been dealt with.
pub(super) async fn run(
    server: Arc<Server>,
    accepted: Accepted,
    mut messages: impl Messages,
    start_writer: impl StartWriter,
) {
    let (writer, queue) = mpsc::channel(QUEUE_FRAMES_MAX);
    let ways = Ways {
        transport: accepted.transport,
        writer,
        outgoing: Arc::new(accepted.outgoing),
        ended: accepted.ended,
    };
    let connection = Arc::new(Connection::new(
        server.next_connection_id(),
        accepted.peer,
        accepted.local,
        server.config.credits_max,
        ways,
    ));
    if !server.add_connection(&connection) {
        return;
    }
    metrics::counter!(names::CONNECTIONS).increment(1);
    metrics::gauge!(names::CONNECTIONS_OPEN).increment(1.0);
    let writing = TaskTracker::new();
    start_writer(&connection, queue, &writing);
    let watch = tokio::spawn(timer::unauthenticated::watch(
        Arc::clone(&server),
        Arc::clone(&connection),
    ));
    let tasks = TaskTracker::new();
    let because = tokio::select! {
        because = reader::run(&server, &connection, &mut messages, &tasks) => because,
        () = connection.ended.cancelled() => Disconnect::because("ended"),
    };
    drop(messages);
    connection.disconnect(because);
    tasks.close();
    // What is under way must have ended before its opens may go to another client.
    tasks.wait().await;
    if let Some(end) = trace::begin(&connection) {
        trace::record(end, &connection, false);
    }
    Box::pin(connection_loss::connection_lost(&server, &connection)).await;
    server.remove_connection(connection.connection_id);
    metrics::gauge!(names::CONNECTIONS_OPEN).decrement(1.0);
    watch.abort();
    // The writer ends by itself: its token has fired.
    writing.close();
    writing.wait().await;
}
