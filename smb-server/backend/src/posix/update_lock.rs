//! What keeps changes apart that read, change and write one file: in this process a mutex, between
//! nodes a lock of the file system.
//!
//! What is locked is a byte of a file of the server's own, in the share's root, which stands for
//! the file that changes. The users' files are never locked: programs that lock those (`lockf`,
//! `flock`) may keep the lock for days. A file system without locks between its mounts keeps
//! changes of one node apart only. All nodes lock bytes of that one file, so it must never be
//! replaced.

use std::os::fd::{AsFd, OwnedFd};
use std::sync::Arc;
use std::time::{Duration, Instant};

use nix::fcntl::{FcntlArg, fcntl};
use nix::libc;
use parking_lot::{Mutex, MutexGuard};
use rustix::fs::{self, FlockOperation};
use rustix::io::Errno;

use super::node::Node;
use super::node_file::open_own;
use crate::Result;
use crate::key::fnv1a;

const LOCK_FILE: &str = ".holdfast-volume.lock";
/// The byte that is locked to find out whether a file system has such locks: the last but one that
/// a lock can name.
const TRIED_BYTE: i64 = i64::MAX - 1;
/// How many files of one process can be changed at once.
const STRIPES: usize = 64;
/// Longest wait for another change of the same file. It takes as long as the file system takes to
/// write: what takes longer has stopped in the middle, and must not make this node's file system
/// look as if it hung.
const WAIT_MAX: Duration = Duration::from_secs(5);
/// First and longest pause between two looks at a lock that another node has.
const PAUSES: (Duration, Duration) = (Duration::from_micros(50), Duration::from_millis(10));

/// The mutexes of one share.
#[derive(Debug)]
pub(super) struct UpdateLocks {
    /// Each serialises the changes of the files that hash to it.
    stripes: [Mutex<()>; STRIPES],
    /// The lock file, where it is kept open. Threads share the descriptor and so its locks: the
    /// same byte is always locked under the same mutex.
    kept: Mutex<Option<Arc<OwnedFd>>>,
}

/// A file that no other process changes until this is dropped.
#[derive(Debug)]
pub(super) struct UpdateLock<'a> {
    /// The lock file and the byte that is locked.
    held: Option<(Arc<OwnedFd>, i64)>,
    _process: MutexGuard<'a, ()>,
}

impl Drop for UpdateLock<'_> {
    fn drop(&mut self) {
        // Closing the last descriptor unlocks, too. One that cannot unlock has lost its locks.
        if let Some((file, byte)) = &self.held
            && Arc::strong_count(file) > 1
        {
            let _ = set_lock(file, *byte, libc::F_UNLCK);
        }
    }
}

impl UpdateLocks {
    pub(super) fn new() -> Self {
        Self {
            stripes: std::array::from_fn(|_| Mutex::new(())),
            kept: Mutex::default(),
        }
    }

    /// Keeps the lock file open from now on. To open it for writing would wait for a dead machine
    /// that had it open; to lock a byte does not.
    pub(super) fn keep_open(&self, root: &OwnedFd) {
        *self.kept.lock() = open_own(root, LOCK_FILE).ok().map(Arc::new);
    }

    /// Locks a byte through the descriptor that is kept, if there is one and it still works.
    fn lock_kept(&self, byte: i64, until: Instant) -> Result<Option<Arc<OwnedFd>>, Errno> {
        let Some(file) = self.kept.lock().clone() else {
            return Ok(None);
        };
        match lock(&file, byte, until) {
            Ok(true) => Ok(Some(file)),
            Err(Errno::AGAIN) => Err(Errno::AGAIN),
            Ok(false) | Err(_) => {
                *self.kept.lock() = None;
                Ok(None)
            }
        }
    }

    /// Waits until no other thread or node changes the file. Never take two. `root`: of the share.
    ///
    /// # Errors
    /// Another one does so for longer than [`WAIT_MAX`].
    pub(super) fn hold(&self, root: &OwnedFd, node: &Node) -> Result<UpdateLock<'_>> {
        let until = Instant::now() + WAIT_MAX;
        let hash = fnv1a(node.statx()?.stx_ino.to_le_bytes());
        let stripe = usize::try_from((hash >> 2) % STRIPES as u64).expect("less than STRIPES");
        let process = self.stripes[stripe]
            .try_lock_until(until)
            .ok_or_else(|| node.error("lock", Errno::AGAIN))?;
        let byte = i64::try_from(hash >> 2).expect("62 bits");
        let failed = |errno| node.error("lock", errno);
        if let Some(file) = self.lock_kept(byte, until).map_err(failed)? {
            return Ok(UpdateLock {
                held: Some((file, byte)),
                _process: process,
            });
        }
        let file = match open_own(root, LOCK_FILE) {
            Ok(file) => lock(&file, byte, until).map_err(failed)?.then_some(file),
            // Without the file this node's own changes are still kept apart.
            Err(
                Errno::ROFS
                | Errno::ACCESS
                | Errno::PERM
                | Errno::NOSPC
                | Errno::DQUOT
                | Errno::NOSYS
                | Errno::OPNOTSUPP,
            ) => None,
            Err(errno) => return Err(node.error("open the lock file", errno)),
        };
        Ok(UpdateLock {
            held: file.map(|file| (Arc::new(file), byte)),
            _process: process,
        })
    }
}

/// Locks a byte; false where the file system just has no such locks.
fn lock(file: &OwnedFd, byte: i64, until: Instant) -> Result<bool, Errno> {
    let (mut pause, longest) = PAUSES;
    loop {
        match try_lock(file, byte) {
            Ok(()) => return Ok(true),
            Err(Errno::AGAIN | Errno::ACCESS) if Instant::now() < until => {
                std::thread::sleep(pause);
                pause = (2 * pause).min(longest);
            }
            Err(Errno::AGAIN | Errno::ACCESS) => return Err(Errno::AGAIN),
            Err(Errno::NOSYS | Errno::OPNOTSUPP | Errno::NOLCK | Errno::INVAL | Errno::BADF) => {
                return Ok(false);
            }
            Err(errno) => return Err(errno),
        }
    }
}

/// Takes the lock of a file that was made for this, if it is free and the file system knows such
/// locks.
pub(super) fn can_lock_byte(file: &OwnedFd) -> bool {
    try_lock(file, TRIED_BYTE).is_ok()
}

/// Tells whether a directory can be locked.
pub(super) fn can_lock_whole(directory: &OwnedFd) -> bool {
    fs::flock(directory, FlockOperation::NonBlockingLockExclusive).is_ok()
}

fn try_lock(file: &OwnedFd, byte: i64) -> Result<(), Errno> {
    set_lock(file, byte, libc::F_WRLCK)
}

fn set_lock(file: &OwnedFd, byte: i64, how: i32) -> Result<(), Errno> {
    let kind = |kind: i32| i16::try_from(kind).expect("a small number");
    let lock = libc::flock {
        l_type: kind(how),
        l_whence: kind(libc::SEEK_SET),
        l_start: byte,
        l_len: 1,
        l_pid: 0,
    };
    loop {
        match fcntl(file.as_fd(), FcntlArg::F_OFD_SETLK(&lock))
            .map_err(|errno| Errno::from_raw_os_error(errno as i32))
        {
            Err(Errno::INTR) => {}
            done => return done.map(drop),
        }
    }
}
