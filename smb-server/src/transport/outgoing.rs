//! The outgoing half of a client's TCP connection: one task writes it, and others ask
//! how far the client's kernel has acknowledged.

use std::{
    io::{self, IoSlice},
    pin::Pin,
    sync::Arc,
    task::{Context, Poll, ready},
};

use rustix::net::Shutdown;
use tokio::{
    io::AsyncWrite,
    net::{TcpStream, tcp::OwnedWriteHalf},
};

use crate::executor::unacknowledged::{Unacknowledged, unacknowledged};

/// Writes to a TCP connection that others may ask about.
pub(super) struct TcpWriter(Arc<OwnedWriteHalf>);

impl TcpWriter {
    pub(super) fn new(half: OwnedWriteHalf) -> Self {
        Self(Arc::new(half))
    }

    /// Asks about this connection as long as it is written to; does not keep the socket open.
    pub(super) fn unacknowledged(&self) -> Unacknowledged {
        let half = Arc::downgrade(&self.0);
        Box::new(move || {
            let half = half.upgrade()?;
            let stream: &TcpStream = (*half).as_ref();
            // It fails on no socket that is connected.
            unacknowledged(stream).ok()
        })
    }

    fn stream(&self) -> &TcpStream {
        (*self.0).as_ref()
    }
}

impl AsyncWrite for TcpWriter {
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
        loop {
            ready!(self.stream().poll_write_ready(cx))?;
            match self.stream().try_write_vectored(parts) {
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => {}
                written => return Poll::Ready(written),
            }
        }
    }

    fn is_write_vectored(&self) -> bool {
        true
    }

    fn poll_flush(self: Pin<&mut Self>, _cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn poll_shutdown(self: Pin<&mut Self>, _cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(rustix::net::shutdown(self.stream(), Shutdown::Write).map_err(Into::into))
    }
}

#[cfg(test)]
mod tests {
    use tokio::{
        io::{AsyncReadExt as _, AsyncWriteExt as _},
        net::TcpListener,
    };

    use super::*;
    use crate::state::Outgoing;

    /// Both ends of a connection; the accepted one takes little at a time.
    async fn pair() -> (TcpWriter, TcpStream) {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        rustix::net::sockopt::set_socket_recv_buffer_size(&listener, 4096).unwrap();
        let ours = TcpStream::connect(listener.local_addr().unwrap())
            .await
            .unwrap();
        let (theirs, _) = listener.accept().await.unwrap();
        (TcpWriter::new(ours.into_split().1), theirs)
    }

    async fn until(outgoing: &Outgoing, position: u64) {
        while outgoing.acknowledged() != Some(position) {
            tokio::time::sleep(std::time::Duration::from_millis(1)).await;
        }
    }

    #[tokio::test]
    async fn what_the_peer_has_taken_is_acknowledged_and_nothing_else() {
        let (mut writer, mut theirs) = pair().await;
        let outgoing = Outgoing::new(writer.unacknowledged());
        writer.write_all(b"break").await.unwrap();
        assert_eq!(outgoing.wrote(5), 5);
        // The kernel acknowledges, though no program reads.
        until(&outgoing, 5).await;
        // The program does not read on: the peer's room is full, and the rest stays with our
        // kernel.
        let mut written = 0;
        while let Ok(Ok(more)) = tokio::time::timeout(
            std::time::Duration::from_millis(300),
            writer.write(&[7; 65536]),
        )
        .await
        {
            written += more;
            outgoing.wrote(more);
        }
        let all = 5 + written as u64;
        assert!(outgoing.acknowledged().unwrap() < all);
        let reading = async {
            let mut rest = vec![0; 5 + written];
            theirs.read_exact(&mut rest).await.unwrap();
        };
        tokio::join!(reading, until(&outgoing, all));
        drop(writer);
        assert_eq!(
            outgoing.acknowledged(),
            None,
            "asking does not keep the socket open"
        );
        assert_eq!(theirs.read(&mut [0; 1]).await.unwrap(), 0);
    }
}
