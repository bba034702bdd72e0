//! Logons that are encoded by hand after RFC 4120, for no KDC issues such tickets on request.

use super::*;
use crate::gss::Context;

const AES256: u8 = 18;
/// The service's key, and the session key.
const KEY: [u8; 32] = [7; 32];

fn der(tag: u8, parts: &[&[u8]]) -> Vec<u8> {
    let content = parts.concat();
    let [high, low] = u16::try_from(content.len()).unwrap().to_be_bytes();
    let head: &[u8] = match content.len() {
        0..0x80 => &[tag, low],
        0x80..0x100 => &[tag, 0x81, low],
        _ => &[tag, 0x82, high, low],
    };
    [head, &content].concat()
}

/// A SEQUENCE of numbered fields.
fn fields(fields: &[(u8, &[u8])]) -> Vec<u8> {
    let all = fields
        .iter()
        .flat_map(|(number, value)| der(0xA0 | number, &[value]));
    der(0x30, &[&all.collect::<Vec<u8>>()])
}

fn number(number: u8) -> Vec<u8> {
    der(2, &[&[number]])
}

fn typed(kind: u8, value: &[u8]) -> Vec<u8> {
    fields(&[(0, &number(kind)), (1, &der(4, &[value]))])
}

fn principal(name: &[u8]) -> Vec<u8> {
    fields(&[(0, &number(1)), (1, &der(0x30, &[&der(0x1B, &[name])]))])
}

fn encrypted(usage: i32, plain: &[u8]) -> Vec<u8> {
    let (library, mut key) = (Library::for_tickets().unwrap(), KEY);
    // A confounder and a checksum are added.
    let mut cipher = vec![0; plain.len() + 28];
    // SAFETY: zero is a value of both structures; they point to buffers of the sizes that they
    // name.
    let code = unsafe {
        let (mut block, mut out): (sys::krb5_keyblock, sys::krb5_enc_data) = std::mem::zeroed();
        (block.enctype, block.length, block.contents) = (AES256.into(), 32, key.as_mut_ptr());
        out.ciphertext = data(&cipher);
        out.ciphertext.data = cipher.as_mut_ptr().cast();
        sys::krb5_c_encrypt(
            library.context,
            &raw const block,
            usage,
            ptr::null(),
            &data(plain),
            &raw mut out,
        )
    };
    library.check(code).unwrap();
    fields(&[(0, &number(AES256)), (2, &der(4, &[&cipher]))])
}

/// The first token of GSSAPI, with this element in the ticket and that in the authenticator.
fn token(in_ticket: &[u8], in_authenticator: &[u8]) -> Vec<u8> {
    let now = std::process::Command::new("date")
        .args(["-u", "+%Y%m%d%H%M%SZ"])
        .output();
    let (now, end) = (
        der(0x18, &[now.unwrap().stdout.trim_ascii()]),
        der(0x18, &[b"20371231000000Z"]),
    );
    let (realm, user, flags) = (der(0x1B, &[b"R"]), principal(b"ann"), der(3, &[&[0; 5]]));
    let part = fields(&[
        (0, &flags),
        (1, &typed(AES256, &KEY)),
        (2, &realm),
        (3, &user),
        (4, &typed(1, b"")),
        (5, &now),
        (7, &end),
        (10, &der(0x30, &[in_ticket])),
    ]);
    let part = encrypted(2, &der(0x63, &[&part]));
    let ticket = fields(&[
        (0, &number(5)),
        (1, &realm),
        (2, &principal(b"s")),
        (3, &part),
    ]);
    let authenticator = fields(&[
        (0, &number(5)),
        (1, &realm),
        (2, &user),
        (4, &number(0)),
        (5, &now),
        (8, &der(0x30, &[in_authenticator])),
    ]);
    let request = fields(&[
        (0, &number(5)),
        (1, &number(14)),
        (2, &flags),
        (3, &der(0x61, &[&ticket])),
        (4, &encrypted(11, &der(0x62, &[&authenticator]))),
    ]);
    let mechanism = der(6, &[&[0x2A, 0x86, 0x48, 0x86, 0xF7, 0x12, 1, 2, 2]]);
    der(0x60, &[&mechanism, &[1, 0], &der(0x6E, &[&request])])
}

#[test]
fn unknown_authorization_data_are_refused_unless_they_are_if_relevant() {
    // The entry of s@R: name type, time, version 1, and the key.
    let entry = [
        b"\0\x01\0\x01R\0\x01s\0\0\0\x01\0\0\0\0\x01\0\x12\0\x20",
        &KEY[..],
    ]
    .concat();
    let keytab = [
        &[5, 2, 0, 0, 0, u8::try_from(entry.len()).unwrap()],
        &entry[..],
    ]
    .concat();
    let file = crate::MemoryFile::new(&keytab).unwrap();
    let credential = crate::gss::Credential::of_keytab(&file.path(), false).unwrap();
    let accept = |ticket: &[u8], authenticator: &[u8]| {
        let accepted = Context::default().accept(&credential, &token(ticket, authenticator));
        accepted.map(drop).map_err(|error| error.to_string())
    };
    let unknown = typed(77, b"only on Mondays");
    let wrapped = typed(1, &der(0x30, &[&unknown]));
    assert_eq!(accept(&wrapped, &wrapped), Ok(()));
    for refused in [accept(&unknown, &wrapped), accept(&wrapped, &unknown)] {
        assert!(refused.unwrap_err().ends_with("unknown type 77"));
    }
}
