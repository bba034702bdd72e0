//! A file in a snapshot or in a recycle bin has the permissions of the past. Those of today count
//! too: of the same path, or else of the nearest directory above it that still exists.

use smb_backend::{Backend, BackendError, RelPath, Security};
use smb_types::{AccessMask, NtStatus};

use super::{Asker, is_private_bin, names::Today};
use crate::{blocking::blocking, error::Refusal};

/// What may stand for a file of the past.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Successor {
    /// Whatever has its path.
    SamePath,
    /// Only a directory: a new file with the name of a deleted one says nothing about it.
    Directory,
}

fn is_gone(error: &BackendError) -> bool {
    matches!(
        error,
        BackendError::NotFound { .. }
            | BackendError::ParentNotFound { .. }
            | BackendError::NotADirectory { .. }
            | BackendError::Escapes { .. }
            | BackendError::NameInvalid { .. }
            | BackendError::NameTooLong { .. }
    )
}

/// A path of these names that is looked up like another one.
fn path_of<'a>(
    names: impl IntoIterator<Item = &'a str>,
    like: &RelPath,
) -> Result<RelPath, BackendError> {
    let root = RelPath::root().looked_up_like(like);
    let path = (names.into_iter()).try_fold(root, |path, name| path.join(name));
    path.map_err(|error| BackendError::from_path(error, like.as_str()))
}

/// The longest start of a path that is a directory.
fn nearest_directory(fs: &dyn Backend, path: &RelPath) -> Result<RelPath, BackendError> {
    let start = |depth| path_of(path.components().take(depth), path);
    let (mut found, mut missing) = (0, path.components().count() + 1);
    while missing - found > 1 {
        let depth = found.midpoint(missing);
        match start(depth).and_then(|start| fs.lookup(&start)) {
            Ok(entry) if entry.metadata.is_directory() => found = depth,
            Err(error) if !is_gone(&error) => return Err(error),
            Ok(_) | Err(_) => missing = depth,
        }
    }
    start(found)
}

/// Where a file in `TOP\.recycle\USER\DAY` was. None: the path leads to no such file.
fn before_deletion(
    path: &RelPath,
    on_the_way: &[Security],
) -> Result<Option<RelPath>, BackendError> {
    let depth = path.components().count();
    let bin = on_the_way.iter().take(depth).position(is_private_bin);
    let Some(bin) = bin.filter(|bin| *bin >= 2 && depth > bin + 1) else {
        return Ok(None);
    };
    let top = path.components().take(bin - 2);
    path_of(top.chain(path.components().skip(bin + 1)), path).map(Some)
}

impl Asker {
    /// None for a file of the present. `is_in_bin`: a private recycle bin is on the way.
    pub(super) fn today(
        &self,
        path: &RelPath,
        on_the_way: &[Security],
        is_in_bin: bool,
    ) -> Result<Option<Today>, Refusal> {
        let is_version = self.names.shows_snapshot() || path.snapshot().is_some();
        if !is_version && !is_in_bin {
            return Ok(None);
        }
        let path = path.clone().without_snapshot();
        let deleted = before_deletion(&path, on_the_way)?;
        let deleted = deleted.map(|path| self.left_by(&path, Successor::Directory));
        let version = is_version.then(|| self.left_by(&path, Successor::SamePath));
        let all = [deleted.transpose()?, version.transpose()?];
        Ok(all.into_iter().flatten().reduce(|first, second| Today {
            rights: first.rights & second.rights,
            ..if first.rights.is_empty() {
                first
            } else {
                second
            }
        }))
    }

    fn left_by(&self, path: &RelPath, successor: Successor) -> Result<Today, Refusal> {
        let fs = self.names.present();
        if successor == Successor::SamePath {
            match blocking(|| fs.security(path)) {
                Err(error) if is_gone(&error) => {}
                security => return self.rights_today(fs, path, &security?),
            }
        }
        let directory = blocking(|| nearest_directory(fs, path))?;
        let security = blocking(|| fs.security(&directory))?;
        let today = self.rights_today(fs, &directory, &security)?;
        let rights = match today.rights.contains(AccessMask::READ_DATA) {
            true => AccessMask::FILE_ALL,
            false => AccessMask::NONE,
        };
        Ok(Today { rights, ..today })
    }

    fn rights_today(
        &self,
        fs: &dyn Backend,
        path: &RelPath,
        security: &Security,
    ) -> Result<Today, Refusal> {
        let reached = match blocking(|| fs.security_on_the_way(path)) {
            Ok(on_the_way) => self.pass_present(path, &on_the_way),
            Err(error) => Err(error.into()),
        };
        let rights = match reached {
            Ok(at) => self.present_rights(&at, security),
            Err(refusal) if refusal.status == NtStatus::ACCESS_DENIED => AccessMask::NONE,
            Err(refusal) => return Err(refusal),
        };
        let depth = path.components().count();
        Ok(Today { rights, depth })
    }
}
