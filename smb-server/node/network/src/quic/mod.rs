//! SMB over QUIC at the node's SMB addresses, while the cluster has a certificate for it.

pub mod access;
mod ecdsa;
mod error;
pub mod keys;
mod name;
mod pem;
mod server_chain;
pub mod server_name;
#[cfg(test)]
mod tests;

use std::{
    io,
    net::{SocketAddr, UdpSocket},
    sync::Arc,
    time::Duration,
};

use aws_lc_rs::hmac::{self, HMAC_SHA256};
use holdfast_base::policy;
use nix::sys::socket::{setsockopt, sockopt::IpTransparent};
use persistence::Store;
use persistence_model::QuicKeys;
use quinn::EndpointConfig;
use quinn_proto::RandomConnectionIdGenerator;
use rustix::net::{AddressFamily, SocketFlags, SocketType, sockopt};
use smb_server::{
    Server,
    executor::Spawner,
    transport::quic::{Listener, Tls},
};
use tokio::{
    runtime::{Builder, Handle, Runtime},
    sync::watch,
};
use tokio_util::sync::CancellationToken;

use super::problems::Attempts;

pub use error::QuicError;

/// A burst of datagrams that does not fit is lost.
const SOCKET_BUFFER_BYTES: usize = 8 << 20;

/// The keys, the port, and the allow and deny lists.
type Chosen = (QuicKeys, u16, Vec<String>, Vec<String>);

/// What needs a new socket when it changes, and the rest.
#[derive(Clone)]
struct Active {
    port: u16,
    reset_secret: [u8; 32],
    tls: watch::Sender<Arc<Tls>>,
}

/// The settings of QUIC as the records have them.
#[derive(Default)]
pub(super) struct Quic {
    chosen: parking_lot::Mutex<Option<Chosen>>,
    active: watch::Sender<Option<Active>>,
}

impl Quic {
    /// Applies what the records say now.
    pub(super) fn refresh(&self, store: &Store) {
        let mut chosen = self.chosen.lock();
        let now = store.with_state(|records| {
            let (keys, all) = (keys::of_records(records)?, policy::of_records(records));
            Some((keys.clone(), all.quic_port, all.quic_allow, all.quic_deny))
        });
        if std::mem::replace(&mut *chosen, now.clone()) == now {
            return;
        }
        let new = now.and_then(|(keys, port, allow, deny)| {
            let unusable = |error: &QuicError| tracing::error!(%error, "SMB over QUIC is off: install a certificate with `holdfast quic set`");
            let tls = keys::tls(&keys, allow, deny).inspect_err(unusable).ok()?;
            Some((port, keys.reset_secret, Arc::new(tls)))
        });
        self.active
            .send_if_modified(|active| match (&*active, new) {
                (Some(old), Some((port, secret, tls)))
                    if (old.port, old.reset_secret) == (port, secret) =>
                {
                    old.tls.send_replace(tls);
                    false
                }
                (_, new) => {
                    *active = new.map(|(port, reset_secret, tls)| Active {
                        port,
                        reset_secret,
                        tls: watch::Sender::new(tls),
                    });
                    true
                }
            });
    }

    /// Listens beside a TCP address whenever QUIC is on, until `stop`.
    pub(super) fn serve(
        &self,
        (server, spawner): (Arc<Server>, Spawner),
        beside: SocketAddr,
        silence: Duration,
        stop: CancellationToken,
    ) -> impl Future<Output = ()> + use<> {
        let mut changes = self.active.subscribe();
        async move {
            while !stop.is_cancelled() {
                let (active, over) = (changes.borrow_and_update().clone(), stop.child_token());
                let listening = async {
                    let active = active?;
                    let port = if active.port == 0 {
                        beside.port()
                    } else {
                        active.port
                    };
                    let address = SocketAddr::new(beside.ip(), port);
                    let listener = Listener {
                        spawner: spawner.clone(),
                        server: Arc::clone(&server),
                        tls: active.tls.subscribe(),
                        silence,
                    };
                    let bind = || {
                        let threads = Threads::get()?;
                        let _entered = threads.receiving.enter();
                        let endpoint = listener.endpoint(bind(address)?, resets(&active, address));
                        Ok((threads.connections.clone(), endpoint?))
                    };
                    let mut attempts = Attempts::new(&server, "SMB over QUIC", address.ip());
                    let bound = over.run_until_cancelled(attempts.until_ok(bind));
                    let (runtime, endpoint) = bound.await?;
                    let listening = runtime.spawn(listener.listen(endpoint, over.clone()));
                    listening.await.ok()
                };
                let changed = async {
                    if let Some(Err(_)) = over.run_until_cancelled(changes.changed()).await {
                        stop.cancelled().await;
                    }
                    over.cancel();
                };
                tokio::join!(listening, changed);
            }
        }
    }
}

/// The threads of QUIC, started on first use. Handshakes and the encryption of packets must not
/// delay Raft and the renewal of the node lease.
struct Threads {
    /// Reads the sockets. Among thousands of busy connections, that task would rarely have a turn.
    receiving: Handle,
    connections: Handle,
}

impl Threads {
    fn get() -> io::Result<Self> {
        static RUNTIMES: parking_lot::Mutex<Vec<Runtime>> = parking_lot::Mutex::new(Vec::new());
        let mut runtimes = RUNTIMES.lock();
        while runtimes.len() < 2 {
            let mut builder = Builder::new_multi_thread();
            if runtimes.is_empty() {
                builder.worker_threads(1);
            }
            runtimes.push(builder.thread_name("smb-quic").enable_all().build()?);
        }
        Ok(Self {
            receiving: runtimes[0].handle().clone(),
            connections: runtimes[1].handle().clone(),
        })
    }
}

/// The key with which the next holder of an address ends the connections of the last one. It
/// differs by address, or one node could be made to reset the clients of another (RFC 9000 21.11).
fn resets(active: &Active, address: SocketAddr) -> EndpointConfig {
    let secret = hmac::Key::new(HMAC_SHA256, &active.reset_secret);
    let derived = hmac::sign(&secret, format!("reset {address}").as_bytes());
    let key = hmac::Key::new(HMAC_SHA256, derived.as_ref());
    let mut config = EndpointConfig::new(Arc::new(key));
    // quinn's default ids have 24 random bits: among thousands of connections, that of a Retry
    // is sometimes in use, and its client gets no answer. Another node would not know them either.
    config.cid_generator(|| Box::new(RandomConnectionIdGenerator::new(8)));
    config
}

/// A floating IP is bound before an interface has it, and its connections are closed afterwards.
fn bind(address: SocketAddr) -> io::Result<UdpSocket> {
    let family = match address {
        SocketAddr::V4(_) => AddressFamily::INET,
        SocketAddr::V6(_) => AddressFamily::INET6,
    };
    let socket = rustix::net::socket_with(family, SocketType::DGRAM, SocketFlags::CLOEXEC, None)?;
    if address.is_ipv4() {
        sockopt::set_ip_freebind(&socket, true)?;
        // Without the privilege, the next holder resets the connections.
        _ = setsockopt(&socket, IpTransparent, &true);
    } else {
        sockopt::set_ipv6_freebind(&socket, true)?;
    }
    sockopt::set_socket_recv_buffer_size_force(&socket, SOCKET_BUFFER_BYTES)
        .or_else(|_| sockopt::set_socket_recv_buffer_size(&socket, SOCKET_BUFFER_BYTES))?;
    rustix::net::bind(&socket, &address)?;
    Ok(socket.into())
}
