//! The client of libcephfs through which a `ceph-recovery` process asks the MDS. It mounts nothing.

#![allow(unsafe_code, reason = "calls the C interface of libcephfs")]

use std::{
    ffi::{CString, c_char, c_int, c_void},
    io, ptr,
    sync::atomic::{AtomicPtr, Ordering::Relaxed},
};

use libloading::Library;

use super::wire::Logon;
use crate::librados::{Cluster, Connect, Create, Free, ReadFile, SETTINGS, Set, checked, symbol};

// The types of cephfs/libcephfs.h.
type Shutdown = unsafe extern "C" fn(Cluster);
type MdsCommand = unsafe extern "C" fn(
    Cluster,
    *const c_char,
    *const *const c_char,
    usize,
    *const c_char,
    usize,
    *mut *mut c_char,
    *mut usize,
    *mut *mut c_char,
    *mut usize,
) -> c_int;

/// A configured `ceph_mount_info`.
struct Client {
    library: &'static Library,
    raw: AtomicPtr<c_void>,
}

impl Client {
    fn new(logon: &Logon, user: &str) -> io::Result<Self> {
        let user = CString::new(user)?;
        let conf = CString::new(logon.conf.as_os_str().as_encoded_bytes())?;
        let mut raw = ptr::null_mut();
        // SAFETY: the library is never unloaded, each symbol has the type of its declaration, the
        // strings outlive the calls, and `raw` is used only after it was created.
        unsafe {
            let library = Library::new("libcephfs.so.2").map_err(io::Error::other)?;
            let library = &*Box::leak(Box::new(library));
            checked(symbol::<Create>(library, c"ceph_create")?(
                &raw mut raw,
                user.as_ptr(),
            ))?;
            let client = Self {
                library,
                raw: raw.into(),
            };
            checked(symbol::<ReadFile>(library, c"ceph_conf_read_file")?(
                raw,
                conf.as_ptr(),
            ))?;
            let set: Set = symbol(library, c"ceph_conf_set")?;
            for (name, value) in SETTINGS {
                checked(set(raw, name.as_ptr(), value.as_ptr()))?;
            }
            Ok(client)
        }
    }

    fn raw(&self) -> Cluster {
        self.raw.load(Relaxed)
    }
}

impl Drop for Client {
    fn drop(&mut self) {
        // SAFETY: the symbol has this type, and the client is not used again.
        unsafe {
            if let Ok(shutdown) = symbol::<Shutdown>(self.library, c"ceph_shutdown") {
                shutdown(self.raw());
            }
        }
    }
}

/// A client of the metadata servers without a mount. It ends with the process.
pub(super) struct Mds {
    client: Client,
    command: MdsCommand,
    free: Free,
}

impl Mds {
    pub(super) fn connect(logon: &Logon) -> io::Result<Self> {
        let client = Client::new(logon, &logon.mds_user)?;
        // SAFETY: each symbol has the type of its declaration, and the client was created.
        unsafe {
            checked(symbol::<Connect>(client.library, c"ceph_init")?(
                client.raw(),
            ))?;
            Ok(Self {
                command: symbol(client.library, c"ceph_mds_command")?,
                free: symbol(client.library, c"ceph_buffer_free")?,
                client,
            })
        }
    }

    pub(super) fn run(&self, server: &CString, command: &str) -> io::Result<Vec<u8>> {
        let command = CString::new(command)?;
        let (mut output, mut status, mut bytes, mut status_bytes) =
            (ptr::null_mut(), ptr::null_mut(), 0, 0);
        // SAFETY: the client is initialised and has its own lock. Each buffer is null or has its
        // length, and is freed once, after its last use.
        unsafe {
            let code = (self.command)(
                self.client.raw(),
                server.as_ptr(),
                [command.as_ptr()].as_ptr(),
                1,
                c"".as_ptr(),
                0,
                &raw mut output,
                &raw mut bytes,
                &raw mut status,
                &raw mut status_bytes,
            );
            let answer = (!output.is_null())
                .then(|| std::slice::from_raw_parts(output.cast::<u8>(), bytes).to_vec());
            (self.free)(output);
            (self.free)(status);
            checked(code).map(|()| answer.unwrap_or_default())
        }
    }
}
