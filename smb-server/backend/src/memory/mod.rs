//! A file system in memory with the semantics of the posix backend, for tests of handlers and for
//! simulation.
//!
//! One lock guards the names, one each node's contents; the first is taken before the second and
//! never two of the second. Its symbolic links only lead to directories. Everything is lost with
//! the last clone.

mod data;
mod file;
mod inode;
mod names;
mod symlinks;
mod synced;

use self::inode::{Contents, Inode, furnish, new_inode, set_eas};
use self::names::Slot;
use std::collections::BTreeMap;
use std::fmt;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Weak};
use std::time::SystemTime;

use parking_lot::{Mutex, MutexGuard};
use smb_types::{CreateAction, FileAttributes, FileTime};

use self::data::{Budget, Data, PAGE_BYTES};
use self::file::MemoryFile;
use crate::disposition::{Decision, when_found, when_missing};
use crate::{
    Backend, BackendError, BackendFile, Capabilities, CreateArgs, DescriptorStore, Entry, FileKey,
    FileKind, MustBe, OpenHow, Opened, Overwrite, RelPath, Result, Security, Stability, StreamInfo,
    UNFINISHED_MODE, VolumeInfo, Want, xname,
};

/// Size of the volume unless said otherwise.
const BYTES_MAX: u64 = 16 << 30;

/// The volume of every file.
const VOLUME_ID: u64 = 0x4d45_4d00;

/// Where the time comes from.
type Clock = Arc<dyn Fn() -> FileTime + Send + Sync>;

/// The memory backend.
#[derive(Clone)]
pub struct MemoryBackend {
    volume: Arc<Volume>,
    root: Arc<Inode>,
}

struct Volume {
    names: Mutex<()>,
    next_inode: AtomicU64,
    inode_step: AtomicU64,
    /// The files whose kernel file handle was asked for, by inode number.
    with_handles: Mutex<BTreeMap<u64, Weak<Inode>>>,
    budget: Arc<Budget>,
    clock: Clock,
}

impl fmt::Debug for MemoryBackend {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("MemoryBackend").finish_non_exhaustive()
    }
}

impl Default for MemoryBackend {
    fn default() -> Self {
        Self::new()
    }
}

impl MemoryBackend {
    /// An empty volume that takes the system's time.
    #[must_use]
    pub fn new() -> Self {
        Self::with(BYTES_MAX, || {
            let since = SystemTime::now()
                .duration_since(SystemTime::UNIX_EPOCH)
                .unwrap_or_default();
            FileTime::from_unix(
                i64::try_from(since.as_secs()).unwrap_or(0),
                since.subsec_nanos(),
            )
        })
    }

    /// Sets the distance between the inode numbers of new files.
    pub fn set_inode_step(&self, step: std::num::NonZeroU64) {
        self.volume.inode_step.store(step.get(), Ordering::Relaxed);
    }

    /// An empty volume of `bytes_max` bytes with its own clock.
    pub fn with(bytes_max: u64, clock: impl Fn() -> FileTime + Send + Sync + 'static) -> Self {
        let budget = Arc::new(Budget {
            pages_max: bytes_max / PAGE_BYTES,
            pages_used: AtomicU64::new(0),
        });
        let root = new_inode(
            &budget,
            1,
            FileKind::Directory,
            FileAttributes::NONE,
            clock(),
            0o755,
        );
        let volume = Volume {
            names: Mutex::new(()),
            next_inode: AtomicU64::new(2),
            inode_step: AtomicU64::new(1),
            with_handles: Mutex::default(),
            budget,
            clock: Arc::new(clock),
        };
        Self {
            volume: Arc::new(volume),
            root,
        }
    }

    /// The same volume with one of its directories as the root: for a share within a share.
    ///
    /// # Errors
    /// There is no such directory.
    pub fn subtree(&self, directory: &RelPath) -> Result<Self> {
        let _names = self.volume.names.lock();
        match self.found(directory)? {
            (root, _) if root.kind == FileKind::Directory => Ok(Self {
                root,
                ..self.clone()
            }),
            _ => Err(BackendError::NotADirectory {
                path: directory.as_str().to_owned(),
            }),
        }
    }

    fn now(&self) -> FileTime {
        (self.volume.clock)()
    }

    fn file(
        &self,
        inode: Arc<Inode>,
        path: &RelPath,
        stream: Option<String>,
        want: Want,
    ) -> MemoryFile {
        MemoryFile::new(
            self.volume.clone(),
            inode,
            path.as_str().to_owned(),
            stream,
            want,
        )
    }

    fn create(&self, slot: &Slot, path: &RelPath, how: &OpenHow) -> Result<Opened> {
        let kind = when_missing(how, path.as_str())?;
        let denied = || BackendError::AccessDenied {
            path: path.as_str().to_owned(),
        };
        let name = path.file_name().ok_or_else(denied)?;
        let path = slot
            .parent
            .join_again(name)
            .map_err(|e| BackendError::from_path(e, path.as_str()))?;
        let now = self.now();
        let step = self.volume.inode_step.load(Ordering::Relaxed);
        let number = self.volume.next_inode.fetch_add(step, Ordering::Relaxed);
        let inode = new_inode(
            &self.volume.budget,
            number,
            kind,
            FileAttributes::NONE,
            now,
            UNFINISHED_MODE,
        );
        furnish(&inode, &how.create, path.as_str())?;
        slot.directory.insert(name, inode.clone(), now);
        let file = self.file(inode, &path, None, Want::READ_WRITE);
        let metadata = file.metadata()?;
        Ok(Opened {
            file: Arc::new(file),
            action: CreateAction::Created,
            metadata,
            path,
        })
    }

    fn locked(&self) -> MutexGuard<'_, ()> {
        self.volume.names.lock()
    }
}

impl Backend for MemoryBackend {
    fn volume(&self) -> Result<VolumeInfo> {
        let budget = &self.volume.budget;
        let free = budget
            .pages_max
            .saturating_sub(budget.pages_used.load(Ordering::Relaxed))
            * PAGE_BYTES;
        Ok(VolumeInfo {
            total_bytes: budget.pages_max * PAGE_BYTES,
            free_bytes: free,
            available_bytes: free,
            serial: 0x4d45_4d00,
            id: VOLUME_ID,
            creation: self.root.contents.lock().creation,
            cluster_bytes: 4096,
            sector_bytes: 512,
            name_units_max: 255,
            read_only: false,
            root: None,
        })
    }

    fn capabilities(&self) -> Capabilities {
        Capabilities {
            reserves_space: true,
            shared: false,
            kind: "memory".to_owned(),
            writable: true,
            rename_without_replacing: true,
            hard_links: true,
            birth_times: true,
            stable_inodes: true,
            file_locks: true,
            directory_locks: true,
            directory_sync: true,
            stable_writes: true,
            // A fault may be injected there.
            silent_close: false,
            single_times: true,
            finds_holes: true,
            holes: true,
            // A copy is as quick as that.
            shared_blocks: true,
            unnamed_files: false,
            access_lists: false,
            attribute_bytes_max: xname::VALUE_BYTES_MAX,
            attribute_name_bytes_max: xname::XATTR_NAME_BYTES_MAX,
        }
    }

    fn descriptor_store(&self) -> DescriptorStore {
        DescriptorStore::Protected
    }

    fn security(&self, path: &RelPath) -> Result<Security> {
        let _names = self.locked();
        Ok(self.found(path)?.0.security())
    }

    fn security_on_the_way(&self, path: &RelPath) -> Result<Vec<Security>> {
        let _names = self.locked();
        let mut on_the_way = Vec::new();
        let mut next = path.parent();
        while let Some(directory) = next {
            let missing = || BackendError::ParentNotFound {
                path: path.as_str().to_owned(),
            };
            let (inode, _) = self.found(&directory).map_err(|error| match error {
                BackendError::Escapes { .. } => error,
                _ => missing(),
            })?;
            if inode.kind != FileKind::Directory {
                return Err(missing());
            }
            on_the_way.push(inode.security());
            next = directory.parent();
        }
        on_the_way.reverse();
        Ok(on_the_way)
    }

    fn lookup(&self, path: &RelPath) -> Result<Entry> {
        let _names = self.locked();
        let (inode, path) = self.found(path)?;
        Ok(Entry {
            metadata: inode.metadata(),
            path,
        })
    }

    fn open(&self, path: &RelPath, how: &OpenHow) -> Result<Opened> {
        let names = self.locked();
        let (inode, path) = match self.found(path) {
            Ok(found) => found,
            Err(BackendError::NotFound { .. }) => return self.create(&self.slot(path)?, path, how),
            Err(e) => return Err(e),
        };
        drop(names);
        let decision = when_found(inode.kind, path.is_root(), how, path.as_str())?;
        let want = match inode.kind {
            FileKind::File => how.want,
            // As in the posix backend a directory that is wanted for writing can be listed.
            FileKind::Directory => Want {
                read: how.want.read || how.want.write,
                write: false,
            },
        };
        let file = self.file(inode, &path, None, want);
        let action = match decision {
            Decision::Open => CreateAction::Opened,
            Decision::Overwrite(action) => {
                let with = Overwrite {
                    attributes: how.create.attributes,
                    eas: how.create.eas.clone(),
                    allocation: how.create.allocation,
                };
                file.overwrite(&with, how.stability)?;
                action
            }
        };
        let metadata = file.metadata()?;
        Ok(Opened {
            file: Arc::new(file),
            action,
            metadata,
            path,
        })
    }

    fn finish_creation(&self, path: &RelPath, expected: FileKey, with: &CreateArgs) -> Result<()> {
        let _names = self.locked();
        let (inode, _) = self.found(path)?;
        if inode.key != expected {
            return Err(BackendError::KeyMismatch {
                path: path.as_str().to_owned(),
            });
        }
        if inode.security().is_unfinished() {
            furnish(&inode, with, path.as_str())
        } else {
            Ok(())
        }
    }

    fn open_stream(&self, path: &RelPath, stream: &str, how: &OpenHow) -> Result<Opened> {
        let (inode, path) = {
            let _names = self.locked();
            self.found(path)?
        };
        let shown = format!("{path}:{stream}");
        if how.must_be == MustBe::Directory {
            return Err(BackendError::NotADirectory { path: shown });
        }
        xname::of_stream(stream, &shown)?;
        let _names = self.locked();
        let (stored, action) = match inode.find_stream(stream) {
            Some(stored) => match when_found(FileKind::File, false, how, &shown)? {
                Decision::Open => (stored, CreateAction::Opened),
                Decision::Overwrite(action) => {
                    if let Some(data) = inode.contents.lock().streams.get_mut(&stored) {
                        data.set_len(&self.volume.budget, 0);
                    }
                    (stored, action)
                }
            },
            None => {
                when_missing(how, &shown)?;
                inode
                    .contents
                    .lock()
                    .streams
                    .insert(stream.to_owned(), Data::default());
                (stream.to_owned(), CreateAction::Created)
            }
        };
        let want = if action == CreateAction::Created {
            Want::READ_WRITE
        } else {
            how.want
        };
        let file = self.file(inode, &path, Some(stored), want);
        let metadata = file.metadata()?;
        Ok(Opened {
            file: Arc::new(file),
            action,
            metadata,
            path,
        })
    }

    fn open_by_kernel_handle(&self, by: &crate::ByKernelHandle<'_>) -> Result<Opened> {
        let number = by.handle.try_into().map(u64::from_le_bytes).ok();
        let known = |number| self.volume.with_handles.lock().get(&number)?.upgrade();
        let inode = number.and_then(known).filter(|inode| inode.has_name());
        let inode = inode.ok_or_else(|| by.not_found())?;
        let stream = (by.stream).map(|name| inode.find_stream(name).ok_or_else(|| by.not_found()));
        let (stream, mut want) = (stream.transpose()?, by.want);
        if inode.kind == FileKind::Directory && stream.is_none() {
            (want.read, want.write) = (want.read || want.write, false);
        }
        let file = self.file(inode, by.was_at, stream, want);
        Ok(Opened {
            metadata: file.metadata()?,
            file: Arc::new(file),
            action: CreateAction::Opened,
            path: by.was_at.clone(),
        })
    }

    fn streams(&self, path: &RelPath) -> Result<Vec<StreamInfo>> {
        let _names = self.locked();
        Ok(self.found(path)?.0.streams())
    }

    fn remove_stream(
        &self,
        path: &RelPath,
        stream: &str,
        expected: Option<FileKey>,
        _stability: Stability,
    ) -> Result<()> {
        let _names = self.locked();
        let (inode, _) = self.found(path)?;
        if expected.is_some_and(|key| key.base() != inode.key) {
            return Err(BackendError::KeyMismatch {
                path: format!("{path}:{stream}"),
            });
        }
        let stored = inode
            .find_stream(stream)
            .ok_or_else(|| BackendError::NotFound {
                path: format!("{path}:{stream}"),
            })?;
        if let Some(mut data) = inode.contents.lock().streams.remove(&stored) {
            data.set_len(&self.volume.budget, 0);
        }
        Ok(())
    }

    fn rename_stream(&self, path: &RelPath, from: &str, to: &str, replace: bool) -> Result<()> {
        let _names = self.locked();
        let (inode, _) = self.found(path)?;
        let old = inode
            .find_stream(from)
            .ok_or_else(|| BackendError::NotFound {
                path: format!("{path}:{from}"),
            })?;
        xname::of_stream(to, path.as_str())?;
        let taken = inode.find_stream(to).filter(|n| *n != old);
        if taken.is_some() && !replace {
            return Err(BackendError::Exists {
                path: format!("{path}:{to}"),
            });
        }
        let mut contents = inode.contents.lock();
        if let Some(mut data) = taken.and_then(|n| contents.streams.remove(&n)) {
            data.set_len(&self.volume.budget, 0);
        }
        if let Some(data) = contents.streams.remove(&old) {
            contents.streams.insert(to.to_owned(), data);
        }
        Ok(())
    }

    fn rename(
        &self,
        from: &RelPath,
        to: &RelPath,
        replace: bool,
        _stability: Stability,
    ) -> Result<()> {
        let _names = self.locked();
        self.rename_locked(from, to, replace)
    }

    fn link(
        &self,
        from: &RelPath,
        to: &RelPath,
        replace: bool,
        _stability: Stability,
    ) -> Result<()> {
        let _names = self.locked();
        let shown = || to.as_str().to_owned();
        let (inode, _) = self.found(from)?;
        if inode.kind == FileKind::Directory {
            return Err(BackendError::IsADirectory {
                path: from.as_str().to_owned(),
            });
        }
        let name = to
            .file_name()
            .ok_or_else(|| BackendError::AccessDenied { path: shown() })?;
        let slot = self.slot(to)?;
        let now = self.now();
        if let Some((taken, other)) = slot.child {
            match (replace, other.kind) {
                (false, _) => return Err(BackendError::Exists { path: shown() }),
                (true, _) if Arc::ptr_eq(&other, &inode) => return Ok(()),
                (true, FileKind::Directory) => {
                    return Err(BackendError::IsADirectory { path: shown() });
                }
                (true, FileKind::File) => slot.directory.remove(&taken, now),
            }
        }
        slot.directory.insert(name, inode, now);
        Ok(())
    }

    fn unlink(
        &self,
        path: &RelPath,
        expected: Option<FileKey>,
        _stability: Stability,
    ) -> Result<()> {
        self.remove(path, expected, FileKind::File)
    }

    fn remove_dir(
        &self,
        path: &RelPath,
        expected: Option<FileKey>,
        _stability: Stability,
    ) -> Result<()> {
        self.remove(path, expected, FileKind::Directory)
    }

    fn is_dir_empty(&self, path: &RelPath) -> Result<bool> {
        let _names = self.locked();
        let (inode, _) = self.found(path)?;
        if inode.kind == FileKind::File {
            return Err(BackendError::NotADirectory {
                path: path.as_str().to_owned(),
            });
        }
        let empty = inode.contents.lock().children.is_empty();
        Ok(empty)
    }

    fn has_symlink(&self, path: &RelPath) -> bool {
        let _names = self.locked();
        self.behind_symlinks(path).is_some()
    }

    fn resolve_links(&self, path: &RelPath) -> Result<RelPath> {
        let _names = self.locked();
        Ok(self.behind_symlinks(path).unwrap_or_else(|| path.clone()))
    }

    fn sync_dir(&self, path: &RelPath) -> Result<()> {
        let _names = self.locked();
        self.found(path).map(drop)
    }
}
