//! Accepts connections and runs each: a reader, a writer, a watch over unauthenticated ones, and
//! the farewell.

use std::{
    io,
    net::SocketAddr,
    sync::Arc,
    time::{Duration, Instant},
};

use futures::FutureExt as _;
use tokio::{
    io::{AsyncRead, AsyncWrite},
    net::{TcpListener, TcpStream},
    sync::{AcquireError, OwnedSemaphorePermit, mpsc},
};
use tokio_util::{sync::CancellationToken, task::TaskTracker};

use super::{
    outgoing::{Outgoing, TcpWriter},
    reader,
};
use crate::{
    connection_loss,
    error::Disconnect,
    executor::{self, Spawner},
    metrics as names,
    rate_limit::PerMinute,
    send::writer::{self, QUEUE_FRAMES_MAX},
    state::{Connection, Server, connection::Ways},
    store::StoreExt as _,
    timer,
};

/// Pause after a failed accept: the usual cause is a shortage of descriptors, which passes.
const ACCEPT_PAUSE: Duration = Duration::from_millis(50);
/// Log lines about failed accepts per minute and listener.
const ACCEPT_LINES_PER_MINUTE: u32 = 4;
/// "Too many open files" of the process; the same number on every architecture of Linux.
const EMFILE: i32 = 24;
/// As above, of the system.
const ENFILE: i32 = 23;

/// One of the node's sockets for clients; counted until it is dropped.
type SocketPermit = Result<OwnedSemaphorePermit, AcquireError>;

/// Accepts connections until `stop` fires; then closes those it accepted and waits for their end.
/// They are served on tokio's threads.
pub async fn listen(server: Arc<Server>, listener: TcpListener, stop: CancellationToken) {
    accept(server, listener, None, stop).await;
}

/// As [`listen`], and has the connections served by the threads of an executor.
pub async fn listen_on(
    spawner: Spawner,
    server: Arc<Server>,
    listener: TcpListener,
    stop: CancellationToken,
) {
    accept(server, listener, Some(spawner), stop).await;
}

async fn accept(
    server: Arc<Server>,
    listener: TcpListener,
    spawner: Option<Spawner>,
    stop: CancellationToken,
) {
    let tracker = TaskTracker::new();
    let mut lines = PerMinute::new(ACCEPT_LINES_PER_MINUTE);
    loop {
        // A socket is counted until it is closed: what waits for that waits in the kernel's queue.
        let next = async {
            let place = Arc::clone(&server.sockets).acquire_owned().await;
            (place, listener.accept().await)
        };
        let (place, accepted) = tokio::select! {
            () = stop.cancelled() => break,
            next = next => next,
        };
        let (stream, peer) = match accepted {
            Ok(accepted) => accepted,
            Err(error) => {
                accept_failed(&server, &error, &mut lines);
                tokio::time::sleep(ACCEPT_PAUSE).await;
                continue;
            }
        };
        if server
            .store
            .with_state(|state| state.client_block(peer.ip()).is_some())
        {
            // What comes again and again is not worth a line each time: the block itself was told.
            tracing::debug!(%peer, "a blocked client is turned away");
            continue;
        }
        let Ok(local) = stream.local_addr() else {
            continue;
        };
        if let Err(error) = stream.set_nodelay(true) {
            tracing::debug!(%error, "TCP_NODELAY");
        }
        let way = (peer, local, stop.child_token());
        if let Err(error) = start(&server, stream, way, place, (&spawner, &tracker)) {
            tracing::warn!(%error, "a connection cannot be served");
        }
    }
    // Connections from here on are refused, and do not wait for those that are being dealt with.
    drop(listener);
    tracker.close();
    tracker.wait().await;
}

/// Has a connection served, and counted until it ends.
fn start(
    server: &Arc<Server>,
    stream: TcpStream,
    way: (SocketAddr, SocketAddr, CancellationToken),
    place: SocketPermit,
    (spawner, tracker): (&Option<Spawner>, &TaskTracker),
) -> io::Result<()> {
    // An asynchronous block would hold the future twice: there are ten thousand of them.
    let end = move |()| drop(place);
    let server = Arc::clone(server);
    if let Some(spawner) = spawner {
        let (reader, writer) = spawner.connection(stream.into_std()?)?;
        let outgoing = Outgoing::new(writer.unacknowledged());
        let serving = serve_from(server, reader, (writer, outgoing), way);
        spawner.spawn(tracker.track_future(serving.map(end)));
    } else {
        let (reader, writer) = stream.into_split();
        let writer = TcpWriter::new(writer);
        let outgoing = Outgoing::new(writer.unacknowledged());
        let serving = serve_from(server, reader, (writer, outgoing), way);
        tracker.spawn(serving.map(end));
    }
    Ok(())
}

/// [`serve`] with one argument less.
fn serve_from<R, W>(
    server: Arc<Server>,
    socket_in: R,
    out: (W, Outgoing),
    (peer, local, ended): (SocketAddr, SocketAddr, CancellationToken),
) -> impl Future<Output = ()> + Send
where
    R: AsyncRead + Unpin + Send,
    W: AsyncWrite + Unpin + Send + 'static,
{
    serve(server, socket_in, out, peer, local, ended)
}

/// Says that a connection could not be accepted, not too often; where descriptors are short, makes
/// room for the next one.
fn accept_failed(server: &Server, error: &io::Error, lines: &mut PerMinute) {
    let short = matches!(error.raw_os_error(), Some(EMFILE | ENFILE));
    if short {
        server.make_room();
    }
    let Some(left_out) = lines.take(Instant::now()) else {
        return;
    };
    if short {
        tracing::warn!(%error, left_out, "no file descriptor for a new connection: raise the process's limit (LimitNOFILE) or lower smb.limits.connections");
    } else {
        tracing::warn!(%error, left_out, "a connection could not be accepted, trying again");
    }
}

/// Serves one connection over any stream until it ends. Returns when its opens have been dealt
/// with. With what is written to comes what knows how much of it has arrived.
pub async fn serve<R, W>(
    server: Arc<Server>,
    socket_in: R,
    (socket_out, outgoing): (W, Outgoing),
    peer: SocketAddr,
    local: SocketAddr,
    ended: CancellationToken,
) where
    R: AsyncRead + Unpin + Send,
    W: AsyncWrite + Unpin + Send + 'static,
{
    let (sender, queue) = mpsc::channel(QUEUE_FRAMES_MAX);
    let outgoing = Arc::new(outgoing);
    let ways = Ways {
        writer: sender,
        outgoing: Arc::clone(&outgoing),
        ended: ended.clone(),
    };
    let connection = Arc::new(Connection::new(
        server.next_connection_id(),
        peer,
        local,
        server.config.credits_max,
        ways,
    ));
    if !server.add_connection(&connection) {
        return;
    }
    metrics::counter!(names::CONNECTIONS).increment(1);
    metrics::gauge!(names::CONNECTIONS_OPEN).increment(1.0);
    let writing = TaskTracker::new();
    executor::spawn(writing.track_future(writer::run(socket_out, outgoing, queue, ended.clone())));
    let watch = tokio::spawn(timer::unauthenticated::watch(
        Arc::clone(&server),
        Arc::clone(&connection),
    ));
    let tasks = TaskTracker::new();
    let because = tokio::select! {
        because = reader::run(&server, &connection, socket_in, &tasks) => because,
        () = ended.cancelled() => Disconnect::because("ended"),
    };
    connection.disconnect(because);
    ended.cancel();
    tasks.close();
    // What is under way must have ended before its opens may go to another client.
    tasks.wait().await;
    Box::pin(connection_loss::connection_lost(&server, &connection)).await;
    server.remove_connection(connection.connection_id);
    metrics::gauge!(names::CONNECTIONS_OPEN).decrement(1.0);
    watch.abort();
    // The writer ends by itself: its token has fired.
    writing.close();
    writing.wait().await;
}
