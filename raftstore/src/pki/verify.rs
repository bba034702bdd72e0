//! Checks that a stored identity or authority is intact. Its own signatures are its checksum, so
//! files of every version are covered. Expiry is no corruption, and is not checked.

use std::time::Duration;

use rcgen::{KeyPair, PublicKeyData as _};
use rustls::RootCertStore;
use rustls::client::{verify_server_cert_signed_by_trust_anchor, verify_server_name};
use rustls::crypto::aws_lc_rs::default_provider;
use rustls::pki_types::{CertificateDer, UnixTime};
use rustls::server::ParsedCertificate;
use uuid::Uuid;
use x509_parser::parse_x509_certificate;

use super::{
    ClusterCa, NodeIdentity, PkiError, cluster_of_authority, facts, parse_certificate, server_name,
};

const AUTHORITY: &str = "the CA certificate";
const CERTIFICATE: &str = "the node's certificate";

impl NodeIdentity {
    /// Checks that cluster, node id, certificates and key are intact and belong together.
    pub fn verify(&self) -> Result<(), PkiError> {
        let mut roots = RootCertStore::empty();
        for pem in self.authorities_pem() {
            let authority = verify_authority(&pem, self.cluster)?;
            roots.add(authority).map_err(unfit(AUTHORITY))?;
        }
        // A certificate whose first or last line is corrupt is in neither list.
        if roots.len() != self.authorities()?.len() || !self.ca_pem.trim_end().ends_with('-') {
            return Err(unfit(AUTHORITY)("it is incomplete"));
        }
        let certificate = self.certificate()?;
        let parsed = ParsedCertificate::try_from(&certificate).map_err(unfit(CERTIFICATE))?;
        let last_s = u64::try_from(facts(&certificate)?.until_unix_s).unwrap_or_default();
        let when_valid = UnixTime::since_unix_epoch(Duration::from_secs(last_s));
        let algorithms = default_provider().signature_verification_algorithms.all;
        verify_server_cert_signed_by_trust_anchor(&parsed, &roots, &[], when_valid, algorithms)
            .map_err(unfit(CERTIFICATE))?;
        verify_server_name(&parsed, &server_name(self.cluster, self.node_id))
            .map_err(|_| unfit(CERTIFICATE)("it is that of another node"))?;
        verify_key("the node's private key", &self.key_pem, &certificate)
    }
}

impl ClusterCa {
    /// Checks that cluster, certificate and key are intact and belong together.
    pub fn verify(&self) -> Result<(), PkiError> {
        let certificate = verify_authority(&self.certificate_pem, self.cluster)?;
        verify_key("the CA key", &self.key_pem, &certificate)
    }
}

fn verify_authority(pem: &str, cluster: Uuid) -> Result<CertificateDer<'static>, PkiError> {
    let certificate = parse_certificate(AUTHORITY, pem)?;
    // This parser is strict about the bytes that the signature does not cover.
    ParsedCertificate::try_from(&certificate).map_err(unfit(AUTHORITY))?;
    let (_, parsed) = parse_x509_certificate(&certificate).map_err(unfit(AUTHORITY))?;
    parsed.verify_signature(None).map_err(unfit(AUTHORITY))?;
    if cluster_of_authority(pem)? != cluster {
        return Err(unfit(AUTHORITY)("it is that of another cluster"));
    }
    Ok(certificate)
}

fn verify_key(
    what: &'static str,
    key_pem: &str,
    certificate: &CertificateDer<'_>,
) -> Result<(), PkiError> {
    let key = KeyPair::from_pem(key_pem).map_err(unfit(what))?;
    let (_, parsed) = parse_x509_certificate(certificate).map_err(unfit(what))?;
    if key.subject_public_key_info() != parsed.public_key().raw {
        return Err(unfit(what)("it does not match its certificate"));
    }
    Ok(())
}

fn unfit<E: ToString>(what: &'static str) -> impl Fn(E) -> PkiError {
    move |because| PkiError::Read {
        what,
        because: because.to_string(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The text with one bit flipped, for each character of its base64.
    fn flipped(pem: &str) -> Vec<String> {
        let begin = pem.find('\n').unwrap() + 1;
        // The last digit can have bits that are not part of the data.
        let end = pem.rfind("\n-----END").unwrap() - 4;
        let places = (begin..end).filter(|at| pem.as_bytes()[*at] != b'\n');
        let flip = |at: usize| {
            let mut bytes = pem.as_bytes().to_vec();
            bytes[at] ^= 1 << (at % 3);
            String::from_utf8(bytes).unwrap()
        };
        places.map(flip).collect()
    }

    #[test]
    fn a_flipped_bit_in_an_identity_is_found() {
        let old = ClusterCa::create().unwrap();
        let both = [&old, &old.successor().unwrap()].map(|it| it.certificate_pem.clone());
        let expired = old.issue_for(3, Duration::ZERO).unwrap();
        let good = expired.trusting(&both).unwrap();
        good.verify().unwrap();
        let fails = |change: &dyn Fn(&mut NodeIdentity)| {
            let mut bad = good.clone();
            change(&mut bad);
            bad.verify().is_err()
        };
        assert!(fails(&|it| it.node_id = 2) && fails(&|it| it.cluster = Uuid::nil()));
        for pem in flipped(&good.certificate_pem) {
            assert!(fails(&|it| it.certificate_pem.clone_from(&pem)), "{pem}");
        }
        for pem in flipped(&good.key_pem) {
            assert!(fails(&|it| it.key_pem.clone_from(&pem)), "{pem}");
        }
        for pem in flipped(&both[1]) {
            assert!(fails(&|it| it.ca_pem = both[0].clone() + &pem), "{pem}");
        }
        assert!(fails(&|it| it.ca_pem.clone_from(&both[1])));
        assert!(fails(
            &|it| it.ca_pem = it.ca_pem.trim_end().to_owned() + "x"
        ));
    }

    #[test]
    fn an_authority_needs_its_own_key_and_cluster() {
        let good = ClusterCa::create().unwrap();
        good.verify().unwrap();
        let (mut key, mut cluster) = (good.clone(), good.clone());
        (key.key_pem, cluster.cluster) = (good.successor().unwrap().key_pem, Uuid::nil());
        assert!(key.verify().is_err() && cluster.verify().is_err());
    }
}
