//! The two halves of a client's stream: their windows, the client's address, and what it has
//! acknowledged.

use std::{
    io,
    net::IpAddr,
    pin::Pin,
    sync::{
        Arc,
        atomic::{AtomicU32, AtomicU64, Ordering},
    },
    task::{Context, Poll, ready},
};

use bytes::BytesMut;
use parking_lot::Mutex;
use quinn::{Connection, RecvStream, SendStream};
use tokio::{io::AsyncWrite, sync::oneshot};

use crate::{
    error::Disconnect,
    state::outgoing::{Outgoing, Progress},
    transport::{reader::Messages, stream::Framed},
};

/// The bytes that QUIC buffers in each direction for a client that has not logged on.
pub(super) const WINDOW_BEFORE_LOGON: u32 = 16 << 10;
/// After the logon: 640 Mbit/s at a round trip of 100 ms.
pub(super) const WINDOW: u32 = 8 << 20;

struct Shared {
    quic: Connection,
    window: AtomicU32,
    /// The bytes written since the stream was last known to be acknowledged to its end.
    unconfirmed: AtomicU64,
}

pub(super) struct Reader {
    opened: oneshot::Receiver<RecvStream>,
    framed: Option<Framed<RecvStream>>,
    shared: Arc<Shared>,
    address: IpAddr,
}

pub(super) struct Writer {
    opened: oneshot::Receiver<SendStream>,
    stream: Option<SendStream>,
    shared: Arc<Shared>,
}

/// The halves get their stream from the last result, which waits for the client to open it. Its
/// own result ends when the client has received the whole stream.
pub(super) fn halves(
    quic: &Connection,
    address: IpAddr,
) -> (
    Reader,
    Writer,
    Outgoing,
    impl Future<Output = Option<impl Future + use<>>>,
) {
    let shared = Arc::new(Shared {
        quic: quic.clone(),
        window: AtomicU32::new(WINDOW_BEFORE_LOGON),
        unconfirmed: AtomicU64::new(0),
    });
    let asked = Arc::downgrade(&shared);
    let unacknowledged = move || Some(asked.upgrade()?.unconfirmed.load(Ordering::Acquire));
    let outgoing = Outgoing::new(Box::new(unacknowledged)).with_progress(progress(&shared));
    let (to_reader, opened) = oneshot::channel();
    let reader = Reader {
        opened,
        framed: None,
        shared: Arc::clone(&shared),
        address,
    };
    let (to_writer, opened) = oneshot::channel();
    let writer = Writer {
        opened,
        stream: None,
        shared,
    };
    let opening = async {
        let (outgoing, incoming) = quic.accept_bi().await.ok()?;
        let delivered = outgoing.stopped();
        // In this order, the writer has its half before any request is read.
        to_writer.send(outgoing).ok()?;
        to_reader.send(incoming).ok()?;
        Some(delivered)
    };
    (reader, writer, outgoing, opening)
}

impl Reader {
    async fn framed(&mut self) -> Result<&mut Framed<RecvStream>, Disconnect> {
        if self.framed.is_none() {
            self.framed = (&mut self.opened).await.ok().map(Framed::new);
        }
        let framed = self.framed.as_mut();
        framed.ok_or(Disconnect::because("the client opened no stream"))
    }
}

impl Writer {
    fn stream(&mut self) -> io::Result<Pin<&mut SendStream>> {
        if self.stream.is_none() {
            self.stream = self.opened.try_recv().ok();
        }
        let stream = self.stream.as_mut().map(Pin::new);
        stream.ok_or_else(|| io::ErrorKind::NotConnected.into())
    }
}

/// Counts the times that data were sent and acknowledgements came. Either alone is no progress: a
/// dead client gets retransmissions, and one that does not read acknowledges keepalives.
fn progress(shared: &Arc<Shared>) -> Progress {
    let (shared, last) = (Arc::downgrade(shared), Mutex::new((0, 0, 0)));
    Box::new(move || {
        let (sent, acknowledged, steps) = &mut *last.lock();
        if let Some(now) = shared.upgrade().map(|shared| shared.quic.stats())
            && now.frame_tx.stream > *sent
            && now.frame_rx.acks > *acknowledged
        {
            (*sent, *acknowledged) = (now.frame_tx.stream, now.frame_rx.acks);
            *steps += 1;
        }
        *steps
    })
}

impl Messages for Reader {
    async fn next_length(&mut self, is_admitted: bool) -> Result<usize, Disconnect> {
        if is_admitted && self.shared.window.swap(WINDOW, Ordering::Relaxed) != WINDOW {
            self.shared.quic.set_receive_window(WINDOW.into());
        }
        self.framed().await?.next_length(is_admitted).await
    }

    /// Blocks, `hosts-allow` and limits have judged the first address. A client that moves to
    /// another one connects again, and is judged by that.
    async fn take(&mut self, length: usize) -> Result<BytesMut, Disconnect> {
        let message = self.framed().await?.take(length).await?;
        if self.shared.quic.remote_address().ip() == self.address {
            Ok(message)
        } else {
            Err(Disconnect::because("the client has another address"))
        }
    }
}

impl AsyncWrite for Writer {
    fn poll_write(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        let shared = &self.shared;
        (shared.quic).set_send_window(shared.window.load(Ordering::Relaxed).into());
        let written = ready!(self.stream()?.poll_write(cx, bytes))?;
        (self.shared.unconfirmed).fetch_add(written as u64, Ordering::Release);
        Poll::Ready(Ok(written))
    }

    /// Waits until the client has acknowledged everything. quinn reports no acknowledged offset, but
    /// with a send window of one byte a stream is writable only when nothing is outstanding.
    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.shared.quic.set_send_window(1);
        ready!(self.stream()?.poll_write(cx, &[]))?;
        self.shared.unconfirmed.store(0, Ordering::Release);
        Poll::Ready(Ok(()))
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(self.stream()?.finish().map_err(Into::into))
    }
}
