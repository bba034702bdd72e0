//! Where a server's connections come from.

use std::io;
use std::net::SocketAddr;

use tokio::net::{TcpListener, TcpStream};
use tokio::sync::mpsc;

/// Passes a connection that was accepted at another address on to a [`Listener`].
pub type Forwarder = mpsc::Sender<(TcpStream, SocketAddr)>;

/// A TCP listener, and the connections of addresses that come and go, under one set of limits.
#[derive(Debug)]
pub struct Listener {
    own: TcpListener,
    forwarded: mpsc::Receiver<(TcpStream, SocketAddr)>,
    forwarder: Forwarder,
}

impl From<TcpListener> for Listener {
    fn from(own: TcpListener) -> Self {
        let (forwarder, forwarded) = mpsc::channel(1);
        Self {
            own,
            forwarded,
            forwarder,
        }
    }
}

impl Listener {
    /// The way in for connections from other listeners.
    #[must_use]
    pub fn forwarder(&self) -> Forwarder {
        self.forwarder.clone()
    }

    /// The address of its own listener.
    pub fn local_addr(&self) -> io::Result<SocketAddr> {
        self.own.local_addr()
    }

    /// The next connection with its peer. Cancel safe.
    pub async fn accept(&mut self) -> io::Result<(TcpStream, SocketAddr)> {
        tokio::select! {
            accepted = self.own.accept() => accepted,
            Some(forwarded) = self.forwarded.recv() => Ok(forwarded),
        }
    }
}
