//! Direct TCP: accepts connections, and has each served.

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
    sync::{AcquireError, OwnedSemaphorePermit},
};
use tokio_util::{sync::CancellationToken, task::TaskTracker};

use super::{
    connection::{self, Accepted, is_blocked},
    outgoing::TcpWriter,
    stream::Framed,
};
use crate::{
    executor::Spawner,
    rate_limit::PerMinute,
    state::{Outgoing, Server, Transport},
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
        if is_blocked(&server, peer) {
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
pub fn serve<R, W>(
    server: Arc<Server>,
    socket_in: R,
    (socket_out, outgoing): (W, Outgoing),
    peer: SocketAddr,
    local: SocketAddr,
    ended: CancellationToken,
) -> impl Future<Output = ()> + Send
where
    R: AsyncRead + Unpin + Send,
    W: AsyncWrite + Unpin + Send + 'static,
{
    let accepted = Accepted {
        peer,
        local,
        transport: Transport::Tcp,
        outgoing,
        ended,
    };
    let write = connection::to_stream(socket_out);
    connection::run(server, accepted, Framed::new(socket_in), write)
}
