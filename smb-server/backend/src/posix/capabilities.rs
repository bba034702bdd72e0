//! What a file system can do, found out by trying it in a directory of its own below the share's
//! root.
//!
//! Every flag, attribute namespace and lock that one file system knows and another does not is
//! named here; the rest of this room asks here and has a safe way without it
//! (docs/design/files.md, Capabilities of file systems). Only a refusal shows that something is
//! missing: a probe that meets a full, read-only or failing file system is repeated later.

use std::{
    cell::Cell,
    os::fd::{AsFd, OwnedFd},
    sync::OnceLock,
    time::{Duration, Instant, SystemTime, UNIX_EPOCH},
};

use parking_lot::Mutex;
use rustix::{
    fs::{
        self, AtFlags, FallocateFlags, Mode, OFlags, RenameFlags, SeekFrom, Timespec, Timestamps,
        XattrFlags,
    },
    io::{self, Errno, ReadWriteFlags},
};

use super::{
    errno::error,
    mount_rules::{Reach, Rules},
    mounts, own,
    stat::{STATX, key_of},
    tree, update_lock,
};
use crate::{
    Capabilities,
    own_file::OwnFile,
    xname::{VALUE_BYTES_MAX, XATTR_NAME_BYTES_MAX},
};

/// Larger than any block.
const HOLE_BYTES: u64 = 16 << 20;
/// Probes that may run at once in one root, those of nodes that died in one included.
const PROBES_MAX: usize = 64;
/// A probe takes milliseconds: what is older is what a node that died has left.
const LEFT_AFTER: Duration = Duration::from_mins(10);
/// The largest attribute is found to within this many bytes.
const XATTR_STEP_BYTES: usize = 256;
/// Everything a probe makes in its directory.
const FILES: [&str; 4] = ["one", "two", "three", "four"];
const PROBE_XATTR: &str = "user.holdfast.probe";
/// First and longest pause before an incomplete probe is repeated.
const PAUSES: (Duration, Duration) = (Duration::from_secs(1), Duration::from_mins(1));

/// The capabilities of a file system, as far as they are known.
#[derive(Debug)]
pub(super) struct Probed {
    first: Capabilities,
    /// The first complete result, if the first probe was incomplete.
    later: OnceLock<Capabilities>,
    /// When to probe again, and the pause before that. None: the result is complete.
    next: Mutex<Option<(Instant, Duration)>>,
}

impl std::ops::Deref for Probed {
    type Target = Capabilities;

    fn deref(&self) -> &Capabilities {
        self.later.get().unwrap_or(&self.first)
    }
}

impl From<Capabilities> for Probed {
    fn from(first: Capabilities) -> Self {
        Self {
            first,
            later: OnceLock::new(),
            next: Mutex::new(None),
        }
    }
}

impl Probed {
    /// Probes a file system of this kind.
    pub(super) fn new(root: &OwnedFd, kind: &str) -> crate::Result<Self> {
        let status = fs::fstatfs(root).map_err(|errno| error("statfs", "", errno))?;
        let (first, failure) = probe(root, kind, mounts::is_shared(&status));
        if let Some(errno) = failure.filter(|errno| *errno != Errno::ROFS) {
            tracing::warn!(%errno, file_system = kind, "probing the capabilities of a file \
            system failed: some features are disabled until a later probe succeeds");
        }
        Ok(Self {
            next: Mutex::new(failure.map(|_| (Instant::now(), PAUSES.0))),
            ..first.into()
        })
    }

    /// Repeats an incomplete probe if that is due. Gives the complete result of such a probe.
    pub(super) fn complete(&self, root: &OwnedFd) -> Option<Capabilities> {
        if let Some(mut next) = self.next.try_lock()
            && let Some((_, pause)) = next.filter(|(due, _)| *due <= Instant::now())
        {
            let (found, failure) = probe(root, &self.first.kind, self.first.shared);
            *next = failure.map(|_| (Instant::now() + pause, (2 * pause).min(PAUSES.1)));
            if failure.is_none() {
                self.later.get_or_init(|| found);
            }
        }
        self.later.get().cloned()
    }
}

/// Tries everything. Also gives the first error that has left a capability unknown.
fn probe(root: &OwnedFd, kind: &str, shared: bool) -> (Capabilities, Option<Errno>) {
    let (rules, trial) = (Rules::of(kind), Trial::default());
    // Asked of the root, because a new directory would have to be written to disk.
    let flags = OFlags::RDONLY | OFlags::DIRECTORY | OFlags::CLOEXEC;
    let synced = fs::openat(root, ".", flags, Mode::empty()).and_then(fs::fsync);
    // While these are unknown they are used: their calls report a failure, or have a fallback.
    let mut found = Capabilities {
        kind: kind.to_owned(),
        shared,
        directory_sync: trial.shows(synced).unwrap_or(true) && rules.directory_sync,
        silent_close: rules.silent_close,
        holes: rules.reach == Reach::Local,
        reserves_space: rules.reach == Reach::Local,
        ..Capabilities::default()
    };
    let tried = Room::new(root).and_then(|room| room.try_all(&mut found, &trial));
    let failure = tried.err().or(trial.0.get());
    found.writable = tried.is_ok() && !matches!(failure, Some(Errno::NOSPC | Errno::DQUOT));
    (found, failure)
}

/// Judges the results of calls, and keeps the first error that shows nothing.
#[derive(Default)]
struct Trial(Cell<Option<Errno>>);

impl Trial {
    /// Whether the file system has the call. None: that is unknown.
    fn shows<T>(&self, result: Result<T, Errno>) -> Option<bool> {
        match result {
            Ok(_) => Some(true),
            Err(
                Errno::OPNOTSUPP
                | Errno::NOSYS
                | Errno::INVAL
                | Errno::NOTTY
                | Errno::XDEV
                | Errno::ISDIR
                | Errno::BADF
                | Errno::NOLCK
                | Errno::MLINK
                // In a directory of the process, these are the file system's own refusals.
                | Errno::PERM
                | Errno::ACCESS,
            ) => Some(false),
            Err(errno) => {
                self.0.set(self.0.get().or(Some(errno)));
                None
            }
        }
    }

    fn works<T>(&self, result: Result<T, Errno>) -> bool {
        self.shows(result) == Some(true)
    }

    /// Whether calls succeed and have the expected effect.
    fn holds(&self, result: Result<bool, Errno>) -> bool {
        self.works(result) && result == Ok(true)
    }
}

/// The directory of one probe; it goes with what is in it.
struct Room<'a> {
    root: &'a OwnedFd,
    directory: OwnedFd,
    name: String,
}

impl Drop for Room<'_> {
    fn drop(&mut self) {
        clear(self.root, &self.directory, &self.name);
    }
}

fn clear(root: &OwnedFd, directory: &OwnedFd, name: &str) {
    for file in FILES {
        let _ = fs::unlinkat(directory, file, AtFlags::empty());
    }
    if let Err(errno) = fs::unlinkat(root, name, AtFlags::REMOVEDIR) {
        tracing::warn!(%errno, name, "probe directory left in the share: remove it manually");
    }
}

impl<'a> Room<'a> {
    fn new(root: &'a OwnedFd) -> Result<Self, Errno> {
        let open = |name: &str| tree::directory(root, name);
        let numbered = (0..PROBES_MAX).map(|number| OwnFile::Probe.named(number));
        // A local user may have taken all numbers.
        for name in numbered.chain([own::temporary_name(OwnFile::Probe)]) {
            match fs::mkdirat(root, name.as_str(), Mode::RWXU) {
                Ok(()) => {
                    return open(&name).map(|directory| Self {
                        root,
                        directory,
                        name,
                    });
                }
                Err(Errno::EXIST) => {
                    let left = open(&name).ok().filter(is_old);
                    left.into_iter()
                        .for_each(|directory| clear(root, &directory, &name));
                }
                Err(errno) => return Err(errno),
            }
        }
        Err(Errno::EXIST)
    }

    fn make(&self, name: &str) -> Result<OwnedFd, Errno> {
        fs::openat(
            &self.directory,
            name,
            OFlags::RDWR | OFlags::CREATE | OFlags::EXCL | OFlags::CLOEXEC,
            Mode::RUSR | Mode::WUSR,
        )
    }

    fn inode(&self, name: &str) -> Result<u64, Errno> {
        fs::statx(&self.directory, name, AtFlags::SYMLINK_NOFOLLOW, STATX).map(|stat| stat.stx_ino)
    }

    fn try_all(&self, found: &mut Capabilities, trial: &Trial) -> Result<(), Errno> {
        let (one, two, room) = (self.make("one")?, self.make("two")?, &self.directory);
        found.directory_locks =
            Rules::of(&found.kind).directory_locks && trial.works(update_lock::try_whole(room));
        found.file_locks = trial.works(update_lock::try_byte(&one));
        let stat = fs::statx(&one, "", AtFlags::EMPTY_PATH, STATX);
        found.birth_times = trial.holds(stat.map(|stat| key_of(&stat).generation != 0));
        found.hard_links = trial.works(fs::linkat(room, "one", room, "three", AtFlags::empty()));
        // Two names of one file must lead to one inode number.
        let is_same = || Ok(self.inode("one")? == self.inode("three")?);
        found.stable_inodes = !found.hard_links || trial.holds(is_same());
        let renamed = fs::renameat_with(room, "two", room, "four", RenameFlags::NOREPLACE);
        found.rename_without_replacing = trial.works(renamed);
        let byte = [std::io::IoSlice::new(b"x")];
        found.stable_writes = trial.works(io::pwritev2(&one, &byte, 0, ReadWriteFlags::DSYNC));
        found.single_times = trial.holds(sets_single_times(&two));
        let punch = FallocateFlags::PUNCH_HOLE | FallocateFlags::KEEP_SIZE;
        found.holes = (trial.shows(fs::fallocate(&one, punch, 0, 1))).unwrap_or(found.holes);
        let grew = reserves_space(&two);
        found.reserves_space =
            (trial.shows(grew)).map_or(found.reserves_space, |_| grew == Ok(true));
        found.finds_holes = trial.holds(finds_holes(&two));
        // The end of a file in the midst of a block is cloned to the end of another one only.
        let cloned = fs::ftruncate(&two, 0).and_then(|()| fs::ioctl_ficlone(&two, &one));
        found.shared_blocks = trial.works(cloned);
        let unnamed = OFlags::TMPFILE | OFlags::RDWR | OFlags::CLOEXEC;
        found.unnamed_files = trial.works(fs::openat(room, ".", unnamed, Mode::RUSR));
        found.access_lists = match fs::fgetxattr(&one, "system.posix_acl_access", &mut [0; 1]) {
            Err(Errno::NODATA | Errno::RANGE) => true,
            read => trial.works(read),
        };
        if trial.works(set_and_remove(&two, PROBE_XATTR, 1)) {
            found.attribute_bytes_max = largest_xattr(&two, trial);
            found.attribute_name_bytes_max = longest_xattr_name(&two, trial);
        }
        Ok(())
    }
}

/// CephFS accepts a reservation and ignores it, and counts the blocks of a file by its size.
fn reserves_space(file: &OwnedFd) -> Result<bool, Errno> {
    const BYTES: u64 = 256 << 10;
    let blocks = || fs::statx(file, "", AtFlags::EMPTY_PATH, STATX).map(|stat| stat.stx_blocks);
    let grows = || -> Result<bool, Errno> {
        fs::ftruncate(file, BYTES)?;
        let before = blocks()?;
        match fs::fallocate(file, FallocateFlags::empty(), 0, BYTES) {
            Err(Errno::NOSPC | Errno::DQUOT) => Ok(true),
            done => done.and_then(|()| Ok(blocks()? > before)),
        }
    };
    let grew = grows();
    // Later probes need it empty, and fail by themselves if it is not.
    let _ = fs::ftruncate(file, 0);
    grew
}

fn finds_holes(file: &OwnedFd) -> Result<bool, Errno> {
    fs::ftruncate(file, HOLE_BYTES)?;
    match fs::seek(file, SeekFrom::Data(0)) {
        Err(Errno::NXIO) => Ok(true),
        found => found.map(|_| false),
    }
}

fn is_old(directory: &OwnedFd) -> bool {
    let made = fs::statx(directory, "", AtFlags::EMPTY_PATH, STATX)
        .ok()
        .and_then(|stat| u64::try_from(stat.stx_mtime.tv_sec).ok());
    let since =
        made.map(|made| SystemTime::now().duration_since(UNIX_EPOCH + Duration::from_secs(made)));
    matches!(since, Some(Ok(since)) if since > LEFT_AFTER)
}

fn sets_single_times(file: &OwnedFd) -> Result<bool, Errno> {
    let kept = Timespec {
        tv_sec: 0,
        tv_nsec: fs::UTIME_OMIT,
    };
    let long_ago = Timespec {
        tv_sec: 1_000_000_000,
        tv_nsec: 0,
    };
    fs::futimens(
        file,
        &Timestamps {
            last_access: kept,
            last_modification: long_ago,
        },
    )?;
    let stat = fs::statx(file, "", AtFlags::EMPTY_PATH, STATX)?;
    Ok(stat.stx_mtime.tv_sec == long_ago.tv_sec)
}

fn set_and_remove(file: &OwnedFd, name: &str, bytes: usize) -> Result<(), Errno> {
    fs::fsetxattr(file.as_fd(), name, &vec![1; bytes], XattrFlags::empty())?;
    let _ = fs::fremovexattr(file, name);
    Ok(())
}

/// Whether an attribute fits, on a file system that has just taken the smallest one.
fn fits(file: &OwnedFd, name: &str, bytes: usize, trial: &Trial) -> bool {
    match set_and_remove(file, name, bytes) {
        Err(Errno::NOSPC | Errno::TOOBIG | Errno::RANGE | Errno::NAMETOOLONG | Errno::FBIG) => {
            false
        }
        done => trial.works(done),
    }
}

/// How many bytes one attribute of a file without others may have.
fn largest_xattr(file: &OwnedFd, trial: &Trial) -> usize {
    let fits = |bytes| fits(file, PROBE_XATTR, bytes, trial);
    if fits(VALUE_BYTES_MAX) {
        return VALUE_BYTES_MAX;
    }
    let (mut good, mut bad) = (1, VALUE_BYTES_MAX);
    while bad - good > XATTR_STEP_BYTES {
        let middle = good.midpoint(bad);
        if fits(middle) {
            good = middle
        } else {
            bad = middle
        }
    }
    good
}

fn longest_xattr_name(file: &OwnedFd, trial: &Trial) -> usize {
    let fits = |bytes: &usize| {
        let name = format!("user.{}", "n".repeat(bytes - "user.".len()));
        fits(file, &name, 1, trial)
    };
    [XATTR_NAME_BYTES_MAX, 127, 63, 31]
        .into_iter()
        .find(fits)
        .unwrap_or(0)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_probe_leaves_nothing_and_tells_the_truth_of_a_local_file_system() {
        let dir = tempfile::tempdir().unwrap();
        let root = fs::open(
            dir.path(),
            OFlags::RDONLY | OFlags::DIRECTORY,
            Mode::empty(),
        )
        .unwrap();
        let (found, failure) = probe(&root, "ext4", false);
        assert_eq!(failure, None);
        assert!(
            found.writable
                && found.file_locks
                && found.hard_links
                && found.stable_inodes
                && found.single_times,
            "{found:?}"
        );
        assert_eq!(std::fs::read_dir(dir.path()).unwrap().count(), 0);
    }

    #[test]
    fn a_probe_that_has_failed_is_repeated() {
        let dir = tempfile::tempdir().unwrap();
        let open = |path: &std::path::Path| super::super::marker::open(path).unwrap();
        // Nothing can be created in a removed directory.
        let removed = open(tempfile::tempdir().unwrap().path());
        let probed = Probed::new(&removed, "ext4").unwrap();
        assert!(!probed.writable && !probed.hard_links && probed.directory_sync);
        assert!(probed.complete(&open(dir.path())).is_some());
        assert!(probed.writable && probed.hard_links);
        for unknown in [
            Errno::NOSPC,
            Errno::DQUOT,
            Errno::ROFS,
            Errno::IO,
            Errno::TIMEDOUT,
        ] {
            assert_eq!(Trial::default().shows(Err::<(), _>(unknown)), None);
        }
    }

    #[test]
    fn what_a_dead_node_left_is_used_again_and_what_runs_is_left_alone() {
        let dir = tempfile::tempdir().unwrap();
        let root = fs::open(
            dir.path(),
            OFlags::RDONLY | OFlags::DIRECTORY,
            Mode::empty(),
        )
        .unwrap();
        let running = Room::new(&root).unwrap();
        let old = dir.path().join(OwnFile::Probe.named(1));
        fs::mkdir(&old, Mode::RWXU).unwrap();
        std::fs::write(old.join("one"), b"").unwrap();
        std::fs::File::open(&old)
            .unwrap()
            .set_modified(SystemTime::now() - 2 * LEFT_AFTER)
            .unwrap();
        assert!(probe(&root, "ext4", false).0.writable);
        assert!(!old.exists(), "cleared");
        assert!(dir.path().join(&running.name).exists());
        drop(running);
        assert_eq!(std::fs::read_dir(dir.path()).unwrap().count(), 0);
    }
}
