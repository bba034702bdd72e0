//! A writable layer that starts empty, as a file system (docs/design/snapshots.md).
//!
//! A file or directory of the snapshot gets a copy at its first change (`copy_up`). Every lookup
//! merges the copies with the snapshot (`lookup`). Nothing is cached, because other nodes change
//! the same layer. Knows nothing of block maps: the copies are files of an ordinary backend.

mod copy_up;
mod file;
mod lookup;
mod names;

use std::sync::{Arc, Weak};

use parking_lot::Mutex;
use smb_types::{CreateAction, CreateDisposition};

use self::file::OverlayFile;
use crate::{
    Backend, BackendError, BackendFile, Capabilities, CreateArgs, DescriptorStore, Entry, FileKey,
    FileKind, Metadata, MustBe, Observer, OpenHow, Opened, Overwrite, Quotas, RelPath, Result,
    Security, Stability, StorageProbe, StreamInfo, VolumeInfo, Walk, Want,
    api::still_there,
    disposition::{Decision, when_found, when_missing},
    posix::{PosixBackend, update_lock::UpdateLocks},
    security::is_unfinished,
};

/// In the layer's directory: a directory for each changed entry of the snapshot.
pub(super) const CHANGED: &str = "changed";
/// In that directory: the copy, and the entry's name until that moves to the copy of its parent.
const COPY: &str = "copy";
const NAME: &str = "name";
/// The attribute of both, with the entry's path in the snapshot.
const ORIGIN: &str = "user.holdfast.layer";

/// A layer and its snapshot, merged.
#[derive(Clone, Debug)]
pub(in crate::posix) struct Overlay(pub(in crate::posix) Arc<OverlayState>);

/// What an overlay shares with its open files.
#[derive(Debug)]
pub(in crate::posix) struct OverlayState {
    /// The layer's directory.
    upper: PosixBackend,
    /// The snapshot, which is only read.
    lower: PosixBackend,
    volume: u64,
    /// Serializes the changes of names among all nodes.
    name_lock: UpdateLocks,
    /// This node's open streams of files that had no copy.
    streams: Mutex<Vec<Weak<OverlayFile>>>,
}

impl std::ops::Deref for Overlay {
    type Target = OverlayState;

    fn deref(&self) -> &OverlayState {
        &self.0
    }
}

fn check_key(found: FileKey, expected: Option<FileKey>, path: &RelPath) -> Result<()> {
    if expected.is_some_and(|key| key.base() != found) {
        let path = path.as_str().to_owned();
        return Err(BackendError::KeyMismatch { path });
    }
    Ok(())
}

impl Overlay {
    pub(in crate::posix) fn new(upper: PosixBackend, lower: PosixBackend, volume: u64) -> Self {
        Self(Arc::new(OverlayState {
            upper,
            lower,
            volume,
            name_lock: UpdateLocks::new(),
            streams: Mutex::default(),
        }))
    }
}

#[deny(clippy::missing_trait_methods)]
impl Backend for Overlay {
    /// A layer has no snapshots of its own.
    fn snapshot(&self, location: &str, _volume: u64) -> Result<Arc<dyn Backend>> {
        Err(BackendError::NotSupported {
            op: "a snapshot",
            path: location.to_owned(),
        })
    }

    /// Local programs cannot change the merged tree.
    fn observer(&self) -> Option<Observer> {
        None
    }

    fn volume(&self) -> Result<VolumeInfo> {
        self.upper.volume()
    }

    fn probe_storage(&self) -> StorageProbe {
        self.upper.probe_storage()
    }

    fn probe_again(&self) -> Option<Capabilities> {
        self.upper.probe_again()
    }

    fn reuses_inode_numbers(&self) -> bool {
        self.upper.reuses_inode_numbers()
    }

    fn open_by_kernel_handle(&self, handle: &crate::ByKernelHandle<'_>) -> Result<Opened> {
        Err(handle.not_supported())
    }

    fn capabilities(&self) -> Capabilities {
        self.upper.capabilities()
    }

    fn descriptor_store(&self) -> DescriptorStore {
        self.upper.descriptor_store()
    }

    fn quotas(&self) -> Option<Arc<dyn Quotas>> {
        self.upper.quotas()
    }

    fn security(&self, path: &RelPath) -> Result<Security> {
        self.security_of(&self.find(path)?.0)
    }

    fn security_on_the_way(&self, path: &RelPath) -> Result<Vec<Security>> {
        let place = self.locate(path)?;
        let mut directories = place.directories.clone();
        // A link leads there through other directories, which count too.
        let real = match self.follow(&place) {
            Ok(Some(chain)) => chain[..chain.len() - 1].to_vec(),
            Ok(None) | Err(BackendError::Escapes { .. }) => place.parents,
            Err(error) => return Err(error),
        };
        for step in real {
            if directories.iter().all(|known| known.key != step.item.key) {
                directories.push(step.item);
            }
        }
        let directories = directories.iter();
        directories.map(|item| self.security_of(item)).collect()
    }

    fn walk(&self, path: &RelPath) -> Result<Walk> {
        let on_the_way = self.security_on_the_way(path)?;
        let open = || self.open(path, &OpenHow::existing(Want::PATH_ONLY));
        let end = match path.is_no_follow().then(open).transpose() {
            Err(BackendError::NotFound { .. }) => None,
            end => end?,
        };
        Ok(Walk {
            on_the_way,
            is_missing: path.is_no_follow() && end.is_none(),
            end,
            directory: None,
        })
    }

    fn look_again(&self, path: &RelPath, file: &dyn BackendFile) -> Result<Option<Metadata>> {
        still_there(self.lookup(path), file)
    }

    fn remove_without_following(&self, path: &RelPath) -> Result<()> {
        let path = path.clone().confined(0).no_follow(true);
        self.remove(&path, None, self.find(&path)?.0.kind(), Stability::Cached)
    }

    fn lookup(&self, path: &RelPath) -> Result<Entry> {
        let (item, path) = self.find(path)?;
        let metadata = item.metadata()?;
        Ok(Entry { metadata, path })
    }

    fn key_at(&self, path: &RelPath) -> Result<FileKey> {
        Ok(self.find(path)?.0.key)
    }

    fn open(&self, path: &RelPath, how: &OpenHow) -> Result<Opened> {
        let (item, spelled) = match self.find(path) {
            Err(BackendError::NotFound { .. }) => {
                when_missing(how, path.as_str())?;
                let _lock = self.lock_names()?;
                let place = self.locate(path)?;
                if place.entry.is_none() {
                    return self.create(&place, how);
                }
                // Another node was faster, or the name is a link to nowhere.
                let denied = || BackendError::AccessDenied {
                    path: path.as_str().to_owned(),
                };
                (self.target(&place)?.ok_or_else(denied)?, place.path)
            }
            found => found?,
        };
        let decision = when_found(item.kind(), path.is_root(), how, path.as_str())?;
        let file = OverlayFile::open(self, item, &spelled, how.want)?;
        let Decision::Overwrite(action) = decision else {
            return file.opened(CreateAction::Opened);
        };
        let with = Overwrite {
            attributes: how.create.attributes,
            eas: how.create.eas.clone(),
            allocation: how.create.allocation,
        };
        file.overwrite(&with, how.stability)?;
        file.opened(action)
    }

    fn finish_creation(&self, path: &RelPath, expected: FileKey, with: &CreateArgs) -> Result<()> {
        let (item, _) = self.find(path)?;
        check_key(item.key, Some(expected), path)?;
        if !is_unfinished(u32::from(item.stat.stx_mode) & 0o7777) {
            return Ok(());
        }
        let (at, key) = self.copy_up(&item)?.in_layer();
        self.upper.finish_creation(&at, key, with)
    }

    fn open_stream(&self, path: &RelPath, stream: &str, how: &OpenHow) -> Result<Opened> {
        let (mut item, path) = self.find(path)?;
        if how.must_be == MustBe::Directory {
            let path = format!("{path}:{stream}");
            return Err(BackendError::NotADirectory { path });
        }
        let mut how = how.clone();
        if item.at.is_none() {
            let shown = format!("{path}:{stream}");
            let is_change = match item.node.find_stream(stream)? {
                Some(_) => when_found(FileKind::File, false, &how, &shown)? != Decision::Open,
                None => when_missing(&how, &shown).map(|_| true)?,
            };
            if is_change {
                item = self.copy_up(&item)?;
            } else {
                how.disposition = CreateDisposition::Open;
            }
        }
        OverlayFile::open_stream(self, item, &path, stream, &how)
    }

    fn streams(&self, path: &RelPath) -> Result<Vec<StreamInfo>> {
        self.find(path)?.0.node.streams()
    }

    fn remove_stream(
        &self,
        path: &RelPath,
        stream: &str,
        expected: Option<FileKey>,
        stability: Stability,
    ) -> Result<()> {
        let (item, _) = self.find(path)?;
        check_key(item.key, expected, path)?;
        let (at, key) = self.copy_up(&item)?.in_layer();
        self.upper.remove_stream(&at, stream, Some(key), stability)
    }

    fn rename_stream(&self, path: &RelPath, from: &str, to: &str, replace: bool) -> Result<()> {
        let copy = self.copy_up(&self.find(path)?.0)?;
        // Handles follow a renamed stream only if they have it open in the copy.
        let open = self.streams.lock().clone();
        for file in open.iter().filter_map(Weak::upgrade) {
            if file.key().base() == copy.key {
                match file.current() {
                    Ok(_) | Err(BackendError::NotFound { .. }) => {}
                    Err(error) => return Err(error),
                }
            }
        }
        (self.upper).rename_stream(&copy.in_layer().0, from, to, replace)
    }

    fn rename(
        &self,
        from: &RelPath,
        to: &RelPath,
        replace: bool,
        stability: Stability,
    ) -> Result<()> {
        let _lock = self.lock_names()?;
        let (from, to) = self.prepare_rename(from, to, replace)?;
        self.upper.rename(&from, &to, replace, stability)
    }

    fn link(
        &self,
        from: &RelPath,
        to: &RelPath,
        replace: bool,
        stability: Stability,
    ) -> Result<()> {
        let _lock = self.lock_names()?;
        if self.find(from)?.0.kind() == FileKind::Directory {
            let path = from.as_str().to_owned();
            return Err(BackendError::IsADirectory { path });
        }
        let (from, to) = self.prepare_rename(from, to, replace)?;
        self.upper.link(&from, &to, replace, stability)
    }

    fn unlink(
        &self,
        path: &RelPath,
        expected: Option<FileKey>,
        stability: Stability,
    ) -> Result<()> {
        // The expected file may be a symbolic link, and not its target.
        let link = path.clone().no_follow(true);
        let is_itself = |key| self.key_at(&link).is_ok_and(|found| found == key);
        let path = if expected.is_some_and(is_itself) {
            &link
        } else {
            path
        };
        self.remove(path, expected, FileKind::File, stability)
    }

    fn remove_dir(
        &self,
        path: &RelPath,
        expected: Option<FileKey>,
        stability: Stability,
    ) -> Result<()> {
        let link = path.clone().no_follow(true);
        let is_link = |key| {
            let found = self.lookup(&link);
            found.is_ok_and(|it| it.metadata.is_symlink() && it.metadata.key == key)
        };
        if expected.is_some_and(is_link) {
            return self.remove(&link, expected, FileKind::File, stability);
        }
        self.remove(path, expected, FileKind::Directory, stability)
    }

    fn is_dir_empty(&self, path: &RelPath) -> Result<bool> {
        self.has_no_entries(path)
    }

    fn has_symlink(&self, path: &RelPath) -> bool {
        let path = path.clone().confined(0).no_follow(false);
        self.locate(&path).is_ok_and(|place| place.has_link)
    }

    fn resolve_links(&self, path: &RelPath) -> Result<RelPath> {
        let place = self.locate(&path.clone().no_follow(false))?;
        let chain = self
            .follow(&place)?
            .ok_or_else(|| lookup::not_found(path))?;
        if path.split_at_root().1.is_empty() {
            return Ok(path.clone());
        }
        let below = chain.iter().skip(place.floor).map(|step| &*step.name);
        let mut names = path.components().take(path.root_depth()).chain(below);
        let root = RelPath::root().looked_up_like(path);
        let real = names.try_fold(root, |above, name| above.join_again(name));
        real.map_err(|error| BackendError::from_path(error, path.as_str()))
    }

    fn sync_dir(&self, path: &RelPath) -> Result<()> {
        let (item, _) = self.find(path)?;
        if item.at.is_none() {
            return Ok(());
        }
        (self.upper.shared).sync_directory(&item.node.fd, path.as_str())
    }
}

#[cfg(test)]
mod tests;
