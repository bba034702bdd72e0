//! Finds an open file that a program outside SMB has moved.

use std::collections::VecDeque;

use smb_backend::{Backend, BackendError, ByKernelHandle, FileKey, MustBe, RelPath, Want};

use super::{Allowed, Names, names::open_existing};

/// A search ends after so many names.
const NAMES_MAX: usize = 100_000;

impl Names {
    /// Opens the file of an open that the records have, wherever it is: the open's permissions were
    /// decided when it was opened. None: it is deleted, or cannot be opened this way here. Blocks.
    pub(crate) fn reopen_by_kernel_handle(
        &self,
        record: &persistence_model::Open,
        by: &ByKernelHandle<'_>,
    ) -> Result<Option<Allowed>, BackendError> {
        let opened = match self.backend.open_by_kernel_handle(by) {
            Err(BackendError::NotSupported { .. }) => None,
            result => if_there(result)?,
        };
        Ok(opened.map(|opened| Allowed {
            file: opened.file,
            path: opened.path,
            granted: record.granted_access,
            maximal: record.granted_access,
        }))
    }

    /// Searches for a file below `root`, beginning where it was and going on outwards. For the
    /// server alone. Blocks.
    pub(crate) fn search(
        &self,
        root: &RelPath,
        was_at: &RelPath,
        is_wanted: impl Fn(FileKey) -> bool,
    ) -> Result<Option<RelPath>, BackendError> {
        let backend = &*self.backend;
        // Without a birth time, it may be a new file with the same number.
        let is_certain = |key: FileKey| key.generation != 0 || !backend.reuses_inode_numbers();
        // A node may have died before it reported a deletion or replacement.
        let mut aside = if_there(self.files_set_aside())?.into_iter().flatten();
        if let Some((path, key, _)) = aside.find(|(_, key, _)| is_wanted(*key)) {
            return Ok(is_certain(key).then_some(path));
        }
        let (mut searched, mut left) = (None, NAMES_MAX);
        let above = std::iter::successors(was_at.parent(), RelPath::parent);
        for top in above.filter(|top| top.starts_with(root) && !backend.has_symlink(top)) {
            let mut directories = VecDeque::from([top.clone()]);
            while let Some(at) = directories.pop_front() {
                let opened = open_existing(backend, &at, None, Want::READ, MustBe::Either);
                let Some(directory) = if_there(opened)? else {
                    continue;
                };
                for name in if_there(directory.file.names())?.unwrap_or_default() {
                    let Some(rest) = left.checked_sub(1) else {
                        return Ok(None);
                    };
                    left = rest;
                    let entry = if_there(directory.file.entry_by_name(&name))?.flatten();
                    let Some((entry, path)) = entry.zip(at.join(&name).ok()) else {
                        continue;
                    };
                    let key = entry.metadata.key;
                    if is_wanted(key) {
                        return Ok(is_certain(key).then_some(path));
                    } else if entry.metadata.is_directory() && is_new(backend, &path, &searched) {
                        directories.push_back(path);
                    }
                }
            }
            searched = Some(top);
        }
        Ok(None)
    }
}

/// A symbolic link leads to a directory that has a name of its own.
fn is_new(backend: &dyn Backend, directory: &RelPath, searched: &Option<RelPath>) -> bool {
    searched.as_ref() != Some(directory) && !backend.has_symlink(directory)
}

/// None: it is gone, or the server may not look at it.
fn if_there<T>(result: Result<T, BackendError>) -> Result<Option<T>, BackendError> {
    match result {
        Err(
            BackendError::NotFound { .. }
            | BackendError::ParentNotFound { .. }
            | BackendError::NotADirectory { .. }
            | BackendError::Escapes { .. }
            | BackendError::AccessDenied { .. },
        ) => Ok(None),
        result => result.map(Some),
    }
}
