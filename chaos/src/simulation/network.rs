//! The network of a simulated node: turmoil's TCP between hosts that no other host can reach, so it
//! is plain and trusted.
//!
//! turmoil delivers nothing to a host without software, not even a refusal. The kernel of a real
//! machine refuses connections when the process is gone, and here that represents the report of
//! its exit: the world is asked, because it knows how the process ended.

use std::io;
use std::net::SocketAddr;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use futures::FutureExt;
use futures::future::BoxFuture;
use raftstore::environment::Network;
use raftstore::environment::net::{Listener, Stream};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::time::Sleep;
use turmoil::net::{TcpListener, TcpStream};

use super::world::{End, ProcessRun, Shared};

/// Where every node listens.
pub(super) const PORT: u16 = 7400;
/// Longest piece in which the head of a frame is read.
const HEAD_PIECE_BYTES: usize = 8;
/// How long a refusal takes.
const REFUSAL: Duration = Duration::from_millis(1);

/// The name of a node's host.
pub(super) fn host_name(node: u64) -> String {
    format!("node{node}")
}

/// The address of a node.
pub(super) fn address(node: u64) -> String {
    format!("{}:{PORT}", host_name(node))
}

fn node_of(address: &str) -> Option<u64> {
    address
        .strip_prefix("node")?
        .strip_suffix(&format!(":{PORT}"))?
        .parse()
        .ok()
}

/// The network, for one process.
#[derive(Clone, Debug)]
pub(super) struct SimulatedNetwork {
    /// What knows how processes ended.
    pub(super) shared: Shared,
    /// The node.
    pub(super) node: u64,
    /// Its process.
    pub(super) run: Arc<ProcessRun>,
}

impl Network for SimulatedNetwork {
    fn connect(&self, address: String) -> BoxFuture<'static, io::Result<Stream>> {
        let network = self.clone();
        async move {
            if network.run.is_over() {
                return std::future::pending().await;
            }
            let refusal = node_of(&address)
                .and_then(|to| network.shared.with(|world| world.refusal(network.node, to)));
            match refusal {
                Some(End::PowerLost) => return std::future::pending().await,
                Some(End::Killed) => {
                    tokio::time::sleep(REFUSAL).await;
                    return Err(io::ErrorKind::ConnectionRefused.into());
                }
                None => {}
            }
            let connected = TcpStream::connect(address.clone()).await;
            // turmoil refuses what a cut drops. A real network says nothing, and a refusal would
            // certify a death.
            let is_cut = |to| network.shared.with(|world| world.is_cut(network.node, to));
            if connected.is_err() && node_of(&address).is_some_and(is_cut) {
                return std::future::pending().await;
            }
            let stream = connected?;
            Ok(Box::new(Guarded::new(stream, network.run)) as Stream)
        }
        .boxed()
    }

    fn listen(&self, address: SocketAddr) -> BoxFuture<'static, io::Result<Box<dyn Listener>>> {
        let run = self.run.clone();
        async move {
            Ok(Box::new(GuardedListener {
                listener: TcpListener::bind(address).await?,
                run,
            }) as Box<dyn Listener>)
        }
        .boxed()
    }

    fn is_trusted(&self) -> bool {
        true
    }
}

struct GuardedListener {
    listener: TcpListener,
    run: Arc<ProcessRun>,
}

impl Listener for GuardedListener {
    fn accept(&self) -> BoxFuture<'_, io::Result<Stream>> {
        async move {
            let (stream, _) = self.listener.accept().await?;
            Ok(Box::new(Guarded::new(stream, self.run.clone())) as Stream)
        }
        .boxed()
    }

    fn local_addr(&self) -> io::Result<SocketAddr> {
        self.listener.local_addr()
    }
}

/// A connection that ends with its process, in the middle of a tick if it must be, and whose
/// messages wait for their turn at the processor.
pub(super) struct Guarded {
    stream: TcpStream,
    run: Arc<ProcessRun>,
    /// What has arrived and waits.
    waiting: Option<(Pin<Box<Sleep>>, Vec<u8>)>,
}

impl Guarded {
    /// A connection of this process.
    pub(super) fn new(stream: TcpStream, run: Arc<ProcessRun>) -> Self {
        Self {
            stream,
            run,
            waiting: None,
        }
    }

    /// Hands out what has waited long enough.
    fn poll_waiting(&mut self, cx: &mut Context<'_>, buf: &mut ReadBuf<'_>) -> Option<Poll<()>> {
        let (until, bytes) = self.waiting.as_mut()?;
        if until.as_mut().poll(cx).is_pending() {
            return Some(Poll::Pending);
        }
        let taken = bytes.len().min(buf.remaining());
        buf.put_slice(&bytes[..taken]);
        bytes.drain(..taken);
        if bytes.is_empty() {
            self.waiting = None;
        }
        Some(Poll::Ready(()))
    }

    fn check(&self) -> io::Result<()> {
        if self.run.is_over() {
            Err(io::ErrorKind::BrokenPipe.into())
        } else {
            Ok(())
        }
    }
}

impl AsyncRead for Guarded {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        self.check()?;
        if let Some(polled) = self.poll_waiting(cx, buf) {
            return polled.map(Ok);
        }
        let before = buf.filled().len();
        let read = Pin::new(&mut self.stream).poll_read(cx, buf);
        // The head of a frame is read in two pieces, its envelope in one.
        if buf.filled().len() <= before + HEAD_PIECE_BYTES {
            return read;
        }
        let now = turmoil::sim_elapsed().unwrap_or_default();
        let Some(wait) = self.run.processor.handle(now) else {
            return read;
        };
        let bytes = buf.filled()[before..].to_vec();
        buf.set_filled(before);
        self.waiting = Some((Box::pin(tokio::time::sleep(wait)), bytes));
        match self.poll_waiting(cx, buf) {
            Some(polled) => polled.map(Ok),
            None => Poll::Pending,
        }
    }
}

impl AsyncWrite for Guarded {
    fn poll_write(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &[u8],
    ) -> Poll<io::Result<usize>> {
        self.check()?;
        Pin::new(&mut self.stream).poll_write(cx, buf)
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.check()?;
        Pin::new(&mut self.stream).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.check()?;
        Pin::new(&mut self.stream).poll_shutdown(cx)
    }
}
