//! A client that protects its list of mechanisms with a mechListMIC (RFC 4178 5). MIT's own client
//! sends none when Kerberos is accepted, so the SPNEGO tokens are made here.

use dcerpc_rs::security::auth_type;
use dcerpc_rs::{SecurityContext, SecurityProvider, SecurityStep};
use witness::KerberosContext;

const SPNEGO: &[u8] = &[6, 6, 0x2B, 6, 1, 5, 5, 2];
const KERBEROS: &[u8] = &[6, 9, 0x2A, 0x86, 0x48, 0x86, 0xF7, 0x12, 1, 2, 2];
/// A mechanism that no library has: 2.999.1.
const UNKNOWN: &[u8] = &[6, 3, 0x88, 0x37, 1];
/// The fields of NegTokenResp (RFC 4178 4.2.2).
const TOKEN: u8 = 0xA2;
const MIC: u8 = 0xA3;

fn element(tag: u8, content: &[u8]) -> Vec<u8> {
    let length = match u16::try_from(content.len()).unwrap().to_be_bytes() {
        [0, low @ ..0x80] => vec![low],
        [0, low] => vec![0x81, low],
        [high, low] => vec![0x82, high, low],
    };
    [&[tag], &length[..], content].concat()
}

/// The content of the first element with this tag.
fn content(tag: u8, mut elements: &[u8]) -> &[u8] {
    loop {
        let (length, rest) = match elements {
            [_, 0x82, high, low, rest @ ..] => (u16::from_be_bytes([*high, *low]), rest),
            [_, 0x81, low, rest @ ..] | [_, low, rest @ ..] => (u16::from(*low), rest),
            _ => panic!("the token has no element {tag:#X}"),
        };
        let (content, rest) = rest.split_at(length.into());
        if elements[0] == tag {
            return content;
        }
        elements = rest;
    }
}

fn response(fields: &[(u8, &[u8])]) -> Vec<u8> {
    let field = |(tag, bytes): &(u8, &[u8])| element(*tag, &element(4, bytes));
    let fields: Vec<u8> = fields.iter().flat_map(field).collect();
    element(0xA1, &element(0x30, &fields))
}

fn field(tag: u8, response: &[u8]) -> &[u8] {
    content(4, content(tag, content(0x30, content(0xA1, response))))
}

fn step(context: &mut dyn SecurityContext, token: &[u8]) -> Vec<u8> {
    match context.step(token).unwrap() {
        SecurityStep::Continue(token) | SecurityStep::Done { token, .. } => token,
    }
}

/// As the client's first choice, Kerberos may have a MIC; as its second, it must.
pub(crate) fn is_checked_and_answered(
    security: &dyn SecurityProvider,
    client: impl Fn() -> KerberosContext,
) {
    for mechanisms in [KERBEROS.to_vec(), [UNKNOWN, KERBEROS].concat()] {
        let list = element(0x30, &mechanisms);
        let offer = element(0xA0, &element(0x30, &element(0xA0, &list)));
        let offer = element(0x60, &[SPNEGO, &offer].concat());
        let last_reply = |client: &mut KerberosContext, signed: &[u8]| {
            let mut server = security.acceptor(auth_type::SPNEGO, &offer, None).unwrap();
            step(&mut *server, &offer);
            let reply = step(&mut *server, &response(&[(TOKEN, &step(client, &[]))]));
            let last = step(client, field(TOKEN, &reply));
            let mic = client.sign(signed).unwrap();
            server.step(&response(&[(TOKEN, &last), (MIC, &mic)]))
        };
        let mut honest = client();
        let Ok(SecurityStep::Done { token, .. }) = last_reply(&mut honest, &list) else {
            panic!("no logon with the mechanisms {mechanisms:X?}");
        };
        honest.verify(&list, field(MIC, &token)).unwrap();
        assert!(last_reply(&mut client(), b"another list").is_err());
    }
}
