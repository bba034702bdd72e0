//! What keeps changes apart that read, change and write one file: in this process a mutex, between
//! nodes a lock of the file system.
//!
//! What is locked is a byte of a file of the server's own, in the share's root, which stands for
//! the file that changes. The users' files are never locked: programs that lock those (`lockf`,
//! `flock`) may keep the lock for days. Only one node serves a file system without locks between its
//! mounts. All nodes lock bytes of that one file, so it must never be
//! replaced. A share inside other shares locks the same byte in their files too, from the inside
//! outwards.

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
use super::volumes;
use crate::Result;
use crate::key::fnv1a;
use crate::own_file::OwnFile;

const LOCK_FILE: &str = OwnFile::Lock.name();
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
    own: LockFile,
    /// The shares around this one, and the version of the list of shares at which they were found.
    outer: Mutex<Option<(u64, Arc<[OuterShare]>)>>,
}

/// The lock file of a share, where it is kept open. Threads share the descriptor and so its locks:
/// the same byte is always locked under the same mutex.
#[derive(Debug, Default)]
struct LockFile(Mutex<Option<Arc<OwnedFd>>>);

/// A share whose directory contains this share.
#[derive(Debug)]
pub(super) struct OuterShare {
    root: OwnedFd,
    file: LockFile,
}

/// A file that no other process changes until this is dropped.
#[derive(Debug)]
pub(super) struct UpdateLock<'a> {
    files: Vec<Arc<OwnedFd>>,
    byte: i64,
    _process: MutexGuard<'a, ()>,
}

impl Drop for UpdateLock<'_> {
    fn drop(&mut self) {
        // Closing the last descriptor unlocks, too. One that cannot unlock has lost its locks.
        for file in self.files.iter().filter(|it| Arc::strong_count(it) > 1) {
            let _ = set_lock(file, self.byte, libc::F_UNLCK);
        }
    }
}

impl UpdateLocks {
    pub(super) fn new() -> Self {
        Self {
            stripes: std::array::from_fn(|_| Mutex::new(())),
            own: LockFile::default(),
            outer: Mutex::default(),
        }
    }

    /// Keeps the lock files open from now on. To open one for writing would wait for a dead machine
    /// that had it open; to lock a byte does not.
    pub(super) fn keep_open(&self, root: &OwnedFd) {
        self.own.keep_open(root);
    }

    /// The shares around this one. `find` gives their roots, after each change of the shares.
    pub(super) fn outer_shares(&self, find: impl FnOnce() -> Vec<OwnedFd>) -> Arc<[OuterShare]> {
        let version = volumes::version_of_shares();
        if let Some((_, known)) = self.outer.lock().as_ref().filter(|it| it.0 == version) {
            return Arc::clone(known);
        }
        let keeps = self.own.0.lock().is_some();
        let share = |root| {
            let file = LockFile::default();
            if keeps {
                file.keep_open(&root);
            }
            OuterShare { root, file }
        };
        let found: Arc<[_]> = find().into_iter().map(share).collect();
        *self.outer.lock() = Some((version, Arc::clone(&found)));
        found
    }

    /// Waits until no other thread or node changes the file. Never take two. `root`: of the share.
    ///
    /// # Errors
    /// Another one does so for longer than [`WAIT_MAX`].
    pub(super) fn hold(
        &self,
        root: &OwnedFd,
        outer: &[OuterShare],
        node: &Node,
    ) -> Result<UpdateLock<'_>> {
        let until = Instant::now() + WAIT_MAX;
        let hash = fnv1a(node.statx()?.stx_ino.to_le_bytes());
        let stripe = usize::try_from((hash >> 2) % STRIPES as u64).expect("less than STRIPES");
        let process = self.stripes[stripe]
            .try_lock_until(until)
            .ok_or_else(|| node.error("lock", Errno::AGAIN))?;
        let mut held = UpdateLock {
            files: Vec::new(),
            byte: i64::try_from(hash >> 2).expect("62 bits"),
            _process: process,
        };
        let outer = outer.iter().map(|share| (&share.root, &share.file));
        for (root, file) in std::iter::once((root, &self.own)).chain(outer) {
            let locked = file.lock(root, held.byte, until);
            (held.files).extend(locked.map_err(|errno| node.error("lock", errno))?);
        }
        Ok(held)
    }
}

impl LockFile {
    fn keep_open(&self, root: &OwnedFd) {
        *self.0.lock() = open_own(root, LOCK_FILE).ok().map(Arc::new);
    }

    /// Locks a byte, through the descriptor that is kept if that still works.
    fn lock(
        &self,
        root: &OwnedFd,
        byte: i64,
        until: Instant,
    ) -> Result<Option<Arc<OwnedFd>>, Errno> {
        let kept = self.0.lock().clone();
        if let Some(file) = kept {
            match lock(&file, byte, until) {
                Ok(true) => return Ok(Some(file)),
                Err(Errno::AGAIN) => return Err(Errno::AGAIN),
                Ok(false) | Err(_) => *self.0.lock() = None,
            }
        }
        match open_own(root, LOCK_FILE) {
            Ok(file) => Ok(lock(&file, byte, until)?.then(|| Arc::new(file))),
            // Without the file this node's own changes are still kept apart.
            Err(
                Errno::ROFS
                | Errno::ACCESS
                | Errno::PERM
                | Errno::NOSPC
                | Errno::DQUOT
                | Errno::NOSYS
                | Errno::OPNOTSUPP,
            ) => Ok(None),
            Err(errno) => Err(errno),
        }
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

/// Takes the lock of a file that was made for this. Fails if the file system has no such locks.
pub(super) fn try_byte(file: &OwnedFd) -> Result<(), Errno> {
    try_lock(file, TRIED_BYTE)
}

/// Takes that lock through a descriptor that can only read.
pub(super) fn try_shared_byte(file: &OwnedFd) -> Result<(), Errno> {
    set_lock(file, TRIED_BYTE, libc::F_RDLCK)
}

/// Locks a directory that was made for this. Fails if the file system cannot.
pub(super) fn try_whole(directory: &OwnedFd) -> Result<(), Errno> {
    fs::flock(directory, FlockOperation::NonBlockingLockExclusive)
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

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{PosixBackend, RelPath};

    #[test]
    fn a_change_through_an_inner_share_excludes_changes_through_the_outer_share() {
        let dir = tempfile::tempdir().unwrap();
        std::fs::create_dir_all(dir.path().join("a/inner")).unwrap();
        std::fs::write(dir.path().join(crate::name::MARKER), "").unwrap();
        let inner = PosixBackend::open_root(&dir.path().join("a/inner")).unwrap();
        let outer = std::fs::File::open(dir.path()).unwrap().into();
        let file = open_own(&outer, LOCK_FILE).unwrap();
        let (node, _) = inner.node(&RelPath::root()).unwrap();
        let held = inner.shared.hold(&node).unwrap();
        let byte = held.byte;
        assert_eq!(try_lock(&file, byte), Err(Errno::AGAIN));
        drop(held);
        assert_eq!(lock(&file, byte, Instant::now() + WAIT_MAX), Ok(true));
    }
}
