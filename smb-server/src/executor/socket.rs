//! Both halves of a TCP connection whose events the threads of an [`super::Executor`] wait for.
#![allow(
    unsafe_code,
    reason = "tokio's ReadBuf takes the kernel's word for what was filled in one way only"
)]

use std::{
    fmt,
    io::{self, IoSlice, Write as _},
    net::{Shutdown, TcpStream},
    os::fd::{AsFd, BorrowedFd},
    pin::Pin,
    sync::{
        Arc,
        atomic::{AtomicU32, Ordering},
    },
    task::{Context, Poll},
};

use futures::task::AtomicWaker;
use parking_lot::Mutex;
use rustix::event::epoll::EventFlags;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

use super::unacknowledged::{Unacknowledged, unacknowledged};
use super::{
    linger::Linger,
    pool::{self, Pool},
};

/// A task that has read so much leaves its thread to others.
const READ_AT_ONCE: usize = 1 << 20;

/// What a socket may do at once, as far as is known, and what a task waits for.
pub(super) const READABLE: u32 = 1;
pub(super) const WRITABLE: u32 = 2;

/// A socket and what is known of it. Its events are asked for one at a time, when a task waits for
/// one: while a thread serves a connection, what else its client sends wakes no other.
#[derive(Debug)]
pub(super) struct Socket {
    stream: TcpStream,
    ready: AtomicU32,
    /// What a task waits for.
    wanted: AtomicU32,
    /// Held while the kernel is told what is wanted.
    pub(super) asking: Mutex<()>,
    linger: Linger,
    reader: AtomicWaker,
    writer: AtomicWaker,
}

impl Socket {
    /// The threads have heard of an event. Gives what a task still waits for.
    pub(super) fn happened(&self, flags: EventFlags) -> u32 {
        let broken = flags.intersects(EventFlags::ERR | EventFlags::HUP);
        let mut bits = 0;
        if broken || flags.contains(EventFlags::IN) {
            bits |= READABLE;
        }
        if broken || flags.contains(EventFlags::OUT) {
            bits |= WRITABLE;
        }
        self.ready.fetch_or(bits, Ordering::AcqRel);
        let wanted = self.wanted.fetch_and(!bits, Ordering::AcqRel);
        if bits & READABLE != 0 {
            self.reader.wake();
        }
        if bits & WRITABLE != 0 {
            self.writer.wake();
        }
        wanted & !bits
    }

    /// Waits for a moment for what its reader wants, in the place of an event; tells whether that
    /// has come.
    pub(super) fn linger(&self) -> bool {
        let came = self.wanted() == READABLE && self.linger.at(self.as_fd());
        if came {
            // A writer that has begun to wait meanwhile asks for its event itself.
            self.happened(EventFlags::IN);
        }
        came
    }

    /// What a task waits for.
    pub(super) fn wanted(&self) -> u32 {
        self.wanted.load(Ordering::Acquire)
    }

    /// Whether this may be tried; otherwise the task is woken when it may, after the next event.
    fn may(&self, bit: u32, waker: &AtomicWaker, cx: &Context<'_>) -> bool {
        if self.ready.load(Ordering::Acquire) & bit != 0 {
            return true;
        }
        waker.register(cx.waker());
        // The other half may have been told of the end meanwhile.
        if self.ready.load(Ordering::Acquire) & bit != 0 {
            return true;
        }
        self.wanted.fetch_or(bit, Ordering::AcqRel);
        false
    }

    /// There was no more than it gave.
    fn exhausted(&self, bit: u32) {
        self.ready.fetch_and(!bit, Ordering::AcqRel);
    }
}

impl AsFd for Socket {
    fn as_fd(&self) -> BorrowedFd<'_> {
        self.stream.as_fd()
    }
}

/// A socket for as long as its events are waited for.
#[derive(Debug)]
pub(super) struct Registered {
    watched: Watched,
    pool: Arc<Pool>,
}

/// A socket and the name that its events have.
#[derive(Debug, Clone)]
pub(super) struct Watched {
    pub(super) socket: Arc<Socket>,
    pub(super) name: u64,
}

impl Registered {
    pub(super) fn new(pool: &Arc<Pool>, stream: TcpStream) -> io::Result<Self> {
        stream.set_nonblocking(true)?;
        let socket = Arc::new(Socket {
            stream,
            // The first attempt tells.
            ready: AtomicU32::new(READABLE | WRITABLE),
            wanted: AtomicU32::new(0),
            asking: Mutex::default(),
            linger: Linger::default(),
            reader: AtomicWaker::new(),
            writer: AtomicWaker::new(),
        });
        let name = pool.events.add(&socket)?;
        Ok(Self {
            watched: Watched { socket, name },
            pool: Arc::clone(pool),
        })
    }

    /// Has `write` called when the socket has room.
    pub(super) fn poll_write(
        &self,
        cx: &Context<'_>,
        write: impl Fn(&TcpStream) -> io::Result<usize>,
    ) -> Poll<io::Result<usize>> {
        let socket = &*self.watched.socket;
        loop {
            if !socket.may(WRITABLE, &socket.writer, cx) {
                self.pool.events.watch(&self.watched);
                return Poll::Pending;
            }
            match write(&socket.stream) {
                Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => {
                    socket.exhausted(WRITABLE);
                }
                written => {
                    socket.linger.answered();
                    return Poll::Ready(written);
                }
            }
        }
    }
}

impl Drop for Registered {
    fn drop(&mut self) {
        self.pool.events.remove(self.watched.name);
    }
}

/// What comes from the client.
pub struct ReadHalf(Arc<Registered>);

impl ReadHalf {
    pub(super) const fn new(registered: Arc<Registered>) -> Self {
        Self(registered)
    }
}

impl AsyncRead for ReadHalf {
    fn poll_read(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        into: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let socket = &*self.0.watched.socket;
        let room = into.remaining();
        if room > 0 && pool::count_read(0) >= READ_AT_ONCE {
            cx.waker().wake_by_ref();
            return Poll::Pending;
        }
        loop {
            if !socket.may(READABLE, &socket.reader, cx) {
                // Soon enough when this thread has done what it has read.
                self.0.pool.watch_later(&self.0.watched);
                return Poll::Pending;
            }
            // SAFETY: nothing is written to it but by the kernel, which leaves no byte less
            // initialised than it was.
            let unfilled = unsafe { into.unfilled_mut() };
            match rustix::io::read(&socket.stream, unfilled) {
                Ok((filled, _)) => {
                    let count = filled.len();
                    // SAFETY: the kernel has filled so many bytes.
                    unsafe { into.assume_init(count) };
                    into.advance(count);
                    if count < room {
                        socket.exhausted(READABLE);
                    }
                    pool::count_read(count);
                    return Poll::Ready(Ok(()));
                }
                Err(rustix::io::Errno::INTR) => {}
                Err(rustix::io::Errno::AGAIN) => socket.exhausted(READABLE),
                Err(error) => return Poll::Ready(Err(error.into())),
            }
        }
    }
}

/// What goes to the client.
pub struct WriteHalf(Arc<Registered>);

impl WriteHalf {
    pub(super) const fn new(registered: Arc<Registered>) -> Self {
        Self(registered)
    }

    /// Asks about this connection as long as it is written to; does not keep the socket open.
    pub fn unacknowledged(&self) -> Unacknowledged {
        let registered = Arc::downgrade(&self.0);
        // It fails on no socket that is connected.
        Box::new(move || unacknowledged(&registered.upgrade()?.watched.socket.stream).ok())
    }
}

impl AsyncWrite for WriteHalf {
    fn poll_write(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        self.poll_write_vectored(cx, &[IoSlice::new(bytes)])
    }

    fn poll_write_vectored(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        parts: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        (self.0).poll_write(cx, |mut stream| stream.write_vectored(parts))
    }

    fn is_write_vectored(&self) -> bool {
        true
    }

    fn poll_flush(self: Pin<&mut Self>, _cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn poll_shutdown(self: Pin<&mut Self>, _cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(self.0.watched.socket.stream.shutdown(Shutdown::Write))
    }
}

impl fmt::Debug for ReadHalf {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("ReadHalf")
            .field(&self.0.watched.name)
            .finish()
    }
}

impl fmt::Debug for WriteHalf {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("WriteHalf")
            .field(&self.0.watched.name)
            .finish()
    }
}
