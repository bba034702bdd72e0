//! Whether two nodes have the same directory: one creates an empty file, and the other looks it up.
//!
//! The name was never used before, so no cache can answer the lookup. Each pair of nodes has a
//! directory of its own for these files, on which no third machine holds CephFS capabilities.

use std::{
    io,
    os::fd::{AsFd as _, OwnedFd},
    path::Path,
    time::{SystemTime, UNIX_EPOCH},
};

use rustix::{
    fs::{self, AtFlags, Mode, OFlags},
    io::Errno,
};

use super::{
    coherence::{self, CoherenceCheck, Sight},
    errno::error,
    marker,
    node_file::directory_of,
    resolve::{for_each_raw, open_beneath},
    root_id::RootId,
    tree,
};
use crate::{BackendError, Result};

/// A file of this age was left by a node that died during a check, seconds.
const LEFT_AFTER_S: u64 = 24 * 3600;

/// The file of one check.
#[derive(Clone, Copy, PartialEq, Eq, Debug, serde::Serialize, serde::Deserialize)]
pub struct VisibilityFile {
    /// The node that creates it.
    pub writer: u64,
    /// The node that looks it up.
    pub reader: u64,
    /// A random number.
    pub id: u64,
}

impl VisibilityFile {
    fn directory(self) -> String {
        format!("{}/for.{}", directory_of(self.writer), self.reader)
    }

    fn name(self) -> String {
        format!("{:016x}", self.id)
    }

    fn make_directory(self, root: &OwnedFd) -> Result<OwnedFd, Errno> {
        let of_node = open_or_make(root, &directory_of(self.writer))?;
        open_or_make(&of_node, &format!("for.{}", self.reader))
    }

    /// Begins a coherence check, whose directory takes the place of the file.
    ///
    /// # Errors
    /// The directory is not `root` any more, or is not writable.
    pub fn begin_check(self, directory: &Path, root: RootId) -> io::Result<CoherenceCheck> {
        let root = open_root(directory, root).map_err(io::Error::other)?;
        CoherenceCheck::begin_in(self.make_directory(&root)?, self.name())
    }

    /// Takes part in the coherence check of another node: `changes` its files, and looks at them.
    ///
    /// # Errors
    /// `NotFound` if this node does not see the check.
    pub fn step(
        self,
        directory: &Path,
        root: RootId,
        round: u32,
        changes: bool,
    ) -> io::Result<Sight> {
        let root = open_root(directory, root).map_err(io::Error::other)?;
        let place = open_directory(&root, &format!("{}/{}", self.directory(), self.name()))?;
        if changes {
            coherence::change(&place, None, round)?;
        }
        coherence::look(&place, round)
    }

    /// Creates the file in a share's directory.
    ///
    /// # Errors
    /// The directory is not `root` any more, or is not writable.
    pub fn create(self, directory: &Path, root: RootId) -> Result<()> {
        let root = open_root(directory, root)?;
        let create = || {
            let of_pair = self.make_directory(&root)?;
            let flags = OFlags::WRONLY | OFlags::CREATE | OFlags::EXCL | OFlags::CLOEXEC;
            fs::openat(&of_pair, self.name(), flags, Mode::RUSR).map(drop)
        };
        create().map_err(|errno| error("create", &self.directory(), errno))
    }

    /// Tells whether the file is in a share's directory.
    ///
    /// # Errors
    /// The directory is not `root` any more, or the file system fails.
    pub fn is_visible(self, directory: &Path, root: RootId) -> Result<bool> {
        let path = format!("{}/{}", self.directory(), self.name());
        let root = open_root(directory, root)?;
        match open_beneath(root.as_fd(), &path, OFlags::PATH, Mode::empty()) {
            Ok(_) => Ok(true),
            Err(Errno::NOENT) => Ok(false),
            Err(errno) => Err(error("open", &path, errno)),
        }
    }

    /// Removes the file, and those that earlier checks have left.
    ///
    /// # Errors
    /// The directory is not `root` any more, or the file system fails.
    pub fn remove(self, directory: &Path, root: RootId) -> Result<()> {
        let (root, path) = (open_root(directory, root)?, self.directory());
        let failed = |errno| error("unlink", &path, errno);
        let of_pair = open_directory(&root, &path).map_err(failed)?;
        fs::unlinkat(&of_pair, self.name(), AtFlags::empty()).map_err(failed)?;
        let now = SystemTime::now().duration_since(UNIX_EPOCH);
        let limit = now
            .unwrap_or_default()
            .as_secs()
            .saturating_sub(LEFT_AFTER_S);
        let is_old = |stat: fs::Stat| u64::try_from(stat.st_mtime).is_ok_and(|time| time < limit);
        for_each_raw(of_pair.as_fd(), &path, |name, _| {
            if fs::statat(&of_pair, name, AtFlags::SYMLINK_NOFOLLOW).is_ok_and(is_old) {
                // The next check tries again.
                let _ = tree::remove(&of_pair, name);
            }
            true
        })
    }
}

pub(super) fn open_root(directory: &Path, expected: RootId) -> Result<OwnedFd> {
    let root = marker::open(directory)?;
    if RootId::of(&root)? != expected {
        let path = directory.display().to_string();
        return Err(BackendError::MarkerMismatch { path });
    }
    Ok(root)
}

fn open_directory(parent: &OwnedFd, path: &str) -> Result<OwnedFd, Errno> {
    let flags = OFlags::RDONLY | OFlags::DIRECTORY | OFlags::NOFOLLOW;
    open_beneath(parent.as_fd(), path, flags, Mode::empty())
}

/// Tries to open first: on CephFS, a change of the parent waits for every client that has read it.
fn open_or_make(parent: &OwnedFd, name: &str) -> Result<OwnedFd, Errno> {
    match open_directory(parent, name) {
        Err(Errno::NOENT) => match fs::mkdirat(parent, name, Mode::RWXU) {
            Ok(()) | Err(Errno::EXIST) => open_directory(parent, name),
            Err(errno) => Err(errno),
        },
        opened => opened,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::inspect_root;

    #[test]
    fn the_file_is_visible_in_its_directory_only_and_nothing_is_left() {
        let (a, b) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
        let (a, b) = (a.path(), b.path());
        let [of_a, of_b] = [a, b].map(|path| inspect_root(path).unwrap().root);
        let [left, running, file] = [1, 2, 3].map(|id| VisibilityFile {
            writer: 1,
            reader: 2,
            id,
        });
        for file in [left, running, file] {
            file.create(a, of_a).unwrap();
        }
        assert!(file.is_visible(a, of_a).unwrap());
        assert!(!file.is_visible(b, of_b).unwrap());
        assert!(file.is_visible(b, of_a).is_err(), "mounted again meanwhile");
        let old = std::fs::File::open(a.join(left.directory()).join(left.name())).unwrap();
        old.set_modified(UNIX_EPOCH).unwrap();
        file.remove(a, of_a).unwrap();
        let there = [left, running, file].map(|file| file.is_visible(a, of_a).unwrap());
        assert_eq!(there, [false, true, false]);
    }
}
