//! Waits for a file that CephFS blocks before its name is looked up.
//!
//! A lookup on `ceph-fuse` waits for the recovery of the file's size, and holds the kernel's lock of
//! the directory meanwhile. A request by kernel file handle waits just as long, and locks nothing.
//! Ceph 20 refuses the handle of a file that the kernel has not cached, so the caller also gives a
//! way to wait that does not use the mount.

use std::{
    collections::{BTreeMap, BTreeSet},
    ops::RangeInclusive,
    os::fd::{AsFd as _, BorrowedFd, OwnedFd},
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering::Relaxed},
    },
    time::{Duration, Instant},
};

use parking_lot::Mutex;
use rustix::{
    fs::{self, AtFlags, Mode, OFlags, RawDir, ResolveFlags, StatxFlags},
    io::Errno,
};

use super::{
    file_handle,
    mapped_names::{on_disk, path_on_disk, shown, shown_path},
};
use crate::name::fold;

/// Longer than any recovery that was measured.
const KEPT_FOR: Duration = Duration::from_secs(3600);
/// A name has at most 255 bytes, so these take about 70 MB at most.
const FILES_MAX: usize = 100_000;
/// As many as the kernel follows.
const LINKS_MAX: usize = 40;
const LIST_BUFFER_BYTES: usize = 32 * 1024;
/// FILEID_INO64_GEN, the type of FUSE's file handles.
const FUSE_HANDLE: i32 = 0x81;

/// Blocks until the storage has recovered the file with this inode number.
pub type WaitForRecovery = Arc<dyn Fn(u64) + Send + Sync>;

/// The files that may be blocked, with their folded names.
struct Files {
    by_name: BTreeMap<(String, u64), WaitForRecovery>,
    by_inode: BTreeSet<(u64, String)>,
    last_announced: Option<Instant>,
}

impl Files {
    const NONE: Self = Self {
        by_name: BTreeMap::new(),
        by_inode: BTreeSet::new(),
        last_announced: None,
    };
}

static FILES: Mutex<Files> = Mutex::new(Files::NONE);
static HAS_FILES: AtomicBool = AtomicBool::new(false);

fn with_files<R>(work: impl FnOnce(&mut Files) -> R) -> R {
    let mut files = FILES.lock();
    if (files.last_announced).is_some_and(|it| it.elapsed() > KEPT_FOR) {
        *files = Files::NONE;
    }
    let result = work(&mut files);
    HAS_FILES.store(!files.by_name.is_empty(), Relaxed);
    result
}

/// Announces that CephFS may block a file, because its writer has failed. From now on, no lookup of
/// this name locks its directory while it waits. False: too many files are announced.
#[must_use]
pub fn expect_blocked(name: &str, inode: u64, wait: WaitForRecovery) -> bool {
    with_files(|files| {
        let has_room = files.by_name.len() < FILES_MAX;
        if has_room {
            files.by_name.insert((fold(name), inode), wait);
            files.by_inode.insert((inode, fold(name)));
            files.last_announced = Some(Instant::now());
        }
        has_room
    })
}

/// Withdraws [`expect_blocked`]. Until then, each lookup of the file reads its directory.
pub fn forget_blocked(inode: u64) {
    if !are_expected() {
        return;
    }
    with_files(|files| {
        let first = (inode, String::new());
        let own = files.by_inode.range(first..).take_while(|it| it.0 == inode);
        for entry in Vec::from_iter(own.cloned()) {
            files.by_inode.remove(&entry);
            files.by_name.remove(&(entry.1, inode));
        }
    });
}

/// Tells whether any file may be blocked.
pub(super) fn are_expected() -> bool {
    HAS_FILES.load(Relaxed)
}

/// Finds an announced file that has this name, and one of these inode numbers.
fn announced(name: &str, inodes: RangeInclusive<u64>) -> Option<WaitForRecovery> {
    let name = fold(name);
    let range = (name.clone(), *inodes.start())..=(name, *inodes.end());
    with_files(|files| Some(Arc::clone(files.by_name.range(range).next()?.1)))
}

fn split(path: &str) -> (&str, &str) {
    path.rsplit_once('/').unwrap_or((".", path))
}

fn open_directory(root: BorrowedFd<'_>, path: &str, flags: OFlags) -> Result<OwnedFd, Errno> {
    let flags = flags | OFlags::DIRECTORY | OFlags::CLOEXEC;
    let resolve = ResolveFlags::BENEATH | ResolveFlags::NO_MAGICLINKS;
    fs::openat2(
        root,
        &*path_on_disk(root, path),
        flags,
        Mode::empty(),
        resolve,
    )
}

/// Waits for the entry that a path names. Errors are left to the lookup.
pub(super) fn wait_for_entry(root: BorrowedFd<'_>, path: &str) {
    let (parent, name) = split(path);
    if !are_expected() || announced(name, 0..=u64::MAX).is_none() {
        return;
    }
    let Ok(directory) = open_directory(root, parent, OFlags::RDONLY) else {
        return;
    };
    // Files of the same name in other directories are common, and must not wait.
    if let Some(inode) = inode_of(&directory, name)
        && let Some(wait) = announced(name, inode..=inode)
    {
        if wait_for_inode(&directory, inode).is_err() {
            wait(inode);
        }
        forget_blocked(inode);
    }
}

/// Waits for each entry that the symbolic link at the end of a path leads to.
pub(super) fn wait_behind_links(root: BorrowedFd<'_>, path: &str) {
    let target_of = |path: &str| {
        let (parent, name) = split(path);
        let directory = open_directory(root, parent, OFlags::PATH).ok()?;
        let target = fs::readlinkat(&directory, &*on_disk(&directory, name), Vec::new()).ok()?;
        let target = shown_path(target.as_bytes());
        (!target.starts_with('/')).then(|| format!("{parent}/{target}"))
    };
    let mut path = path.to_owned();
    for _ in 0..LINKS_MAX {
        let Some(target) = target_of(&path) else {
            return;
        };
        wait_for_entry(root, &target);
        path = target;
    }
}

/// Reads the directory, which does not wait for its files.
fn inode_of(directory: &OwnedFd, name: &str) -> Option<u64> {
    let mut buffer = Vec::with_capacity(LIST_BUFFER_BYTES);
    let mut entries = RawDir::new(directory.as_fd(), buffer.spare_capacity_mut());
    loop {
        let entry = entries.next()?.ok()?;
        if shown(entry.file_name().to_bytes()) == name {
            return Some(entry.ino());
        }
    }
}

/// `ceph-fuse` uses the inode number as FUSE's node id, and no generation. The kernel's client
/// refuses this type of handle.
fn wait_for_inode(mount: &OwnedFd, inode: u64) -> Result<(), Errno> {
    let half = |bits: u64| u32::try_from(bits & 0xffff_ffff).expect("32 bits");
    let words = [half(inode >> 32), half(inode), 0].map(u32::to_ne_bytes);
    let handle = [&FUSE_HANDLE.to_le_bytes(), words.as_flattened()].concat();
    let file = file_handle::open(mount, &handle)?;
    let flags = AtFlags::EMPTY_PATH | AtFlags::STATX_FORCE_SYNC;
    fs::statx(file, "", flags, StatxFlags::SIZE).map(drop)
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::{MetadataExt as _, symlink};

    use super::*;
    use crate::{Backend as _, OpenHow, PosixBackend, RelPath, Want, name::short_name};

    #[test]
    fn every_way_to_a_blocked_file_waits_for_it_and_no_other_way_does() {
        const NAME: &str = "A blocked disk.vhdx";
        let dir = tempfile::tempdir().unwrap();
        let at = |path: &str| dir.path().join(path);
        for directory in ["vm", "other", "links"] {
            std::fs::create_dir(at(directory)).unwrap();
        }
        for directory in ["vm", "other"] {
            std::fs::write(at(directory).join(NAME), "").unwrap();
        }
        std::fs::write(at("vm/neighbour"), "").unwrap();
        symlink("vm", at("way")).unwrap();
        symlink(format!("../way/{NAME}"), at("links/first")).unwrap();
        symlink("links/first", at("second")).unwrap();
        symlink("circle", at("circle")).unwrap();
        let inode = at("vm").join(NAME).metadata().unwrap().ino();
        let backend = PosixBackend::open_root(dir.path()).unwrap();
        let (waits, awaited) = std::sync::mpsc::channel();
        let wait: WaitForRecovery = Arc::new(move |inode| waits.send(inode).unwrap());
        let has_waited = || Vec::from_iter(awaited.try_iter()) == [inode];
        let path = |text: &str| RelPath::parse_smb(text).unwrap();

        for (text, waits) in [
            (format!(r"vm\{NAME}"), true),
            (format!(r"VM\{}", NAME.to_uppercase()), true),
            (format!(r"vm\{}", short_name(NAME)), true),
            (format!(r"way\{NAME}"), true),
            (r"links\first".to_owned(), true),
            ("second".to_owned(), true),
            (r"vm\neighbour".to_owned(), false),
            (format!(r"other\{NAME}"), false),
        ] {
            assert!(expect_blocked(NAME, inode, Arc::clone(&wait)));
            backend.lookup(&path(&text)).unwrap();
            assert_eq!(has_waited(), waits, "{text}");
        }
        assert!(backend.lookup(&path("circle")).is_err());
        for (directory, name) in [("vm", NAME), ("links", "first")] {
            assert!(expect_blocked(NAME, inode, Arc::clone(&wait)));
            let opened = backend.open(&path(directory), &OpenHow::existing(Want::READ));
            assert!(!has_waited());
            opened.unwrap().file.entry(name).unwrap().unwrap();
            assert!(has_waited(), "the entry {name}");
        }
        forget_blocked(inode);
        backend.lookup(&path("second")).unwrap();
        assert!(!has_waited());
    }
}
