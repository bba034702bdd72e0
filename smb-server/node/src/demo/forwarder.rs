//! `holdfast demo --listen`: one address for other computers, forwarded to a node that serves.
//!
//! It stands in for a floating IP, which nodes on one machine cannot pass to each other. Like a
//! floating IP, it stays with its node until that node fails. It changes no network setting.

use std::{
    convert::Infallible,
    io::{self, ErrorKind},
    net::{SocketAddr, SocketAddrV4},
    sync::atomic::{AtomicUsize, Ordering::Relaxed},
};

use admin_api::routes::GetStatus;
use futures::{StreamExt as _, stream::FuturesUnordered};
use holdfast_base::exit::{CONFIG, Failure, NO_PERMISSION, UNAVAILABLE};
use tokio::net::{TcpListener, TcpSocket, TcpStream};

use super::{LOOK_MAX, LOOK_PAUSE, ask, layout::NodePlan};

/// Further connections wait in the kernel's queue.
const CONNECTIONS_MAX: usize = 128;
const BUFFER_BYTES: usize = 256 << 10;

pub(crate) struct Forwarder {
    pub(super) address: SocketAddr,
    listener: TcpListener,
    /// The current node, counted from the last one, which the demo suggests to kill.
    current: AtomicUsize,
}

impl Forwarder {
    pub(super) fn bind(address: SocketAddrV4) -> Result<Self, Failure> {
        let bind = || {
            let listener = std::net::TcpListener::bind(address)?;
            listener.set_nonblocking(true)?;
            Ok(Self {
                address: listener.local_addr()?,
                listener: TcpListener::from_std(listener)?,
                current: AtomicUsize::new(0),
            })
        };
        bind().map_err(|error: io::Error| {
            let (code, remedy) = match error.kind() {
                ErrorKind::PermissionDenied => (
                    NO_PERMISSION,
                    "run this as root, or add a port such as :4450",
                ),
                ErrorKind::AddrNotAvailable => (CONFIG, "name an address that `ip address` lists"),
                _ => (
                    UNAVAILABLE,
                    "stop the server that uses this port, or name another port",
                ),
            };
            Failure::new(
                code,
                format!("cannot listen on {address}: {error}; {remedy}"),
            )
        })
    }

    /// The node that gets the connections.
    pub(super) fn node<'a>(&self, plans: &'a [NodePlan]) -> Option<&'a NodePlan> {
        plans.iter().nth_back(self.current.load(Relaxed))
    }

    pub(super) async fn serve(&self, plans: &[NodePlan]) -> Infallible {
        let mut connections = FuturesUnordered::new();
        loop {
            tokio::select! {
                accepted = self.listener.accept(), if connections.len() < CONNECTIONS_MAX => {
                    match accepted {
                        Ok((client, _)) => connections.push(self.forward(client, plans)),
                        Err(_) => tokio::time::sleep(LOOK_PAUSE).await,
                    }
                }
                // After an error, the client connects again.
                Some(_) = connections.next() => {}
            }
        }
    }

    /// Closes both connections as soon as one side has closed.
    async fn forward(&self, mut client: TcpStream, plans: &[NodePlan]) -> io::Result<u64> {
        let mut node = self.connect(plans).await?;
        client.set_nodelay(true)?;
        node.set_nodelay(true)?;
        rustix::net::sockopt::set_socket_keepalive(&client, true)?;
        let ((from_client, to_client), (from_node, to_node)) = (client.split(), node.split());
        let copy = async |from, mut to| {
            let mut from = tokio::io::BufReader::with_capacity(BUFFER_BYTES, from);
            tokio::io::copy_buf(&mut from, &mut to).await
        };
        tokio::select! {
            result = copy(from_client, to_node) => result,
            result = copy(from_node, to_client) => result,
        }
    }

    async fn connect(&self, plans: &[NodePlan]) -> io::Result<TcpStream> {
        let in_turn = plans.iter().rev().enumerate().cycle();
        for (index, plan) in in_turn.skip(self.current.load(Relaxed)).take(plans.len()) {
            let status = ask(plan, GetStatus, LOOK_MAX).await;
            let socket = TcpSocket::new_v4()?;
            // The node must not take the client for a local one, and offer it loopback addresses.
            socket.bind((self.address.ip(), 0).into())?;
            if status.is_ok_and(|status| status.serving)
                && let Ok(node) = socket.connect(plan.config.listen.smb[0]).await
            {
                self.current.store(index, Relaxed);
                return Ok(node);
            }
        }
        Err(ErrorKind::ConnectionRefused.into())
    }
}
