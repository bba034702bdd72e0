//! Reads the certificates of QUIC.

use aws_lc_rs::digest::{SHA256, digest};
use holdfast_base::text_file::separate_pem;
use persistence_model::QuicKeys;
use rustls::pki_types::{CertificateDer, pem::PemObject as _};
use x509_parser::prelude::{GeneralName, X509Certificate};

use super::QuicError;

pub(super) fn certificates(
    pem: &str,
    what: &'static str,
) -> Result<Vec<CertificateDer<'static>>, QuicError> {
    let pem = separate_pem(pem);
    let all: Result<Vec<_>, _> = CertificateDer::pem_slice_iter(pem.as_bytes()).collect();
    all.ok()
        .filter(|all| !all.is_empty())
        .ok_or_else(|| QuicError::NoCertificate(what))
}

pub(super) fn parsed<'a>(der: &'a CertificateDer<'_>) -> Result<X509Certificate<'a>, QuicError> {
    let (_, certificate) =
        x509_parser::parse_x509_certificate(der).map_err(QuicError::Malformed)?;
    Ok(certificate)
}

/// The DNS names among the subject alternative names.
pub(super) fn dns_names(certificate: &X509Certificate<'_>) -> Vec<String> {
    let alternatives = certificate.subject_alternative_name().ok().flatten();
    let names = alternatives.iter().flat_map(|all| &all.value.general_names);
    let names = names.filter_map(|name| match name {
        GeneralName::DNSName(name) => Some((*name).to_owned()),
        _ => None,
    });
    names.collect()
}

pub(super) fn fingerprint(der: &CertificateDer<'_>) -> String {
    hex::encode(digest(&SHA256, der))
}

pub(super) fn authorities(keys: &QuicKeys) -> Result<Vec<CertificateDer<'static>>, QuicError> {
    match keys.client_authorities.as_str() {
        "" => Ok(Vec::new()),
        pem => certificates(pem, "the client CA file"),
    }
}
