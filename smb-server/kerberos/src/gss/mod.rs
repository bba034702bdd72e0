//! The few calls of GSSAPI that SMB and DCE/RPC need, made safe: what the library gives is owned
//! here and given back. Documented in RFC 2743, RFC 4121 and MIT's `gssapi_ext.h` and
//! `gssapi_krb5.h`.
#![allow(unsafe_code, reason = "GSSAPI is a C library")]

mod context;

use std::ffi::CString;
use std::ptr;

use libgssapi_sys as sys;

pub use context::{Context, Leg, Mechanism};

/// GSS_C_NT_HOSTBASED_SERVICE.
const HOST_SERVICE_OID: &[u8] = &[0x2A, 0x86, 0x48, 0x86, 0xF7, 0x12, 0x01, 0x02, 0x01, 0x04];

/// What the library says went wrong, in its own words.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{call}: {text}")]
pub struct GssError {
    call: &'static str,
    text: String,
}

impl GssError {
    pub(crate) fn of_file(error: &std::io::Error) -> Self {
        Self {
            call: "memfd_create",
            text: error.to_string(),
        }
    }
}

fn check(call: &'static str, major: sys::OM_uint32, minor: sys::OM_uint32) -> Result<(), GssError> {
    // The two upper bytes are errors, the lower ones say more of a success.
    if major >> 16 == 0 {
        return Ok(());
    }
    let code_of_call = status_text(major, sys::GSS_C_GSS_CODE);
    let code_of_mechanism = if minor == 0 {
        String::new()
    } else {
        status_text(minor, sys::GSS_C_MECH_CODE)
    };
    let text = [code_of_call, code_of_mechanism]
        .into_iter()
        .filter(|text| !text.is_empty())
        .collect::<Vec<_>>()
        .join(": ");
    Err(GssError { call, text })
}

fn status_text(status: sys::OM_uint32, kind: u32) -> String {
    let mut texts = Vec::new();
    let mut more = 0;
    loop {
        let mut minor = 0;
        let mut buffer = Output::empty();
        let kind = std::ffi::c_int::try_from(kind).expect("1 or 2");
        // SAFETY: every pointer is to a value of this frame; no mechanism is named; `buffer` is
        // released by its drop.
        let major = unsafe {
            sys::gss_display_status(
                &raw mut minor,
                status,
                kind,
                ptr::null_mut(),
                &raw mut more,
                &raw mut buffer.0,
            )
        };
        if major >> 16 != 0 {
            break;
        }
        texts.push(String::from_utf8_lossy(buffer.bytes()).into_owned());
        if more == 0 {
            break;
        }
    }
    texts.join(", ")
}

/// A buffer that the library has filled.
struct Output(sys::gss_buffer_desc);

impl Output {
    const fn empty() -> Self {
        Self(sys::gss_buffer_desc {
            length: 0,
            value: ptr::null_mut(),
        })
    }

    fn bytes(&self) -> &[u8] {
        if self.0.value.is_null() {
            return &[];
        }
        // SAFETY: the library says that so many bytes are there, and they stay until the drop.
        unsafe { std::slice::from_raw_parts(self.0.value.cast::<u8>(), self.0.length) }
    }
}

impl Drop for Output {
    fn drop(&mut self) {
        let mut minor = 0;
        // SAFETY: filled by the library or empty, and released once.
        unsafe { sys::gss_release_buffer(&raw mut minor, &raw mut self.0) };
    }
}

/// A buffer that the library reads.
fn input(bytes: &[u8]) -> sys::gss_buffer_desc {
    sys::gss_buffer_desc {
        length: bytes.len(),
        value: bytes.as_ptr().cast_mut().cast(),
    }
}

fn oid(bytes: &'static [u8]) -> sys::gss_OID_desc {
    let length = sys::OM_uint32::try_from(bytes.len()).expect("a few bytes");
    sys::gss_OID_desc {
        length,
        elements: bytes.as_ptr().cast_mut().cast(),
    }
}

/// A name of the library.
pub struct Name(sys::gss_name_t);

// SAFETY: a name is not changed once it is made.
unsafe impl Send for Name {}

impl Name {
    /// The service of a host, `service@host`.
    pub fn of_service(service: &str) -> Result<Self, GssError> {
        let mut minor = 0;
        let mut name = ptr::null_mut();
        let mut text = input(service.as_bytes());
        let mut kind = oid(HOST_SERVICE_OID);
        // SAFETY: every pointer is to a value of this frame or static; the library copies what it
        // keeps.
        let major = unsafe {
            sys::gss_import_name(&raw mut minor, &raw mut text, &raw mut kind, &raw mut name)
        };
        check("gss_import_name", major, minor)?;
        Ok(Self(name))
    }

    /// What the ticket says of this name under `attribute`; None when it says nothing, or the
    /// library finds it unsigned. The library's word is no proof of a signature.
    ///
    /// # Errors
    /// The library cannot tell.
    fn attribute(&self, attribute: &str) -> Result<Option<Vec<u8>>, GssError> {
        let mut minor = 0;
        let (mut is_signed, mut is_complete, mut more) = (0, 0, -1);
        let mut asked = input(attribute.as_bytes());
        let (mut value, mut shown) = (Output::empty(), Output::empty());
        // SAFETY: the name lives; every pointer is to a value of this frame; both buffers are
        // released by their drop.
        let major = unsafe {
            sys::gss_get_name_attribute(
                &raw mut minor,
                self.0,
                &raw mut asked,
                &raw mut is_signed,
                &raw mut is_complete,
                &raw mut value.0,
                &raw mut shown.0,
                &raw mut more,
            )
        };
        if major == sys::_GSS_S_UNAVAILABLE {
            return Ok(None);
        }
        check("gss_get_name_attribute", major, minor)?;
        Ok((is_signed != 0).then(|| value.bytes().to_vec()))
    }

    /// As people write it.
    ///
    /// # Errors
    /// The library cannot tell.
    pub fn text(&self) -> Result<String, GssError> {
        let mut minor = 0;
        let mut text = Output::empty();
        // SAFETY: the name lives; `text` is released by its drop; the kind of the name is not
        // wanted.
        let major = unsafe {
            sys::gss_display_name(&raw mut minor, self.0, &raw mut text.0, ptr::null_mut())
        };
        check("gss_display_name", major, minor)?;
        Ok(String::from_utf8_lossy(text.bytes()).into_owned())
    }
}

impl Drop for Name {
    fn drop(&mut self) {
        let mut minor = 0;
        // SAFETY: made by the library and released once.
        unsafe { sys::gss_release_name(&raw mut minor, &raw mut self.0) };
    }
}

/// Keys of a service or tickets of a user, and the name of their keytab or cache.
pub struct Credential(sys::gss_cred_id_t, String);

// SAFETY: the library guards its credentials by locks of its own (MIT krb5 since 1.10).
unsafe impl Send for Credential {}
// SAFETY: as above.
unsafe impl Sync for Credential {}

impl Credential {
    /// The keys of a keytab, to accept with. Without `replays`, tokens that come again are not
    /// looked for: for protocols that ask the client to prove the session key.
    ///
    /// # Errors
    /// There is no such file, or no key in it.
    pub fn of_keytab(path: &str, replays: bool) -> Result<Self, GssError> {
        let file = format!("FILE:{path}");
        let all = [("keytab", file.as_str()), ("rcache", "none:")];
        Self::from(&all[..if replays { 1 } else { 2 }], sys::GSS_C_ACCEPT)
    }

    /// The tickets of a cache, to log on with.
    ///
    /// # Errors
    /// There is no such cache, or no ticket in it.
    pub fn of_cache(path: &str) -> Result<Self, GssError> {
        Self::from(&[("ccache", &format!("FILE:{path}"))], sys::GSS_C_INITIATE)
    }

    fn from(from: &[(&str, &str)], usage: u32) -> Result<Self, GssError> {
        let no_nul = |text: &str| {
            CString::new(text).map_err(|_| GssError {
                call: "gss_acquire_cred_from",
                text: "NUL in a path".into(),
            })
        };
        let texts = from
            .iter()
            .map(|(key, value)| Ok((no_nul(key)?, no_nul(value)?)))
            .collect::<Result<Vec<_>, _>>()?;
        let mut elements: Vec<_> = texts
            .iter()
            .map(|(key, value)| sys::gss_key_value_element_desc {
                key: key.as_ptr(),
                value: value.as_ptr(),
            })
            .collect();
        let store = sys::gss_key_value_set_desc {
            count: sys::OM_uint32::try_from(elements.len()).expect("two at most"),
            elements: elements.as_mut_ptr(),
        };
        let mut minor = 0;
        let mut credential = ptr::null_mut();
        let usage = std::ffi::c_int::try_from(usage).expect("1 or 2");
        // SAFETY: every pointer is to a value of this frame; neither a name nor mechanisms are
        // asked for or wanted back.
        let major = unsafe {
            sys::gss_acquire_cred_from(
                &raw mut minor,
                ptr::null_mut(),
                sys::_GSS_C_INDEFINITE,
                ptr::null_mut(),
                usage,
                &raw const store,
                &raw mut credential,
                ptr::null_mut(),
                ptr::null_mut(),
            )
        };
        check("gss_acquire_cred_from", major, minor)?;
        Ok(Self(credential, from[0].1.to_owned()))
    }
}

impl Drop for Credential {
    fn drop(&mut self) {
        let mut minor = 0;
        // SAFETY: made by the library and released once.
        unsafe { sys::gss_release_cred(&raw mut minor, &raw mut self.0) };
    }
}
