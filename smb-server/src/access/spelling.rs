//! The entry that a name leads to on storage that folds names (docs/design/files.md, Storage that
//! folds names). Decides nothing. All calls block.

use smb_backend::{BackendError, MustBe, RelPath, Want, name::loose_chars};

use super::{Names, names::open_existing};

impl Names {
    /// The entries of its directory to which the storage may resolve the last name of a path. None:
    /// the name means only itself, because it is listed in this spelling or the directory folds no
    /// names.
    pub(super) fn entries_alike(
        &self,
        path: &RelPath,
    ) -> Result<Option<Vec<String>>, BackendError> {
        let (Some(parent), Some(name)) = (path.parent(), path.file_name()) else {
            return Ok(None);
        };
        let opened = self.read(&parent.no_follow(false), |fs, path| {
            open_existing(fs, path, None, Want::READ, MustBe::Directory)
        });
        let directory = match opened {
            Ok(opened) => opened.file,
            // The lookup of the path fails for the same reason.
            Err(
                BackendError::NotFound { .. }
                | BackendError::ParentNotFound { .. }
                | BackendError::NotADirectory { .. }
                | BackendError::Escapes { .. },
            ) => return Ok(None),
            Err(error) => return Err(error),
        };
        if !directory.extras().is_some_and(|it| it.may_fold_names()) {
            return Ok(None);
        }
        let mut entries = directory.names()?;
        if entries.iter().any(|entry| entry == name) {
            return Ok(None);
        }
        let wanted: Vec<char> = loose_chars(name).collect();
        entries.retain(|entry| loose_chars(entry).eq(wanted.iter().copied()));
        Ok(Some(entries))
    }

    /// The path of an existing file, with each name as its directory lists it.
    pub(crate) fn as_listed(&self, path: &RelPath) -> Result<RelPath, BackendError> {
        let mut listed = RelPath::root().looked_up_like(path);
        for name in path.components() {
            let Ok(typed) = listed.join(name) else {
                return Ok(path.clone());
            };
            let entry = self.entries_alike(&typed)?.and_then(|mut all| all.pop());
            listed = (entry.and_then(|entry| listed.join(&entry).ok())).unwrap_or(typed);
        }
        Ok(listed)
    }
}
