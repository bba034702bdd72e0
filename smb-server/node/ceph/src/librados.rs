//! `holdfast ceph-connection`: a child process of a node that keeps a connection to Ceph's monitors
//! open. librados is loaded at run time, and only here, so that it can neither crash nor hang a node.
//!
//! It prints one line when it has connected or failed to, and then answers each line of its input,
//! a monitor command, with one line. Each answer is a `Result` in JSON. It knows no command.
#![allow(unsafe_code, reason = "calls the C interface of librados")]

use std::{
    ffi::{CStr, CString, c_char, c_int, c_void},
    io::{self, Write as _},
    path::PathBuf,
    ptr,
};

use holdfast_base::{
    exit::{Failure, UNAVAILABLE},
    remote_error::RemoteError,
};
use libloading::Library;

use super::{access::Access, objects::CephObject};

/// The name of the hidden command.
pub(super) const COMMAND: &str = "ceph-connection";
pub(super) const PROBE_COMMAND: &str = "ceph-probe";
/// More than any MTU.
const PROBE_BYTES: usize = 32 << 10;
/// The timeouts end a process whose node has died while the monitors do not answer.
pub(super) const SETTINGS: [(&CStr, &CStr); 6] = [
    (c"rados_osd_op_timeout", c"0"),
    (c"admin_socket", c""),
    (c"log_file", c""),
    (c"log_to_stderr", c"false"),
    (c"client_mount_timeout", c"60"),
    (c"rados_mon_op_timeout", c"60"),
];

// The types of rados/librados.h.
pub(super) type Cluster = *mut c_void;
pub(super) type Create = unsafe extern "C" fn(*mut Cluster, *const c_char) -> c_int;
pub(super) type ReadFile = unsafe extern "C" fn(Cluster, *const c_char) -> c_int;
pub(super) type Set = unsafe extern "C" fn(Cluster, *const c_char, *const c_char) -> c_int;
pub(super) type Connect = unsafe extern "C" fn(Cluster) -> c_int;
pub(super) type Free = unsafe extern "C" fn(*mut c_char);
pub(super) type Context = *mut c_void;
type OpenPool = unsafe extern "C" fn(Cluster, *const c_char, *mut Context) -> c_int;
pub(super) type SetNamespace = unsafe extern "C" fn(Context, *const c_char);
/// `rados_read` and `rados_cmpext`.
pub(super) type Transfer =
    unsafe extern "C" fn(Context, *const c_char, *mut c_char, usize, u64) -> c_int;
type MonCommand = unsafe extern "C" fn(
    Cluster,
    *const *const c_char,
    usize,
    *const c_char,
    usize,
    *mut *mut c_char,
    *mut usize,
    *mut *mut c_char,
    *mut usize,
) -> c_int;

/// A connection. It ends with the process.
pub(super) struct Rados {
    pub(super) library: &'static Library,
    pub(super) cluster: Cluster,
    command: MonCommand,
    free: Free,
}

// SAFETY: librados lets several threads use one connected handle.
unsafe impl Sync for Rados {}
// SAFETY: the handle belongs to no thread.
unsafe impl Send for Rados {}

impl Rados {
    fn connect() -> io::Result<Self> {
        Self::connect_as(Access::of_parent())
    }

    pub(super) fn connect_as(Access { conf, key }: Access) -> io::Result<Self> {
        // SAFETY: the library's initializers have no preconditions. It is never unloaded.
        let library = unsafe { Library::new("librados.so.2") }.map_err(io::Error::other)?;
        let library: &Library = Box::leak(Box::new(library));

        let text = |path: PathBuf| CString::new(path.into_os_string().into_encoded_bytes());
        let (user, keyring) = key.unzip();
        let (user, keyring, conf) = (
            user.map(CString::new).transpose()?,
            keyring.map(text).transpose()?,
            conf.map(text).transpose()?,
        );
        let mut cluster = ptr::null_mut();
        // SAFETY: each symbol has the type of its declaration, every string ends with NUL and
        // outlives its call, and `cluster` is used only after `rados_create` has succeeded.
        unsafe {
            let create: Create = symbol(library, c"rados_create")?;
            let read_file: ReadFile = symbol(library, c"rados_conf_read_file")?;
            let set: Set = symbol(library, c"rados_conf_set")?;
            let connect: Connect = symbol(library, c"rados_connect")?;
            checked(create(
                &raw mut cluster,
                user.as_deref().map_or(ptr::null(), CStr::as_ptr),
            ))?;
            checked(read_file(
                cluster,
                conf.as_deref().map_or(ptr::null(), CStr::as_ptr),
            ))?;
            let key = keyring.as_deref().map(|keyring| (c"keyring", keyring));
            for (name, value) in SETTINGS.into_iter().chain(key) {
                checked(set(cluster, name.as_ptr(), value.as_ptr()))?;
            }
            checked(connect(cluster))?;
            Ok(Self {
                cluster,
                library,
                command: symbol(library, c"rados_mon_command")?,
                free: symbol(library, c"rados_buffer_free")?,
            })
        }
    }

    pub(super) fn run(&self, command: &str) -> io::Result<String> {
        let command = CString::new(command)?;
        let commands = [command.as_ptr()];
        let (mut output, mut output_bytes) = (ptr::null_mut(), 0);
        let (mut status, mut status_bytes) = (ptr::null_mut(), 0);
        // SAFETY: the cluster is connected, and librados sets each buffer together with its length.
        let (code, output, status) = unsafe {
            let code = (self.command)(
                self.cluster,
                commands.as_ptr(),
                commands.len(),
                c"".as_ptr(),
                0,
                &raw mut output,
                &raw mut output_bytes,
                &raw mut status,
                &raw mut status_bytes,
            );
            (
                code,
                self.take(output, output_bytes),
                self.take(status, status_bytes),
            )
        };
        match checked(code) {
            Ok(()) => Ok(output),
            Err(error) if status.is_empty() => Err(error),
            Err(error) => Err(io::Error::new(error.kind(), format!("{status}: {error}"))),
        }
    }

    /// Returns when the OSD of an object has answered a large request and a read, even with errors.
    /// Changes nothing.
    fn probe(&self, object: &CephObject) -> io::Result<()> {
        let [pool, namespace, name] =
            [&object.pool, &object.namespace, &object.name].map(|text| CString::new(&**text));
        let (pool, namespace, name) = (pool?, namespace?, name?);
        let (mut context, mut buffer) = (ptr::null_mut(), vec![0; PROBE_BYTES]);
        // SAFETY: each symbol has the type of its declaration, the strings and the buffer outlive
        // the calls, and `context` is used only after it was created. It ends with the process.
        unsafe {
            let open: OpenPool = symbol(self.library, c"rados_ioctx_create")?;
            let set_namespace: SetNamespace = symbol(self.library, c"rados_ioctx_set_namespace")?;
            checked(open(self.cluster, pool.as_ptr(), &raw mut context))?;
            set_namespace(context, namespace.as_ptr());
            for function in [c"rados_cmpext", c"rados_read"] {
                let transfer: Transfer = symbol(self.library, function)?;
                transfer(context, name.as_ptr(), buffer.as_mut_ptr(), buffer.len(), 0);
            }
        }
        Ok(())
    }

    /// Copies a buffer and frees it.
    ///
    /// # Safety
    /// It is null, or librados has returned it with this length.
    unsafe fn take(&self, buffer: *mut c_char, bytes: usize) -> String {
        if buffer.is_null() {
            return String::new();
        }
        // SAFETY: by the caller's promise; it is freed once, after its last use.
        unsafe {
            let text = std::slice::from_raw_parts(buffer.cast::<u8>(), bytes);
            let text = String::from_utf8_lossy(text).into_owned();
            (self.free)(buffer);
            text
        }
    }
}

/// # Safety
/// `T` is the type of that function.
pub(super) unsafe fn symbol<T: Copy>(library: &Library, name: &CStr) -> io::Result<T> {
    // SAFETY: by the caller's promise.
    let found = unsafe { library.get::<T>(name.to_bytes_with_nul()) };
    found.map(|function| *function).map_err(io::Error::other)
}

/// librados returns a negative errno.
pub(super) fn checked(code: c_int) -> io::Result<()> {
    if code < 0 {
        return Err(io::Error::from_raw_os_error(code.saturating_neg()));
    }
    Ok(())
}

/// Runs until its input ends.
///
/// # Errors
/// The node is gone.
pub fn run() -> Result<(), Failure> {
    let answer = |result: io::Result<String>| {
        let mut output = io::stdout().lock();
        serde_json::to_writer(&mut output, &result.map_err(RemoteError::of))?;
        writeln!(output)?;
        output.flush()
    };
    let serve = || {
        let rados = match Rados::connect() {
            Ok(rados) => rados,
            Err(error) => return answer(Err(error)),
        };
        answer(Ok(String::new()))?;
        let mut commands = io::stdin().lines();
        commands.try_for_each(|command| answer(rados.run(&command?)))
    };
    serve().map_err(|error| Failure::new(UNAVAILABLE, error.to_string()))
}

/// `holdfast ceph-probe`: reads a list of objects as a line of JSON, and prints the position of
/// each object when its OSD has answered.
///
/// # Errors
/// Ceph refuses the connection, or a pool does not exist.
pub fn probe() -> Result<(), Failure> {
    let probe_all = || -> io::Result<()> {
        let objects: Vec<CephObject> = serde_json::from_reader(io::stdin().lock())?;
        let rados = &Rados::connect()?;
        std::thread::scope(|scope| {
            for (position, object) in objects.iter().enumerate() {
                scope.spawn(move || match rados.probe(object) {
                    Ok(()) => writeln!(io::stdout(), "{position}"),
                    Err(error) => writeln!(io::stdout(), "{error}"),
                });
            }
        });
        Ok(())
    };
    probe_all().map_err(|error| Failure::new(UNAVAILABLE, error.to_string()))
}
