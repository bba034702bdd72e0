//! `quic-allow` and `quic-deny`: which client certificates may connect.

use admin_api::policy::{ISSUER, common_name};
use persistence_model::QuicKeys;
use rustls::pki_types::{CertificateDer, UnixTime};
use webpki::{EndEntityCert, KeyUsage, anchor_from_trusted_cert};
use x509_parser::prelude::{X509Certificate, X509Name};

use super::{
    ecdsa::other_forms,
    name::{display, has_common_name},
    pem::{authorities, fingerprint, parsed},
};

type Certificate = CertificateDer<'static>;

/// The client CAs and both lists.
pub(super) struct AccessLists {
    authorities: Vec<Certificate>,
    allow: Vec<String>,
    deny: Vec<String>,
}

impl AccessLists {
    pub(super) fn new(
        authorities: Vec<Certificate>,
        allow: Vec<String>,
        deny: Vec<String>,
    ) -> Self {
        Self {
            authorities,
            allow,
            deny,
        }
    }

    /// A client can send any certificate behind its own, so only the verified path counts for the
    /// allow list.
    // MS-SMB2 3.3.1.18
    // deviation: an allowed issuer must be the direct one, so that released lists admit no more.
    pub(super) fn admits(&self, sent: &[Certificate]) -> bool {
        if self.authorities.is_empty() {
            return self.allow.is_empty();
        }
        let Some(path) = self.verified_path(sent) else {
            return false;
        };
        // An issuer that cannot be decoded may be the denied one.
        let is_denied = |der: &Certificate| {
            let is_listed = |form: &Certificate| has_fingerprint(&self.deny, form);
            has_issuer(&self.deny, der) != Some(false)
                || other_forms(der).iter().chain([der]).any(is_listed)
        };
        let is_allowed = self.allow.is_empty()
            || has_issuer(&self.allow, &path[0]) == Some(true)
            || path.iter().any(|der| has_fingerprint(&self.allow, der));
        is_allowed && !path.iter().chain(sent).any(is_denied)
    }

    /// The client's certificate and the authorities above it. None: the client is not trusted.
    fn verified_path(&self, sent: &[Certificate]) -> Option<Vec<Certificate>> {
        let (own, others) = sent.split_first()?;
        let anchors: Result<Vec<_>, _> = self
            .authorities
            .iter()
            .map(anchor_from_trusted_cert)
            .collect();
        let (anchors, client) = (anchors.ok()?, EndEntityCert::try_from(own).ok()?);
        let provider = rustls::crypto::aws_lc_rs::default_provider();
        let algorithms = provider.signature_verification_algorithms.all;
        let (now, usage) = (UnixTime::now(), KeyUsage::client_auth());
        let verified =
            client.verify_for_usage(algorithms, &anchors, others, now, usage, None, None);
        let verified = verified.ok()?;
        let mut path = vec![own.clone()];
        path.extend(
            verified
                .intermediate_certificates()
                .map(|it| it.der().into_owned()),
        );
        let mut next = path.len();
        let trusted = self.authorities.iter().zip(&anchors);
        path.extend(
            trusted
                .filter(|(_, it)| *it == verified.anchor())
                .map(|(der, _)| der.clone()),
        );
        // The verification ends at the first client CA, but the file may have its issuers, too.
        while let Some(below) = path.get(next).cloned() {
            let is_new = |it: &&Certificate| !path.contains(it) && has_issued(it, &below);
            let above: Vec<_> = self.authorities.iter().filter(is_new).cloned().collect();
            path.extend(above);
            next += 1;
        }
        Some(path)
    }
}

fn has_issued(above: &Certificate, below: &Certificate) -> bool {
    let both = parsed(above).ok().zip(parsed(below).ok());
    both.is_some_and(|(above, below)| {
        // The two certificates may have the name in different string types.
        below.issuer() != below.subject() && display(below.issuer()) == display(above.subject())
    })
}

fn has_fingerprint(entries: &[String], der: &Certificate) -> bool {
    entries.contains(&fingerprint(der))
}

/// None: there are entries for issuers, and the certificate's issuer cannot be decoded.
fn has_issuer(entries: &[String], der: &Certificate) -> Option<bool> {
    let certificate = parsed(der).ok();
    let mut issuers = entries.iter().filter(|entry| entry.starts_with(ISSUER));
    issuers.try_fold(false, |found, entry| {
        Some(names(entry, certificate.as_ref()?.issuer())? || found)
    })
}

/// Version 0.3.0 has stored entries as they were typed, such as `issuer:CN=Laptops`.
fn names(entry: &str, authority: &X509Name<'_>) -> Option<bool> {
    let wanted = entry.strip_prefix(ISSUER).and_then(common_name);
    wanted.map_or(Some(false), |wanted| has_common_name(authority, wanted))
}

/// Why an entry of `quic-deny` may deny nobody.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Unmatched {
    /// Clients send no certificates.
    NoClientCa,
    /// No client CA has the name, and none may have intermediate authorities.
    NoSuchIssuer,
    /// No client CA has the name, but an intermediate authority may.
    UnknownIssuer,
}

impl Unmatched {
    /// None: the entry can match.
    pub fn of(entry: &str, keys: &QuicKeys) -> Option<Self> {
        let all = authorities(keys).ok()?;
        let all: Vec<_> = all.iter().filter_map(|der| parsed(der).ok()).collect();
        let is_named = |it: &X509Certificate<'_>| {
            [it.subject(), it.issuer()]
                .iter()
                .any(|name| names(entry, name) != Some(false))
        };
        let is_last = |it: &X509Certificate<'_>| matches!(it.basic_constraints(), Ok(Some(limits)) if limits.value.path_len_constraint == Some(0));
        if all.is_empty() {
            Some(Self::NoClientCa)
        } else if !entry.starts_with(ISSUER) || all.iter().any(is_named) {
            None
        } else if all.iter().all(is_last) {
            Some(Self::NoSuchIssuer)
        } else {
            Some(Self::UnknownIssuer)
        }
    }

    /// The cause and the remedy.
    pub const fn explained(self) -> (&'static str, &'static str) {
        match self {
            Self::NoClientCa => (
                "denies nobody, because clients need no certificate",
                "require one with `holdfast quic set --client-ca`",
            ),
            Self::NoSuchIssuer => (
                "denies nobody, because no client CA has this name",
                "use a name that `holdfast quic show` prints",
            ),
            Self::UnknownIssuer => (
                "names no client CA, and may deny nobody",
                "correct the name, or add this intermediate CA to the file of `holdfast quic set --client-ca`",
            ),
        }
    }
}
