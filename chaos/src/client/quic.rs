//! Connections over QUIC, and the certificates that test clusters show there.

use std::{
    io,
    net::{IpAddr, Ipv4Addr, SocketAddr},
    sync::{Arc, LazyLock},
    time::Duration,
};

use quinn::{
    ClientConfig, Endpoint, EndpointConfig, MtuDiscoveryConfig, TransportConfig,
    crypto::rustls::QuicClientConfig,
    rustls::{self, pki_types::PrivateKeyDer},
};
use rcgen::{BasicConstraints, Certificate, CertificateParams, DnType, IsCa, Issuer, KeyPair};
use smb_server::transport::quic::{ALPN, DATAGRAM_BYTES_MAX};

use super::{
    ClientError, ClientIdentity, Session,
    connection::{Dialer, Incoming, Outgoing},
};

/// The name in the certificate of a test cluster.
pub const SERVER_NAME: &str = "files.holdfast.test";
/// The validity of a certificate that gives no warning.
pub const YEAR: Duration = Duration::from_secs(365 * 24 * 3600);
/// As Samba's client does.
const KEEPALIVE: Duration = Duration::from_millis(1500);
const WINDOW: u32 = 8 << 20;

/// The authority that the clients of this process trust.
pub static TRUSTED: LazyLock<Authority> = LazyLock::new(|| Authority::new("Test authority"));

/// A certificate authority.
pub struct Authority {
    /// Its own certificate.
    pub certificate: Certificate,
    issuer: Issuer<'static, KeyPair>,
}

/// A certificate with its key.
pub struct Issued {
    /// The certificate.
    pub certificate: Certificate,
    /// Its key.
    pub key: KeyPair,
}

impl Authority {
    /// A new one with this common name.
    #[must_use]
    pub fn new(name: &str) -> Self {
        let mut params = CertificateParams::default();
        params.distinguished_name.push(DnType::CommonName, name);
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        let key = KeyPair::generate().expect("the system has random numbers");
        Self {
            certificate: params.self_signed(&key).expect("a new key signs"),
            issuer: Issuer::new(params, key),
        }
    }

    /// A certificate for a DNS name, valid for so long.
    #[must_use]
    pub fn issue(&self, name: &str, valid: Duration) -> Issued {
        let mut params = CertificateParams::new([name.to_owned()]).expect("a DNS name");
        params.not_after = (std::time::SystemTime::now() + valid).into();
        let key = KeyPair::generate().expect("the system has random numbers");
        let certificate = params.signed_by(&key, &self.issuer);
        Issued {
            certificate: certificate.expect("an authority signs"),
            key,
        }
    }
}

/// A socket for connections, at an address or at the kernel's choice.
///
/// # Errors
/// The address cannot be bound.
pub fn endpoint(from: Option<IpAddr>, own: Option<&Issued>) -> io::Result<Endpoint> {
    let mut roots = rustls::RootCertStore::empty();
    (roots.add(TRUSTED.certificate.der().clone())).map_err(io::Error::other)?;
    let provider = rustls::crypto::aws_lc_rs::default_provider();
    let tls = rustls::ClientConfig::builder_with_provider(provider.into())
        .with_protocol_versions(&[&rustls::version::TLS13])
        .map_err(io::Error::other)?
        .with_root_certificates(roots);
    let mut tls = match own {
        None => tls.with_no_client_auth(),
        Some(own) => {
            let key = PrivateKeyDer::Pkcs8(own.key.serialize_der().into());
            let chain = vec![own.certificate.der().clone()];
            (tls.with_client_auth_cert(chain, key)).map_err(io::Error::other)?
        }
    };
    tls.alpn_protocols = vec![ALPN.to_vec()];
    let (mut transport, mut discovery) =
        (TransportConfig::default(), MtuDiscoveryConfig::default());
    discovery.upper_bound(DATAGRAM_BYTES_MAX);
    transport
        .keep_alive_interval(Some(KEEPALIVE))
        .stream_receive_window(WINDOW.into())
        .mtu_discovery_config(Some(discovery));
    let tls = QuicClientConfig::try_from(tls).map_err(io::Error::other)?;
    let (mut client, mut config) = (ClientConfig::new(Arc::new(tls)), EndpointConfig::default());
    client.transport_config(Arc::new(transport));
    (config.max_udp_payload_size(DATAGRAM_BYTES_MAX)).map_err(io::Error::other)?;
    let socket = std::net::UdpSocket::bind((from.unwrap_or(Ipv4Addr::UNSPECIFIED.into()), 0))?;
    // Without the privilege, bursts are lost and sent again.
    _ = rustix::net::sockopt::set_socket_recv_buffer_size_force(&socket, WINDOW as usize);
    let mut endpoint = Endpoint::new(config, None, socket, Arc::new(quinn::TokioRuntime))?;
    endpoint.set_default_client_config(client);
    Ok(endpoint)
}

/// The stream of a new connection.
///
/// # Errors
/// The handshake fails.
pub async fn connect(endpoint: &Endpoint, to: SocketAddr) -> io::Result<(Incoming, Outgoing)> {
    let connecting = endpoint.connect(to, SERVER_NAME);
    let (outgoing, incoming) = (connecting.map_err(io::Error::other)?.await?.open_bi()).await?;
    Ok((Box::new(incoming), Box::new(outgoing)))
}

/// Makes all connections from one socket.
#[must_use]
pub fn dialer_of(endpoint: Endpoint) -> Dialer {
    Dialer::new(move |to| {
        let endpoint = endpoint.clone();
        async move { connect(&endpoint, to).await }
    })
}

/// Makes each connection from a socket of its own, without a client certificate.
#[must_use]
pub fn dialer() -> Dialer {
    Dialer::new(|to| async move { connect(&endpoint(None, None)?, to).await })
}

/// Logs on and off at a node that is about to serve QUIC.
///
/// # Errors
/// The error of the last try.
pub async fn await_logon(node: SocketAddr, identity: &ClientIdentity) -> Result<(), ClientError> {
    let mut tries = 0;
    loop {
        match Session::connect(node, identity, 0).await {
            Ok((session, _)) => return session.log_off().await,
            Err(error) if tries == 10 => return Err(error),
            Err(_) => tries += 1,
        }
    }
}
