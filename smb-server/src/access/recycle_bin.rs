//! The recycle bin on disk: `.recycle\DAY\PATH`, in the share's root or in each home folder.
//!
//! Each directory in the bin has the owner and the permissions of the one that it stands for, so a
//! deleted file is open to nobody who could not reach it before. All calls block.

use smb_backend::{
    BackendError, CreateArgs, FileKey, FileKind, OpenHow, RelPath, Security, Stability,
    StoredDescriptor, UnixOwner, Want, name::eq_ignore_case,
};
use smb_types::FileAttributes;

use super::{Accounts, Names, posix};
use crate::state::features::Features;

/// The name of the bin.
const BIN: &str = ".recycle";
/// Most names that are tried for one file or directory.
const NAMES_MAX: u32 = 1000;

/// The directory whose bin takes a path, and the path below it. None: the path is in a bin, or has
/// none.
pub(super) fn place_in_bin(features: &Features, path: &RelPath) -> Option<(RelPath, RelPath)> {
    let home =
        RelPath::from_components(path.components().take(features.home_folders.into())).ok()?;
    let rest = path.within(&home)?;
    let is_in_bin = rest
        .components()
        .next()
        .is_some_and(|first| eq_ignore_case(first, BIN));
    (!is_in_bin).then_some((home, rest))
}

/// `name`, then `name (2)` and so on; an extension stays last.
fn numbered(name: &str) -> impl Iterator<Item = String> {
    let (stem, extension) =
        name.split_at(name.rfind('.').filter(|at| *at > 0).unwrap_or(name.len()));
    let others = (2..=NAMES_MAX).map(move |number| format!("{stem} ({number}){extension}"));
    std::iter::once(name.to_owned()).chain(others)
}

/// A move to the bin.
pub(crate) struct Recycling<'a> {
    pub(crate) features: &'a Features,
    pub(crate) accounts: &'a Accounts,
    /// The name of today's directory.
    pub(crate) day: &'a str,
    pub(crate) stability: Stability,
}

impl Names {
    /// Moves a file that is to be deleted into the bin. Gives the new directories and the new name;
    /// nothing for a file that is not kept.
    pub(crate) fn recycle(
        &self,
        path: &RelPath,
        expected: FileKey,
        how: &Recycling<'_>,
    ) -> Result<Vec<RelPath>, BackendError> {
        let Some((home, real)) = self.kept_as(path, expected, how.features)? else {
            return Ok(Vec::new());
        };
        let join = |directory: &RelPath, name: &str| {
            directory
                .join(name)
                .map_err(|error| BackendError::from_path(error, name))
        };
        // A link may lead out of the home folder: then every directory from the root on counts.
        let is_in_home = home
            .components()
            .eq(real.components().take(home.components().count()));
        let mut original = if is_in_home {
            home.clone()
        } else {
            RelPath::root()
        };
        let rest = real.within(&original).unwrap_or_default();
        let (mut made, args) = (Vec::new(), self.like(&home, how.accounts)?);
        let mut directory = join(&home, BIN)?;
        if self.make_directory(&directory, &args, how.stability)? {
            made.push(directory.clone());
        }
        directory = self.backend.resolve_links(&directory)?;
        directory = self.directory_like(&directory, how.day, &args, how.stability, &mut made)?;
        for name in rest.parent().unwrap_or_default().components() {
            original = join(&original, name)?;
            let args = self.like(&original, how.accounts)?;
            directory = self.directory_like(&directory, name, &args, how.stability, &mut made)?;
        }
        for name in numbered(real.file_name().unwrap_or_default()) {
            let to = join(&directory, &name)?;
            match self.backend.rename(path, &to, false, how.stability) {
                Err(BackendError::Exists { .. }) => {}
                moved => return moved.map(|()| made.into_iter().chain([to]).collect()),
            }
        }
        Err(BackendError::Exists {
            path: directory.to_string(),
        })
    }

    /// The directory whose bin takes a file, and the file's path, both without symbolic links.
    /// None: the file is not kept.
    fn kept_as(
        &self,
        path: &RelPath,
        expected: FileKey,
        features: &Features,
    ) -> Result<Option<(RelPath, RelPath)>, BackendError> {
        let place = place_in_bin(features, path).filter(|_| !path.is_set_aside());
        let (Some((home, rest)), Some(parent), Some(name)) =
            (place, path.parent(), path.file_name())
        else {
            return Ok(None);
        };
        let metadata = self.backend.lookup(path)?.metadata;
        if metadata.key != expected.base()
            || metadata.size == 0
            || rest
                .components()
                .any(|name| features.recycle.exclude.matches(name))
        {
            return Ok(None);
        }
        let real = self.backend.resolve_links(&parent)?.join(name);
        let real = real.map_err(|error| BackendError::from_path(error, name))?;
        // Only the last name can be a link now, and deleting a link loses no data.
        if self.backend.has_symlink(&real) || place_in_bin(features, &real).is_none() {
            return Ok(None);
        }
        Ok(Some((self.backend.resolve_links(&home)?, real)))
    }

    /// What a new directory needs to have the permissions of this one.
    fn like(&self, directory: &RelPath, accounts: &Accounts) -> Result<CreateArgs, BackendError> {
        let security = self.backend.security(directory)?;
        let (descriptor, mode) = match &security.stored {
            StoredDescriptor::Bytes(bytes) => (Some(bytes.clone()), security.mode),
            StoredDescriptor::None if security.acl.is_empty() => (None, security.mode),
            // With a POSIX ACL the bits of the group are its mask.
            StoredDescriptor::None => (Some(posix::derive(&security, accounts).to_bytes()), 0o700),
            StoredDescriptor::Damaged => (None, 0o700),
        };
        Ok(CreateArgs {
            kind: FileKind::Directory,
            attributes: FileAttributes::NONE,
            security_descriptor: descriptor,
            mode: Some(mode),
            owner: Some(UnixOwner {
                uid: security.uid,
                gid: Some(security.gid),
            }),
            ..CreateArgs::default()
        })
    }

    /// False: the name exists.
    fn make_directory(
        &self,
        path: &RelPath,
        args: &CreateArgs,
        stability: Stability,
    ) -> Result<bool, BackendError> {
        let how = OpenHow {
            create: args.clone(),
            stability,
            ..OpenHow::create_new(FileKind::Directory)
        };
        match self.backend.open(path, &how) {
            Err(BackendError::Exists { .. }) => Ok(false),
            made => made.map(|_| true),
        }
    }

    /// Finds or makes a directory with these permissions. One with other permissions is passed over:
    /// those of the original have changed today.
    fn directory_like(
        &self,
        parent: &RelPath,
        name: &str,
        args: &CreateArgs,
        stability: Stability,
        made: &mut Vec<RelPath>,
    ) -> Result<RelPath, BackendError> {
        let fits = |found: Security| {
            let stored = args
                .security_descriptor
                .clone()
                .map_or(StoredDescriptor::None, StoredDescriptor::Bytes);
            found.kind == FileKind::Directory
                && found.stored == stored
                && args
                    .mode
                    .is_some_and(|mode| (mode ^ found.mode) & 0o1777 == 0)
                && args.owner
                    == Some(UnixOwner {
                        uid: found.uid,
                        gid: Some(found.gid),
                    })
        };
        for name in numbered(name) {
            let path = parent
                .join(&name)
                .map_err(|error| BackendError::from_path(error, &name))?;
            if self.make_directory(&path, args, stability)? {
                made.push(path.clone());
                return Ok(path);
            }
            if fits(self.backend.security(&path)?) && !self.backend.has_symlink(&path) {
                return Ok(path);
            }
        }
        Err(BackendError::Exists {
            path: parent.to_string(),
        })
    }

    /// The entries of a directory; none for a symbolic link, which may lead to live data.
    fn entries(&self, directory: &RelPath) -> Vec<RelPath> {
        if self.backend.has_symlink(directory) {
            return Vec::new();
        }
        let opened = self.backend.open(directory, &OpenHow::existing(Want::READ));
        let names = opened
            .and_then(|opened| opened.file.names())
            .unwrap_or_default();
        names
            .iter()
            .filter_map(|name| directory.join(name).ok())
            .collect()
    }

    /// The directories of all days, in all bins of the share.
    pub(crate) fn days_in_bins(&self, features: &Features) -> Vec<RelPath> {
        let root = RelPath::root();
        let homes = if features.home_folders {
            self.entries(&root)
        } else {
            vec![root]
        };
        let bins = homes.iter().filter_map(|home| home.join(BIN).ok());
        bins.flat_map(|bin| self.entries(&bin)).collect()
    }

    /// Removes a file, a symbolic link or an empty directory of a bin, unless it is in use. Gives
    /// the entries of a directory that has some.
    pub(crate) fn expire(
        &self,
        path: &RelPath,
        is_in_use: impl Fn(FileKey) -> bool,
    ) -> Result<Vec<RelPath>, BackendError> {
        if !self.backend.has_symlink(path) {
            let metadata = self.backend.lookup(path)?.metadata;
            let entries = if metadata.is_directory() {
                self.entries(path)
            } else {
                Vec::new()
            };
            if !entries.is_empty() || is_in_use(metadata.key) {
                return Ok(entries);
            }
        }
        // A directory on the way may have become a link since it was listed.
        self.backend.remove_without_following(path)?;
        Ok(Vec::new())
    }
}
