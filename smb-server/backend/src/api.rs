//! The trait that SMB handlers call. It decides nothing about who may do what: share modes, leases
//! and access rights are the caller's.

mod by_kernel_handle;
mod open_how;
mod sorted_names;
mod stability;
mod values;

use std::{any::Any, fmt::Debug, sync::Arc};

use smb_types::{
    FileTime,
    access::{CreateAction, FileAttributes},
};

use crate::{
    BackendError, Capabilities, DescriptorStore, FileKey, FileKind, Metadata, RelPath, Result,
    Security, SetBasic, VolumeInfo, piecewise::write_zeros,
};
pub use values::{
    AtHand, CreateArgs, DirEntry, Ea, Entry, MustBe, Overwrite, Range, StreamInfo, Want,
};

pub use by_kernel_handle::ByKernelHandle;
pub use open_how::OpenHow;
pub use sorted_names::{ListStage, SortedNames};
pub use stability::{Stability, SyncFailures, WritePath};

/// What `open` gives.
#[derive(Clone, Debug)]
pub struct Opened {
    /// The open file.
    pub file: Arc<dyn BackendFile>,
    /// What happened.
    pub action: CreateAction,
    /// Its metadata after that.
    pub metadata: Metadata,
    /// The path with the spelling on disk.
    pub path: RelPath,
}

/// What `walk` gives.
#[derive(Clone, Debug)]
pub struct Walk {
    /// What `security_on_the_way` gives.
    pub on_the_way: Vec<Security>,
    /// What the path leads to, opened for [`Want::PATH_ONLY`], if the backend has come across it.
    /// None says nothing, except that a [`RelPath::no_follow`] path does not end at a link.
    pub end: Option<Opened>,
    /// The backend has seen that the name is not there, in any spelling. False says nothing.
    pub is_missing: bool,
    /// Without `end`: the directory that holds the path, if the backend has it open for
    /// [`Want::PATH_ONLY`] anyway.
    pub directory: Option<Arc<dyn BackendFile>>,
}

/// A file system under a share. Names are compared without case; an exact match wins and costs one
/// system call.
///
/// Between the check of an expected key and the change of a name another node may act; the caller's
/// records prevent that. Changes that take no `Stability` are made durable by `BackendFile::flush`.
///
/// Errors about a path: `NotFound` for the last component, `ParentNotFound` when one before it is
/// missing or no directory.
pub trait Backend: Send + Sync + Debug {
    /// Tells about the volume.
    fn volume(&self) -> Result<VolumeInfo>;

    /// Writes to a file that no other node uses, past every cache. Does not return while the
    /// storage hangs.
    fn probe_storage(&self) -> crate::StorageProbe {
        crate::StorageProbe::Unknown
    }

    /// Repeats a probe of the capabilities that a full or failing file system has cut short. Gives
    /// the result once it is complete; None while [`Self::capabilities`] stays as it was at first.
    fn probe_again(&self) -> Option<Capabilities> {
        None
    }

    /// Tells whether a new file may get the inode number of a deleted one.
    fn reuses_inode_numbers(&self) -> bool {
        true
    }

    /// Tells what it can do.
    fn capabilities(&self) -> Capabilities;

    /// Where it keeps security descriptors.
    fn descriptor_store(&self) -> DescriptorStore;

    /// What is on disk about the rights to a file or directory.
    fn security(&self, path: &RelPath) -> Result<Security>;

    /// The same of the directories on the way to a path, the root first, the path itself left out.
    /// Empty for the root.
    fn security_on_the_way(&self, path: &RelPath) -> Result<Vec<Security>>;

    /// The same for who asks next what is there: a file system that has found it need not be asked
    /// again.
    fn walk(&self, path: &RelPath) -> Result<Walk> {
        Ok(Walk {
            on_the_way: self.security_on_the_way(path)?,
            end: None,
            is_missing: false,
            directory: None,
        })
    }

    /// Finds a file and the spelling of its path on disk.
    fn lookup(&self, path: &RelPath) -> Result<Entry>;

    /// The identity of the file at a path.
    fn key_at(&self, path: &RelPath) -> Result<FileKey> {
        Ok(self.lookup(path)?.metadata.key)
    }

    /// Looks whether a path leads to an open file: its metadata, or None when it leads to another
    /// one or to none.
    fn look_again(&self, path: &RelPath, file: &dyn BackendFile) -> Result<Option<Metadata>> {
        still_there(self.lookup(path), file)
    }

    /// Opens, creates or overwrites a file or directory.
    fn open(&self, path: &RelPath, how: &OpenHow) -> Result<Opened>;

    /// Gives a file or directory what `open` was about to give it when its server died. One that is
    /// finished stays as it is. Only if it is the expected one (`KeyMismatch`).
    fn finish_creation(&self, path: &RelPath, expected: FileKey, with: &CreateArgs) -> Result<()>;

    /// Opens, creates or overwrites the stream `stream` (no colons, no `$DATA`) of the existing
    /// file `path`. `how.create` is ignored: a stream has the attributes of its file. The
    /// metadata's key is the stream's.
    fn open_stream(&self, path: &RelPath, stream: &str, how: &OpenHow) -> Result<Opened>;

    /// Opens the file of a [`BackendFile::kernel_handle`], or its stream, wherever it is.
    /// `NotFound`: it has no name left. The caller compares the key.
    fn open_by_kernel_handle(&self, handle: &ByKernelHandle<'_>) -> Result<Opened> {
        Err(handle.not_supported())
    }

    /// Lists the named streams of a file or directory.
    fn streams(&self, path: &RelPath) -> Result<Vec<StreamInfo>>;

    /// Removes a named stream. With `expected` only if it is that file's (`KeyMismatch`).
    fn remove_stream(
        &self,
        path: &RelPath,
        stream: &str,
        expected: Option<FileKey>,
        stability: Stability,
    ) -> Result<()>;

    /// Renames a named stream; without `replace` the new name must be free (a mere change of case
    /// always works).
    fn rename_stream(&self, path: &RelPath, from: &str, to: &str, replace: bool) -> Result<()>;

    /// Renames a file or directory. Without `replace` the new name must be free, unless it is the
    /// same file in another spelling. A directory is never replaced (`IsADirectory`).
    fn rename(
        &self,
        from: &RelPath,
        to: &RelPath,
        replace: bool,
        stability: Stability,
    ) -> Result<()>;

    /// Gives a file one more name. With `replace` a file that has that name goes.
    fn link(&self, from: &RelPath, to: &RelPath, replace: bool, stability: Stability)
    -> Result<()>;

    /// Removes the name of a file. With `expected` only if it is that file (`KeyMismatch`); a
    /// symbolic link matches both its own key and its target's.
    fn unlink(&self, path: &RelPath, expected: Option<FileKey>, stability: Stability)
    -> Result<()>;

    /// Removes an empty directory. With `expected` only if it is that one (`KeyMismatch`); a
    /// symbolic link to a directory is removed by its own key, too.
    fn remove_dir(
        &self,
        path: &RelPath,
        expected: Option<FileKey>,
        stability: Stability,
    ) -> Result<()>;

    /// Tells whether a directory has no entries that would keep it from being removed.
    fn is_dir_empty(&self, path: &RelPath) -> Result<bool>;

    /// Tells whether a symbolic link of the file system lies on a path that is spelled as on disk.
    fn has_symlink(&self, _path: &RelPath) -> bool {
        false
    }

    /// The path of a file or directory after every symbolic link on it is followed. `path` is
    /// spelled as on disk. The root of resolution of a [`RelPath::confined`] path keeps its name.
    fn resolve_links(&self, path: &RelPath) -> Result<RelPath> {
        Ok(path.clone())
    }

    /// Removes a file, an empty directory or a symbolic link itself. `path` is spelled as on disk.
    /// A symbolic link before its last component is never followed (`Escapes`).
    fn remove_without_following(&self, path: &RelPath) -> Result<()> {
        if path.parent().is_some_and(|above| self.has_symlink(&above)) {
            let path = path.as_str().to_owned();
            return Err(BackendError::Escapes { path });
        }
        let Metadata { key, kind, .. } = self.lookup(path)?.metadata;
        match kind {
            FileKind::File => self.unlink(path, Some(key), Stability::Cached),
            FileKind::Directory => self.remove_dir(path, Some(key), Stability::Cached),
        }
    }

    /// Puts the names in a directory on disk.
    fn sync_dir(&self, path: &RelPath) -> Result<()>;

    /// Opens a snapshot of it: a directory below the root, or anywhere by an absolute path. Its
    /// files get keys of `volume`.
    fn snapshot(&self, location: &str, _volume: u64) -> Result<Arc<dyn Backend>> {
        Err(BackendError::NotSupported {
            op: "a snapshot",
            path: location.to_owned(),
        })
    }

    /// The quotas of users; None where none are kept.
    fn quotas(&self) -> Option<Arc<dyn crate::Quotas>> {
        None
    }

    /// Begins to observe the changes of other programs; None where that cannot be done.
    fn observer(&self) -> Option<crate::Observer> {
        None
    }
}

/// An open file, directory or stream. It stays usable after its name is gone or changed.
pub trait BackendFile: Send + Sync + Debug + Any {
    /// Who it is.
    fn key(&self) -> FileKey;

    /// File or directory.
    fn kind(&self) -> FileKind;

    /// Opens a file that a [`Backend::walk`] has just found for its data, without a second lookup.
    /// None where that saves nothing, or fails: [`Backend::open`] then gives the file or the error.
    fn reopen(&self, _want: Want) -> Option<Arc<dyn BackendFile>> {
        None
    }

    /// Reads at `offset`; fewer bytes than asked only at the end of the file, 0 at or after it.
    fn read_at(&self, offset: u64, buffer: &mut [u8]) -> Result<usize>;

    /// As [`BackendFile::read_at`], appending at most `length` bytes to `out`, which need not be
    /// cleared for it.
    fn read_onto(&self, offset: u64, length: usize, out: &mut Vec<u8>) -> Result<usize> {
        let from = out.len();
        out.resize(from + length, 0);
        let read = self.read_at(offset, &mut out[from..]);
        out.truncate(from + read.as_ref().copied().unwrap_or_default());
        read
    }

    /// As [`BackendFile::read_onto`], but only what is there without waiting for a disk or another
    /// machine.
    fn read_at_hand(&self, _offset: u64, _length: usize, _out: &mut Vec<u8>) -> AtHand {
        AtHand::Unknown
    }

    /// Writes all of `data` at `offset`, growing the file.
    fn write_at(&self, offset: u64, data: &[u8], stability: Stability) -> Result<()>;

    /// Writes all of `data` at the end of the file and tells where that was.
    fn append(&self, data: &[u8], stability: Stability) -> Result<u64>;

    /// Reads and writes that hold no thread; None where the backend has none for this file.
    fn async_io(&self) -> Option<&dyn crate::AsyncIo> {
        None
    }

    /// Puts data and metadata on disk.
    fn flush(&self) -> Result<()>;

    /// The file's mount, if that is mounted inside the share. Does not block.
    fn inner_mount(&self) -> Option<&crate::ShareMount> {
        None
    }

    /// The failed syncs of this open file so far. Does not block.
    fn sync_failures(&self) -> SyncFailures {
        SyncFailures::default()
    }

    /// Says what close(2) would say, which is not heard when the file is dropped: some file systems
    /// (NFS, FUSE) write what was cached only then, and find out only then that there is no room.
    /// Where a close has nothing to say ([`Capabilities::silent_close`]) it need not be called.
    fn finish(&self) -> Result<()> {
        Ok(())
    }

    /// Sets the end of the file.
    fn set_len(&self, size: u64) -> Result<()>;

    /// Reserves `bytes` for the whole file; fewer than its size cuts it. A refusal may have taken a
    /// part of the room: [`BackendFile::free_spare_room`].
    fn allocate(&self, bytes: u64) -> Result<()>;

    /// Reserves disk space for the holes of a range, also beyond the end; the size stays. A file
    /// system that reserves none must have that much free (`NoSpace`).
    fn reserve_range(&self, _range: Range) -> Result<()> {
        Ok(())
    }

    /// Gives back what is reserved beyond the end of the file. No other may write to the file
    /// meanwhile: what he appends could go with it.
    fn free_spare_room(&self) -> Result<()> {
        Ok(())
    }

    /// Throws data, streams and extended attributes away and sets new attributes; the file stays
    /// the same file.
    fn overwrite(&self, with: &Overwrite, stability: Stability) -> Result<()>;

    /// Looks at it.
    fn metadata(&self) -> Result<Metadata>;

    /// Changes times and attributes.
    fn set_basic(&self, set: &SetBasic) -> Result<()>;

    /// Sets the ChangeTime that [`Metadata`] shows until the file changes again. A backend that
    /// cannot keep it goes on showing its own.
    fn set_change_time(&self, _time: FileTime) -> Result<()> {
        Ok(())
    }

    /// When the file changed last, whatever ChangeTime was set.
    fn last_change(&self) -> Result<FileTime> {
        Ok(self.metadata()?.change)
    }

    /// Sets ARCHIVE, if it is not set: the file was changed, and belongs into the next backup.
    fn mark_for_backup(&self) -> Result<()> {
        let attributes = self.metadata()?.attributes;
        if attributes.contains(FileAttributes::ARCHIVE) {
            return Ok(());
        }
        self.set_basic(&SetBasic {
            attributes: Some(attributes | FileAttributes::ARCHIVE),
            ..SetBasic::default()
        })
    }

    /// The names in a directory as of now, without dot names, in an order that is the file system's
    /// own.
    fn names(&self) -> Result<Vec<String>>;

    /// The names for a listing. They may include some that [`Self::entry`] does not show.
    fn sorted_names(&self, _stage: ListStage) -> Result<SortedNames> {
        Ok(SortedNames {
            list: Arc::new(self.names()?.iter().collect()),
            cached_at: None,
        })
    }

    /// Counts the entries that keep a directory from being removed, also those that
    /// [`Self::names`] leaves out.
    fn count_entries(&self) -> Result<usize> {
        Ok(self.names()?.len())
    }

    /// Looks at one entry of a directory by its exact name; None when it is gone or leads out of
    /// the share.
    fn entry(&self, name: &str) -> Result<Option<DirEntry>>;

    /// As [`BackendFile::entry`] where only the name will be shown: what its metadata say of
    /// attributes and creation need not be true.
    fn entry_by_name(&self, name: &str) -> Result<Option<DirEntry>> {
        self.entry(name)
    }

    /// Looks at one entry of a directory by its exact name. A symbolic link is not followed, and is
    /// shown wherever it leads. Without `with_attributes`, as [`BackendFile::entry_by_name`].
    fn entry_no_follow(&self, name: &str, with_attributes: bool) -> Result<Option<DirEntry>> {
        if with_attributes {
            self.entry(name)
        } else {
            self.entry_by_name(name)
        }
    }

    /// For each extended attribute of an entry of a directory the bytes of its name and its value.
    /// Nothing for an entry that is gone.
    fn ea_lengths_of(&self, name: &str) -> Result<Vec<(usize, usize)>>;

    /// What is on disk about the rights to it; of a stream, to its file.
    fn security(&self) -> Result<Security>;

    /// Waits until no other caller changes its descriptor or owner, on this node or another, and
    /// keeps them away until the guard goes. Meanwhile its holder reads, changes and writes these,
    /// and nothing else of the file.
    fn hold(&self) -> Result<Box<dyn Debug + '_>>;

    /// Stores a descriptor, and changes owner and mode with it. After an error of that change, the
    /// descriptor is stored all the same.
    fn set_permissions(&self, new: &crate::NewPermissions<'_>) -> Result<()>;

    /// Stores a self-relative security descriptor for the present owner and mode.
    fn set_security_descriptor(&self, descriptor: &[u8]) -> Result<()> {
        self.set_permissions(&crate::NewPermissions::of(descriptor))
    }

    /// Gives it to another POSIX owner or group, or sets its permission bits; None keeps. A stored
    /// descriptor then counts as changed on disk.
    fn set_owner(&self, uid: Option<u32>, gid: Option<u32>, mode: Option<u32>) -> Result<()>;

    /// The extended attributes, sorted by name.
    fn eas(&self) -> Result<Vec<Ea>>;

    /// Sets extended attributes one after the other; an empty value removes.
    fn set_eas(&self, eas: &[Ea]) -> Result<()>;

    /// The named streams of this file.
    fn streams(&self) -> Result<Vec<StreamInfo>>;

    /// Makes bytes read as zero, freeing their space where possible; the size stays.
    fn zero_range(&self, range: Range) -> Result<()>;

    /// Makes bytes read as zero and keeps their space, or takes it where there was a hole; the size
    /// stays.
    fn clear_range(&self, range: Range) -> Result<()> {
        let end = range.offset.saturating_add(range.length);
        write_zeros(range.offset..end.min(self.metadata()?.size), |at, zeros| {
            self.write_at(at, zeros, Stability::Cached)
        })
    }

    /// The stretches within `range` that hold data, at most `limit` of them; the last may be cut by
    /// the range.
    fn allocated_ranges(&self, range: Range, limit: usize) -> Result<Vec<Range>>;

    /// Marks the file as sparse, or not.
    fn set_sparse(&self, sparse: bool) -> Result<()>;

    /// Copies from `source` at `source_offset` into this file at `offset`, sharing blocks where
    /// possible; tells how many bytes there were before the end of the source.
    fn copy_from(
        &self,
        offset: u64,
        source: &dyn BackendFile,
        source_offset: u64,
        length: u64,
    ) -> Result<u64>;

    /// Reparse points and checksums; None where the backend has neither.
    fn extras(&self) -> Option<&dyn crate::FileExtras> {
        None
    }

    /// Tells whether its calls go to a failover journal, so that some of them wait for the merge.
    fn is_journaled(&self) -> bool {
        false
    }

    /// Identifies the file on every node, without a name. None where the file system cannot.
    fn kernel_handle(&self) -> Option<Vec<u8>> {
        None
    }

    /// Tells one CephFS from another, on every node. Unlike the volume id, no copy has it. It is 0
    /// for other kinds of file system.
    fn file_system_id(&self) -> Result<u64> {
        Ok(0)
    }

    /// The concrete file, for `copy_from`.
    fn as_any(&self) -> &dyn Any;
}

/// The metadata of an open file, if a lookup of its path has found it.
pub(crate) fn still_there(
    found: Result<Entry>,
    file: &dyn BackendFile,
) -> Result<Option<Metadata>> {
    match found {
        Ok(entry) => Ok(Some(entry.metadata).filter(|metadata| metadata.key == file.key())),
        Err(
            BackendError::NotFound { .. }
            | BackendError::ParentNotFound { .. }
            | BackendError::NotADirectory { .. },
        ) => Ok(None),
        Err(error) => Err(error),
    }
}
