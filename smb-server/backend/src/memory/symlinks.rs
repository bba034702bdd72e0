//! Symbolic links to directories, as an administrator makes them beside the server.

use std::sync::Arc;

use super::MemoryBackend;
use super::inode::Inode;
use crate::{BackendError, RelPath, Result, name};

impl MemoryBackend {
    /// Makes a symbolic link in `directory`. `target` is a directory, and relative to that one.
    /// Paths lead through the link; it is not listed, and cannot be changed.
    ///
    /// # Errors
    /// There is no such directory.
    pub fn add_symlink(&self, directory: &RelPath, name: &str, target: RelPath) -> Result<()> {
        let _names = self.locked();
        let (directory, _) = self.found(directory)?;
        (directory.contents.lock().symlinks).insert(name.to_owned(), target);
        Ok(())
    }

    /// The path behind the links of a path; None: it has no link. The caller holds the lock of names.
    pub(super) fn behind_symlinks(&self, path: &RelPath) -> Option<RelPath> {
        let (mut names, mut directory) = (Vec::new(), Some(self.root.clone()));
        let mut has_link = false;
        for name in path.components() {
            let link = directory.as_ref().and_then(|at| at.symlink(name));
            has_link |= link.is_some();
            let steps = link.map_or_else(
                || vec![name.to_owned()],
                |(_, target)| target.components().map(str::to_owned).collect(),
            );
            for step in steps {
                directory = directory.and_then(|at| Some(at.find(&step)?.1));
                names.push(step);
            }
        }
        let real = has_link.then(|| RelPath::from_components(names.iter().map(String::as_str)))?;
        Some(real.ok()?.looked_up_like(path))
    }
}

impl Inode {
    fn symlink(&self, wanted: &str) -> Option<(String, RelPath)> {
        let contents = self.contents.lock();
        let mut links = contents.symlinks.iter();
        let (name, target) = links.find(|(name, _)| name::eq_ignore_case(name, wanted))?;
        Some((name.clone(), target.clone()))
    }

    /// The name of a link in this directory, and the directory behind it.
    pub(super) fn follow(
        self: &Arc<Self>,
        wanted: &str,
        path: &RelPath,
    ) -> Result<Option<(String, Arc<Self>)>> {
        let Some((name, target)) = self.symlink(wanted) else {
            return Ok(None);
        };
        if path.is_no_follow() {
            let path = path.as_str().to_owned();
            return Err(BackendError::Escapes { path });
        }
        let behind =
            (target.components()).try_fold(self.clone(), |at, step| Some(at.find(step)?.1));
        Ok(behind.map(|directory| (name, directory)))
    }
}
