//! The kernel leases that this process holds (fcntl(2), F_SETLEASE).
//!
//! The kernel announces a break with a signal. Each descriptor directs it at one thread that blocks
//! it and reads it from a signalfd, so the process needs no handler and no call is interrupted.
#![allow(
    unsafe_code,
    reason = "neither rustix nor nix has F_SETLEASE, F_SETSIG or F_SETOWN_EX"
)]

use std::collections::BTreeMap;
use std::io::Read as _;
use std::os::fd::{AsRawFd, FromRawFd, OwnedFd, RawFd};
use std::sync::{Arc, OnceLock, mpsc};

use parking_lot::Mutex;

// <bits/fcntl-linux.h>; the crate libc lacks them for glibc.
const F_SETSIG: libc::c_int = 10;
const F_SETOWN_EX: libc::c_int = 15;
const F_OWNER_TID: libc::c_int = 0;
/// The size of `signalfd_siginfo`, and the places of `ssi_signo` and `ssi_fd` in it.
const INFO_BYTES: usize = 128;
const INFO_SIGNAL: usize = 0;
const INFO_FD: usize = 20;

/// The leases whose break is not reported yet. A descriptor is open for as long as it is in here.
static HELD: Mutex<BTreeMap<RawFd, Held>> = Mutex::new(BTreeMap::new());

struct Held {
    kind: libc::c_int,
    on_break: Box<dyn FnOnce() + Send>,
}

/// A kernel lease; dropping it lets waiting programs go on.
#[derive(Debug)]
pub struct KernelLease {
    fd: Arc<OwnedFd>,
    is_exclusive: bool,
}

impl KernelLease {
    /// Takes a write lease if `exclusive`, or else, for a read-only descriptor, a read lease.
    pub(super) fn take(
        fd: &Arc<OwnedFd>,
        exclusive: bool,
        on_break: Box<dyn FnOnce() + Send>,
    ) -> Option<Self> {
        static LISTENER: OnceLock<Option<libc::pid_t>> = OnceLock::new();
        let owner = [F_OWNER_TID, (*LISTENER.get_or_init(start_listener))?];
        let raw = fd.as_raw_fd();
        let mut held = HELD.lock();
        // SAFETY: the descriptor is open, and `owner` has the layout of `struct f_owner_ex`.
        let is_directed = unsafe { libc::fcntl(raw, F_SETOWN_EX, owner.as_ptr()) } == 0;
        if !is_directed || fcntl(raw, F_SETSIG, libc::SIGRTMIN()) != 0 {
            return None;
        }
        let mut kinds = [libc::F_WRLCK, libc::F_RDLCK]
            .into_iter()
            .skip(usize::from(!exclusive));
        let kind = kinds.find(|kind| fcntl(raw, libc::F_SETLEASE, *kind) == 0)?;
        held.insert(raw, Held { kind, on_break });
        Some(Self {
            fd: Arc::clone(fd),
            is_exclusive: kind == libc::F_WRLCK,
        })
    }

    /// Tells whether readers break it, too.
    #[must_use]
    pub const fn is_exclusive(&self) -> bool {
        self.is_exclusive
    }
}

impl Drop for KernelLease {
    fn drop(&mut self) {
        let raw = self.fd.as_raw_fd();
        let unreported = HELD.lock().remove(&raw);
        // It fails when the kernel has taken the lease after its timeout.
        fcntl(raw, libc::F_SETLEASE, libc::F_UNLCK);
        drop(unreported);
    }
}

fn fcntl(fd: RawFd, command: libc::c_int, argument: libc::c_int) -> libc::c_int {
    // SAFETY: all commands that are used with this take an integer.
    unsafe { libc::fcntl(fd, command, argument) }
}

/// Starts the thread that receives the signals; gives its id.
fn start_listener() -> Option<libc::pid_t> {
    let (ready, started) = mpsc::channel();
    let listen = move || {
        let Some(mut signals) = signals_of_this_thread() else {
            return;
        };
        _ = ready.send(rustix::thread::gettid().as_raw_nonzero().get());
        let mut info = [0; INFO_BYTES];
        while signals.read_exact(&mut info).is_ok() {
            let field = |at: usize| i32::from_ne_bytes([0, 1, 2, 3].map(|i| info[at + i]));
            // SIGIO means that the queue of real-time signals was full.
            report((field(INFO_SIGNAL) != libc::SIGIO).then(|| field(INFO_FD)));
        }
    };
    let thread = std::thread::Builder::new().name("kernel-leases".to_owned());
    thread.spawn(listen).ok()?;
    started.recv().ok()
}

fn signals_of_this_thread() -> Option<std::fs::File> {
    // SAFETY: the set is initialised by sigemptyset, and signalfd returns a new descriptor.
    unsafe {
        let mut set = std::mem::zeroed();
        libc::sigemptyset(&raw mut set);
        libc::sigaddset(&raw mut set, libc::SIGIO);
        libc::sigaddset(&raw mut set, libc::SIGRTMIN());
        libc::pthread_sigmask(libc::SIG_BLOCK, &raw const set, std::ptr::null_mut());
        let fd = libc::signalfd(-1, &raw const set, libc::SFD_CLOEXEC);
        (fd >= 0).then(|| std::fs::File::from_raw_fd(fd))
    }
}

/// Reports the break of one lease, or of all that are breaking.
fn report(only: Option<RawFd>) {
    let mut held = HELD.lock();
    let range = only.map_or(0..=RawFd::MAX, |fd| fd..=fd);
    let is_breaking = |fd: &RawFd, held: &mut Held| fcntl(*fd, libc::F_GETLEASE, 0) != held.kind;
    let breaking: Vec<(RawFd, Held)> = held.extract_if(range, is_breaking).collect();
    drop(held);
    for (_, lease) in breaking {
        (lease.on_break)();
    }
}
