//! The data directory of a node as commands change it: who owns what they make there, and a new
//! cluster that is there whole or not at all.
//!
//! Root runs `init` and `authority import`, and the node runs as a user of its own: what root makes
//! in that user's directory becomes the user's.

use std::{
    ffi::OsString,
    fs::File,
    io,
    os::{
        fd::{AsFd, BorrowedFd},
        unix::fs::{DirBuilderExt as _, MetadataExt as _, OpenOptionsExt as _, fchown},
    },
    path::{Path, PathBuf},
};

use rustix::fs::{AtFlags, Dir, FileType, Gid, Mode, OFlags, Uid};

use crate::{
    data::identity::{IDENTITY, RECORDS},
    exit::{CANNOT_CREATE, Failure},
};

/// Where a new cluster is made before it is one.
const DRAFT: &str = "init.part";
/// What the names of the product's own files and folders begin with. What operators put beside
/// them, such as hooks and keys, stays theirs.
pub const OWN_NAMES: [&str; 14] = [
    "records",
    "audit",
    "identity.",
    "authority.",
    "moved.",
    "failovers.",
    "running-",
    "last-served",
    "public-addresses",
    "domain-ids.",
    "ceph",
    "changing",
    "setup.part",
    DRAFT,
];
/// Folders in folders: deeper than any of ours.
const DEPTH_MAX: usize = 8;

/// Makes the directory, readable by its owner only. What root makes belongs to the owner of the
/// directory above it.
///
/// # Errors
/// The disk.
pub fn make(data_dir: &Path) -> Result<(), Failure> {
    let failed = |e: io::Error| {
        Failure::new(
            CANNOT_CREATE,
            format!(
                "cannot create the data directory {}: {e}",
                data_dir.display()
            ),
        )
    };
    let missing: Vec<&Path> = data_dir
        .ancestors()
        .take_while(|path| !path.as_os_str().is_empty() && !path.is_dir())
        .collect();
    for path in missing.into_iter().rev() {
        std::fs::DirBuilder::new()
            .mode(0o700)
            .create(path)
            .map_err(failed)?;
        let above = path
            .parent()
            .filter(|above| !above.as_os_str().is_empty())
            .unwrap_or(Path::new("."));
        File::open(path)
            .and_then(|made| give_to_owner_of(above, &made))
            .map_err(failed)?;
    }
    Ok(())
}

/// Creates a file that only its owner can read, in place of what an interrupted command has left
/// under that name. Writing into such a leftover would keep its owner and mode.
///
/// # Errors
/// The disk, or the leftover cannot be removed.
pub fn create_private(path: &Path) -> io::Result<File> {
    match std::fs::remove_file(path) {
        Err(e) if e.kind() != io::ErrorKind::NotFound => Err(e),
        _ => (File::options().write(true).create_new(true).mode(0o600)).open(path),
    }
}

/// Gives a file that root has just made to the owner of a directory.
pub fn give_to_owner_of(directory: &Path, made: &File) -> io::Result<()> {
    let owner = std::fs::metadata(directory)?;
    if rustix::process::geteuid().is_root() && owner.uid() != 0 {
        fchown(made, Some(owner.uid()), Some(owner.gid()))?;
    }
    Ok(())
}

/// Gives what root has made in a node's data directory to the directory's owner.
///
/// # Errors
/// A file or folder cannot be looked at or given away.
pub fn hand_over(data_dir: &Path) -> io::Result<()> {
    let owner = std::fs::metadata(data_dir)?;
    if !rustix::process::geteuid().is_root() || owner.uid() == 0 {
        return Ok(());
    }
    let to = (Uid::from_raw(owner.uid()), Gid::from_raw(owner.gid()));
    hand_over_entries(File::open(data_dir)?.as_fd(), to, DEPTH_MAX)
}

/// An operator's `ceph.conf` or `ceph-keys` is not the folder `ceph`.
fn is_own_name(name: &[u8]) -> bool {
    let is_ours = |own: &&str| name.starts_with(own.as_bytes());
    OWN_NAMES.iter().any(is_ours) && (name == b"ceph" || !name.starts_with(b"ceph"))
}

/// `depth`: folders below this one that are entered.
fn hand_over_entries(folder: BorrowedFd<'_>, to: (Uid, Gid), depth: usize) -> io::Result<()> {
    for entry in Dir::read_from(folder)? {
        let entry = entry?;
        let name = entry.file_name().to_bytes();
        let is_own = depth < DEPTH_MAX || is_own_name(name);
        if matches!(name, b"." | b"..") || !is_own {
            continue;
        }
        // The owner of the folder may change it meanwhile: what is looked at is what is given away,
        // and no file that has another name elsewhere.
        let flags = OFlags::PATH | OFlags::NOFOLLOW | OFlags::CLOEXEC;
        let opened = match rustix::fs::openat(folder, entry.file_name(), flags, Mode::empty()) {
            Err(rustix::io::Errno::NOENT) => continue,
            opened => opened?,
        };
        let found = rustix::fs::fstat(&opened)?;
        let kind = FileType::from_raw_mode(found.st_mode);
        let is_ours =
            kind == FileType::Directory || (kind == FileType::RegularFile && found.st_nlink == 1);
        if found.st_uid == 0 && is_ours {
            rustix::fs::chownat(&opened, "", Some(to.0), Some(to.1), AtFlags::EMPTY_PATH)?;
        }
        if kind == FileType::Directory && depth > 0 {
            let flags = OFlags::RDONLY | OFlags::DIRECTORY | OFlags::NOFOLLOW | OFlags::CLOEXEC;
            let inner = rustix::fs::openat(&opened, ".", flags, Mode::empty())?;
            hand_over_entries(inner.as_fd(), to, depth - 1)?;
        }
    }
    Ok(())
}

/// Tells whether this directory can take a few files now, before something is done that cannot be
/// done again.
///
/// # Errors
/// It cannot be written, or its disk is full.
pub fn check_writable(data_dir: &Path) -> Result<(), Failure> {
    /// More than an identity has.
    const BYTES: usize = 64 << 10;
    let written = tempfile::tempfile_in(data_dir).and_then(|mut file| {
        io::Write::write_all(&mut file, &[0; BYTES])?;
        file.sync_all()
    });
    written.map_err(|e| Failure::file("write into", data_dir, &e))
}

/// A cluster that is being made. Dropped before its end, it leaves nothing behind.
pub struct Draft {
    data_dir: PathBuf,
    path: PathBuf,
    /// Files are being put into the data directory.
    is_moving: bool,
}

impl Draft {
    /// Begins one, in place of one that was interrupted.
    ///
    /// # Errors
    /// The disk.
    pub fn begin(data_dir: &Path) -> Result<Self, Failure> {
        let path = data_dir.join(DRAFT);
        if Self::is_left_in(data_dir) {
            remove_records(data_dir)?;
            remove(&path)?;
        }
        make(&path)?;
        Ok(Self {
            data_dir: data_dir.to_owned(),
            path,
            is_moving: false,
        })
    }

    /// Tells whether a command was interrupted that made a cluster here.
    #[must_use]
    pub fn is_left_in(data_dir: &Path) -> bool {
        data_dir.join(DRAFT).is_dir() && !data_dir.join(IDENTITY).exists()
    }

    /// Where its files are made, under the names that they will have.
    #[must_use]
    pub fn path(&self) -> &Path {
        &self.path
    }

    /// Puts the files into the data directory. The identity is the last one: with it, the node is
    /// one.
    ///
    /// # Errors
    /// The disk.
    pub fn finish(mut self) -> Result<(), Failure> {
        self.is_moving = true;
        let failed = |e: io::Error| Failure::file("write into", &self.data_dir, &e);
        let mut names = names(&self.path).map_err(failed)?;
        names.sort_by_key(|name| name == IDENTITY);
        for name in names {
            std::fs::rename(self.path.join(&name), self.data_dir.join(&name))
                .and_then(|()| File::open(&self.data_dir)?.sync_all())
                .map_err(failed)?;
        }
        Ok(())
    }
}

impl Drop for Draft {
    fn drop(&mut self) {
        // What cannot be removed is, by the next command that begins one.
        if !self.is_moving
            || self.data_dir.join(IDENTITY).exists()
            || remove_records(&self.data_dir).is_ok()
        {
            let _ = remove(&self.path);
        }
    }
}

/// Removes the records that a draft has put into a data directory that has no identity yet.
fn remove_records(data_dir: &Path) -> Result<(), Failure> {
    let records = data_dir.join(RECORDS);
    remove(&persistence::member_mark(&records))?;
    remove(&records)
}

fn names(folder: &Path) -> io::Result<Vec<OsString>> {
    std::fs::read_dir(folder)?
        .map(|entry| Ok(entry?.file_name()))
        .collect()
}

/// Removes a file, or a folder with all that is in it.
fn remove(path: &Path) -> Result<(), Failure> {
    let removed = match std::fs::remove_dir_all(path) {
        Err(e) if e.kind() == io::ErrorKind::NotADirectory => std::fs::remove_file(path),
        removed => removed,
    };
    match removed {
        Err(e) if e.kind() != io::ErrorKind::NotFound => Err(Failure::file(
            "remove the leftovers of an interrupted command:",
            path,
            &e,
        )),
        _ => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::chown;

    use super::*;
    use crate::data::identity::AUTHORITY;

    /// An unprivileged user.
    const SERVICE: u32 = 65534;

    fn owner(path: &Path) -> u32 {
        std::fs::symlink_metadata(path).unwrap().uid()
    }

    #[test]
    fn what_root_makes_belongs_to_the_directorys_owner() {
        lab::require!(lab::Need::Root);
        let dir = tempfile::tempdir().unwrap();
        chown(dir.path(), Some(SERVICE), Some(SERVICE)).unwrap();
        let made = dir.path().join("a/b");
        make(&made).unwrap();
        make(&made).expect("said twice");
        assert_eq!(
            (owner(&made), owner(&dir.path().join("a"))),
            (SERVICE, SERVICE)
        );
        let file = |name: &str| {
            let path = dir.path().join(name);
            std::fs::create_dir_all(path.parent().unwrap()).unwrap();
            std::fs::write(&path, "x").unwrap();
            path
        };
        let (ours, hook, other) = (file("records/log/1"), file("hooks/mount"), file("other"));
        std::fs::hard_link(&other, dir.path().join("records/linked")).unwrap();
        std::os::unix::fs::symlink(&hook, dir.path().join("records/link")).unwrap();
        hand_over(dir.path()).unwrap();
        assert_eq!(
            (owner(&ours), owner(&dir.path().join("records"))),
            (SERVICE, SERVICE)
        );
        assert_eq!(
            (owner(&hook), owner(&other)),
            (0, 0),
            "what is somebody else's"
        );
    }

    #[test]
    fn a_draft_is_a_node_at_its_end_and_nothing_before() {
        let dir = tempfile::tempdir().unwrap();
        let names = || {
            let entries = std::fs::read_dir(dir.path()).unwrap();
            let mut names: Vec<_> = entries.map(|entry| entry.unwrap().file_name()).collect();
            names.sort();
            names
        };
        let draft = || {
            let draft = Draft::begin(dir.path()).unwrap();
            std::fs::create_dir(draft.path().join(RECORDS)).unwrap();
            for name in [AUTHORITY, IDENTITY, "records.member"] {
                std::fs::write(draft.path().join(name), "x").unwrap();
            }
            draft
        };
        drop(draft());
        assert_eq!(names().len(), 0);
        // A loss of power between two of the last steps.
        let interrupted = draft();
        std::fs::rename(interrupted.path().join(RECORDS), dir.path().join(RECORDS)).unwrap();
        std::mem::forget(interrupted);
        assert!(Draft::is_left_in(dir.path()));
        draft().finish().unwrap();
        assert_eq!(names(), [AUTHORITY, IDENTITY, RECORDS, "records.member"]);
        assert!(!Draft::is_left_in(dir.path()));
    }

    #[test]
    fn a_directory_without_room_is_found_before_anything_is_spent() {
        let dir = tempfile::tempdir().unwrap();
        check_writable(dir.path()).unwrap();
        let failure = check_writable(&dir.path().join("gone")).unwrap_err();
        assert!(failure.message.contains("gone"), "{failure}");
    }
}
