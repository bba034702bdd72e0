//! The few calls of MIT's libkrb5 that concern the keys and the password of an account, made safe:
//! GSSAPI has none for them.
#![allow(unsafe_code, reason = "libkrb5 is a C library")]

mod authorization;
mod pac;

use std::ffi::{CStr, CString, c_char};
use std::fs::File;
use std::io::{Read as _, Seek as _, Write as _};
use std::os::fd::AsRawFd as _;
use std::ptr;

pub(crate) use authorization::check_authorization_data;
pub(crate) use pac::Pac;

#[allow(
    non_camel_case_types,
    non_upper_case_globals,
    non_snake_case,
    dead_code,
    unreachable_pub,
    missing_docs,
    clippy::all,
    clippy::pedantic,
    reason = "made from C headers"
)]
mod sys {
    include!(concat!(env!("OUT_DIR"), "/krb5.rs"));
}

/// The kinds of keys that an account of a domain has, strongest first.
const KINDS: [u32; 3] = [
    sys::ENCTYPE_AES256_CTS_HMAC_SHA1_96,
    sys::ENCTYPE_AES128_CTS_HMAC_SHA1_96,
    sys::ENCTYPE_ARCFOUR_HMAC,
];
/// A keytab without keys: its format, 5.2.
pub const EMPTY_KEYTAB: [u8; 2] = [5, 2];

/// What the library says went wrong, in its own words.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct Krb5Error(String);

/// A file without a name, for a library that reads and writes files only. It ends with this.
pub struct MemoryFile(File);

impl MemoryFile {
    /// Makes one.
    ///
    /// # Errors
    /// The machine has no memory or descriptors left.
    pub fn new(content: &[u8]) -> std::io::Result<Self> {
        let file = rustix::fs::memfd_create("krb5", rustix::fs::MemfdFlags::CLOEXEC)?;
        let mut file = File::from(file);
        file.write_all(content)?;
        Ok(Self(file))
    }

    /// Where this process finds it.
    pub(crate) fn path(&self) -> String {
        format!("/proc/self/fd/{}", self.0.as_raw_fd())
    }

    /// Where other processes of the same user find it.
    #[must_use]
    pub fn path_for_children(&self) -> String {
        format!("/proc/{}/fd/{}", std::process::id(), self.0.as_raw_fd())
    }

    /// The bytes written to it.
    ///
    /// # Errors
    /// It cannot be read.
    pub fn into_content(mut self) -> std::io::Result<Vec<u8>> {
        let mut content = Vec::new();
        self.0.rewind()?;
        self.0.read_to_end(&mut content)?;
        Ok(content)
    }
}

impl From<std::io::Error> for Krb5Error {
    fn from(error: std::io::Error) -> Self {
        Self(error.to_string())
    }
}

fn text(text: &str) -> Result<CString, Krb5Error> {
    CString::new(text).map_err(|_| Krb5Error("a name or password contains NUL".to_owned()))
}

/// Bytes that the library reads.
fn data(bytes: &[u8]) -> sys::krb5_data {
    sys::krb5_data {
        magic: 0,
        length: u32::try_from(bytes.len()).expect("far below 4 GiB"),
        data: bytes.as_ptr().cast_mut().cast(),
    }
}

const NO_DATA: sys::krb5_data = sys::krb5_data {
    magic: 0,
    length: 0,
    data: ptr::null_mut(),
};

/// The library, as it is set up for one realm. Its calls wait for the network.
pub(crate) struct Library {
    context: sys::krb5_context,
    /// The library looks at it again and again.
    _settings: Option<MemoryFile>,
}

/// A name of the library.
pub(crate) struct Principal<'a> {
    library: &'a Library,
    name: sys::krb5_principal,
}

impl Library {
    /// Sets the library up for a realm: with one controller, or with those that DNS names.
    pub(crate) fn new(realm: &str, controller: Option<&str>) -> Result<Self, Krb5Error> {
        let is_foreign = |c: char| !(c.is_ascii_alphanumeric() || ".-_:[]".contains(c));
        if [Some(realm), controller]
            .into_iter()
            .flatten()
            .any(|name| name.contains(is_foreign))
        {
            return Err(Krb5Error("a realm or controller is no DNS name".to_owned()));
        }
        let controllers = controller.map_or_else(String::new, |at| {
            format!("[realms]\n {realm} = {{\n  kdc = {at}\n  kpasswd_server = {at}\n }}\n")
        });
        let by_dns = controller.is_none();
        let settings = MemoryFile::new(
            format!(
                "[libdefaults]\n default_realm = {realm}\n dns_lookup_kdc = {by_dns}\n dns_lookup_realm = false\n rdns = false\n{controllers}"
            )
            .as_bytes(),
        )?;
        let path = text(&settings.path())?;
        let (mut profile, mut context) = (ptr::null_mut(), ptr::null_mut());
        // SAFETY: the path lives, and the file behind it; the context copies the profile, which is
        // released once.
        let code = unsafe {
            let code = sys::profile_init_path(path.as_ptr(), &raw mut profile);
            if code == 0 {
                let code = sys::krb5_init_context_profile(profile, 0, &raw mut context);
                sys::profile_release(profile);
                code
            } else {
                sys::krb5_error_code::try_from(code).unwrap_or(-1)
            }
        };
        if code == 0 {
            Ok(Self {
                context,
                _settings: Some(settings),
            })
        } else {
            Err(Krb5Error(format!(
                "the library does not start (error {code})"
            )))
        }
    }

    /// Sets the library up as GSSAPI does, with the machine's settings.
    fn for_tickets() -> Result<Self, Krb5Error> {
        let mut context = ptr::null_mut();
        // SAFETY: the pointer is to a value of this frame.
        match unsafe { sys::krb5_init_context(&raw mut context) } {
            0 => Ok(Self {
                context,
                _settings: None,
            }),
            code => Err(Krb5Error(format!(
                "the library does not start (error {code})"
            ))),
        }
    }

    fn check(&self, code: sys::krb5_error_code) -> Result<(), Krb5Error> {
        if code == 0 {
            return Ok(());
        }
        // SAFETY: the context lives; the text is copied, then released once.
        let words = unsafe {
            let words = sys::krb5_get_error_message(self.context, code);
            let copy = CStr::from_ptr(words).to_string_lossy().into_owned();
            sys::krb5_free_error_message(self.context, words);
            copy
        };
        Err(Krb5Error(words))
    }

    /// Reads a principal, `name@REALM`.
    pub(crate) fn principal(&self, name: &str) -> Result<Principal<'_>, Krb5Error> {
        let (spelled, mut name) = (text(name)?, ptr::null_mut());
        // SAFETY: the context and the text live.
        let code = unsafe { sys::krb5_parse_name(self.context, spelled.as_ptr(), &raw mut name) };
        self.check(code)?;
        Ok(Principal {
            library: self,
            name,
        })
    }

    /// Gives a keytab those of its keys that are among the newest `versions`.
    pub(crate) fn newest_keys(
        &self,
        keytab: &[u8],
        versions: u32,
    ) -> Result<(Vec<u8>, u32), Krb5Error> {
        let (keytab, mut newest) = (Keytab::new(self, keytab)?, 0);
        keytab.handle.each_key(|entry| {
            newest = newest.max(entry.vno);
            Ok(())
        })?;
        let kept = Keytab::new(self, &EMPTY_KEYTAB)?;
        keytab.handle.each_key(|entry| {
            if entry.vno.saturating_add(versions) > newest {
                kept.add(entry)?;
            }
            Ok(())
        })?;
        Ok((kept.into_content()?, newest))
    }
}

impl Drop for Library {
    fn drop(&mut self) {
        // SAFETY: made by the library and released once.
        unsafe { sys::krb5_free_context(self.context) };
    }
}

impl Principal<'_> {
    /// What the domain mixes with the account's passwords before it makes keys of them.
    pub(crate) fn salt(&self) -> Result<Vec<u8>, Krb5Error> {
        let (mut kind, mut salt, mut parameters) = (0, NO_DATA, NO_DATA);
        let context = self.library.context;
        // SAFETY: context and name live; what the library has filled is copied, then released once.
        unsafe {
            let code = sys::krb5_get_etype_info(
                context,
                self.name,
                ptr::null_mut(),
                &raw mut kind,
                &raw mut salt,
                &raw mut parameters,
            );
            self.library.check(code)?;
            let copy = if salt.data.is_null() {
                Vec::new()
            } else {
                std::slice::from_raw_parts(salt.data.cast::<u8>(), salt.length as usize).to_vec()
            };
            sys::krb5_free_data_contents(context, &raw mut salt);
            sys::krb5_free_data_contents(context, &raw mut parameters);
            if copy.is_empty() {
                return Err(Krb5Error(
                    "the domain does not report the salt for the account's keys".to_owned(),
                ));
            }
            Ok(copy)
        }
    }

    /// Adds the keys that a password gives to a keytab.
    pub(crate) fn add_keys(
        &self,
        keytab: &[u8],
        password: &str,
        salt: &[u8],
        version: u32,
    ) -> Result<Vec<u8>, Krb5Error> {
        let library = self.library;
        let keytab = Keytab::new(library, keytab)?;
        let (password, salt) = (data(password.as_bytes()), data(salt));
        for kind in KINDS {
            let kind = sys::krb5_enctype::try_from(kind).expect("a small number");
            // SAFETY: plain numbers and pointers, for which zero is a value.
            let mut entry: sys::krb5_keytab_entry = unsafe { std::mem::zeroed() };
            // SAFETY: everything that is read lives; the key is released once, below.
            let code = unsafe {
                sys::krb5_c_string_to_key(
                    library.context,
                    kind,
                    &raw const password,
                    &raw const salt,
                    &raw mut entry.key,
                )
            };
            library.check(code)?;
            (entry.principal, entry.vno) = (self.name, version);
            let added = keytab.add(&mut entry);
            // SAFETY: made above.
            unsafe { sys::krb5_free_keyblock_contents(library.context, &raw mut entry.key) };
            added?;
        }
        keytab.into_content()
    }

    /// Asks the domain for a ticket; tells whether this is the password.
    pub(crate) fn has_password(&self, password: &str) -> Result<bool, Krb5Error> {
        let wrong = [
            sys::KRB5KDC_ERR_PREAUTH_FAILED,
            sys::KRB5KRB_AP_ERR_BAD_INTEGRITY,
        ];
        match self.ticket(password, None)? {
            Ok(_) => Ok(true),
            Err(code)
                if wrong
                    .iter()
                    .any(|known| i64::from(*known) == i64::from(code)) =>
            {
                Ok(false)
            }
            Err(code) => self.library.check(code).map(|()| false),
        }
    }

    /// Has the domain take another password in place of the present one.
    pub(crate) fn change_password(&self, present: &str, next: &str) -> Result<(), Krb5Error> {
        let context = self.library.context;
        let mut ticket = match self.ticket(present, Some(c"kadmin/changepw"))? {
            Ok(ticket) => ticket,
            Err(code) => return self.library.check(code),
        };
        let next = text(next)?;
        let (mut answer, mut kind, mut words) = (0, NO_DATA, NO_DATA);
        // SAFETY: everything that is read lives; what the library has filled is copied, then
        // released once.
        unsafe {
            let code = sys::krb5_change_password(
                context,
                &raw mut ticket.creds,
                next.as_ptr(),
                &raw mut answer,
                &raw mut kind,
                &raw mut words,
            );
            let mut message: *mut c_char = ptr::null_mut();
            let because = if code == 0
                && answer != 0
                && sys::krb5_chpw_message(context, &raw const words, &raw mut message) == 0
            {
                let copy = CStr::from_ptr(message).to_string_lossy().into_owned();
                sys::krb5_free_string(context, message);
                copy
            } else {
                String::new()
            };
            sys::krb5_free_data_contents(context, &raw mut kind);
            sys::krb5_free_data_contents(context, &raw mut words);
            self.library.check(code)?;
            if answer != 0 {
                return Err(Krb5Error(format!(
                    "the domain refuses another password (answer {answer}): {because}"
                )));
            }
        }
        Ok(())
    }

    /// A first ticket for a service, or the library's error code.
    fn ticket(
        &self,
        password: &str,
        service: Option<&CStr>,
    ) -> Result<Result<Ticket<'_>, sys::krb5_error_code>, Krb5Error> {
        let password = text(password)?;
        let mut ticket = Ticket {
            library: self.library,
            // SAFETY: plain numbers and pointers, for which zero is a value.
            creds: unsafe { std::mem::zeroed() },
        };
        // SAFETY: everything that is read lives; without a prompter nothing is asked.
        let code = unsafe {
            sys::krb5_get_init_creds_password(
                self.library.context,
                &raw mut ticket.creds,
                self.name,
                password.as_ptr(),
                None,
                ptr::null_mut(),
                0,
                service.map_or(ptr::null(), CStr::as_ptr),
                ptr::null_mut(),
            )
        };
        Ok(if code == 0 { Ok(ticket) } else { Err(code) })
    }
}

impl Drop for Principal<'_> {
    fn drop(&mut self) {
        // SAFETY: made by the library and released once.
        unsafe { sys::krb5_free_principal(self.library.context, self.name) };
    }
}

struct Ticket<'a> {
    library: &'a Library,
    creds: sys::krb5_creds,
}

impl Drop for Ticket<'_> {
    fn drop(&mut self) {
        // SAFETY: zero, or filled by the library, and released once.
        unsafe { sys::krb5_free_cred_contents(self.library.context, &raw mut self.creds) };
    }
}

/// A keytab that the library has open.
struct Keytab<'a> {
    handle: Handle<'a>,
    file: MemoryFile,
}

struct Handle<'a> {
    library: &'a Library,
    keytab: sys::krb5_keytab,
}

impl<'a> Keytab<'a> {
    fn new(library: &'a Library, content: &[u8]) -> Result<Self, Krb5Error> {
        let file = MemoryFile::new(content)?;
        let (name, mut keytab) = (text(&format!("FILE:{}", file.path()))?, ptr::null_mut());
        // SAFETY: the context and the name live.
        let code = unsafe { sys::krb5_kt_resolve(library.context, name.as_ptr(), &raw mut keytab) };
        library.check(code)?;
        let handle = Handle { library, keytab };
        Ok(Self { handle, file })
    }

    fn add(&self, entry: &mut sys::krb5_keytab_entry) -> Result<(), Krb5Error> {
        let Handle { library, keytab } = &self.handle;
        // SAFETY: everything that is read lives; the library writes the key to the file.
        library.check(unsafe { sys::krb5_kt_add_entry(library.context, *keytab, &raw mut *entry) })
    }

    fn into_content(self) -> Result<Vec<u8>, Krb5Error> {
        drop(self.handle);
        Ok(self.file.into_content()?)
    }
}

impl Handle<'_> {
    fn each_key(
        &self,
        mut see: impl FnMut(&mut sys::krb5_keytab_entry) -> Result<(), Krb5Error>,
    ) -> Result<(), Krb5Error> {
        let library = self.library;
        let mut cursor = ptr::null_mut();
        // SAFETY: context and keytab live until the end of this function; the cursor is used
        // between its begin and its end only.
        library.check(unsafe {
            sys::krb5_kt_start_seq_get(library.context, self.keytab, &raw mut cursor)
        })?;
        let result = loop {
            // SAFETY: plain numbers and pointers, for which zero is a value.
            let mut entry: sys::krb5_keytab_entry = unsafe { std::mem::zeroed() };
            // SAFETY: as above; what the library has filled is released once.
            let code = unsafe {
                sys::krb5_kt_next_entry(
                    library.context,
                    self.keytab,
                    &raw mut entry,
                    &raw mut cursor,
                )
            };
            if i64::from(code) == i64::from(sys::KRB5_KT_END) {
                break Ok(());
            }
            if let Err(error) = library.check(code) {
                break Err(error);
            }
            let seen = see(&mut entry);
            // SAFETY: filled above.
            unsafe { sys::krb5_free_keytab_entry_contents(library.context, &raw mut entry) };
            if seen.is_err() {
                break seen;
            }
        };
        // SAFETY: begun above, and ended once.
        unsafe { sys::krb5_kt_end_seq_get(library.context, self.keytab, &raw mut cursor) };
        result
    }
}

impl Drop for Handle<'_> {
    fn drop(&mut self) {
        // SAFETY: opened by the library and closed once.
        unsafe { sys::krb5_kt_close(self.library.context, self.keytab) };
    }
}
