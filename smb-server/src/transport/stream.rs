//! Messages in a byte stream, each behind its length: the framing of TCP and QUIC (MS-SMB2 2.1).

use std::{future::poll_fn, io, pin::pin};

use bytes::{Buf as _, BufMut as _, BytesMut};
use smb_proto::frame::{PREFIX_SIZE, prefix_length};
use tokio::io::{AsyncRead, AsyncReadExt as _};

use super::reader::{Messages, SMALL_BYTES};
use crate::error::Disconnect;

/// Room for many small messages; a large one gets a buffer of its own.
const INBOX_BYTES: usize = 32 << 10;
/// With less room than this, unless it is all that is missing, more is made before the next read.
const READ_BYTES_MIN: usize = 512;
/// A buffer is made for so many times what has arrived of a message: a length alone gets nothing.
const GROWTH: usize = 32;
/// The most that is read beyond the present message, and so outside the memory budget.
const READ_AHEAD_BYTES: usize = 128 << 10;

/// The incoming half of a stream.
pub(super) struct Framed<R> {
    socket: R,
    inbox: BytesMut,
    /// The least size of a new buffer.
    least: usize,
    /// Clients send many messages of one length: the next one fits into one buffer, too.
    expected: usize,
    /// The inbox may be part of the buffer of a long message.
    is_inbox_long: bool,
}

impl<R> Framed<R> {
    pub(super) fn new(socket: R) -> Self {
        Self {
            socket,
            inbox: BytesMut::new(),
            least: SMALL_BYTES,
            expected: 0,
            is_inbox_long: false,
        }
    }
}

impl<R: AsyncRead + Unpin + Send> Messages for Framed<R> {
    async fn next_length(&mut self, is_admitted: bool) -> Result<usize, Disconnect> {
        if is_admitted {
            self.least = INBOX_BYTES.max(self.expected);
        }
        fill(&mut self.socket, &mut self.inbox, PREFIX_SIZE, self.least).await?;
        let prefix = self.inbox.get_u32().to_be_bytes();
        prefix_length(prefix).map_err(|_| Disconnect::because("no direct-TCP prefix"))
    }

    async fn take(&mut self, length: usize) -> Result<BytesMut, Disconnect> {
        fill(&mut self.socket, &mut self.inbox, length, self.least).await?;
        self.expected = PREFIX_SIZE + length;
        // A short message that waits must not keep the buffer of long ones alive.
        if self.is_inbox_long && length < SMALL_BYTES {
            let short = BytesMut::from(&self.inbox[..length]);
            self.inbox.advance(length);
            return Ok(short);
        }
        self.is_inbox_long |= length > READ_AHEAD_BYTES;
        Ok(self.inbox.split_to(length))
    }
}

/// Reads until at least `length` bytes are there. While nothing is, a connection has no buffer:
/// most of them wait.
async fn fill<R: AsyncRead + Unpin>(
    socket: &mut R,
    inbox: &mut BytesMut,
    length: usize,
    least: usize,
) -> Result<(), Disconnect> {
    while inbox.len() < length {
        let read = poll_fn(|cx| {
            let missing = length - inbox.len();
            if inbox.capacity() - inbox.len() < missing.min(READ_BYTES_MIN) {
                inbox.reserve(missing.clamp(least, (inbox.len() * GROWTH).max(least)));
            }
            let mut room = (&mut *inbox).limit(missing + READ_AHEAD_BYTES);
            let read = pin!(socket.read_buf(&mut room)).poll(cx);
            if read.is_pending() && inbox.is_empty() {
                *inbox = BytesMut::new();
            }
            read
        });
        match read.await {
            Ok(0) => return Err(Disconnect::because("the client closed the connection")),
            Ok(_) => {}
            Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
            Err(_) => return Err(Disconnect::because("the connection broke")),
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use std::future::Future as _;

    use tokio::io::AsyncWriteExt as _;

    use super::*;

    /// Capacity of the buffer while a message of `length` bytes waits for what is missing.
    async fn capacity(length: usize, arrived: usize) -> usize {
        let (mut ours, mut theirs) = tokio::io::duplex(8 << 20);
        ours.write_all(&vec![1; arrived]).await.unwrap();
        let mut inbox = BytesMut::new();
        let filled = {
            let mut reading = pin!(fill(&mut theirs, &mut inbox, length, INBOX_BYTES));
            poll_fn(|cx| std::task::Poll::Ready(reading.as_mut().poll(cx).is_ready())).await
        };
        assert!(!filled && inbox.len() == arrived);
        inbox.capacity()
    }

    #[tokio::test]
    async fn a_length_alone_gets_no_buffer() {
        assert_eq!(
            capacity(8 << 20, 0).await,
            0,
            "who waits for the next message has none"
        );
        assert!(capacity(8 << 20, 100).await <= INBOX_BYTES);
        assert!(capacity(8 << 20, INBOX_BYTES + 1).await <= 2 * GROWTH * INBOX_BYTES);
        assert!(capacity(1 << 20, (1 << 20) - 1).await <= (1 << 20) + INBOX_BYTES);
    }
}
