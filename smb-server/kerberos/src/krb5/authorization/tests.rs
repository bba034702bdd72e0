//! Logons that are encoded by hand after RFC 4120, for no KDC issues such tickets on request.

use smb_auth::kerberos::KerberosProvider as _;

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
    let sign: &[u8] = if number < 0x80 { &[] } else { &[0] };
    der(2, &[sign, &[number]])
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
        (5, &der(0x18, &[b"20200101000000Z"])),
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

fn keytab() -> Vec<u8> {
    // The entry of s@R: name type, time, version 1, and the key.
    let entry = [
        b"\0\x01\0\x01R\0\x01s\0\0\0\x01\0\0\0\0\x01\0\x12\0\x20",
        &KEY[..],
    ]
    .concat();
    [
        &[5, 2, 0, 0, 0, u8::try_from(entry.len()).unwrap()],
        &entry[..],
    ]
    .concat()
}

/// A checksum of a PAC (MS-PAC 2.8): 16 is that of AES-256, and 7 is MD5, which has no key.
fn checksum(kind: i32, mut key: [u8; 32], bytes: &[u8]) -> Vec<u8> {
    let library = Library::for_tickets().unwrap();
    // SAFETY: zero is a value of both structures; the checksum is copied, then released once.
    unsafe {
        let (mut block, mut out): (sys::krb5_keyblock, sys::krb5_checksum) = std::mem::zeroed();
        (block.enctype, block.length, block.contents) = (AES256.into(), 32, key.as_mut_ptr());
        let (context, bytes) = (library.context, data(bytes));
        let code = sys::krb5_c_make_checksum(context, kind, &block, 17, &bytes, &raw mut out);
        library.check(code).unwrap();
        let copy = std::slice::from_raw_parts(out.contents, out.length as usize).to_vec();
        sys::krb5_free_checksum_contents(context, &raw mut out);
        copy
    }
}

/// A PAC for the logon time of [`token`] (MS-PAC 2.3). Its logon information begins at byte 72.
fn pac(client: &str, kind: i32, key: [u8; 32]) -> Vec<u8> {
    let name: Vec<u8> = client.encode_utf16().flat_map(u16::to_le_bytes).collect();
    let time = (1_577_836_800_u64 + 11_644_473_600) * 10_000_000;
    let length = u16::try_from(name.len()).unwrap().to_le_bytes();
    let client = [&time.to_le_bytes()[..], &length, &name].concat();
    let empty = [
        kind.to_le_bytes().to_vec(),
        vec![0; checksum(kind, key, b"").len()],
    ]
    .concat();
    let buffers = [
        (1_u32, &b"who"[..]),
        (10, &client),
        (6, &empty),
        (7, &empty),
    ];
    let mut pac = 4_u64.to_le_bytes().to_vec();
    for (start, (kind, buffer)) in (72_u64..).step_by(32).zip(buffers) {
        pac.extend(kind.to_le_bytes());
        pac.extend(u32::try_from(buffer.len()).unwrap().to_le_bytes());
        pac.extend(start.to_le_bytes());
    }
    for (_, buffer) in buffers {
        pac.extend(buffer.iter().chain(&[0; 32]).take(32));
    }
    let signature = checksum(kind, key, &pac);
    pac[72 + 64 + 4..][..signature.len()].copy_from_slice(&signature);
    // The KDC's signature, which a service cannot verify.
    pac[72 + 96 + 4] = 1;
    pac
}

// MS-PAC 2.8.1
#[test]
fn only_a_pac_that_the_service_key_has_signed_for_this_ticket_counts() {
    let file = crate::MemoryFile::new(&keytab()).unwrap();
    let service = crate::Keytab::of_content(&keytab()).unwrap();
    let wrapped = |pac: &[u8]| typed(1, &der(0x30, &[&typed(128, pac)]));
    let counts = |in_ticket: &[u8], in_authenticator: &[u8]| {
        let token = token(in_ticket, in_authenticator);
        let request = smb_auth::spnego::authenticator::ap_req_of(&token).unwrap();
        // The library may refuse a malformed PAC with its ticket.
        let verified = check_authorization_data(&file.path(), &request).unwrap_or_default();
        // A logon gets as far as reading the account only with a signed PAC.
        let refusal = service.acceptor().unwrap().step(&token).err().unwrap().0;
        let is_read = refusal.starts_with("ann@R: ") && !refusal.contains("no signed PAC");
        assert_eq!(is_read, verified.is_some(), "{refusal}");
        verified.is_some_and(|pac| pac.buffer(1) == Some(b"who"))
    };
    let (good, other) = (
        pac("ann", 16, KEY),
        typed(1, &der(0x30, &[&typed(77, b"")])),
    );
    assert!(counts(&wrapped(&good), &other));
    let mut changed = good.clone();
    changed[75] ^= 1;
    let forged = [
        pac("ann", 16, [8; 32]),
        pac("ann", 7, KEY),
        pac("bob", 16, KEY),
        changed,
    ];
    for (number, forged) in forged.iter().enumerate() {
        assert!(!counts(&wrapped(forged), &other), "{number}");
    }
    assert!(!counts(&other, &wrapped(&good)));
    assert!(!counts(&wrapped(&good).repeat(2), &other));
    for length in (0..good.len()).step_by(13) {
        assert!(!counts(&wrapped(&good[..length]), &other), "{length}");
    }
}

#[test]
fn unknown_authorization_data_are_refused_unless_they_are_if_relevant() {
    let file = crate::MemoryFile::new(&keytab()).unwrap();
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
