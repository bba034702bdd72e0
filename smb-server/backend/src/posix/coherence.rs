//! Whether what one node writes is what another one reads: the steps of a check that nodes make
//! together in a share's root.
//!
//! One node makes a directory for the check and keeps a lock in it; in each round one of them
//! changes everything that can be changed, and the others say what they see. Compares nothing.

use std::fs::File;
use std::io::{self, Read as _, Write as _};
use std::os::fd::OwnedFd;
use std::os::unix::fs::{FileExt as _, MetadataExt as _};
use std::path::Path;

use rustix::fs::{self, AtFlags, Mode, OFlags};
use rustix::io::Errno;
use serde::{Deserialize, Serialize};
use xattr::FileExt as _;

use super::mount_rules::{Reads, Rules};
use super::{mounts, own::OwnPath, tree, update_lock};
use crate::own_file::OwnFile;

const ATTRIBUTE: &str = "user.holdfast.round";
/// More than the number of any round has.
const DATA_BYTES_MAX: u64 = 16;

/// What a node sees.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct Sight {
    /// The round of the data.
    pub data: Option<u32>,
    /// The round of the file that gets a new name in each.
    pub name: Option<u32>,
    /// The round of the extended attribute; None also where there are none.
    pub attribute: Option<u32>,
    /// The file has the same number at all nodes.
    pub inode: u64,
    /// Its last change in ns since 1970.
    pub modified_ns: i128,
    /// Another open has the lock.
    pub is_locked: bool,
}

/// The directory of a check, as the node that began it has it. Dropped, it is removed.
#[derive(Debug)]
pub struct CoherenceCheck {
    root: OwnedFd,
    name: String,
    directory: OwnedFd,
    lock: Option<OwnedFd>,
    /// Stays open as a client's handle does, where the server reads through the kernel's cache.
    data: Option<File>,
}

fn name_of(id: u64) -> String {
    OwnFile::Check.named(format_args!("{id:016x}"))
}

/// Opens the directory of a check.
fn place(root: &Path, id: u64) -> io::Result<OwnedFd> {
    let name = name_of(id);
    let own = OwnPath::of(name.as_bytes()).expect("a name of the server's");
    Ok(own.open(File::open(root)?, OFlags::DIRECTORY, Mode::empty())?)
}

fn of_round(round: u32) -> String {
    format!("{round:08}")
}

impl CoherenceCheck {
    /// Makes the directory and takes the lock.
    ///
    /// # Errors
    /// The root is missing or cannot be written.
    pub fn begin(root: &Path, id: u64) -> io::Result<Self> {
        Self::begin_in(File::open(root)?.into(), name_of(id))
    }

    pub(super) fn begin_in(root: OwnedFd, name: String) -> io::Result<Self> {
        fs::mkdirat(&root, &name, Mode::RWXU)?;
        let directory = tree::directory(&root, &name)?;
        // A local user has given the name to another directory, which must not be emptied.
        if !tree::names(&directory)?.is_empty() {
            return Err(io::ErrorKind::AlreadyExists.into());
        }
        let mut check = Self {
            root,
            name,
            directory,
            lock: None,
            data: None,
        };
        let flags = OFlags::WRONLY | OFlags::CREATE | OFlags::EXCL;
        let create = |name: &str| tree::open(&check.directory, name, flags);
        File::from(create("data")?).write_all(of_round(0).as_bytes())?;
        create(&of_round(0))?;
        let lock = create("lock")?;
        // Without locks the others say that they got it.
        _ = update_lock::try_byte(&lock);
        check.lock = Some(lock);
        let kind = mounts::of(&check.directory).map(|mount| mount.kind);
        if Rules::of(&kind.unwrap_or_default()).reads == Reads::Plain {
            check.data = Some(tree::open(&check.directory, "data", OFlags::RDWR)?.into());
        }
        Ok(check)
    }

    /// Changes data, attribute and name, and does not close the file.
    ///
    /// # Errors
    /// The file system fails.
    pub fn change(&self, round: u32) -> io::Result<()> {
        change(&self.directory, self.data.as_ref(), round)
    }

    /// Looks at the files by their paths, and through the open file. Does not try its own lock.
    ///
    /// # Errors
    /// The file system fails.
    pub fn look(&self, round: u32) -> io::Result<Sight> {
        let mut bytes = of_round(round).into_bytes();
        // First, because another open may refresh the cache.
        if let Some(data) = &self.data {
            data.read_exact_at(&mut bytes, 0)?;
        }
        let mut sight = look_at_files(&self.directory, round)?;
        sight.data = sight.data.filter(|_| bytes == of_round(round).as_bytes());
        Ok(sight)
    }
}

impl Drop for CoherenceCheck {
    fn drop(&mut self) {
        // NFS and FUSE keep an open file under another name when it is deleted.
        (self.lock, self.data) = (None, None);
        // Through its descriptor: the name may lead to another directory by now.
        let unlink = |name| fs::unlinkat(&self.directory, name, AtFlags::empty());
        let removed = tree::names(&self.directory)
            .and_then(|names| names.into_iter().try_for_each(unlink))
            .and_then(|()| fs::unlinkat(&self.root, &self.name, AtFlags::REMOVEDIR));
        if let Err(error) = tree::found(removed) {
            tracing::warn!(%error, place = self.name, "coherence check directory not \
                removed: remove it manually");
        }
    }
}

/// Changes data, attribute and name from those of the round before.
///
/// # Errors
/// This node does not see the check, or cannot write.
pub fn change_for_check(root: &Path, id: u64, round: u32) -> io::Result<()> {
    change(&place(root, id)?, None, round)
}

/// `kept`: the data file, if it stays open.
pub(super) fn change(place: &OwnedFd, kept: Option<&File>, round: u32) -> io::Result<()> {
    let opened;
    let data = match kept {
        Some(data) => data,
        None => {
            opened = File::from(tree::open(place, "data", OFlags::WRONLY)?);
            &opened
        }
    };
    if data.metadata()?.len() > DATA_BYTES_MAX {
        return Err(io::Error::other("the check's directory holds another file"));
    }
    match data.set_xattr(ATTRIBUTE, of_round(round).as_bytes()) {
        Err(error) if error.kind() != io::ErrorKind::Unsupported => return Err(error),
        _ => {}
    }
    // Another node may have given the name that this one remembers.
    let old = of_round(round.saturating_sub(1));
    fs::renameat(place, old, place, of_round(round))?;
    // In place and of the same length: nothing but the data tells. It comes last, because another
    // call could push it out of a cache.
    data.write_all_at(of_round(round).as_bytes(), 0)
}

/// Tells whether a lock is refused. A failure of the storage is no refusal.
fn is_locked(place: &OwnedFd) -> io::Result<bool> {
    let tried = match tree::open(place, "lock", OFlags::WRONLY) {
        Err(Errno::ROFS) => {
            update_lock::try_shared_byte(&tree::open(place, "lock", OFlags::RDONLY)?)
        }
        file => update_lock::try_byte(&file?),
    };
    match tried {
        Err(Errno::AGAIN | Errno::ACCESS) => Ok(true),
        Ok(()) | Err(Errno::NOSYS | Errno::OPNOTSUPP | Errno::NOLCK | Errno::INVAL) => Ok(false),
        Err(errno) => Err(errno.into()),
    }
}

/// Looks at it as a client's request would: by its path.
///
/// # Errors
/// This node does not see the check.
pub fn look_for_check(root: &Path, id: u64, round: u32) -> io::Result<Sight> {
    look(&place(root, id)?, round)
}

pub(super) fn look(place: &OwnedFd, round: u32) -> io::Result<Sight> {
    let mut sight = look_at_files(place, round)?;
    sight.is_locked = is_locked(place)?;
    Ok(sight)
}

fn look_at_files(place: &OwnedFd, round: u32) -> io::Result<Sight> {
    let number = |bytes: &[u8]| {
        std::str::from_utf8(bytes)
            .ok()
            .and_then(|text| text.parse().ok())
    };
    let exists = |round| fs::statat(place, of_round(round), AtFlags::SYMLINK_NOFOLLOW).is_ok();
    let path_only = OFlags::PATH | OFlags::NOFOLLOW | OFlags::CLOEXEC;
    let stat = File::from(fs::openat(place, "data", path_only, Mode::empty())?).metadata()?;
    let old = round.saturating_sub(1);
    let name = if exists(old) { Some(old) } else { Some(round) };
    let (mut data, mut bytes) = (
        File::from(tree::open(place, "data", OFlags::RDONLY)?),
        Vec::new(),
    );
    (&mut data).take(DATA_BYTES_MAX).read_to_end(&mut bytes)?;
    Ok(Sight {
        data: number(&bytes),
        name: name.filter(|name| exists(*name)),
        attribute: data
            .get_xattr(ATTRIBUTE)
            .ok()
            .flatten()
            .and_then(|value| number(&value)),
        inode: stat.ino(),
        modified_ns: i128::from(stat.mtime()) * 1_000_000_000 + i128::from(stat.mtime_nsec()),
        is_locked: false,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn one_directory_is_coherent_and_nothing_is_left() {
        let dir = tempfile::tempdir().unwrap();
        {
            let _check = CoherenceCheck::begin(dir.path(), 7).unwrap();
            for round in 1..4 {
                change_for_check(dir.path(), 7, round).unwrap();
                let sight = look_for_check(dir.path(), 7, round).unwrap();
                assert_eq!(
                    (sight.data, sight.name, sight.is_locked),
                    (Some(round), Some(round), true)
                );
                assert!(sight.attribute.is_none_or(|attribute| attribute == round));
            }
            assert!(
                look_for_check(dir.path(), 8, 1).is_err(),
                "a node with another directory"
            );
        }
        assert_eq!(std::fs::read_dir(dir.path()).unwrap().count(), 0);
    }
}
