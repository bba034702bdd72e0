//! Endpoints of the admin API: the Unix socket of a local node, or TLS with a verified certificate.

use std::{
    fmt, io,
    path::{Path, PathBuf},
    sync::Arc,
};

use rustls::{
    ClientConfig, RootCertStore,
    crypto::{CryptoProvider, aws_lc_rs},
    pki_types::{CertificateDer, ServerName, pem::PemObject as _},
};
use tokio::net::{TcpStream, UnixStream};
use tokio_rustls::TlsConnector;

use super::{
    connection::Stream,
    error::{ClientError, ErrorKind},
    socket::SocketPath,
};

/// Authorities per file; the list of an operating system has about 150.
const AUTHORITIES_MAX: usize = 1000;

/// The crypto provider of all TLS in this program.
#[must_use]
pub fn provider() -> Arc<CryptoProvider> {
    Arc::new(aws_lc_rs::default_provider())
}

/// An endpoint.
#[derive(Debug, Clone)]
pub enum Endpoint {
    /// The socket in the data directory of a local node.
    Socket(PathBuf),
    /// TLS to the admin port.
    Tls(Tls),
}

/// A TLS endpoint.
#[derive(Clone)]
pub struct Tls {
    /// `HOST:PORT`.
    address: String,
    /// Name that the certificate must have.
    name: ServerName<'static>,
    config: Arc<ClientConfig>,
}

impl fmt::Debug for Tls {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Tls")
            .field("address", &self.address)
            .field("name", &self.name)
            .finish_non_exhaustive()
    }
}

impl fmt::Display for Endpoint {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Socket(path) => write!(f, "the node at {}", path.display()),
            Self::Tls(tls) => write!(f, "the node at {}", tls.address),
        }
    }
}

/// Why no [`Tls`] can be made.
#[derive(Debug, thiserror::Error)]
pub enum TlsError {
    /// The authorities are not PEM.
    #[error(transparent)]
    Pem(rustls::pki_types::pem::Error),
    /// The library refuses an authority, or the protocol versions.
    #[error(transparent)]
    Refused(rustls::Error),
    /// No authority is given.
    #[error("it contains no PEM certificate")]
    NoCertificate,
    /// No certificate can be for this name.
    #[error("{0:?} is not a valid host name")]
    HostName(String),
}

impl Tls {
    /// The node at `address` (`HOST:PORT`), whose certificate must have this name and come from one
    /// of these authorities (PEM).
    ///
    /// # Errors
    /// No usable authority, or an invalid name.
    pub fn new(authorities: &[u8], address: String, name: String) -> Result<Self, TlsError> {
        let mut roots = RootCertStore::empty();
        for authority in CertificateDer::pem_slice_iter(authorities).take(AUTHORITIES_MAX) {
            roots
                .add(authority.map_err(TlsError::Pem)?)
                .map_err(TlsError::Refused)?;
        }
        if roots.is_empty() {
            return Err(TlsError::NoCertificate);
        }
        let bad = TlsError::HostName(name.clone());
        let name = ServerName::try_from(name).map_err(|_| bad)?;
        let builder = ClientConfig::builder_with_provider(provider())
            .with_safe_default_protocol_versions()
            .map_err(TlsError::Refused)?;
        let config = Arc::new(builder.with_root_certificates(roots).with_no_client_auth());
        Ok(Self {
            address,
            name,
            config,
        })
    }

    /// The name that the certificate must have.
    #[must_use]
    pub fn name(&self) -> String {
        self.name.to_str().into_owned()
    }

    async fn connect(&self) -> Result<Box<dyn Stream>, ClientError> {
        let failed = |e: io::Error| {
            ClientError::new(
                ErrorKind::Unreachable,
                format!(
                    "cannot connect to {}: {e}; is the node running?",
                    self.address
                ),
            )
        };
        let stream = TcpStream::connect(&self.address).await.map_err(failed)?;
        stream.set_nodelay(true).map_err(failed)?;
        let connector = TlsConnector::from(Arc::clone(&self.config));
        let secured = connector
            .connect(self.name.clone(), stream)
            .await
            .map_err(|error| self.unverified(&error))?;
        Ok(Box::new(secured))
    }

    fn unverified(&self, error: &io::Error) -> ClientError {
        let address = &self.address;
        match error
            .get_ref()
            .and_then(|inner| inner.downcast_ref::<rustls::Error>())
        {
            Some(rustls::Error::InvalidCertificate(because)) => ClientError::new(
                ErrorKind::Refused,
                format!(
                    "{address} could not be authenticated as a node of the cluster ({because}); no \
                     request was sent. If the certificate authority was renewed, export its \
                     certificate again with `holdfast admin ca` on a node"
                ),
            ),
            _ => ClientError::new(
                ErrorKind::Unreachable,
                format!(
                    "TLS handshake with {address} failed; is it a node's admin address? {error}"
                ),
            ),
        }
    }
}

impl Endpoint {
    /// The socket of the node with this data directory.
    #[must_use]
    pub fn local(data_dir: &Path) -> Self {
        Self::Socket(SocketPath::in_data_dir(data_dir))
    }

    /// Value of the Host header.
    pub(super) fn host(&self) -> &str {
        match self {
            Self::Socket(_) => "localhost",
            Self::Tls(tls) => &tls.address,
        }
    }

    pub(super) async fn connect(&self) -> Result<Box<dyn Stream>, ClientError> {
        match self {
            Self::Socket(path) => connect_socket(path).await,
            Self::Tls(tls) => tls.connect().await,
        }
    }
}

async fn connect_socket(path: &Path) -> Result<Box<dyn Stream>, ClientError> {
    let connected = match SocketPath::of(path) {
        Ok(short) => UnixStream::connect(&short.path).await,
        Err(error) => Err(error),
    };
    connected.map(|stream| Box::new(stream) as Box<dyn Stream>).map_err(|error| {
        let path = path.display();
        match error.kind() {
            io::ErrorKind::PermissionDenied => ClientError::new(
                ErrorKind::NotPermitted,
                format!("this user may not open {path}: run as root or as the node's user, or use --node HOST:PORT with a token"),
            ),
            _ => ClientError::new(
                ErrorKind::Unreachable,
                format!("cannot connect to {path}: {error}; is `holdfast serve` running?"),
            ),
        }
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_missing_socket_is_named() {
        let dir = tempfile::tempdir().unwrap();
        let failure = Endpoint::local(dir.path())
            .connect()
            .await
            .map(drop)
            .unwrap_err();
        assert_eq!(failure.kind, ErrorKind::Unreachable);
        assert!(
            failure.message.contains("admin.sock") && failure.message.contains("holdfast serve"),
            "{failure}"
        );
    }
}
