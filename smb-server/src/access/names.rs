//! The names below a share's root. What a name leads to is reached, opened, made, renamed, linked
//! or removed only with a value that says who has decided that it may be: these values are made in
//! this room, and nowhere else.
//!
//! Decides nothing. All calls block.

use std::sync::{Arc, atomic::AtomicBool};

use persistence_model::Open as OpenRecord;
use smb_backend::{
    Backend, BackendError, BackendFile, Capabilities, CreateArgs, DescriptorStore, Entry, FileKey,
    FileKind, Metadata, MustBe, OpenHow, Opened, RelPath, Security, StreamInfo, UnixOwner,
    VolumeInfo, Walk, Want,
};
use smb_proto::security::SecurityDescriptor;
use smb_types::AccessMask;

use super::{
    notify_rights::RecentAnswers,
    versions::{Versions, keep_version},
};

/// The file system under a share, without a way to touch a name that was not asked for.
#[derive(Debug)]
pub(crate) struct Names {
    pub(crate) backend: Arc<dyn Backend>,
    pub(super) versions: Versions,
    /// As the file system was found when the share was opened.
    capabilities: Capabilities,
    /// The result of a later probe, if the file system was full or failing then.
    probed_later: std::sync::OnceLock<Capabilities>,
    /// For those who watch directories.
    pub(super) lately: RecentAnswers,
    /// This node has looked for what was set aside and forgotten.
    pub(crate) is_swept: AtomicBool,
    /// Set when all failover journals on the storage are in the records.
    pub(crate) has_found_journals: tokio::sync::OnceCell<()>,
    /// Kept open, so that its lookup does not wait behind that of a blocked file.
    pub(crate) journal_directory: std::sync::OnceLock<Arc<dyn BackendFile>>,
}

/// A path that a client may speak of: nothing on the way to it is closed to that client. Says
/// nothing of what is there.
#[derive(Debug, Clone)]
pub(crate) struct Reached {
    pub(super) path: RelPath,
    pub(super) parent: Option<Parent>,
    /// The depth of the first directory on the way whose ACL does not let the client pass. That
    /// closes only what is judged by Unix permissions.
    pub(super) closed_at: Option<usize>,
    /// For a path in a snapshot or a recycle bin.
    pub(super) today: Option<Today>,
}

/// The most that today's permissions leave.
#[derive(Debug, Clone, Copy)]
pub(super) struct Today {
    pub(super) rights: AccessMask,
    /// The number of components of the path that has decided.
    pub(super) depth: usize,
}

/// What was decided about the directory that holds a path.
#[derive(Debug, Clone)]
pub(super) struct Parent {
    pub(super) security: Security,
    /// What its permissions give, whatever the share allows.
    pub(super) rights: AccessMask,
    /// Names in it are removed by their owners only.
    pub(super) is_sticky: bool,
    /// It is a private recycle bin, or lies in one.
    pub(super) is_in_bin: bool,
    /// What it hands down.
    pub(super) descriptor: SecurityDescriptor,
    /// None: it has a stored descriptor.
    pub(super) posix: Option<super::modes::PosixParent>,
}

impl Reached {
    /// The path.
    pub(crate) fn path(&self) -> &RelPath {
        &self.path
    }

    /// The directory that holds it; None for the root of the share.
    pub(crate) fn directory(&self) -> Option<FileKey> {
        self.parent.as_ref().map(|parent| parent.security.key)
    }

    /// Tells whether a new file there gets its group on disk from its directory.
    pub(super) fn inherits_group(&self) -> bool {
        (self.parent.as_ref())
            .is_some_and(|parent| parent.security.mode & super::modes::SET_GROUP_ID != 0)
    }

    /// What the directory lets the client do with an object in it: remove its name, and see its
    /// attributes. `own`: whether the object is the client's own.
    // MS-FSA 2.1.5.1.2.1
    pub(super) fn rights_by_directory(&self, own: impl FnOnce() -> bool) -> AccessMask {
        let Some(parent) = &self.parent else {
            return AccessMask::NONE;
        };
        let may = |right| parent.rights.contains(right);
        let removes = may(AccessMask::DELETE_CHILD)
            || (parent.is_sticky && may(AccessMask::WRITE_DATA) && own());
        let mut rights = AccessMask::NONE;
        if removes {
            rights |= AccessMask::DELETE;
        }
        if may(AccessMask::READ_DATA) {
            rights |= AccessMask::READ_ATTRIBUTES;
        }
        rights
    }
}

/// A file that is open and was not asked about yet: it tells who it is and no more.
#[derive(Debug)]
pub(crate) struct Unproven {
    pub(super) file: Arc<dyn BackendFile>,
    pub(super) path: RelPath,
}

impl Unproven {
    /// A file that is open already, or a stream that the backend does not know.
    pub(crate) fn new(file: Arc<dyn BackendFile>, path: RelPath) -> Self {
        Self { file, path }
    }

    /// Who it is.
    pub(crate) fn key(&self) -> FileKey {
        self.file.key()
    }

    /// Its path as it is spelled on disk.
    pub(crate) fn path(&self) -> &RelPath {
        &self.path
    }

    /// Refuses a striped CephFS file that is open for writing. Blocks.
    ///
    /// # Errors
    /// `ReadOnly`; its layout cannot be read.
    pub(crate) fn unless_striped(self) -> Result<Self, BackendError> {
        if !smb_backend::is_striped_writer(&*self.file)? {
            return Ok(self);
        }
        let path = self.path.to_string();
        Err(BackendError::ReadOnly { path })
    }

    /// A file that was just met, opened for its data. None: [`Names::open`] has to do that.
    pub(crate) fn reopen(self, want: Want) -> Option<Self> {
        let is_current = self.path.snapshot().is_none();
        let file = is_current.then(|| self.file.reopen(want))??;
        Some(Self { file, ..self })
    }
}

/// What a walk has seen that did not come to a file.
#[derive(Debug, Default)]
pub(crate) struct Passed {
    /// The directory that holds the path, if the walk has left it open.
    pub(super) directory: Option<Arc<dyn BackendFile>>,
    /// The name is not there. False says nothing.
    pub(crate) is_missing: bool,
}

/// What a path leads to, as it was met on the way there.
#[derive(Debug)]
pub(crate) struct Met {
    /// What a lookup of the path says.
    pub(crate) entry: Entry,
    /// Open for [`Want::PATH_ONLY`].
    pub(crate) file: Unproven,
}

impl Met {
    pub(super) fn new(opened: Opened) -> Self {
        let Opened {
            file,
            metadata,
            path,
            ..
        } = opened;
        Self {
            entry: Entry {
                metadata,
                path: path.clone(),
            },
            file: Unproven { file, path },
        }
    }
}

/// A file that its client may open with these rights.
#[derive(Debug, Clone)]
pub(crate) struct Allowed {
    /// The open file.
    pub(crate) file: Arc<dyn BackendFile>,
    /// The path as spelled on disk.
    pub(crate) path: RelPath,
    /// The rights of the open.
    pub(crate) granted: AccessMask,
    /// The most that the client could have had.
    pub(crate) maximal: AccessMask,
}

/// Only `access` can make one, and so only `access` can make a value that holds one.
#[derive(Debug, Clone, Copy)]
pub(super) struct Checked;

/// The right to make a file, directory or stream, with what it gets.
#[derive(Debug, Clone)]
pub(crate) struct MayCreate {
    pub(crate) path: RelPath,
    pub(crate) stream: Option<String>,
    pub(crate) kind: FileKind,
    pub(crate) descriptor: Option<Vec<u8>>,
    pub(crate) owner: Option<UnixOwner>,
    pub(crate) mode: Option<u32>,
    pub(super) mode_limit: Option<smb_backend::ModeLimit>,
    pub(crate) granted: AccessMask,
    pub(crate) maximal: AccessMask,
    pub(super) _checked: Checked,
}

impl MayCreate {
    /// File or directory.
    pub(crate) fn kind(&self) -> FileKind {
        self.kind
    }

    /// The rights of the open that makes it.
    pub(crate) fn granted(&self) -> AccessMask {
        self.granted
    }

    /// The most that its client may do with it.
    pub(crate) fn maximal(&self) -> AccessMask {
        self.maximal
    }

    /// All that it gets: `args`, and whom it belongs to and who may do what with it.
    pub(crate) fn args(&self, args: &CreateArgs) -> CreateArgs {
        CreateArgs {
            kind: self.kind,
            security_descriptor: self.descriptor.clone(),
            owner: self.owner,
            mode: self.mode,
            mode_limit: self.mode_limit,
            ..args.clone()
        }
    }
}

/// The right to give a file another name, and to replace what has it.
#[derive(Debug)]
pub(crate) struct MayRename {
    pub(crate) from: RelPath,
    pub(crate) to: RelPath,
    pub(crate) replace: bool,
    pub(super) _checked: Checked,
}

/// The right to give a file one more name, and to replace what has it.
#[derive(Debug)]
pub(crate) struct MayLink {
    pub(crate) from: RelPath,
    pub(crate) to: RelPath,
    pub(crate) replace: bool,
    pub(super) _checked: Checked,
}

/// The right to give a stream another name, and to replace what has it.
#[derive(Debug)]
pub(crate) struct MayRenameStream {
    pub(crate) path: RelPath,
    pub(crate) from: String,
    pub(crate) to: String,
    pub(crate) replace: bool,
    pub(super) _checked: Checked,
}

/// Opens a file or stream, which changes nothing.
#[allow(clippy::disallowed_methods, reason = "neither creates nor overwrites")]
pub(super) fn open_existing(
    fs: &dyn Backend,
    path: &RelPath,
    stream: Option<&str>,
    want: Want,
    must_be: MustBe,
) -> Result<Opened, BackendError> {
    let how = OpenHow {
        must_be,
        ..OpenHow::existing(want)
    };
    match stream {
        Some(stream) => fs.open_stream(path, stream, &how),
        None => fs.open(path, &how),
    }
}

impl Names {
    /// Changes by other programs. Rights are checked where a change is delivered.
    pub(crate) fn observer(&self) -> Option<smb_backend::Observer> {
        self.backend.observer()
    }

    /// Over a backend, which is reached through this alone from now on.
    pub(crate) fn new(backend: Arc<dyn Backend>, versions: Versions) -> Self {
        Self {
            capabilities: backend.capabilities(),
            probed_later: Default::default(),
            backend,
            versions,
            lately: RecentAnswers::default(),
            is_swept: AtomicBool::new(false),
            has_found_journals: Default::default(),
            journal_directory: Default::default(),
        }
    }

    /// Tells about the volume.
    pub(crate) fn volume(&self) -> Result<VolumeInfo, BackendError> {
        self.backend.volume()
    }

    /// What the file system can do.
    pub(crate) fn capabilities(&self) -> &Capabilities {
        self.probed_later.get().unwrap_or(&self.capabilities)
    }

    /// See [`Backend::probe_again`].
    pub(crate) fn probe_again(&self) {
        if let Some(found) = self.backend.probe_again() {
            self.probed_later.get_or_init(|| found);
        }
    }

    /// See [`Backend::probe_storage`].
    pub(crate) fn probe_storage(&self) -> smb_backend::StorageProbe {
        self.backend.probe_storage()
    }

    /// Where security descriptors are kept.
    pub(crate) fn descriptor_store(&self) -> DescriptorStore {
        self.backend.descriptor_store()
    }

    /// A directory as it is spelled on disk, for an administrator who makes a share of it.
    pub(crate) fn directory_to_share(&self, path: &RelPath) -> Option<RelPath> {
        self.backend.walk(path).ok()?;
        let entry = self.backend.lookup(path).ok()?;
        entry.metadata.is_directory().then_some(entry.path)
    }

    /// The quotas of users, if any are kept.
    pub(crate) fn quotas(&self) -> Option<Arc<dyn smb_backend::Quotas>> {
        self.backend.quotas()
    }

    /// The reparse point that a path is.
    pub(crate) fn reparse_point(&self, at: &Reached) -> Result<Option<Vec<u8>>, BackendError> {
        self.reparse_point_at(&at.path)
    }

    /// Tells whether the directory that holds a path is one: it takes no entries.
    pub(crate) fn is_below_reparse_point(&self, at: &Reached, passed: &Passed) -> bool {
        let Some(parent) = at.path.parent().filter(|parent| !parent.is_root()) else {
            return false;
        };
        let buffer = match passed.directory.as_ref().and_then(|open| open.extras()) {
            Some(directory) => directory.reparse_point(),
            None => self.reparse_point_at(&parent),
        };
        matches!(buffer, Ok(Some(_)))
    }

    /// Tells whether a path exists and is no reparse point; for the server alone.
    pub(crate) fn is_plain(&self, path: &RelPath) -> bool {
        matches!(self.reparse_point_at(path), Ok(None))
    }

    fn reparse_point_at(&self, path: &RelPath) -> Result<Option<Vec<u8>>, BackendError> {
        if !self
            .read(path, |fs, path| fs.lookup(path))?
            .metadata
            .attributes
            .contains(smb_types::FileAttributes::REPARSE_POINT)
        {
            return Ok(None);
        }
        let file = self.open_at(path, None, Want::PATH_ONLY)?.file;
        file.extras()
            .map_or(Ok(None), |extras| extras.reparse_point())
    }

    /// Looks a name up.
    pub(crate) fn lookup(&self, at: &Reached) -> Result<Entry, BackendError> {
        let mut entry = self.read(&at.path, |fs, path| fs.lookup(path))?;
        keep_version(&at.path, &mut entry.path);
        Ok(entry)
    }

    /// The file at a path, and its path after the symbolic links that the path's lookup rules
    /// follow. The caller decides whether a client may learn of it.
    pub(crate) fn behind_links(&self, path: &RelPath) -> Result<Entry, BackendError> {
        let mut entry = self.read(path, |fs, path| {
            let mut entry = fs.lookup(path)?;
            if !path.is_no_follow() {
                entry.path = fs.resolve_links(&entry.path)?;
            }
            Ok(entry)
        })?;
        keep_version(path, &mut entry.path);
        Ok(entry)
    }

    /// The identity of the file at a recorded path; for the server alone.
    pub(crate) fn key_at(&self, path: &RelPath) -> Result<FileKey, BackendError> {
        self.read(path, |fs, path| fs.key_at(path))
    }

    /// Looks whether a name leads to an open file: its metadata, or None when it leads to another
    /// one or to none.
    pub(crate) fn look_again(
        &self,
        at: &Reached,
        file: &dyn BackendFile,
    ) -> Result<Option<Metadata>, BackendError> {
        self.read(&at.path, |fs, path| fs.look_again(path, file))
    }

    /// Lists the named streams of a file or directory.
    pub(crate) fn streams(&self, at: &Reached) -> Result<Vec<StreamInfo>, BackendError> {
        self.read(&at.path, |fs, path| fs.streams(path))
    }

    /// Metadata of a named stream.
    pub(crate) fn stream_metadata(
        &self,
        at: &Reached,
        stream: &str,
    ) -> Result<Metadata, BackendError> {
        let open = |fs: &dyn Backend, path: &RelPath| {
            open_existing(fs, path, Some(stream), Want::PATH_ONLY, MustBe::File)
        };
        Ok(self.read(&at.path, open)?.metadata)
    }

    /// Tells whether a directory has no entries.
    pub(crate) fn is_dir_empty(&self, at: &Reached) -> Result<bool, BackendError> {
        self.backend.is_dir_empty(&at.path)
    }

    /// Opens what exists, to be asked about.
    pub(crate) fn open(
        &self,
        at: &Reached,
        stream: Option<&str>,
        want: Want,
    ) -> Result<Unproven, BackendError> {
        self.open_at(&at.path, stream, want)
    }

    /// Opens the file of an open that the records have: its rights were decided when it was opened,
    /// and the records keep them.
    pub(crate) fn reopen(
        &self,
        record: &OpenRecord,
        path: &RelPath,
        stream: Option<&str>,
        want: Want,
    ) -> Result<Allowed, BackendError> {
        let Unproven { file, path } = self.open_at(path, stream, want)?;
        Ok(Allowed {
            file,
            path,
            granted: record.granted_access,
            maximal: record.granted_access,
        })
    }

    fn open_at(
        &self,
        path: &RelPath,
        stream: Option<&str>,
        want: Want,
    ) -> Result<Unproven, BackendError> {
        if want.write && path.snapshot().is_some() {
            return Err(BackendError::AccessDenied {
                path: path.to_string(),
            });
        }
        let mut opened = self.read(path, |fs, path| {
            open_existing(fs, path, stream, want, MustBe::Either)
        })?;
        keep_version(path, &mut opened.path);
        Ok(Unproven {
            file: opened.file,
            path: opened.path,
        })
    }

    /// Tells whether what has a name is being made, or was when its maker died.
    pub(crate) fn is_unfinished(&self, at: &Reached) -> Result<bool, BackendError> {
        Ok(self
            .read(&at.path, |fs, path| fs.security(path))?
            .is_unfinished())
    }

    /// The descriptor of something has changed.
    pub(crate) fn rights_changed(&self) {
        self.lately.forget();
    }

    /// For decisions: what is kept about the rights to a name.
    pub(super) fn security(&self, path: &RelPath) -> Result<Security, BackendError> {
        self.read(path, |fs, path| fs.security(path))
    }

    /// For decisions: the same of the directories on the way.
    pub(super) fn security_on_the_way(
        &self,
        path: &RelPath,
    ) -> Result<Vec<Security>, BackendError> {
        self.read(path, |fs, path| fs.security_on_the_way(path))
    }

    /// The same with what is there, if it was met.
    pub(super) fn walk(&self, path: &RelPath) -> Result<Walk, BackendError> {
        let mut walk = self.read(path, |fs, path| fs.walk(path))?;
        if let Some(end) = &mut walk.end {
            keep_version(path, &mut end.path);
        }
        Ok(walk)
    }
}
