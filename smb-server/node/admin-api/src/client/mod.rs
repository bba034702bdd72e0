//! Asks a node: over the Unix socket of a local one, or over TLS.

mod connection;
mod endpoint;
mod error;
mod socket;

pub use hyper::Method;

pub use connection::{ANSWER_BYTES_MAX, Answer, Connection, encode};
pub use endpoint::{Endpoint, Tls, TlsError, provider};
pub use error::{ClientError, ErrorKind};
pub use socket::SocketPath;
