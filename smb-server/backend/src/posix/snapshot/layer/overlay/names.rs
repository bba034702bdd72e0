//! Creates, renames and removes names in the merged tree.
//!
//! Each name that is involved first moves from the snapshot to the layer, which clients cannot see.
//! The change itself is then an ordinary operation of the layer's backend, with the same atomicity.

use std::os::fd::AsFd as _;
use std::sync::Arc;

use rustix::fs;
use smb_types::CreateDisposition;

use super::file::OverlayFile;
use super::lookup::{Item, Place, directory_of, not_found};
use super::{CHANGED, NAME, Overlay, check_key};
use crate::posix::errno::error;
use crate::posix::mapped_names::path_on_disk;
use crate::posix::{tree, update_lock::UpdateLock};
use crate::{
    Backend as _, BackendError, FileKey, FileKind, OpenHow, Opened, RelPath, Result, Stability,
};

fn denied(path: &RelPath) -> BackendError {
    BackendError::AccessDenied {
        path: path.as_str().to_owned(),
    }
}

impl Overlay {
    /// Waits until no other thread or node changes a name. Without the lock, a file could be created
    /// in a directory that is being removed, or two directories could be moved into each other.
    pub(super) fn lock_names(&self) -> Result<UpdateLock<'_>> {
        let layer = &self.upper.shared;
        self.name_lock
            .hold(&layer.root, &[], &layer.root_node(false))
    }

    /// Makes the layer decide about the last name of a place, and returns its path there.
    fn take_over(&self, place: &Place) -> Result<RelPath> {
        let parent = place.parents.last().ok_or_else(|| denied(&place.path))?;
        if place.path == RelPath::of_set_aside() {
            return Ok(RelPath::of_set_aside());
        }
        let parent = self.copy_up(&parent.item)?;
        if let Some(step) = place.entry.as_ref().filter(|step| step.is_inherited) {
            self.move_name(&step.item, &parent)?;
        }
        let name = place.path.file_name().unwrap_or_default();
        let at = parent
            .in_layer()
            .0
            .no_follow(place.path.is_no_follow())
            .join(name);
        at.map_err(|error| BackendError::from_path(error, place.path.as_str()))
    }

    /// Moves an entry's name into the copy of its directory. That happens only once: the source of
    /// the rename is gone afterwards.
    pub(super) fn move_name(&self, item: &Arc<Item>, parent: &Item) -> Result<()> {
        self.copy_up(item)?;
        let origin = item.origin.as_ref().expect("the name is the snapshot's");
        let path = path_on_disk(self.lower.shared.root.as_fd(), origin.as_str());
        let name = path.rsplit(|byte| *byte == b'/').next().unwrap_or_default();
        let from = format!("{CHANGED}/{}/{NAME}", directory_of(origin));
        let moved = fs::renameat(&self.upper.shared.root, from, &parent.node.fd, name);
        (tree::found(moved).map(drop)).map_err(|e| error("rename", origin.as_str(), e))
    }

    /// Creates the missing last name of a place. The caller has the lock.
    pub(super) fn create(&self, place: &Place, how: &OpenHow) -> Result<Opened> {
        let how = OpenHow {
            disposition: CreateDisposition::Create,
            ..how.clone()
        };
        let made = self.upper.open(&self.take_over(place)?, &how)?;
        let (item, path) = self.find(&place.path)?;
        OverlayFile::created(self, item, &path, made.file).opened(made.action)
    }

    /// Checks what the layer's backend cannot see, and returns both paths of a rename or a hard
    /// link there. The caller has the lock.
    pub(super) fn prepare_rename(
        &self,
        from: &RelPath,
        to: &RelPath,
        replace: bool,
    ) -> Result<(RelPath, RelPath)> {
        let old = self.locate(from)?;
        let (Some(entry), Some(item)) = (&old.entry, self.target(&old)?) else {
            return Err(not_found(from));
        };
        let (new, path) = (self.locate(to)?, to.as_str().to_owned());
        if let Some(taken) = new
            .entry
            .as_ref()
            .filter(|taken| taken.item.key != entry.item.key)
        {
            match self.target(&new)? {
                _ if !replace => return Err(BackendError::Exists { path }),
                Some(other) if other.kind() == FileKind::Directory => {
                    return Err(BackendError::IsADirectory { path });
                }
                // The link would replace its own target.
                Some(other) if other.key == item.key && !taken.item.is_link() => {
                    return Err(BackendError::CrossDevice { path });
                }
                _ => {}
            }
        }
        if new
            .parents
            .iter()
            .any(|above| above.item.key == entry.item.key)
        {
            return Err(denied(to));
        }
        let (from, taken) = (self.take_over(&old)?, self.take_over(&new)?);
        // The new name is spelled as the client asks, not as the replaced file was.
        let directory = taken
            .parent()
            .unwrap_or_default()
            .looked_up_like(to)
            .confined(0);
        let to = directory.join_again(to.file_name().unwrap_or_default());
        Ok((
            from,
            to.map_err(|error| BackendError::from_path(error, &path))?,
        ))
    }

    pub(super) fn remove(
        &self,
        path: &RelPath,
        expected: Option<FileKey>,
        kind: FileKind,
        stability: Stability,
    ) -> Result<()> {
        let _lock = self.lock_names()?;
        let (place, shown) = (self.locate(path)?, path.as_str().to_owned());
        let (Some(entry), Some(item)) = (&place.entry, self.target(&place)?) else {
            return Err(not_found(path));
        };
        match (kind, item.kind()) {
            _ if path.is_root() => return Err(denied(path)),
            (FileKind::File, FileKind::Directory) => {
                return Err(BackendError::IsADirectory { path: shown });
            }
            (FileKind::Directory, FileKind::File) => {
                return Err(BackendError::NotADirectory { path: shown });
            }
            _ => check_key(item.key, expected, path)?,
        }
        if entry.item.kind() == FileKind::File {
            return self.upper.unlink(&self.take_over(&place)?, None, stability);
        }
        if !self.has_no_entries(path)? {
            return Err(BackendError::NotEmpty { path: shown });
        }
        self.upper
            .remove_dir(&self.take_over(&place)?, None, stability)
    }

    /// Tells whether a directory is empty. A link that no listing shows counts as an entry.
    pub(super) fn has_no_entries(&self, path: &RelPath) -> Result<bool> {
        let chain = self.chain_to(path)?;
        let directory = chain.last().map(|step| &step.item);
        let Some(directory) = directory.filter(|item| item.kind() == FileKind::Directory) else {
            let path = path.as_str().to_owned();
            return Err(BackendError::NotADirectory { path });
        };
        for name in self.names_of(directory)? {
            if self.look(directory, &name)?.is_some() {
                return Ok(false);
            }
        }
        Ok(true)
    }
}
