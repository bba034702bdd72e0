//! Replaces a name of a file that has several hard links, on `ceph-fuse`.
//!
//! After a rename over one name, `ceph-fuse` reports the file's other names as missing. The old
//! file is therefore moved away first. A lookup that finds the name free completes the replacement,
//! so it stays atomic for clients, also if the node dies (docs/design/files.md, Replacing a name).

use std::os::fd::{AsFd as _, BorrowedFd, OwnedFd};
use std::time::{Duration, Instant, UNIX_EPOCH};

use rustix::fs::{self, AtFlags, FileType, FlockOperation, Mode, OFlags, SeekFrom};
use rustix::io::Errno;

use super::errno::error;
use super::give_name::NameInDirectory;
use super::own::OwnPath;
use super::page_cache::PageCache;
use super::resolve::for_each_raw;
use super::tree;
use crate::key::fnv1a;
use crate::own_file::{OwnFile, random_name};

/// The start of the name of an intent: a symbolic link with the text `ID/NAME`. The two files are
/// `INTENT.ID.new` and `INTENT.ID.old`, and the lock file is `INTENT.ID.lock`.
const PREFIX: &str = OwnFile::Intent.name();
const OLD: &str = ".old";
/// An intent of this age is removed. If its node is only slow, the rename still succeeds.
const ABANDONED_AFTER: Duration = Duration::from_mins(10);
/// How often a lookup starts again because it has met a replacement.
const TRIES: usize = 8;
/// The longest wait for the lock file, and the pause between two tries. A blocking request would
/// occupy a thread of `ceph-fuse` that the holder may need.
const LOCK_WAIT_MAX: Duration = Duration::from_secs(5);
const LOCK_PAUSE: Duration = Duration::from_millis(2);

/// Renames, and replaces the file that has the new name.
pub(super) fn rename(
    from: NameInDirectory<'_>,
    to: NameInDirectory<'_>,
    mount: PageCache,
) -> Result<(), Errno> {
    let has_other_names = |stat: fs::Stat| stat.st_nlink > 1 && kind(&stat) != FileType::Directory;
    if mount.is_on(to.parent) && stat(to).is_ok_and(has_other_names) {
        return rename_in_steps(from, to);
    }
    fs::renameat(from.parent, from.name, to.parent, to.name)
}

fn stat(entry: NameInDirectory<'_>) -> Result<fs::Stat, Errno> {
    fs::statat(entry.parent, entry.name, AtFlags::SYMLINK_NOFOLLOW)
}

fn kind(stat: &fs::Stat) -> FileType {
    FileType::from_raw_mode(stat.st_mode)
}

fn rename_in_steps(from: NameInDirectory<'_>, to: NameInDirectory<'_>) -> Result<(), Errno> {
    let source = stat(from)?;
    if kind(&source) == FileType::Directory {
        return Err(Errno::NOTDIR);
    }
    let replacement = Replacement::begin(to)?;
    let steps = || {
        replacement.link_new(from)?;
        replacement.move_old()?;
        if replacement.move_new().is_ok() || stat(to).is_ok_and(|it| it.st_ino == source.st_ino) {
            return tree::found(fs::unlinkat(from.parent, from.name, AtFlags::empty())).map(drop);
        }
        fs::renameat(from.parent, from.name, to.parent, to.name)
    };
    let result = steps();
    // If the storage has failed while the name was free, a later lookup needs the intent.
    if result.is_ok() || stat(to).is_ok() {
        replacement.remove();
    }
    result
}

/// The hidden entries of one replacement.
struct Replacement<'a> {
    directory: BorrowedFd<'a>,
    intent: String,
    name: Vec<u8>,
    new: String,
    old: String,
    lock: String,
}

fn intent_of(name: &[u8]) -> String {
    format!("{PREFIX}{:016x}", fnv1a(name.iter().copied()))
}

impl<'a> Replacement<'a> {
    fn new(directory: BorrowedFd<'a>, id: &str, name: &[u8]) -> Self {
        let intent = intent_of(name);
        Self {
            directory,
            name: name.to_vec(),
            new: format!("{intent}.{id}.new"),
            old: format!("{intent}.{id}{OLD}"),
            lock: format!("{intent}.{id}.lock"),
            intent,
        }
    }

    /// The directory's owner can make such a link, so its text must not lead out of the directory.
    fn read(directory: BorrowedFd<'a>, intent: &[u8]) -> Option<Self> {
        let text = fs::readlinkat(directory, intent, Vec::new()).ok()?;
        if OwnPath::of(intent).is_some_and(|own| own.refusal(directory).is_some()) {
            return None;
        }
        let [id, name] = text.as_bytes().split(|it| *it == b'/').collect::<Vec<_>>()[..] else {
            return None;
        };
        Some(Self::new(directory, str::from_utf8(id).ok()?, name))
    }

    /// The caller has claimed the name and found it taken, so an earlier intent is a leftover.
    fn begin(to: NameInDirectory<'a>) -> Result<Self, Errno> {
        let id = random_name();
        let this = Self::new(to.parent.as_fd(), &id, to.name);
        if let Some(earlier) = Self::read(this.directory, this.intent.as_bytes()) {
            earlier.remove();
        }
        fs::symlinkat(
            [id.as_bytes(), to.name].join(&b'/'),
            to.parent,
            &this.intent,
        )?;
        // Lookups run as any user.
        let mode = Mode::RUSR | Mode::RGRP | Mode::ROTH;
        let flags = OFlags::CREATE | OFlags::EXCL | OFlags::CLOEXEC;
        _ = fs::openat(to.parent, &this.lock, flags, mode).and_then(|it| fs::fchmod(it, mode));
        Ok(this)
    }

    /// Keeps others from taking the new file's hidden name away. If the source of a rename vanishes
    /// during the call, every later lookup of its target hangs in that `ceph-fuse`. The steps are
    /// correct without the lock, so they go on if it cannot be had.
    fn lock(&self) -> Option<OwnedFd> {
        let flags = OFlags::NOFOLLOW | OFlags::NONBLOCK | OFlags::CLOEXEC;
        let file = fs::openat(self.directory, &self.lock, flags, Mode::empty()).ok()?;
        let until = Instant::now() + LOCK_WAIT_MAX;
        while fs::flock(&file, FlockOperation::NonBlockingLockExclusive) == Err(Errno::AGAIN)
            && Instant::now() < until
        {
            std::thread::sleep(LOCK_PAUSE);
        }
        Some(file)
    }

    fn link_new(&self, from: NameInDirectory<'_>) -> Result<(), Errno> {
        match fs::linkat(
            from.parent,
            from.name,
            self.directory,
            &self.new,
            AtFlags::empty(),
        ) {
            // `fs.protected_hardlinks`: the source itself is renamed instead.
            Err(Errno::PERM | Errno::MLINK) => Ok(()),
            linked => linked,
        }
    }

    /// From here on, the replacement has happened.
    fn move_old(&self) -> Result<(), Errno> {
        let moved = fs::renameat(self.directory, &*self.name, self.directory, &self.old);
        tree::found(moved).map(drop)
    }

    /// Succeeds for one caller only.
    fn move_new(&self) -> Result<(), Errno> {
        let _lock = self.lock();
        fs::renameat(self.directory, &self.new, self.directory, &*self.name)
    }

    /// What cannot be removed now is removed when it is abandoned.
    fn remove(&self) {
        let unlink = |name| tree::found(fs::unlinkat(self.directory, name, AtFlags::empty()));
        let _lock = self.lock();
        _ = [&self.new, &self.old, &self.lock, &self.intent]
            .into_iter()
            .try_for_each(|name| unlink(name).map(drop));
    }

    /// Does what another node or thread has left to do.
    fn complete(&self) {
        let stat = |name: &[u8]| fs::statat(self.directory, name, AtFlags::SYMLINK_NOFOLLOW);
        if stat(self.old.as_bytes()).is_ok() {
            if matches!(stat(&self.name), Err(Errno::NOENT))
                && tree::found(self.move_new()).is_err()
            {
                return;
            }
            if stat(&self.name).is_ok() {
                _ = fs::unlinkat(self.directory, &self.old, AtFlags::empty());
            }
        }
        let age = |intent: fs::Stat| {
            let made = Duration::from_secs(intent.st_mtime.try_into().ok()?);
            UNIX_EPOCH.checked_add(made)?.elapsed().ok()
        };
        if stat(self.intent.as_bytes()).ok().and_then(age) > Some(ABANDONED_AFTER) {
            self.remove();
        }
    }
}

/// Opens an entry for its attributes, by its name on disk.
pub(super) fn open_entry(directory: BorrowedFd<'_>, name: &[u8]) -> Result<OwnedFd, Errno> {
    fs::openat(
        directory,
        name,
        OFlags::PATH | OFlags::NOFOLLOW | OFlags::CLOEXEC,
        Mode::empty(),
    )
}

/// Opens an entry that was missing, and completes a replacement of it first.
pub(super) fn open_again(directory: BorrowedFd<'_>, name: &[u8]) -> Result<OwnedFd, Errno> {
    let intent = intent_of(name);
    for _ in 0..TRIES {
        let met = Replacement::read(directory, intent.as_bytes()).inspect(Replacement::complete);
        match open_entry(directory, name) {
            Err(Errno::NOENT) if met.is_some() => {}
            opened => return opened,
        }
    }
    Err(Errno::NOENT)
}

/// The type of the entry that [`open_again`] finds.
pub(super) fn find_exact(directory: BorrowedFd<'_>, name: &[u8]) -> Option<FileType> {
    open_again(directory, name)
        .and_then(fs::fstat)
        .ok()
        .as_ref()
        .map(kind)
}

/// Reads a directory and completes its replacements. True: it was read more than once, so `each`
/// got names twice.
pub(super) fn for_each_entry(
    directory: BorrowedFd<'_>,
    path: &str,
    mut each: impl FnMut(&[u8], FileType) -> bool,
) -> crate::Result<bool> {
    for tries in 0..TRIES {
        let (mut intents, mut may_lack_a_name) = (Vec::new(), false);
        for_each_raw(directory, path, |name, kind| {
            if let Some(rest) = name.strip_prefix(PREFIX.as_bytes()) {
                may_lack_a_name |= rest.ends_with(OLD.as_bytes());
                intents.extend((!rest.contains(&b'.')).then(|| name.to_vec()));
            }
            each(name, kind)
        })?;
        (intents
            .iter()
            .filter_map(|it| Replacement::read(directory, it)))
        .for_each(|it| it.complete());
        if !may_lack_a_name {
            return Ok(tries > 0);
        }
        fs::seek(directory, SeekFrom::Start(0)).map_err(|e| error("lseek", path, e))?;
    }
    Ok(true)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::RelPath;
    use crate::posix::{names::KnownNames, resolve, rewrite};

    /// A directory with `source`, and one file under the names `target` and `other`.
    struct Rig(tempfile::TempDir, OwnedFd);

    impl Rig {
        fn new() -> Self {
            let dir = tempfile::tempdir().unwrap();
            let at = |name| dir.path().join(name);
            std::fs::write(at("source"), "new").unwrap();
            std::fs::write(at("target"), "old").unwrap();
            std::fs::hard_link(at("target"), at("other")).unwrap();
            let fd = std::fs::File::open(dir.path()).unwrap().into();
            Self(dir, fd)
        }

        fn at(&self, name: &'static str) -> NameInDirectory<'_> {
            NameInDirectory {
                parent: &self.1,
                name: name.as_bytes(),
            }
        }

        fn interrupted_after(&self, steps: usize) -> Replacement<'_> {
            let it = Replacement::begin(self.at("target")).unwrap();
            let all: [&dyn Fn() -> _; 3] = [
                &|| it.link_new(self.at("source")),
                &|| it.move_old(),
                &|| it.move_new(),
            ];
            all[..steps].iter().for_each(|step| step().unwrap());
            it
        }

        fn read(&self, name: &str) -> String {
            std::fs::read_to_string(self.0.path().join(name)).unwrap()
        }

        fn entries(&self) -> usize {
            std::fs::read_dir(self.0.path()).unwrap().count()
        }

        fn list(&self) -> Vec<String> {
            let mut names = Vec::new();
            resolve::for_each_name(self.1.as_fd(), "", |name, _| {
                names.push(name.to_owned());
                true
            })
            .unwrap();
            names
        }
    }

    #[test]
    fn every_lookup_finds_the_name_after_every_step() {
        let lookups: [fn(&Rig) -> bool; 3] = [
            |rig| find_exact(rig.1.as_fd(), b"target").is_some(),
            |rig| rig.list().contains(&"target".to_owned()),
            |rig| {
                let found = resolve::find_in(
                    rig.1.as_fd(),
                    &KnownNames::new(),
                    &RelPath::root(),
                    "TARGET",
                );
                found.unwrap().is_some()
            },
        ];
        for (steps, expected) in ["old", "old", "new", "new"].into_iter().enumerate() {
            for finds in lookups {
                let rig = Rig::new();
                rig.interrupted_after(steps);
                assert!(finds(&rig), "{steps}");
                assert_eq!([rig.read("target"), rig.read("other")], [expected, "old"]);
                std::fs::remove_file(rig.0.path().join("target")).unwrap();
                fs::seek(&rig.1, SeekFrom::Start(0)).unwrap();
                assert!(!finds(&rig), "a deleted name came back after {steps} steps");
            }
        }
    }

    #[test]
    fn a_repeated_rename_leaves_nothing() {
        let rig = Rig::new();
        rig.interrupted_after(1);
        rename_in_steps(rig.at("source"), rig.at("target")).unwrap();
        assert_eq!([rig.read("target"), rig.read("other")], ["new", "old"]);
        assert_eq!(rig.entries(), 2);
    }

    #[test]
    fn an_abandoned_replacement_is_removed() {
        assert!(
            rewrite::is_copy(PREFIX.as_bytes()),
            "also with its directory"
        );
        for steps in 0..4 {
            let rig = Rig::new();
            let intent = rig.interrupted_after(steps).intent;
            let time = fs::Timespec {
                tv_sec: 1,
                tv_nsec: 0,
            };
            let times = fs::Timestamps {
                last_access: time,
                last_modification: time,
            };
            fs::utimensat(&rig.1, intent, &times, AtFlags::SYMLINK_NOFOLLOW).unwrap();
            assert!(rig.list().contains(&"target".to_owned()));
            assert_eq!(rig.entries(), 3);
        }
    }

    #[test]
    fn a_local_programs_file_and_other_directories_are_left_alone() {
        let rig = Rig::new();
        rig.interrupted_after(2);
        std::fs::write(rig.0.path().join("target"), "local").unwrap();
        rig.list();
        assert_eq!(rig.read("target"), "local");
        fs::symlinkat("1/../outside", &rig.1, "forged").unwrap();
        assert!(Replacement::read(rig.1.as_fd(), b"forged").is_none());
    }
}
