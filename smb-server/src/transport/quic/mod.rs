//! SMB over QUIC: one bidirectional stream that carries what TCP would (MS-SMB2 2.1).
//!
//! The caller makes the socket and the keys. docs/design/transports.md has the reasons.

mod handshakes;
mod stream;

use std::{io, net::UdpSocket, sync::Arc, time::Duration};

use aws_lc_rs::digest::{SHA256, digest};
use quinn::{
    Endpoint, EndpointConfig, Incoming, MtuDiscoveryConfig, TransportConfig,
    crypto::rustls::QuicServerConfig, rustls::pki_types::CertificateDer,
};
use tokio::sync::watch;
use tokio_util::{sync::CancellationToken, task::TaskTracker};

use self::handshakes::{Handshakes, Place};
use super::connection::{self, Accepted, is_blocked};
use crate::{
    executor::Spawner,
    failed_logons::Logged,
    metrics as names,
    state::{Server, Transport},
};

/// The application protocol of the TLS handshake.
pub const ALPN: &[u8] = b"smb";
/// The time from a client's first packet to the end of its handshake.
const HANDSHAKE_MAX: Duration = Duration::from_secs(10);
/// How long a client is given to receive the last bytes, or the news of the end.
const LINGER: Duration = Duration::from_millis(200);
/// The longest datagram on a path with jumbo frames. quinn sends ten in one call, and the kernel
/// refuses more than 64 KiB, which quinn takes for a path that loses long packets.
pub const DATAGRAM_BYTES_MAX: u16 = 6500;

/// Tells whether a client with this certificate chain may connect; it is empty without one.
pub type Admits = Box<dyn Fn(&[CertificateDer<'static>]) -> bool + Send + Sync>;

/// What the operator has set. A change applies to new handshakes, and `admits` to all connections.
pub struct Tls {
    /// With [`ALPN`], and without early data.
    pub config: Arc<QuicServerConfig>,
    /// The allow and deny lists.
    pub admits: Admits,
}

/// A listener at one address.
pub struct Listener {
    /// Serves the connections.
    pub spawner: Spawner,
    /// The service.
    pub server: Arc<Server>,
    /// The present keys.
    pub tls: watch::Receiver<Arc<Tls>>,
    /// A client that sends nothing for so long is gone.
    pub silence: Duration,
}

fn count(result: &'static str) {
    metrics::counter!(names::QUIC_HANDSHAKES, "result" => result).increment(1);
}

impl Listener {
    /// The endpoint of a bound socket. `config` has the keys for stateless resets.
    ///
    /// # Errors
    /// The socket does not take the options that QUIC needs.
    pub fn endpoint(&self, socket: UdpSocket, mut config: EndpointConfig) -> io::Result<Endpoint> {
        (config.max_udp_payload_size(DATAGRAM_BYTES_MAX)).map_err(io::Error::other)?;
        // After a failover every client needs its reset at once.
        config.min_reset_interval(Duration::from_micros(100));
        let runtime = Arc::new(quinn::TokioRuntime);
        Endpoint::new(config, Some(self.config()), socket, runtime)
    }

    fn config(&self) -> quinn::ServerConfig {
        let mut discovery = MtuDiscoveryConfig::default();
        discovery.upper_bound(DATAGRAM_BYTES_MAX);
        let mut transport = TransportConfig::default();
        transport
            .max_concurrent_bidi_streams(1_u8.into())
            .max_concurrent_uni_streams(0_u8.into())
            .datagram_receive_buffer_size(None)
            .receive_window(stream::WINDOW_BEFORE_LOGON.into())
            .send_window(stream::WINDOW_BEFORE_LOGON.into())
            .stream_receive_window(stream::WINDOW.into())
            .mtu_discovery_config(Some(discovery))
            .keep_alive_interval(Some(self.silence / 4))
            .max_idle_timeout(self.silence.try_into().ok());
        let mut config = quinn::ServerConfig::with_crypto(self.tls.borrow().config.clone());
        config
            .transport_config(Arc::new(transport))
            .max_incoming(handshakes::ALL_MAX)
            .incoming_buffer_size(16 << 10);
        config
    }

    /// Accepts connections until `stop` fires; then closes those it accepted and waits for their end.
    pub async fn listen(mut self, endpoint: Endpoint, stop: CancellationToken) {
        let (tasks, handshakes) = (TaskTracker::new(), Handshakes::default());
        loop {
            tokio::select! {
                biased;
                () = stop.cancelled() => break,
                Ok(()) = self.tls.changed() => endpoint.set_server_config(Some(self.config())),
                incoming = endpoint.accept() => {
                    let Some(incoming) = incoming else { break };
                    if let Some((incoming, place)) = self.screen(incoming, &handshakes) {
                        let (ended, own) = (stop.child_token(), endpoint.local_addr());
                        tasks.spawn(self.serve(incoming, place, own.ok(), ended));
                    }
                }
            }
        }
        endpoint.set_server_config(None);
        tasks.close();
        tasks.wait().await;
        _ = tokio::time::timeout(LINGER, endpoint.wait_idle()).await;
    }

    /// Decides before any cryptography is done.
    fn screen(&self, incoming: Incoming, handshakes: &Handshakes) -> Option<(Incoming, Place)> {
        let peer = incoming.remote_address();
        if is_blocked(&self.server, peer) {
            incoming.ignore();
            return None;
        }
        let Some(place) = handshakes.begin(peer.ip(), incoming.remote_address_validated()) else {
            count("retry");
            _ = incoming.retry();
            return None;
        };
        Some((incoming, place))
    }

    fn serve(
        &self,
        incoming: Incoming,
        place: Place,
        local: Option<std::net::SocketAddr>,
        ended: CancellationToken,
    ) -> impl Future<Output = Option<()>> + use<> {
        let (server, spawner) = (Arc::clone(&self.server), self.spawner.clone());
        let mut tls = self.tls.clone();
        async move {
            // The handshake proves this address. A later one is not proved at once.
            let peer = incoming.remote_address();
            let handshake = Box::pin(handshake(&server, incoming, place, &mut tls));
            let quic = ended.run_until_cancelled(handshake).await??;
            // From here on the limits before a logon apply, also if no stream is ever opened.
            let (messages, writer, outgoing, opening) = stream::halves(&quic, peer.ip());
            let accepted = Accepted {
                peer,
                local: local?,
                transport: Transport::Quic,
                outgoing,
                ended: ended.clone(),
            };
            let serving = TaskTracker::new();
            let writer = connection::to_stream(writer);
            let run = connection::run(Arc::clone(&server), accepted, messages, writer);
            spawner.spawn(serving.track_future(run));
            serving.close();
            let revoked = async {
                while tls.changed().await.is_ok() {
                    if !is_admitted(&server, &quic, &mut tls) {
                        return Some(());
                    }
                }
                None
            };
            let mut delivered = None;
            let opened = async {
                delivered = opening.await;
                std::future::pending().await
            };
            tokio::select! {
                () = opened => {}
                () = serving.wait() => {}
                () = ended.cancelled() => {}
                Some(()) = revoked => ended.cancel(),
            }
            if let Some(delivered) = delivered {
                _ = tokio::time::timeout(LINGER, delivered).await;
            }
            quic.close(0_u8.into(), b"");
            serving.wait().await;
            Some(())
        }
    }
}

async fn handshake(
    server: &Server,
    incoming: Incoming,
    place: Place,
    tls: &mut watch::Receiver<Arc<Tls>>,
) -> Option<quinn::Connection> {
    let peer = incoming.remote_address();
    let (result, quic) = tokio::select! {
        biased;
        () = place.displaced.cancelled() => ("overload", None),
        () = tokio::time::sleep(HANDSHAKE_MAX) => ("failed", None),
        // In a block, so that one that is displaced already costs no signature.
        quic = async { incoming.await } => match quic {
            Ok(quic) if is_admitted(server, &quic, tls) => ("ok", Some(quic)),
            Ok(quic) => {
                quic.close(0_u8.into(), b"the client certificate is not allowed");
                ("denied", None)
            }
            // This side has found the error, such as a certificate that it does not trust.
            Err(quinn::ConnectionError::TransportError(error)) => {
                log_refusal(server, peer, &error.reason);
                ("failed", None)
            }
            Err(error) => {
                tracing::debug!(%peer, %error, "QUIC handshake failed");
                ("failed", None)
            }
        },
    };
    count(result);
    quic
}

fn is_admitted(
    server: &Server,
    quic: &quinn::Connection,
    tls: &mut watch::Receiver<Arc<Tls>>,
) -> bool {
    let chain = quic.peer_identity().and_then(|any| any.downcast().ok());
    let chain: Box<Vec<CertificateDer<'static>>> = chain.unwrap_or_default();
    let is_admitted = (tls.borrow_and_update().admits)(&chain);
    if !is_admitted {
        let because = chain
            .first()
            .map_or("it has sent no certificate".to_owned(), |own| {
                let fingerprint = hex::encode(digest(&SHA256, own));
                format!(
                    "quic-allow, quic-deny or the client CA excludes its certificate {fingerprint}"
                )
            });
        log_refusal(server, quic.remote_address(), &because);
    }
    is_admitted
}

fn log_refusal(server: &Server, peer: std::net::SocketAddr, because: &str) {
    let now = tokio::time::Instant::now();
    if let Logged::Yes(left_out) = server.failed_logons.ticket_refused(now) {
        tracing::warn!(address = %peer.ip(), because, left_out, "QUIC client refused");
    }
}
