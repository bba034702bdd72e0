//! Entries that no listing shows and that hold no data of their own: pipes, sockets, devices, links
//! that lead nowhere or out of the root of resolution, and the copy of an interrupted rewrite. They
//! go with their directory, which clients see empty. Where links are not followed, none is a
//! leftover.

use std::os::fd::{AsFd, OwnedFd};

use rustix::{
    fs::{self, AtFlags, FileType, OFlags},
    io::Errno,
};

use super::{PosixBackend, mapped_names::shown, node::Node, resolve::for_each_raw, rewrite, tree};
use crate::{RelPath, Result};

impl PosixBackend {
    /// The entries of a directory, if all of them are leftovers.
    pub(super) fn leftovers(
        &self,
        directory: &Node,
        path: &RelPath,
    ) -> Result<Option<Vec<Vec<u8>>>> {
        let fd = directory.reopen(OFlags::RDONLY | OFlags::DIRECTORY)?;
        let (mut names, mut are_all) = (Vec::new(), true);
        for_each_raw(fd.as_fd(), &directory.path, |name, kind| {
            are_all = (!matches!(kind, FileType::RegularFile | FileType::Directory)
                || rewrite::is_copy(name))
                && self.is_leftover(&fd, path, name);
            names.push(name.to_vec());
            are_all
        })?;
        Ok(are_all.then_some(names))
    }

    /// Empties a directory that has nothing but leftovers, and leaves any other as it is.
    pub(super) fn remove_leftovers(&self, directory: &Node, path: &RelPath) -> Result<()> {
        for name in self.leftovers(directory, path)?.unwrap_or_default() {
            // A local program may have put a file there since.
            if self.is_leftover(&directory.fd, path, &name) {
                tree::found(fs::unlinkat(&directory.fd, name, AtFlags::empty()))
                    .map_err(|e| directory.error("unlink", e))?;
            }
        }
        Ok(())
    }

    fn is_leftover(&self, directory: &OwnedFd, path: &RelPath, name: &[u8]) -> bool {
        let stat = fs::statat(directory, name, AtFlags::SYMLINK_NOFOLLOW);
        match stat.map(|stat| FileType::from_raw_mode(stat.st_mode)) {
            // The second name of a link that is being made.
            Ok(FileType::Symlink) if rewrite::is_copy(name) => true,
            Ok(FileType::Symlink) => path.join(&shown(name)).is_ok_and(|link| {
                matches!(
                    self.open_path(&link, OFlags::PATH),
                    Err(Errno::NOENT | Errno::XDEV | Errno::LOOP | Errno::NOTDIR | Errno::ACCESS)
                )
            }),
            Ok(FileType::RegularFile) => rewrite::is_copy(name),
            Ok(FileType::Directory | FileType::Unknown) | Err(_) => false,
            Ok(_) => true,
        }
    }
}
