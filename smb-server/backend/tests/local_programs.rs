//! Locks and leases that other programs of the machine have on the users' files.
#![allow(
    clippy::unwrap_used,
    unsafe_code,
    reason = "tests; no safe wrapper knows F_SETLEASE"
)]

use std::fs::File;
use std::os::fd::AsRawFd as _;

use nix::fcntl::{FcntlArg, fcntl};
use nix::libc;
use smb_backend::{
    Backend as _, FileKind, OpenHow, Opened, PosixBackend, RelPath, SetBasic, Stability, Want,
};
use smb_types::{CreateDisposition, FileAttributes};

/// Which signal tells of a break (fcntl.h of Linux).
const F_SETSIG: libc::c_int = 10;

/// `waits_for_program` sees the lease breaks of all tests on the file system.
static BREAKS: parking_lot::Mutex<()> = parking_lot::Mutex::new(());

fn p(path: &str) -> RelPath {
    RelPath::parse_smb(path).unwrap()
}

/// A share with the file `f` and the directory `d`.
fn share() -> (tempfile::TempDir, PosixBackend) {
    let dir = tempfile::tempdir().unwrap();
    let backend = PosixBackend::open_root(dir.path()).unwrap();
    for (name, kind) in [("f", FileKind::File), ("d", FileKind::Directory)] {
        backend.open(&p(name), &OpenHow::create_new(kind)).unwrap();
    }
    (dir, backend)
}

fn open(backend: &PosixBackend, name: &str, want: Want) -> Opened {
    backend.open(&p(name), &OpenHow::existing(want)).unwrap()
}

/// `lockf` locks all of a file, a cron job's `flock` a directory, both for as long as they run.
#[test]
fn whoever_locks_a_file_or_directory_is_in_nobodys_way() {
    let (dir, backend) = share();
    let file = File::options()
        .write(true)
        .open(dir.path().join("f"))
        .unwrap();
    let number = |kind| i16::try_from(kind).unwrap();
    let whole = libc::flock {
        l_type: number(libc::F_WRLCK),
        l_whence: number(libc::SEEK_SET),
        l_start: 0,
        l_len: 0,
        l_pid: 0,
    };
    fcntl(&file, FcntlArg::F_OFD_SETLK(&whole)).unwrap();
    file.lock().unwrap();
    let directory = File::open(dir.path().join("d")).unwrap();
    directory.lock().unwrap();
    let hidden = SetBasic {
        attributes: Some(FileAttributes::HIDDEN),
        ..SetBasic::default()
    };
    for name in ["f", "d"] {
        let opened = open(&backend, name, Want::PATH_ONLY).file;
        opened.set_basic(&hidden).unwrap();
        let now = opened.metadata().unwrap().attributes;
        assert!(now.contains(FileAttributes::HIDDEN), "{name}");
    }
    let writable = open(&backend, "f", Want::WRITE).file;
    writable.append(b"more", Stability::Cached).unwrap();
    let stream = OpenHow {
        disposition: CreateDisposition::OpenIf,
        ..OpenHow::existing(Want::READ_WRITE)
    };
    let stream = backend.open_stream(&p("f"), "s", &stream).unwrap().file;
    stream.append(b"more", Stability::Cached).unwrap();
}

/// The lease of a program that caches a file (fcntl(2)).
struct Lease(File);

impl Lease {
    fn take(file: File) -> Self {
        // The signal that tells of a break would end the process; this one does nothing.
        // SAFETY: the descriptor is open, and both commands take a number.
        let taken = unsafe {
            libc::fcntl(file.as_raw_fd(), F_SETSIG, libc::SIGURG)
                | libc::fcntl(file.as_raw_fd(), libc::F_SETLEASE, libc::F_WRLCK)
        };
        assert_eq!(taken, 0, "{}", std::io::Error::last_os_error());
        Self(file)
    }

    /// Waits until another program wants the file, and lets go.
    fn give_back(self) {
        // SAFETY: as above; F_GETLEASE takes nothing.
        while unsafe { libc::fcntl(self.0.as_raw_fd(), libc::F_GETLEASE) } == libc::F_WRLCK {
            std::thread::yield_now();
        }
    }
}

#[test]
fn a_file_that_a_local_program_caches_can_be_opened_when_it_lets_go() {
    let _alone = BREAKS.lock();
    let (dir, backend) = share();
    let lease = || Lease::take(File::open(dir.path().join("f")).unwrap());
    let held = lease();
    let refused = backend.open(&p("f"), &OpenHow::existing(Want::READ_WRITE));
    let error = refused.unwrap_err();
    assert!(error.is_in_use(), "{error}");
    let root = smb_backend::inspect_root(dir.path()).unwrap().root;
    assert!(smb_backend::waits_for_program(root));
    held.give_back();
    assert!(!smb_backend::waits_for_program(root));
    open(&backend, "f", Want::READ_WRITE);
    // Who opened it for its attributes only may still change its size.
    let path_only = open(&backend, "f", Want::PATH_ONLY).file;
    let held = lease();
    std::thread::scope(|scope| {
        scope.spawn(move || held.give_back());
        path_only.set_len(5).unwrap();
    });
    assert_eq!(path_only.metadata().unwrap().size, 5);
}

#[test]
fn an_append_does_not_break_the_lease_of_its_own_descriptor() {
    let _alone = BREAKS.lock();
    let (dir, backend) = share();
    let file = open(&backend, "f", Want::READ_WRITE).file;
    let lease = file.extras().unwrap().take_lease(true, Box::new(|| {}));
    assert!(lease.is_some());
    assert_eq!(file.append(b"one", Stability::Stable).unwrap(), 0);
    assert_eq!(file.append(b"two", Stability::Cached).unwrap(), 3);
    // A sync through another open does not wait for the lease to end.
    open(&backend, "f", Want::PATH_ONLY).file.flush().unwrap();
    drop(lease);
    assert_eq!(std::fs::read(dir.path().join("f")).unwrap(), b"onetwo");
}
