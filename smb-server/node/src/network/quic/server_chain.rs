//! Verifies a new server certificate as a client will. Which root the clients trust is not known.

use rustls::pki_types::{CertificateDer, UnixTime};
use webpki::{EndEntityCert, Error, KeyUsage, anchor_from_trusted_cert};
use x509_parser::prelude::X509Certificate;

use super::pem::{certificates, parsed};

/// # Errors
/// Why clients would refuse the chain, and what to do.
pub(crate) fn verify(pem: &str, now: UnixTime) -> Result<(), String> {
    let chain = certificates(pem, "the certificate file")?;
    let all = chain.iter().map(parsed).collect::<Result<Vec<_>, _>>()?;
    all.iter().try_for_each(|it| check_dates(it, now))?;
    let is_top = |own: &X509Certificate<'_>| {
        own.issuer() == own.subject() || all.iter().all(|it| it.subject() != own.issuer())
    };
    let tops = chain.iter().zip(&all).skip(1).filter(|(_, it)| is_top(it));
    let tops: Vec<_> = tops.map(|(der, _)| der).collect();
    match verify_path(&chain, &tops, now) {
        // OpenSSL marks a self-signed certificate as an authority, and SMB clients accept that.
        Ok(()) | Err(Error::CaUsedAsEndEntity) => Ok(()),
        // Clients know more algorithms than this verifier.
        Err(Error::UnsupportedSignatureAlgorithmContext(_) | Error::UnsupportedSignatureAlgorithmForPublicKeyContext(_)) => Ok(()),
        Err(Error::UnknownIssuer) if chain.len() == 1 => Ok(()),
        Err(Error::UnknownIssuer | Error::InvalidSignatureForPublicKey) => Err(format!(
            "the other certificates in the file have not issued the first one: append that of {}",
            all[0].issuer()
        )),
        Err(Error::RequiredEkuNotFoundContext(_)) => Err(
            "the certificate is not for servers: have one issued with the extended key usage serverAuth".to_owned(),
        ),
        Err(error) => Err(format!("clients would refuse the certificate ({error}): get a new one")),
    }
}

fn check_dates(certificate: &X509Certificate<'_>, now: UnixTime) -> Result<(), String> {
    let (name, valid) = (certificate.subject(), certificate.validity());
    let now = now.as_secs().cast_signed();
    if now < valid.not_before.timestamp() {
        return Err(format!(
            "the certificate of {name} is not valid before {}: install it then, or correct this node's clock",
            valid.not_before
        ));
    }
    if now > valid.not_after.timestamp() {
        return Err(format!(
            "the certificate of {name} has expired: get a new one"
        ));
    }
    Ok(())
}

fn verify_path(
    chain: &[CertificateDer<'_>],
    tops: &[&CertificateDer<'_>],
    now: UnixTime,
) -> Result<(), Error> {
    let anchors = tops.iter().map(|der| anchor_from_trusted_cert(der));
    let anchors = anchors.collect::<Result<Vec<_>, _>>()?;
    let provider = rustls::crypto::aws_lc_rs::default_provider();
    let (algorithms, usage) = (
        provider.signature_verification_algorithms.all,
        KeyUsage::server_auth(),
    );
    let own = EndEntityCert::try_from(&chain[0])?;
    own.verify_for_usage(algorithms, &anchors, &chain[1..], now, usage, None, None)
        .map(drop)
}
