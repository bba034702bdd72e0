//! SMB's connections on the simulated network. The server learns how much the client has received,
//! as it does from TCP's acknowledgements.

use std::collections::BTreeMap;
use std::io;
use std::net::SocketAddr;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::task::{Context, Poll};

use parking_lot::Mutex;
use smb_server::state::Outgoing;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use turmoil::net::TcpStream;

/// Bytes from a server to a client.
#[derive(Debug, Default)]
struct Wire {
    sent: AtomicU64,
    received: AtomicU64,
    is_closed: AtomicBool,
}

/// All connections, by the client's end.
#[derive(Clone, Debug, Default)]
pub(super) struct Wires(Arc<Mutex<BTreeMap<SocketAddr, Arc<Wire>>>>);

impl Wires {
    fn of(&self, client: SocketAddr) -> Arc<Wire> {
        self.0.lock().entry(client).or_default().clone()
    }

    /// The client's end of a connection.
    pub(super) fn client(&self, stream: TcpStream) -> io::Result<Counted<TcpStream>> {
        let wire = self.of(stream.local_addr()?);
        Ok(Counted {
            stream,
            wire,
            end: End::Client,
        })
    }

    /// The server's end, and what tells the server of acknowledgements.
    pub(super) fn server<S>(&self, stream: S, client: SocketAddr) -> (Counted<S>, Outgoing) {
        let wire = self.of(client);
        let asked = wire.clone();
        let outgoing = Outgoing::new(Box::new(move || {
            let received = asked.received.load(Ordering::Relaxed);
            let is_open = !asked.is_closed.load(Ordering::Relaxed);
            is_open.then(|| asked.sent.load(Ordering::Relaxed) - received)
        }));
        let counted = Counted {
            stream,
            wire,
            end: End::Server,
        };
        (counted, outgoing)
    }
}

#[derive(Debug, PartialEq, Eq)]
enum End {
    Client,
    Server,
}

/// One end of a connection whose bytes are counted.
#[derive(Debug)]
pub(super) struct Counted<S> {
    stream: S,
    wire: Arc<Wire>,
    end: End,
}

impl<S> Drop for Counted<S> {
    fn drop(&mut self) {
        self.wire.is_closed.store(true, Ordering::Relaxed);
    }
}

impl<S: AsyncRead + Unpin> AsyncRead for Counted<S> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let before = buf.filled().len();
        let read = Pin::new(&mut self.stream).poll_read(cx, buf);
        if self.end == End::Client {
            let more = (buf.filled().len() - before) as u64;
            self.wire.received.fetch_add(more, Ordering::Relaxed);
        }
        read
    }
}

impl<S: AsyncWrite + Unpin> AsyncWrite for Counted<S> {
    fn poll_write(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &[u8],
    ) -> Poll<io::Result<usize>> {
        let written = Pin::new(&mut self.stream).poll_write(cx, buf);
        if let (Poll::Ready(Ok(bytes)), End::Server) = (&written, &self.end) {
            self.wire.sent.fetch_add(*bytes as u64, Ordering::Relaxed);
        }
        written
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(cx)
    }
}
