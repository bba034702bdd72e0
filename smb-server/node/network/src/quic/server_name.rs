//! Verifies that a new server certificate is valid for the name under which clients connect.

use rustls::pki_types::ServerName;
use webpki::EndEntityCert;

use super::{
    QuicError,
    pem::{certificates, dns_names, parsed},
};

/// What a node knows about the name that clients use.
pub struct KnownNames<'a> {
    /// The operator's statement, which replaces all others.
    pub stated: Option<&'a str>,
    /// The names of the certificate that is being replaced.
    pub previous: &'a [String],
    /// The cluster's name.
    pub net_name: &'a str,
    /// The names in `smb.aliases`.
    pub aliases: &'a [String],
}

/// Clients would refuse a certificate for its names.
#[derive(Debug, thiserror::Error)]
pub enum NameError {
    /// The certificate cannot be decoded.
    #[error(transparent)]
    Unreadable(QuicError),
    /// It is not the certificate of a server.
    #[error(transparent)]
    NotOfServer(webpki::Error),
    #[error(
        "the certificate is for {found}, but clients connect to {wanted}: have one issued for that name, or state the DNS name that clients use with --name"
    )]
    /// The certificate is for other names.
    Mismatch {
        /// The certificate's names.
        found: String,
        /// The cluster's names.
        wanted: String,
    },
}

impl KnownNames<'_> {
    /// Matches the certificate against the names as a client does (RFC 6125).
    pub fn verify(&self, pem: &str) -> Result<(), NameError> {
        let chain = certificates(pem, "the certificate file").map_err(NameError::Unreadable)?;
        let found = dns_names(&parsed(&chain[0]).map_err(NameError::Unreadable)?);
        let own = EndEntityCert::try_from(&chain[0]);
        let own = own.map_err(NameError::NotOfServer)?;
        let is_valid = |name: &String| {
            let name = ServerName::try_from(name.as_str());
            name.is_ok_and(|name| own.verify_is_valid_for_subject_name(&name).is_ok())
        };
        let wanted = self.wanted(&found);
        if wanted.iter().any(is_valid) {
            return Ok(());
        }
        Err(NameError::Mismatch {
            found: found.join(", "),
            wanted: wanted.join(" or "),
        })
    }

    /// The names of which one must match. The cluster does not know its DNS zone, so the first
    /// certificate supplies it.
    fn wanted(&self, found: &[String]) -> Vec<String> {
        if let Some(stated) = self.stated {
            return vec![stated.to_owned()];
        }
        let own = [&[self.net_name.to_owned()], self.aliases].concat();
        let is_own = |name: &String| {
            let mut parts = name.split('.').chain([name.as_str()]);
            parts.any(|part| own.iter().any(|own| own.eq_ignore_ascii_case(part)))
        };
        let concrete = |name: &String| name.replacen('*', self.net_name, 1);
        if self.previous.is_empty() {
            return found
                .iter()
                .map(concrete)
                .filter(is_own)
                .chain(own.clone())
                .collect();
        }
        let (of_cluster, others): (Vec<_>, _) =
            self.previous.iter().map(concrete).partition(is_own);
        if of_cluster.is_empty() {
            others
        } else {
            of_cluster
        }
    }
}
