//! What a file system can do, found out by trying it in a directory of its own below the share's
//! root.
//!
//! Every flag, attribute namespace and lock that one file system knows and another does not is
//! named here; the rest of this room asks here and has a safe way without it
//! (docs/design/files.md, Capabilities of file systems).

use std::{
    os::fd::{AsFd, OwnedFd},
    time::{Duration, SystemTime, UNIX_EPOCH},
};

use rustix::{
    fs::{
        self, AtFlags, FallocateFlags, Mode, OFlags, RenameFlags, SeekFrom, Timespec, Timestamps,
        XattrFlags,
    },
    io::{self, Errno, ReadWriteFlags},
};

use super::{
    mount_rules::Rules,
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

/// Tries everything. A root in which nothing can be made can do nothing: nothing is changed there
/// either.
pub(super) fn probe(root: &OwnedFd) -> Capabilities {
    let file_system = mounts::of(root).map(|mount| mount.kind).unwrap_or_default();
    let none = Capabilities {
        kind: file_system,
        shared: fs::fstatfs(root).is_ok_and(|status| mounts::is_shared(&status)),
        ..Capabilities::default()
    };
    // Asked of the root, because a new directory would have to be written to disk.
    let can_sync = fs::openat(
        root,
        ".",
        OFlags::RDONLY | OFlags::DIRECTORY | OFlags::CLOEXEC,
        Mode::empty(),
    )
    .and_then(fs::fsync)
    .is_ok();
    let Some(room) = Room::new(root) else {
        return none;
    };
    room.try_all(none, can_sync)
        .unwrap_or_else(|(errno, found)| {
            tracing::warn!(%errno, file_system = found.kind, "probing the capabilities of a file \
            system failed: some features may be disabled");
            found
        })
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
    fn new(root: &'a OwnedFd) -> Option<Self> {
        let open = |name: &str| tree::directory(root, name);
        let numbered = (0..PROBES_MAX).map(|number| OwnFile::Probe.named(number));
        // A local user may have taken all numbers.
        for name in numbered.chain([own::temporary_name(OwnFile::Probe)]) {
            match fs::mkdirat(root, name.as_str(), Mode::RWXU) {
                Ok(()) => {
                    return open(&name).ok().map(|directory| Self {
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
                Err(_) => return None,
            }
        }
        None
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

    fn try_all(
        &self,
        mut found: Capabilities,
        can_sync: bool,
    ) -> Result<Capabilities, (Errno, Capabilities)> {
        let (one, two) = match self
            .make("one")
            .and_then(|one| Ok((one, self.make("two")?)))
        {
            Ok(both) => both,
            Err(errno) => return Err((errno, found)),
        };
        let rules = Rules::of(&found.kind);
        found.writable = true;
        found.directory_sync = can_sync && rules.directory_sync;
        found.directory_locks =
            rules.directory_locks && update_lock::can_lock_whole(&self.directory);
        found.file_locks = update_lock::can_lock_byte(&one);
        found.birth_times = fs::statx(&one, "", AtFlags::EMPTY_PATH, STATX)
            .is_ok_and(|stat| key_of(&stat).generation != 0);
        found.hard_links = fs::linkat(
            &self.directory,
            "one",
            &self.directory,
            "three",
            AtFlags::empty(),
        )
        .is_ok();
        // Two names of one file must lead to one inode number.
        found.stable_inodes = !found.hard_links
            || matches!((self.inode("one"), self.inode("three")), (Ok(one), Ok(three)) if one == three);
        found.rename_without_replacing = fs::renameat_with(
            &self.directory,
            "two",
            &self.directory,
            "four",
            RenameFlags::NOREPLACE,
        )
        .is_ok();
        found.stable_writes = io::pwritev2(
            &one,
            &[std::io::IoSlice::new(b"x")],
            0,
            ReadWriteFlags::DSYNC,
        )
        .is_ok();
        found.silent_close = rules.silent_close;
        found.single_times = sets_single_times(&two);
        found.holes = fs::fallocate(
            &one,
            FallocateFlags::PUNCH_HOLE | FallocateFlags::KEEP_SIZE,
            0,
            1,
        )
        .is_ok();
        found.reserves_space = reserves_space(&two);
        found.finds_holes = fs::ftruncate(&two, HOLE_BYTES).is_ok()
            && fs::seek(&two, SeekFrom::Data(0)) == Err(Errno::NXIO);
        // The end of a file in the midst of a block is cloned to the end of another one only.
        found.shared_blocks =
            fs::ftruncate(&two, 0).is_ok() && fs::ioctl_ficlone(&two, &one).is_ok();
        found.unnamed_files = fs::openat(
            &self.directory,
            ".",
            OFlags::TMPFILE | OFlags::RDWR | OFlags::CLOEXEC,
            Mode::RUSR,
        )
        .is_ok();
        found.access_lists = matches!(
            fs::fgetxattr(&one, "system.posix_acl_access", &mut [0; 1]),
            Ok(_) | Err(Errno::NODATA | Errno::RANGE)
        );
        found.attribute_bytes_max = largest_xattr(&two);
        found.attribute_name_bytes_max = longest_xattr_name(&two);
        Ok(found)
    }
}

/// CephFS accepts a reservation and ignores it, and counts the blocks of a file by its size.
fn reserves_space(file: &OwnedFd) -> bool {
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
    let grew = grows().unwrap_or(false);
    // Later probes need it empty, and fail by themselves if it is not.
    let _ = fs::ftruncate(file, 0);
    grew
}

fn is_old(directory: &OwnedFd) -> bool {
    let made = fs::statx(directory, "", AtFlags::EMPTY_PATH, STATX)
        .ok()
        .and_then(|stat| u64::try_from(stat.stx_mtime.tv_sec).ok());
    let since =
        made.map(|made| SystemTime::now().duration_since(UNIX_EPOCH + Duration::from_secs(made)));
    matches!(since, Some(Ok(since)) if since > LEFT_AFTER)
}

fn sets_single_times(file: &OwnedFd) -> bool {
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
    )
    .is_ok()
        && fs::statx(file, "", AtFlags::EMPTY_PATH, STATX)
            .is_ok_and(|stat| stat.stx_mtime.tv_sec == long_ago.tv_sec)
}

/// How many bytes one attribute of a file without others may have; 0 where there are no attributes
/// for users.
fn largest_xattr(file: &OwnedFd) -> usize {
    let fits = |bytes: usize| {
        let done = fs::fsetxattr(
            file.as_fd(),
            "user.holdfast.probe",
            &vec![1; bytes],
            XattrFlags::empty(),
        )
        .is_ok();
        if done {
            let _ = fs::fremovexattr(file, "user.holdfast.probe");
        }
        done
    };
    if !fits(1) {
        return 0;
    }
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

fn longest_xattr_name(file: &OwnedFd) -> usize {
    let fits = |bytes: &usize| {
        let name = format!("user.{}", "n".repeat(bytes - "user.".len()));
        let done = fs::fsetxattr(file, name.as_str(), b"1", XattrFlags::empty()).is_ok();
        if done {
            let _ = fs::fremovexattr(file, name.as_str());
        }
        done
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
        let found = probe(&root);
        assert!(
            found.writable
                && found.file_locks
                && found.hard_links
                && found.stable_inodes
                && found.single_times,
            "{found:?}"
        );
        assert!(!found.kind.is_empty());
        assert_eq!(std::fs::read_dir(dir.path()).unwrap().count(), 0);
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
        assert!(probe(&root).writable);
        assert!(!old.exists(), "cleared");
        assert!(dir.path().join(&running.name).exists());
        drop(running);
        assert_eq!(std::fs::read_dir(dir.path()).unwrap().count(), 0);
    }
}
