//! Anyone can turn the ECDSA signature (r, s) of a certificate into (r, n − s). The certificate
//! stays valid, and gets another fingerprint.

use rustls::pki_types::CertificateDer;
use x509_parser::num_bigint::BigUint;

/// The orders n of P-256, P-384 and P-521 (SEC 2). A certificate does not name its issuer's curve.
const ORDERS: [&[u8]; 3] = [
    b"ffffffff00000000ffffffffffffffffbce6faada7179e84f3b9cac2fc632551",
    b"ffffffffffffffffffffffffffffffffffffffffffffffffc7634d81f4372ddf581a0db248b0a77aecec196accc52973",
    b"01fffffffffffffffffffffffffffffffffffffffffffffffffffffffffffffffffa51868783bf2f966b7fcc0148f709a5d03bb5c9b8899c47aebb6fb71e91386409",
];

/// The certificate with its other signature, for each curve. Empty for other algorithms.
pub(super) fn other_forms(der: &[u8]) -> Vec<CertificateDer<'static>> {
    ORDERS
        .iter()
        .filter_map(|order| negated(der, order))
        .collect()
}

fn negated(der: &[u8], order: &[u8]) -> Option<CertificateDer<'static>> {
    let parts = yasna::parse_der(der, |it| {
        it.read_sequence(|it| {
            Ok((
                it.next().read_der()?,
                it.next().read_der()?,
                it.next().read_bitvec_bytes()?.0,
            ))
        })
    });
    let (signed, algorithm, signature) = parts.ok()?;
    let numbers = yasna::parse_der(&signature, |it| {
        it.read_sequence(|it| Ok((it.next().read_der()?, it.next().read_bigint_bytes()?.0)))
    });
    let (r, s) = numbers.ok()?;
    let s = BigUint::from_bytes_be(&s);
    let s = BigUint::parse_bytes(order, 16).filter(|n| *n > s)? - s;
    let signature = yasna::construct_der(|it| {
        it.write_sequence(|it| {
            it.next().write_der(&r);
            it.next().write_bigint_bytes(&s.to_bytes_be(), true);
        });
    });
    let certificate = yasna::construct_der(|it| {
        it.write_sequence(|it| {
            it.next().write_der(&signed);
            it.next().write_der(&algorithm);
            it.next()
                .write_bitvec_bytes(&signature, 8 * signature.len());
        });
    });
    Some(certificate.into())
}
