//! What an interrupted rewrite or link has left in a directory. It goes with its directory. Every
//! other entry keeps the directory, also one that no listing shows.

use std::os::fd::AsFd;

use rustix::fs::{self, AtFlags, OFlags};

use super::{node::Node, resolve::for_each_raw, rewrite, tree};
use crate::Result;

impl Node {
    /// The entries of a directory, if all of them are leftovers.
    pub(super) fn leftovers(&self) -> Result<Option<Vec<Vec<u8>>>> {
        let fd = self.reopen(OFlags::RDONLY | OFlags::DIRECTORY)?;
        let (mut names, mut are_all) = (Vec::new(), true);
        for_each_raw(fd.as_fd(), &self.path, |name, kind| {
            are_all = rewrite::is_copy(name) && kind != fs::FileType::Directory;
            names.push(name.to_vec());
            are_all
        })?;
        Ok(are_all.then_some(names))
    }

    /// Counts the entries of a directory that are no leftovers, whether listings show them or not.
    pub(super) fn count_entries(&self) -> Result<usize> {
        let (fd, mut count) = (self.reopen(OFlags::RDONLY | OFlags::DIRECTORY)?, 0);
        for_each_raw(fd.as_fd(), &self.path, |name, _| {
            count += usize::from(!rewrite::is_copy(name));
            true
        })?;
        Ok(count)
    }

    /// Empties a directory that has nothing but leftovers, and leaves any other as it is.
    pub(super) fn remove_leftovers(&self) -> Result<()> {
        for name in self.leftovers()?.unwrap_or_default() {
            tree::found(fs::unlinkat(&self.fd, name, AtFlags::empty()))
                .map_err(|e| self.error("unlink", e))?;
        }
        Ok(())
    }
}
