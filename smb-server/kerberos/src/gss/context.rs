//! A security context: one authentication, what is known of the peer then, and the protection that
//! it leads to.

use std::ffi::c_void;
use std::ptr;
use std::sync::OnceLock;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use libgssapi_sys as sys;

use super::{Credential, GssError, Name, Output, check, input, oid};
use crate::krb5::Pac;

const KERBEROS_OID: &[u8] = &[0x2A, 0x86, 0x48, 0x86, 0xF7, 0x12, 0x01, 0x02, 0x02];
const SPNEGO_OID: &[u8] = &[0x2B, 0x06, 0x01, 0x05, 0x05, 0x02];
/// GSS_C_INQ_SSPI_SESSION_KEY.
const SESSION_KEY_OID: &[u8] = &[
    0x2A, 0x86, 0x48, 0x86, 0xF7, 0x12, 0x01, 0x02, 0x02, 0x05, 0x05,
];
/// The attribute of a name that holds the PAC, as MIT's library calls it.
const WHOLE_PAC: &str = "urn:mspac:";
/// The version of [`LucidContext`].
const LUCID_VERSION: sys::OM_uint32 = 1;

/// The beginning of `gss_krb5_lucid_context_v1_t`.
#[repr(C)]
struct LucidContext {
    version: sys::OM_uint32,
    initiate: sys::OM_uint32,
    /// Seconds since 1970.
    endtime: sys::OM_uint32,
}

// `gssapi_krb5.h` is not among what `libgssapi-sys` declares.
unsafe extern "C" {
    fn gss_krb5_export_lucid_sec_context(
        minor: *mut sys::OM_uint32,
        context: *mut sys::gss_ctx_id_t,
        version: sys::OM_uint32,
        exported: *mut *mut c_void,
    ) -> sys::OM_uint32;
    fn gss_krb5_free_lucid_sec_context(
        minor: *mut sys::OM_uint32,
        exported: *mut c_void,
    ) -> sys::OM_uint32;
}

/// A mechanism, as it is asked for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Mechanism {
    /// Kerberos alone.
    Kerberos,
    /// SPNEGO, which takes Kerberos.
    Spnego,
}

/// One leg of an authentication.
pub enum Leg {
    /// The peer has to answer this token.
    Continue(Vec<u8>),
    /// Both know each other; a last token for the peer, if not empty.
    Done(Vec<u8>),
}

/// One authentication and the protection that it leads to.
pub struct Context(sys::gss_ctx_id_t, Option<Pac>);

// SAFETY: it is used by one thread at a time, and is bound to none.
unsafe impl Send for Context {}

impl Default for Context {
    /// An authentication that begins.
    fn default() -> Self {
        Self(ptr::null_mut(), None)
    }
}

/// Tells whether the library looks for SPNEGO's mechListMIC under the wrong tag, as MIT Kerberos 1.21
/// does. It would neither check a client's nor answer it, and such a client gives up. Distributions
/// add fixes without changing the version, so the library is asked.
fn expects_mic_under_tag_4(credential: &Credential) -> bool {
    static ANSWER: OnceLock<bool> = OnceLock::new();
    if let Some(answer) = ANSWER.get() {
        return *answer;
    }
    let offer = [
        &[0x60, 27, 6, 6],
        SPNEGO_OID,
        &[0xA0, 17, 0x30, 15, 0xA0, 13, 0x30, 11, 6, 9],
        KERBEROS_OID,
    ];
    // A correct library refuses this, as it finds neither a token nor a MIC.
    let only_tag_4 = [0xA1, 7, 0x30, 5, 0xA4, 3, 4, 1, 0];
    let mut context = Context::default();
    (context.accept_unchanged(credential, &offer.concat())).is_ok()
        && *ANSWER.get_or_init(|| context.accept_unchanged(credential, &only_tag_4).is_ok())
}

impl Context {
    /// Takes the client's token.
    pub fn accept(&mut self, credential: &Credential, token: &[u8]) -> Result<Leg, GssError> {
        let moved = smb_auth::spnego::token::with_mic_under_tag_4(token)
            .filter(|_| expects_mic_under_tag_4(credential));
        self.accept_unchanged(credential, moved.as_deref().unwrap_or(token))
    }

    fn accept_unchanged(&mut self, credential: &Credential, token: &[u8]) -> Result<Leg, GssError> {
        let mut minor = 0;
        let mut taken = input(token);
        let mut answer = Output::empty();
        // SAFETY: every pointer is to a value of this frame or to `self`; unwanted outputs are
        // null; `answer` is released by its drop.
        let major = unsafe {
            sys::gss_accept_sec_context(
                &raw mut minor,
                &raw mut self.0,
                credential.0,
                &raw mut taken,
                ptr::null_mut(),
                ptr::null_mut(),
                ptr::null_mut(),
                &raw mut answer.0,
                ptr::null_mut(),
                ptr::null_mut(),
                ptr::null_mut(),
            )
        };
        let leg = leg("gss_accept_sec_context", major, minor, &answer)?;
        if let Some(request) = smb_auth::spnego::authenticator::ap_req_of(token) {
            let checked = crate::krb5::check_authorization_data(&credential.1, &request);
            self.1 = checked.map_err(|error| GssError {
                call: "krb5_rd_req",
                text: error.to_string(),
            })?;
        }
        Ok(leg)
    }

    /// Takes the server's token, empty at first.
    pub fn initiate(
        &mut self,
        credential: &Credential,
        target: &Name,
        mechanism: Mechanism,
        token: &[u8],
    ) -> Result<Leg, GssError> {
        let flags = sys::GSS_C_MUTUAL_FLAG
            | sys::GSS_C_REPLAY_FLAG
            | sys::GSS_C_SEQUENCE_FLAG
            | sys::GSS_C_CONF_FLAG
            | sys::GSS_C_INTEG_FLAG
            | sys::GSS_C_DCE_STYLE;
        let mut wanted = oid(match mechanism {
            Mechanism::Kerberos => KERBEROS_OID,
            Mechanism::Spnego => SPNEGO_OID,
        });
        let mut minor = 0;
        let mut taken = input(token);
        let mut answer = Output::empty();
        // SAFETY: as in `accept`.
        let major = unsafe {
            sys::gss_init_sec_context(
                &raw mut minor,
                credential.0,
                &raw mut self.0,
                target.0,
                &raw mut wanted,
                flags,
                0,
                ptr::null_mut(),
                &raw mut taken,
                ptr::null_mut(),
                &raw mut answer.0,
                ptr::null_mut(),
                ptr::null_mut(),
            )
        };
        leg("gss_init_sec_context", major, minor, &answer)
    }

    /// The initiator's name, as `user@REALM`, with the ticket's attributes.
    ///
    /// # Errors
    /// The context is not established.
    pub fn initiator(&self) -> Result<Name, GssError> {
        let mut minor = 0;
        let mut name = ptr::null_mut();
        // SAFETY: the context is established (the library checks it); the name is released by
        // `Name`.
        let major = unsafe {
            sys::gss_inquire_context(
                &raw mut minor,
                self.0,
                &raw mut name,
                ptr::null_mut(),
                ptr::null_mut(),
                ptr::null_mut(),
                ptr::null_mut(),
                ptr::null_mut(),
                ptr::null_mut(),
            )
        };
        check("gss_inquire_context", major, minor)?;
        Ok(Name(name))
    }

    /// The PAC of the accepted ticket. None: it has no PAC that a key of the service has signed.
    ///
    /// # Errors
    /// The context is not established.
    pub(crate) fn pac(&self) -> Result<Option<&Pac>, GssError> {
        // The ticket was decrypted twice, and the library must have taken the same one.
        let accepted = self.initiator()?.attribute(WHOLE_PAC)?;
        Ok((self.1.as_ref()).filter(|pac| Some(pac.bytes()) == accepted.as_deref()))
    }

    /// The key that both ends know, for protocols that protect their messages themselves.
    ///
    /// # Errors
    /// The context is not established.
    pub fn session_key(&self) -> Result<Vec<u8>, GssError> {
        let mut minor = 0;
        let mut set: sys::gss_buffer_set_t = ptr::null_mut();
        let mut wanted = oid(SESSION_KEY_OID);
        // SAFETY: every pointer is to a value of this frame; the set is released below.
        let major = unsafe {
            sys::gss_inquire_sec_context_by_oid(
                &raw mut minor,
                self.0,
                &raw mut wanted,
                &raw mut set,
            )
        };
        check("gss_inquire_sec_context_by_oid", major, minor)?;
        let no_key = GssError {
            call: "gss_inquire_sec_context_by_oid",
            text: "no session key".into(),
        };
        // SAFETY: the library has filled the set, which lives until it is released; its first
        // buffer is the key (the second names the encryption).
        let key = unsafe {
            set.as_ref().filter(|set| set.count > 0).map(|set| {
                let first = &*set.elements;
                std::slice::from_raw_parts(first.value.cast::<u8>(), first.length).to_vec()
            })
        };
        // SAFETY: made by the library and released once.
        unsafe { sys::gss_release_buffer_set(&raw mut minor, &raw mut set) };
        key.filter(|key| !key.is_empty()).ok_or(no_key)
    }

    /// The ticket's expiry, without the allowance for clock skew. Consumes the context.
    ///
    /// # Errors
    /// The context is not established, or not by Kerberos.
    pub fn into_end(mut self) -> Result<SystemTime, GssError> {
        let mut minor = 0;
        let mut exported = ptr::null_mut();
        // SAFETY: every pointer is to a value of this frame or to `self`; the library takes the
        // context and leaves null, which the drop leaves alone.
        let major = unsafe {
            gss_krb5_export_lucid_sec_context(
                &raw mut minor,
                &raw mut self.0,
                LUCID_VERSION,
                &raw mut exported,
            )
        };
        check("gss_krb5_export_lucid_sec_context", major, minor)?;
        // SAFETY: it is a context of this version, whose beginning is declared above; released
        // once.
        let end = unsafe {
            let end = (*exported.cast::<LucidContext>()).endtime;
            gss_krb5_free_lucid_sec_context(&raw mut minor, exported);
            end
        };
        Ok(UNIX_EPOCH + Duration::from_secs(end.into()))
    }

    /// Signs.
    pub fn sign(&mut self, message: &[u8]) -> Result<Vec<u8>, GssError> {
        let mut minor = 0;
        let mut message = input(message);
        let mut token = Output::empty();
        // SAFETY: the message lives as long as this call; `token` is released by its drop.
        let major = unsafe {
            sys::gss_get_mic(
                &raw mut minor,
                self.0,
                0,
                &raw mut message,
                &raw mut token.0,
            )
        };
        check("gss_get_mic", major, minor)?;
        Ok(token.bytes().to_vec())
    }

    /// Checks what the peer has signed.
    pub fn verify(&mut self, message: &[u8], token: &[u8]) -> Result<(), GssError> {
        let mut minor = 0;
        let (mut message, mut token) = (input(message), input(token));
        // SAFETY: both live as long as this call.
        let major = unsafe {
            sys::gss_verify_mic(
                &raw mut minor,
                self.0,
                &raw mut message,
                &raw mut token,
                ptr::null_mut(),
            )
        };
        check("gss_verify_mic", major, minor)?;
        in_order("gss_verify_mic", major)
    }

    /// Encrypts `body` in place; the token covers all three parts.
    pub fn seal(
        &mut self,
        before: &[u8],
        body: &mut [u8],
        after: &[u8],
        token_bytes: usize,
    ) -> Result<Vec<u8>, GssError> {
        let mut token = vec![0; token_bytes];
        let mut parts = parts(&mut token, before, body, after);
        let mut minor = 0;
        let mut is_sealed = 0;
        let count = std::ffi::c_int::try_from(parts.len()).expect("four");
        // SAFETY: the parts lie in borrowed memory that outlives this call; those that are only
        // signed are not written.
        let major = unsafe {
            sys::gss_wrap_iov(
                &raw mut minor,
                self.0,
                1,
                0,
                &raw mut is_sealed,
                parts.as_mut_ptr(),
                count,
            )
        };
        check("gss_wrap_iov", major, minor)?;
        let length = parts[0].buffer.length;
        if is_sealed == 0 {
            return Err(GssError {
                call: "gss_wrap_iov",
                text: "the mechanism does not encrypt".into(),
            });
        }
        token.truncate(length);
        Ok(token)
    }

    /// Decrypts `body` in place and checks all three parts.
    pub fn unseal(
        &mut self,
        before: &[u8],
        body: &mut [u8],
        after: &[u8],
        token: &[u8],
    ) -> Result<(), GssError> {
        // It is decrypted in place, too.
        let mut token = token.to_vec();
        let mut parts = parts(&mut token, before, body, after);
        let mut minor = 0;
        let mut was_sealed = 0;
        let count = std::ffi::c_int::try_from(parts.len()).expect("four");
        // SAFETY: as in `seal`.
        let major = unsafe {
            sys::gss_unwrap_iov(
                &raw mut minor,
                self.0,
                &raw mut was_sealed,
                ptr::null_mut(),
                parts.as_mut_ptr(),
                count,
            )
        };
        check("gss_unwrap_iov", major, minor)?;
        if was_sealed == 0 {
            return Err(GssError {
                call: "gss_unwrap_iov",
                text: "it was not encrypted".into(),
            });
        }
        in_order("gss_unwrap_iov", major)
    }

    /// How long every signature is.
    pub fn sign_bytes(&self) -> Result<usize, GssError> {
        let mut message = [0; 16];
        let mut parts = [
            part(sys::GSS_IOV_BUFFER_TYPE_DATA, &mut message),
            part(sys::GSS_IOV_BUFFER_TYPE_MIC_TOKEN, &mut []),
        ];
        let mut minor = 0;
        // SAFETY: nothing is written but the lengths in `parts`.
        let major = unsafe {
            sys::gss_get_mic_iov_length(&raw mut minor, self.0, 0, parts.as_mut_ptr(), 2)
        };
        check("gss_get_mic_iov_length", major, minor)?;
        Ok(parts[1].buffer.length)
    }

    /// How long the token of every sealed message is, whose sealed part is a multiple of 16 bytes.
    pub fn seal_bytes(&self) -> Result<usize, GssError> {
        let mut body = [0; 16];
        let mut parts = parts(&mut [], &[], &mut body, &[]);
        let mut minor = 0;
        let mut is_sealed = 0;
        let count = std::ffi::c_int::try_from(parts.len()).expect("four");
        // SAFETY: nothing is written but the lengths in `parts`.
        let major = unsafe {
            sys::gss_wrap_iov_length(
                &raw mut minor,
                self.0,
                1,
                0,
                &raw mut is_sealed,
                parts.as_mut_ptr(),
                count,
            )
        };
        check("gss_wrap_iov_length", major, minor)?;
        Ok(parts[0].buffer.length)
    }
}

impl Drop for Context {
    fn drop(&mut self) {
        let mut minor = 0;
        // SAFETY: null, or made by the library; deleted once, and no token of its end is wanted.
        unsafe { sys::gss_delete_sec_context(&raw mut minor, &raw mut self.0, ptr::null_mut()) };
    }
}

fn leg(
    call: &'static str,
    major: sys::OM_uint32,
    minor: sys::OM_uint32,
    answer: &Output,
) -> Result<Leg, GssError> {
    check(call, major, minor)?;
    let token = answer.bytes().to_vec();
    Ok(if major & sys::_GSS_S_CONTINUE_NEEDED == 0 {
        Leg::Done(token)
    } else {
        Leg::Continue(token)
    })
}

/// A message that was sent before, or that is missing, is a success with a remark for the library.
fn in_order(call: &'static str, major: sys::OM_uint32) -> Result<(), GssError> {
    let out_of_order = sys::_GSS_S_DUPLICATE_TOKEN
        | sys::_GSS_S_OLD_TOKEN
        | sys::_GSS_S_UNSEQ_TOKEN
        | sys::_GSS_S_GAP_TOKEN;
    if major & out_of_order == 0 {
        Ok(())
    } else {
        Err(GssError {
            call,
            text: "a message was repeated, or one is missing".into(),
        })
    }
}

fn part(kind: u32, bytes: &mut [u8]) -> sys::gss_iov_buffer_desc {
    sys::gss_iov_buffer_desc {
        type_: kind,
        buffer: sys::gss_buffer_desc {
            length: bytes.len(),
            value: bytes.as_mut_ptr().cast(),
        },
    }
}

/// A message of DCE/RPC: its token first, then the PDU in its order (MS-RPCE 3.3.1.5.2.2).
fn parts(
    token: &mut [u8],
    before: &[u8],
    body: &mut [u8],
    after: &[u8],
) -> [sys::gss_iov_buffer_desc; 4] {
    let signed = |bytes: &[u8]| sys::gss_iov_buffer_desc {
        type_: sys::GSS_IOV_BUFFER_TYPE_SIGN_ONLY,
        buffer: input(bytes),
    };
    [
        part(sys::GSS_IOV_BUFFER_TYPE_HEADER, token),
        signed(before),
        part(sys::GSS_IOV_BUFFER_TYPE_DATA, body),
        signed(after),
    ]
}
