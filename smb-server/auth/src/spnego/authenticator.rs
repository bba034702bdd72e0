//! Finds the authenticator in a Kerberos logon, so that a server can recognise a replay.
//!
//! Only the authenticator's ciphertext identifies a logon: everything around it can be changed or
//! encoded differently without a key (RFC 4120 3.2.3).

use aws_lc_rs::digest::{SHA256, digest};

use super::der::{BAD, Reader, only};
use super::token::{Init, Mechanism, Response, TAG_INITIAL};
use crate::AuthError;

const TAG_OCTET_STRING: u8 = 0x04;
const TAG_OID: u8 = 0x06;
const TAG_SEQUENCE: u8 = 0x30;
/// [APPLICATION 14].
const TAG_AP_REQ: u8 = 0x6E;
/// TOK_ID of KRB_AP_REQ (RFC 4121 4.1).
const AP_REQ_ID: [u8; 2] = [1, 0];

/// A hash of an authenticator's ciphertext.
pub type AuthenticatorId = [u8; 16];

/// The authenticator of a client's SPNEGO token; None if the token carries no Kerberos message.
///
/// # Errors
/// The token is malformed, or its Kerberos message is no AP-REQ.
pub fn authenticator_of(token: &[u8]) -> Result<Option<AuthenticatorId>, AuthError> {
    let inner = kerberos_token(token)?;
    inner.map(|inner| of_ap_req(unframed(&inner)?)).transpose()
}

/// The AP-REQ in a client's first token: bare as DCE/RPC sends it, framed, or in SPNEGO.
#[must_use]
pub fn ap_req_of(token: &[u8]) -> Option<Vec<u8>> {
    let bare = |token: &[u8]| {
        let request = unframed(token).unwrap_or(token);
        only(request, TAG_AP_REQ).is_ok().then(|| request.to_vec())
    };
    bare(token).or_else(|| bare(&kerberos_token(token).ok()??))
}

fn kerberos_token(spnego: &[u8]) -> Result<Option<Vec<u8>>, AuthError> {
    let inner = if spnego.first() == Some(&TAG_INITIAL) {
        let init = Init::parse(spnego)?;
        // The optimistic token belongs to the first mechanism.
        let is_kerberos = init.mechanisms.first().is_some_and(is_kerberos);
        init.mech_token.filter(|_| is_kerberos)
    } else {
        Response::parse(spnego)?.response_token
    };
    Ok(inner.filter(|inner| !inner.is_empty()))
}

fn is_kerberos(mechanism: &Mechanism) -> bool {
    matches!(mechanism, Mechanism::Kerberos | Mechanism::MsKerberos)
}

// RFC 4121 4.1
fn unframed(token: &[u8]) -> Result<&[u8], AuthError> {
    let mut framed = Reader::new(only(token, TAG_INITIAL)?);
    framed.expect(TAG_OID)?;
    framed.rest().strip_prefix(&AP_REQ_ID).ok_or(BAD)
}

// RFC 4120 5.5.1, 5.2.9
fn of_ap_req(request: &[u8]) -> Result<AuthenticatorId, AuthError> {
    let authenticator = last_field(only(request, TAG_AP_REQ)?, 4)?;
    let ciphertext = only(last_field(authenticator, 2)?, TAG_OCTET_STRING)?;
    let hash = digest(&SHA256, ciphertext);
    hash.as_ref().first_chunk().copied().ok_or(BAD)
}

/// The field `[number]` of a SEQUENCE. It must be the last one, and the only one of that number.
fn last_field(sequence: &[u8], number: u8) -> Result<&[u8], AuthError> {
    let mut fields = Reader::new(only(sequence, TAG_SEQUENCE)?);
    let mut next_tag = 0xA0;
    loop {
        let field = fields.next()?;
        if !(next_tag..=0xA0 | number).contains(&field.tag) {
            return Err(BAD);
        }
        if field.tag == 0xA0 | number {
            return fields.is_empty().then_some(field.content).ok_or(BAD);
        }
        next_tag = field.tag + 1;
    }
}

#[cfg(test)]
mod tests {
    use super::super::der::element;
    use super::*;

    fn ap_req(ticket: &[u8], ciphertext: &[u8], after: &[u8]) -> Vec<u8> {
        let cipher = element(0xA2, &[&element(TAG_OCTET_STRING, &[ciphertext])]);
        let encrypted = element(TAG_SEQUENCE, &[&[0xA0, 3, 2, 1, 18], &cipher]);
        let (ticket, authenticator) = (element(0xA3, &[ticket]), element(0xA4, &[&encrypted]));
        let fields = element(TAG_SEQUENCE, &[&ticket, &authenticator, after]);
        let request = element(TAG_AP_REQ, &[&fields]);
        element(TAG_INITIAL, &[&[TAG_OID, 1, 0], &AP_REQ_ID, &request])
    }

    fn first(mechanism: Mechanism, inner: Vec<u8>) -> Result<Option<AuthenticatorId>, AuthError> {
        authenticator_of(&Init::new(&[mechanism], Some(inner)).to_bytes())
    }

    #[test]
    fn a_replay_in_another_wrapping_has_the_same_id() {
        let id = first(Mechanism::Kerberos, ap_req(b"cifs/a", b"one", b""));
        assert!(matches!(id, Ok(Some(_))));
        let renamed = ap_req(b"host/a", b"one", b"");
        assert_eq!(first(Mechanism::MsKerberos, renamed.clone()), id);
        let second_leg = Response {
            response_token: Some(renamed),
            ..Response::default()
        };
        assert_eq!(authenticator_of(&second_leg.to_bytes()), id);
        assert_ne!(
            first(Mechanism::Kerberos, ap_req(b"cifs/a", b"two", b"")),
            id
        );
    }

    #[test]
    fn a_second_authenticator_is_refused() {
        let twice = ap_req(b"cifs/a", b"one", &[0xA4, 0]);
        assert_eq!(first(Mechanism::Kerberos, twice), Err(BAD));
    }
}
