//! What can be wrong with the certificates and the key of SMB over QUIC.

use x509_parser::{error::X509Error, nom, time::ASN1Time};

/// Why the keys of SMB over QUIC cannot be used.
#[derive(Debug, thiserror::Error)]
pub enum QuicError {
    /// This file has no certificate.
    #[error("{0} has no valid BEGIN CERTIFICATE block")]
    NoCertificate(&'static str),
    /// A certificate cannot be decoded.
    #[error("a certificate is malformed: {0}")]
    Malformed(#[source] nom::Err<X509Error>),
    /// A client CA cannot be trusted.
    #[error("the client CA is unusable: {0}")]
    ClientCa(#[source] rustls::Error),
    /// The key cannot be read.
    #[error(
        "the key file has no private key, or an encrypted one: remove its password with `openssl pkey`"
    )]
    NoKey,
    /// The key belongs to another certificate.
    #[error("the key does not fit the first certificate of the file: {0}")]
    OtherKey(#[source] rustls::Error),
    /// TLS 1.3 is not available.
    #[error(transparent)]
    Tls(rustls::Error),
    /// QUIC needs a cipher suite that is not available.
    #[error("no cipher suite for QUIC")]
    NoCipherSuite,
    /// The chain lacks this issuer.
    #[error("the other certificates in the file have not issued the first one: append that of {0}")]
    OtherIssuer(String),
    /// The chain cannot be verified.
    #[error("clients would refuse the certificate ({0}): get a new one")]
    Invalid(#[source] webpki::Error),
    /// A certificate was not issued for this use.
    #[error("clients would refuse the certificate of {name}: have one issued with {lack}")]
    Purpose {
        /// Its subject.
        name: String,
        /// The missing extension.
        lack: &'static str,
    },
    /// A certificate's validity has not begun.
    #[error(
        "the certificate of {name} is not valid before {from}: install it then, or correct this node's clock"
    )]
    NotYetValid {
        /// Its subject.
        name: String,
        /// The start of its validity.
        from: ASN1Time,
    },
    /// The certificate with this subject has expired.
    #[error("the certificate of {0} has expired: get a new one")]
    Expired(String),
}
