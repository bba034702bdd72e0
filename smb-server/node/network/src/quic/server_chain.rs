//! Verifies a new server certificate as a client will. Which root the clients trust is not known.

use rustls::pki_types::{CertificateDer, UnixTime};
use webpki::{EndEntityCert, Error, KeyUsage, anchor_from_trusted_cert};
use x509_parser::{
    oid_registry::{OID_PKCS1_MD5WITHRSAENC, OID_PKCS1_SHA1WITHRSA},
    prelude::{X509Certificate, X509Version},
};

use super::{
    QuicError,
    name::display,
    pem::{certificates, parsed},
};

const ECDSA_WITH_SHA1: &str = "1.2.840.10045.4.1";

/// # Errors
/// Why clients would refuse the chain, and what to do.
pub(super) fn verify(pem: &str, now: UnixTime) -> Result<(), QuicError> {
    let chain = certificates(pem, "the certificate file")?;
    let all = chain.iter().map(parsed).collect::<Result<Vec<_>, _>>()?;
    all.iter().try_for_each(|it| check_dates(it, now))?;
    check_purposes(&all)?;
    let is_top = |own: &X509Certificate<'_>| {
        own.issuer() == own.subject() || all.iter().all(|it| it.subject() != own.issuer())
    };
    let tops = chain.iter().zip(&all).skip(1).filter(|(_, it)| is_top(it));
    let tops: Vec<_> = tops.map(|(der, _)| der).collect();
    match verify_path(&chain, &tops, now) {
        // OpenSSL marks a self-signed certificate as an authority, and SMB clients accept that.
        Err(Error::CaUsedAsEndEntity)
            if chain.len() == 1 || chain.iter().any(|it| has_signed(it, &all[0])) =>
        {
            Ok(())
        }
        Ok(()) => Ok(()),
        // Clients know more algorithms than this verifier.
        Err(
            Error::UnsupportedSignatureAlgorithmContext(_)
            | Error::UnsupportedSignatureAlgorithmForPublicKeyContext(_),
        ) => Ok(()),
        Err(Error::UnknownIssuer) if chain.len() == 1 => Ok(()),
        Err(
            Error::UnknownIssuer | Error::CaUsedAsEndEntity | Error::InvalidSignatureForPublicKey,
        ) => Err(QuicError::OtherIssuer(display(all[0].issuer()))),
        Err(error) => Err(QuicError::Invalid(error)),
    }
}

/// Checks the server's certificate and its issuers for what webpki leaves out: key usages, weak
/// hashes, and all properties of the topmost certificate in the file.
fn check_purposes(all: &[X509Certificate<'_>]) -> Result<(), QuicError> {
    let path = std::iter::successors(all.first(), |below| {
        let above = all.iter().find(|it| it.subject() == below.issuer());
        above.filter(|_| below.issuer() != below.subject())
    });
    for (depth, certificate) in path.take(all.len()).enumerate() {
        if let Some(lack) = lack(certificate, depth > 0) {
            let name = display(certificate.subject());
            return Err(QuicError::Purpose { name, lack });
        }
    }
    Ok(())
}

/// What a certificate lacks for its place in the chain.
fn lack(certificate: &X509Certificate<'_>, is_issuer: bool) -> Option<&'static str> {
    let (Ok(usage), Ok(extended)) = (certificate.key_usage(), certificate.extended_key_usage())
    else {
        return Some("valid key usage extensions");
    };
    let algorithm = &certificate.signature_algorithm.algorithm;
    let is_weak = [OID_PKCS1_MD5WITHRSAENC, OID_PKCS1_SHA1WITHRSA].contains(algorithm)
        || algorithm.to_id_string() == ECDSA_WITH_SHA1;
    if is_weak && certificate.issuer() != certificate.subject() {
        Some("a SHA-256 signature")
    } else if extended.is_some_and(|it| !it.value.server_auth && !it.value.any) {
        Some("the extended key usage serverAuth")
    } else if !is_issuer {
        // RFC 8446 4.4.2.2
        usage
            .is_some_and(|it| !it.value.digital_signature())
            .then_some("the key usage digitalSignature")
    } else if !certificate.is_ca() && certificate.version() != X509Version::V1 {
        Some("the basic constraint CA")
    } else {
        usage
            .is_some_and(|it| !it.value.key_cert_sign())
            .then_some("the key usage keyCertSign")
    }
}

fn has_signed(issuer: &CertificateDer<'_>, below: &X509Certificate<'_>) -> bool {
    let provider = rustls::crypto::aws_lc_rs::default_provider();
    let (signed, signature) = (below.tbs_certificate.as_ref(), &below.signature_value.data);
    EndEntityCert::try_from(issuer).is_ok_and(|issuer| {
        let mut algorithms = provider.signature_verification_algorithms.all.iter();
        algorithms.any(|it| issuer.verify_signature(*it, signed, signature).is_ok())
    })
}

fn check_dates(certificate: &X509Certificate<'_>, now: UnixTime) -> Result<(), QuicError> {
    let (name, valid) = (display(certificate.subject()), certificate.validity());
    let now = now.as_secs().cast_signed();
    if now < valid.not_before.timestamp() {
        return Err(QuicError::NotYetValid {
            name,
            from: valid.not_before,
        });
    }
    if now > valid.not_after.timestamp() {
        return Err(QuicError::Expired(name));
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
