//! Names that are given and taken: renaming, linking and removing.

use std::os::fd::{AsFd, OwnedFd};

use rustix::{
    fs::{self, AtFlags, FileType, Mode, OFlags, Statx},
    io::Errno,
};

use super::{
    Attempt, PosixBackend,
    errno::{error, pair_error, walk_error},
    give_name::{self, rename_to_free},
    mapped_names::{on_disk, shown_path},
    node::Node,
    replace,
    resolve::{Resolved, open_straight, spell},
    stat::{STATX, key_of, kind_of},
    volumes,
};
use crate::own_file::random_name;
use crate::{Backend as _, BackendError, FileKey, FileKind, OwnFile, RelPath, Result, Stability};

/// Who has a name: the name as spelled on disk, the file, its kind.
type Taken = (String, Statx, FileKind);

impl PosixBackend {
    /// Renames, under every rule of Windows that the file system does not know.
    pub(super) fn give_other_name(
        &self,
        from: &RelPath,
        to: &RelPath,
        replace: bool,
        stability: Stability,
    ) -> Result<()> {
        let (node, from) = &self.node(from)?;
        let (old_parent, old_name) = self.parent_of(from)?;
        let stat = node.statx()?;
        let (new_parent, new_name, taken) = self.target(to)?;
        let replaced = self.annex_of(&new_parent, taken.as_ref());
        let mut unspelled = None;
        let change = self.shared.names.changing(&new_parent);
        let is_move = from.parent().as_ref().map(RelPath::as_str)
            != to.parent().as_ref().map(RelPath::as_str);
        let at_source =
            (change.as_ref().filter(|_| is_move)).and_then(|it| it.at_source(&old_parent));
        match taken {
            // Only the spelling changes, or it is another name of the same file: Windows lets the
            // old name go.
            Some((_, other, _)) if is_same_file(&other, &stat) => {
                if self.is_same_name(&old_parent, &old_name, &new_parent, &new_name)? {
                    return Ok(());
                }
                let shown = |path: &RelPath| shown_path(path.as_str().as_bytes());
                let same_place = crate::name::eq_ignore_case(&shown(from), &shown(to));
                if !same_place {
                    if !replace {
                        return Err(BackendError::Exists {
                            path: to.as_str().to_owned(),
                        });
                    }
                    // The file's only name, visible twice through a bind mount: unlinking it loses
                    // the file.
                    if stat.stx_nlink < 2 {
                        return Err(BackendError::CrossDevice {
                            path: to.as_str().to_owned(),
                        });
                    }
                    fs::unlinkat(
                        &old_parent,
                        &*on_disk(&old_parent, &old_name),
                        AtFlags::empty(),
                    )
                    .map_err(|e| error("unlink", from.as_str(), e))?;
                    drop(at_source);
                    drop(change);
                    return self.sync_pair(&old_parent, &new_parent, to, stability);
                }
                self.rename_to_free((&old_parent, &old_name), (&new_parent, &new_name), to)?;
            }
            Some(_) if !replace => {
                return Err(BackendError::Exists {
                    path: to.as_str().to_owned(),
                });
            }
            Some((_, _, FileKind::Directory)) => {
                return Err(BackendError::IsADirectory {
                    path: to.as_str().to_owned(),
                });
            }
            Some((spelled, _, FileKind::File)) => {
                // One atomic step replaces the file under the spelling it has; the new spelling
                // comes after.
                self.rename_over((&old_parent, &old_name), (&new_parent, &spelled), to)?;
                self.release_values(replaced);
                unspelled = Some(spelled).filter(|s| *s != new_name);
            }
            None if replace
                && !self.shared.capabilities.rename_without_replacing
                && kind_of(&stat) == FileKind::File =>
            {
                self.rename_over((&old_parent, &old_name), (&new_parent, &new_name), to)?;
            }
            None => self.rename_to_free((&old_parent, &old_name), (&new_parent, &new_name), to)?,
        }
        if let Some(spelled) = unspelled {
            self.rename_to_free((&new_parent, &spelled), (&new_parent, &new_name), to)?;
        }
        at_source
            .into_iter()
            .for_each(|it| it.made(&old_parent, None));
        if let Some(change) = change {
            change.made(&new_parent, Some(&new_name));
        }
        self.sync_pair(&old_parent, &new_parent, to, stability)
    }

    /// Makes a hard link.
    pub(super) fn give_further_name(
        &self,
        from: &RelPath,
        to: &RelPath,
        replace: bool,
        stability: Stability,
    ) -> Result<()> {
        let (node, from) = self.node(from)?;
        let stat = node.statx()?;
        if kind_of(&stat) == FileKind::Directory {
            return Err(BackendError::IsADirectory {
                path: from.as_str().to_owned(),
            });
        }
        let (old_parent, old_name) = self.parent_of(&from)?;
        let (new_parent, new_name, taken) = self.target(to)?;
        let replaced = self.annex_of(&new_parent, taken.as_ref());
        let change = self.shared.names.changing(&new_parent);
        let old_name = on_disk(&old_parent, &old_name);
        let link = |name: &[u8]| {
            let linked = fs::linkat(&old_parent, &*old_name, &new_parent, name, AtFlags::empty());
            pair(linked, to)
        };
        match taken {
            Some(_) if !replace => {
                return Err(BackendError::Exists {
                    path: to.as_str().to_owned(),
                });
            }
            Some((_, other, _)) if is_same_file(&other, &stat) => return Ok(()),
            Some((_, _, FileKind::Directory)) => {
                return Err(BackendError::IsADirectory {
                    path: to.as_str().to_owned(),
                });
            }
            Some((spelled, _, FileKind::File)) => {
                // A link cannot replace a file. A rename can, and never leaves the name missing.
                let hidden = OwnFile::Rewrite.named(format_args!("link.{}", random_name()));
                link(hidden.as_bytes())?;
                let renamed = self.rename_over((&new_parent, &hidden), (&new_parent, &spelled), to);
                let undo = |_: &_| _ = fs::unlinkat(&new_parent, &hidden, AtFlags::empty());
                renamed.inspect_err(undo)?;
                self.release_values(replaced);
                if spelled != new_name {
                    self.rename_to_free((&new_parent, &spelled), (&new_parent, &new_name), to)?;
                }
            }
            None => link(&on_disk(&new_parent, &new_name))?,
        }
        if let Some(change) = change {
            change.made(&new_parent, Some(&new_name));
        }
        if stability == Stability::Stable {
            self.shared.sync_directory(&new_parent, to.as_str())?;
        }
        Ok(())
    }

    /// Removes a name after checking who has it.
    pub(super) fn remove(
        &self,
        path: &RelPath,
        expected: Option<FileKey>,
        kind: FileKind,
        stability: Stability,
    ) -> Result<()> {
        match self.remove_if_same(path, expected, kind, stability) {
            Err(
                refused @ (BackendError::KeyMismatch { .. }
                | BackendError::IsADirectory { .. }
                | BackendError::NotADirectory { .. }
                | BackendError::NotFound { .. }
                | BackendError::ParentNotFound { .. }
                | BackendError::AccessDenied { .. }
                | BackendError::Escapes { .. }),
            ) => {
                // The expected file may be a symbolic link, and not its target.
                let link = path.clone().no_follow(true);
                let is_link = |key| {
                    Attempt(self)
                        .lookup(&link)
                        .is_ok_and(|found| found.metadata.is_symlink() && found.metadata.key == key)
                };
                if !expected.is_some_and(is_link) {
                    return Err(refused);
                }
                self.remove_if_same(&link, expected, FileKind::File, stability)
            }
            done => done,
        }
    }

    fn remove_if_same(
        &self,
        path: &RelPath,
        expected: Option<FileKey>,
        kind: FileKind,
        stability: Stability,
    ) -> Result<()> {
        let (node, path) = &self.node(path)?;
        let shown = || path.as_str().to_owned();
        let (parent, name) = self.parent_of(path)?;
        let stat = node.statx()?;
        match (kind, kind_of(&stat)) {
            (FileKind::File, FileKind::Directory) => {
                return Err(BackendError::IsADirectory { path: shown() });
            }
            (FileKind::Directory, FileKind::File) => {
                return Err(BackendError::NotADirectory { path: shown() });
            }
            _ => {}
        }
        if expected.is_some_and(|k| k.base() != node.key_of(&stat)) {
            return Err(BackendError::KeyMismatch { path: shown() });
        }
        self.remove_name((&parent, &name), node, path, stability)
    }

    /// Removes a name from the directory that its path leads to without any symbolic link.
    pub(super) fn remove_straight(&self, path: &RelPath) -> Result<()> {
        let (Some(parent), Some(name)) = (path.parent(), path.file_name()) else {
            let path = path.as_str().to_owned();
            return Err(BackendError::AccessDenied { path });
        };
        let failed = |e| walk_error("openat2", path.as_str(), e);
        let parent = open_straight(self.shared.root.as_fd(), parent.as_str()).map_err(failed)?;
        let flags = OFlags::PATH | OFlags::NOFOLLOW | OFlags::CLOEXEC;
        let fd = fs::openat(&parent, &*on_disk(&parent, name), flags, Mode::empty());
        let node = (self.shared).node(fd.map_err(failed)?, path.as_str(), false);
        self.remove_name((&parent, name), &node, path, Stability::Cached)
    }

    /// Removes a name of `node` from an open directory.
    fn remove_name(
        &self,
        (parent, name): (&OwnedFd, &str),
        node: &Node,
        path: &RelPath,
        stability: Stability,
    ) -> Result<()> {
        let itself = fs::statx(
            parent,
            &*on_disk(parent, name),
            AtFlags::SYMLINK_NOFOLLOW,
            STATX,
        )
        .map_err(|e| error("statx", path.as_str(), e))?;
        let is_directory = FileType::from_raw_mode(itself.stx_mode.into()) == FileType::Directory;
        let flags = if is_directory {
            AtFlags::REMOVEDIR
        } else {
            AtFlags::empty()
        };
        let annex = node.annex_of_last_name(&itself);
        // The file's room is given back when `node` goes, not here.
        let change = self.shared.names.changing(parent);
        let _marked = self
            .shared
            .home
            .mounts
            .of_descriptor(parent)?
            .mark_change()?;
        let unlink = || fs::unlinkat(parent, &*on_disk(parent, name), flags);
        let mut removed = unlink();
        if matches!(removed, Err(Errno::NOTEMPTY | Errno::EXIST)) {
            node.remove_leftovers()?;
            removed = unlink();
        }
        removed.map_err(|e| error("unlink", path.as_str(), e))?;
        if let Some(change) = change {
            change.made(parent, None);
        }
        self.release_values(annex);
        if stability == Stability::Stable {
            self.shared.sync_directory(parent, path.as_str())?;
        }
        Ok(())
    }

    /// Lets a check free the large values of a file that has lost its last name.
    pub(super) fn release_values(&self, annex: Option<String>) {
        if let Some(annex) = annex {
            self.shared.home.large.release(&annex);
        }
    }

    /// The large values that go when a name is replaced. A link takes none of its target's.
    fn annex_of(&self, parent: &OwnedFd, taken: Option<&Taken>) -> Option<String> {
        let (name, ..) = taken?;
        let flags = OFlags::PATH | OFlags::NOFOLLOW | OFlags::CLOEXEC;
        let fd = fs::openat(parent, &*on_disk(parent, name), flags, Mode::empty()).ok()?;
        let node = self.shared.node(fd, name, false);
        node.annex_of_last_name(&node.statx().ok()?)
    }

    /// Renames, and replaces the file that has the new name.
    fn rename_over(
        &self,
        from: (&OwnedFd, &str),
        to: (&OwnedFd, &str),
        path: &RelPath,
    ) -> Result<()> {
        let (old_name, new_name) = (on_disk(from.0, from.1), on_disk(to.0, to.1));
        let place = |parent, name| give_name::NameInDirectory { parent, name };
        let (from, to) = (place(from.0, &old_name), place(to.0, &new_name));
        let mount = self.shared.home.mounts.of_descriptor(to.parent)?;
        let _marked = mount.mark_change()?;
        pair(replace::rename(from, to, mount.page_cache), path)
    }

    /// Gives what has a name another one, which must be free.
    fn rename_to_free(
        &self,
        from: (&OwnedFd, &str),
        to: (&OwnedFd, &str),
        path: &RelPath,
    ) -> Result<()> {
        let (old_name, new_name) = (on_disk(from.0, from.1), on_disk(to.0, to.1));
        let place = |parent, name| give_name::NameInDirectory { parent, name };
        pair(
            rename_to_free(
                place(from.0, &old_name),
                place(to.0, &new_name),
                self.shared.capabilities.rename_without_replacing,
            ),
            path,
        )
    }

    /// Where a new name goes: the parent as spelled on disk, the new name as the client spells it,
    /// and who has the name already.
    fn target(&self, to: &RelPath) -> Result<(OwnedFd, String, Option<Taken>)> {
        let denied = || BackendError::AccessDenied {
            path: to.as_str().to_owned(),
        };
        let wanted = to.file_name().ok_or_else(denied)?;
        let (spelled, taken) = match spell(self.shared.root.as_fd(), &self.shared.names, to)? {
            Resolved::Found(found) => {
                let (node, found) = self.node(&found)?;
                let stat = node.statx()?;
                let name = found.file_name().ok_or_else(denied)?.to_owned();
                (found, Some((name, stat, kind_of(&stat))))
            }
            Resolved::Missing(parent) => (
                parent
                    .join_again(wanted)
                    .map_err(|e| BackendError::from_path(e, to.as_str()))?,
                None,
            ),
        };
        let (parent, _) = self.parent_of(&spelled)?;
        Ok((parent, wanted.to_owned(), taken))
    }

    fn is_same_name(
        &self,
        old_parent: &OwnedFd,
        old: &str,
        new_parent: &OwnedFd,
        new: &str,
    ) -> Result<bool> {
        let stat = |fd: &OwnedFd| {
            fs::statx(fd, "", AtFlags::EMPTY_PATH, STATX).map_err(|e| error("statx", "", e))
        };
        Ok(old == new && key_of(&stat(old_parent)?) == key_of(&stat(new_parent)?))
    }

    fn sync_pair(
        &self,
        old_parent: &OwnedFd,
        new_parent: &OwnedFd,
        to: &RelPath,
        stability: Stability,
    ) -> Result<()> {
        if stability == Stability::Stable {
            self.shared.sync_directory(new_parent, to.as_str())?;
            let mount = self.shared.home.mounts.of_descriptor(old_parent)?;
            if self.shared.syncs_directories(&mount) {
                self.shared.sync_directory(old_parent, to.as_str())?;
            }
        }
        Ok(())
    }
}

/// Whether two names belong to the same file. Files in a snapshot share inode number and birth time
/// with their origin, so the device is compared as well.
fn is_same_file(a: &Statx, b: &Statx) -> bool {
    volumes::is_same(a, b) && key_of(a) == key_of(b)
}

fn pair(done: Result<(), Errno>, to: &RelPath) -> Result<()> {
    match done {
        // The kernel's word for a directory moved below itself.
        Err(Errno::INVAL) => Err(BackendError::AccessDenied {
            path: to.as_str().to_owned(),
        }),
        Err(Errno::NOENT) => Err(BackendError::NotFound {
            path: to.as_str().to_owned(),
        }),
        done => done.map_err(|e| pair_error("rename", to.as_str(), e)),
    }
}
