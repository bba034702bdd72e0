//! The PAC of a ticket, and its server signature (MS-PAC). Knows nothing of what its buffers mean.
//!
//! MIT Kerberos 1.21 to 1.22.2 can mark a PAC as authenticated although its signature is wrong
//! (CVE-2026-111423). So the signature is verified here, with the library's checksum functions.

use std::{collections::BTreeMap, ops::Range, ptr};

use super::{Handle, Krb5Error, Library, data, sys};

/// AD-WIN2K-PAC.
const AUTHORIZATION_TYPE: i32 = 128;
const SERVER_SIGNATURE: u32 = 6;
const KDC_SIGNATURE: u32 = 7;
/// KERB_NON_KERB_CKSUM_SALT.
const KEY_USAGE: i32 = 17;
/// A signature begins with its checksum type.
const TYPE_BYTES: usize = 4;

/// A PAC that a key of the service has signed for the client of its ticket.
#[derive(Debug)]
pub(crate) struct Pac {
    bytes: Vec<u8>,
    buffers: BTreeMap<u32, Range<usize>>,
}

impl Pac {
    /// The PAC of a ticket that this keytab has decrypted. None: it has no PAC, several, or one that
    /// is not signed for it.
    ///
    /// # Safety
    /// `krb5_rd_req` has filled the ticket.
    pub(super) unsafe fn of_ticket(
        keytab: &Handle<'_>,
        ticket: &sys::krb5_ticket,
    ) -> Result<Option<Self>, Krb5Error> {
        // SAFETY: the caller's promise.
        let (library, part) = (keytab.library, unsafe { &*ticket.enc_part2 });
        let Some(pac) = only_pac(library, part)?.and_then(Self::parse) else {
            return Ok(None);
        };
        let mut is_signed = false;
        keytab.each_key(|entry| {
            is_signed |= entry.key.enctype == ticket.enc_part.enctype
                && pac.is_signed_by(library, &entry.key) == Some(true);
            Ok(())
        })?;
        Ok((is_signed && pac.names_client(library, part)).then_some(pac))
    }

    pub(crate) fn bytes(&self) -> &[u8] {
        &self.bytes
    }

    /// The buffer of a type (MS-PAC 2.4).
    pub(crate) fn buffer(&self, kind: u32) -> Option<&[u8]> {
        self.bytes.get(self.buffers.get(&kind)?.clone())
    }

    // MS-PAC 2.3
    // MS-PAC 2.4
    fn parse(bytes: Vec<u8>) -> Option<Self> {
        let (count, rest) = bytes.split_first_chunk()?;
        let mut table = rest.strip_prefix(&[0; 4])?;
        let mut buffers = BTreeMap::new();
        for _ in 0..u32::from_le_bytes(*count) {
            let (kind, rest) = table.split_first_chunk()?;
            let (length, rest) = rest.split_first_chunk()?;
            let (start, rest) = rest.split_first_chunk()?;
            let start = usize::try_from(u64::from_le_bytes(*start)).ok()?;
            let end = start.checked_add(usize::try_from(u32::from_le_bytes(*length)).ok()?)?;
            bytes.get(start..end)?;
            // Further buffers of a type are ignored.
            buffers
                .entry(u32::from_le_bytes(*kind))
                .or_insert(start..end);
            table = rest;
        }
        Some(Self { bytes, buffers })
    }

    // MS-PAC 2.8.1
    // The server signature covers the whole PAC, with zeros for itself and for the KDC's signature.
    fn is_signed_by(&self, library: &Library, key: &sys::krb5_keyblock) -> Option<bool> {
        let mut signed = self.bytes.clone();
        for kind in [SERVER_SIGNATURE, KDC_SIGNATURE] {
            let buffer = signed.get_mut(self.buffers.get(&kind)?.clone())?;
            buffer.get_mut(TYPE_BYTES..)?.fill(0);
        }
        let (kind, signature) = self.buffer(SERVER_SIGNATURE)?.split_first_chunk()?;
        let (kind, mut length, mut is_valid) = (i32::from_le_bytes(*kind), 0, 0);
        // SAFETY: the context lives, and the pointer is to a value of this frame.
        let is_keyed = unsafe {
            sys::krb5_c_is_keyed_cksum(kind) != 0
                && sys::krb5_c_checksum_length(library.context, kind, &raw mut length) == 0
        };
        // Anyone can compute a checksum without a key. The number of a read-only domain controller
        // may follow the checksum.
        let signature = signature.get(..length).filter(|_| is_keyed)?;
        let checksum = sys::krb5_checksum {
            magic: 0,
            checksum_type: kind,
            length: u32::try_from(length).ok()?,
            contents: signature.as_ptr().cast_mut(),
        };
        // SAFETY: everything that is read lives, and only `is_valid` is written.
        let code = unsafe {
            sys::krb5_c_verify_checksum(
                library.context,
                key,
                KEY_USAGE,
                &data(&signed),
                &raw const checksum,
                &raw mut is_valid,
            )
        };
        Some(code == 0 && is_valid != 0)
    }

    // MS-PAC 2.7
    // The client's name and logon time tie a PAC to its ticket.
    fn names_client(&self, library: &Library, ticket: &sys::krb5_enc_tkt_part) -> bool {
        let (context, mut pac) = (library.context, ptr::null_mut());
        let (time, client) = (ticket.times.authtime, ticket.client);
        // SAFETY: everything that is read lives; the parsed copy is released once. Without keys, the
        // library compares only name and time.
        unsafe {
            let bytes = self.bytes.as_ptr().cast();
            if sys::krb5_pac_parse(context, bytes, self.bytes.len(), &raw mut pac) != 0 {
                return false;
            }
            let code = sys::krb5_pac_verify(context, pac, time, client, ptr::null(), ptr::null());
            sys::krb5_pac_free(context, pac);
            code == 0
        }
    }
}

/// The bytes of a ticket's PAC, if it has exactly one.
fn only_pac(
    library: &Library,
    ticket: &sys::krb5_enc_tkt_part,
) -> Result<Option<Vec<u8>>, Krb5Error> {
    let (context, all, mut found) = (library.context, ticket.authorization_data, ptr::null_mut());
    // SAFETY: the ticket's list lives. The result is null or ends with null; it is copied, then
    // released once.
    unsafe {
        let kind = AUTHORIZATION_TYPE;
        let code = sys::krb5_find_authdata(context, all, ptr::null(), kind, &raw mut found);
        library.check(code)?;
        let first = found.as_ref().and_then(|element| element.as_ref());
        let only = first.filter(|it| !it.contents.is_null() && (*found.add(1)).is_null());
        let bytes = only.map(|it| std::slice::from_raw_parts(it.contents, it.length as usize));
        let bytes = bytes.map(<[u8]>::to_vec);
        sys::krb5_free_authdata(context, found);
        Ok(bytes)
    }
}
