//! Names in memory: found, given and taken.

use std::sync::Arc;

use super::MemoryBackend;
use super::inode::Inode;
use crate::{BackendError, FileKey, FileKind, RelPath, Result};

impl MemoryBackend {
    /// Finds a name. The caller holds the lock of names.
    pub(super) fn slot(&self, path: &RelPath) -> Result<Slot> {
        let mut slot = Slot {
            directory: self.root.clone(),
            parent: RelPath::root(),
            child: None,
        };
        let mut components = path.components().peekable();
        while let Some(component) = components.next() {
            let is_meant = |(name, _): &(String, _)| !path.is_exact() || name == component;
            let child = match slot.directory.find(component) {
                None => slot.directory.follow(component, path)?,
                child => child,
            };
            let child = child.filter(is_meant);
            if components.peek().is_none() {
                slot.child = child;
                break;
            }
            let missing = || BackendError::ParentNotFound {
                path: path.as_str().to_owned(),
            };
            let (spelling, next) = child.ok_or_else(missing)?;
            if next.kind != FileKind::Directory {
                return Err(missing());
            }
            slot.parent = slot
                .parent
                .join_again(&spelling)
                .map_err(|e| BackendError::from_path(e, path.as_str()))?;
            slot.directory = next;
        }
        Ok(slot)
    }

    /// Finds what exists. The caller holds the lock of names.
    pub(super) fn found(&self, path: &RelPath) -> Result<(Arc<Inode>, RelPath)> {
        if path.is_root() {
            return Ok((self.root.clone(), RelPath::root()));
        }
        let slot = self.slot(path)?;
        let (spelling, inode) = slot.child.ok_or_else(|| BackendError::NotFound {
            path: path.as_str().to_owned(),
        })?;
        let path = slot
            .parent
            .join_again(&spelling)
            .map_err(|e| BackendError::from_path(e, path.as_str()))?;
        Ok((inode, path))
    }

    pub(super) fn remove(
        &self,
        path: &RelPath,
        expected: Option<FileKey>,
        kind: FileKind,
    ) -> Result<()> {
        let shown = || path.as_str().to_owned();
        let _names = self.volume.names.lock();
        if path.is_root() {
            return Err(BackendError::AccessDenied { path: shown() });
        }
        let slot = self.slot(path)?;
        let (spelling, inode) = slot
            .child
            .ok_or_else(|| BackendError::NotFound { path: shown() })?;
        match (kind, inode.kind) {
            (FileKind::File, FileKind::Directory) => {
                return Err(BackendError::IsADirectory { path: shown() });
            }
            (FileKind::Directory, FileKind::File) => {
                return Err(BackendError::NotADirectory { path: shown() });
            }
            _ => {}
        }
        if expected.is_some_and(|k| k.base() != inode.key) {
            return Err(BackendError::KeyMismatch { path: shown() });
        }
        if !inode.contents.lock().children.is_empty() {
            return Err(BackendError::NotEmpty { path: shown() });
        }
        slot.directory.remove(&spelling, self.now());
        Ok(())
    }

    pub(super) fn rename_locked(&self, from: &RelPath, to: &RelPath, replace: bool) -> Result<()> {
        let denied = |p: &RelPath| BackendError::AccessDenied {
            path: p.as_str().to_owned(),
        };
        let shown = || to.as_str().to_owned();
        let (from_name, to_name) = (
            from.file_name().ok_or_else(|| denied(from))?,
            to.file_name().ok_or_else(|| denied(to))?,
        );
        let old = self.slot(from)?;
        let (spelling, inode) = old.child.ok_or_else(|| BackendError::NotFound {
            path: from_name.to_owned(),
        })?;
        let new = self.slot(to)?;
        let now = self.now();
        if let Some((taken, other)) = new.child {
            if Arc::ptr_eq(&other, &inode) {
                if from.eq_ignore_case(to) {
                    old.directory.respell(&spelling, to_name, now);
                } else if replace {
                    old.directory.remove(&spelling, now);
                } else {
                    return Err(BackendError::Exists { path: shown() });
                }
                return Ok(());
            }
            match (replace, other.kind, inode.kind) {
                (false, _, _) => return Err(BackendError::Exists { path: shown() }),
                (true, FileKind::Directory, _) => {
                    return Err(BackendError::IsADirectory { path: shown() });
                }
                (true, FileKind::File, FileKind::Directory) if inode.holds(&new.directory) => {
                    return Err(denied(to));
                }
                (true, FileKind::File, FileKind::Directory) => {
                    return Err(BackendError::NotADirectory { path: shown() });
                }
                (true, FileKind::File, FileKind::File) => new.directory.remove(&taken, now),
            }
        } else if inode.kind == FileKind::Directory && inode.holds(&new.directory) {
            return Err(denied(to));
        }
        old.directory.detach(&spelling, now);
        new.directory.attach(to_name, inode, now);
        Ok(())
    }
}

/// A name in a directory: the directory, the path of it as spelled, and the child with its spelling
/// if there is one.
pub(super) struct Slot {
    pub(super) directory: Arc<Inode>,
    pub(super) parent: RelPath,
    pub(super) child: Option<(String, Arc<Inode>)>,
}
