//! The calls that change names below a share's root. Each takes the proof that `access` has allowed
//! it. All calls block.

use std::sync::atomic::Ordering;

use persistence_model::PendingDelete;
use smb_backend::{
    BackendError, CreateArgs, Entry, FileKey, FileKind, Metadata, MustBe, OpenHow, RelPath,
    Security, SetBasic, Stability, Want,
};
use smb_types::{CreateAction, CreateDisposition};

use crate::access::{
    Allowed, MayCreate, MayLink, MayRename, MayRenameStream, MaySetAside, Names, Reached, Unproven,
};

impl Names {
    /// Makes a file, directory or stream. `args` says what it gets besides whom it belongs to and
    /// who may do what with it.
    pub(crate) fn create(
        &self,
        may: &MayCreate,
        args: &CreateArgs,
        stability: Stability,
    ) -> Result<Allowed, BackendError> {
        let is_directory = may.kind == FileKind::Directory;
        let how = OpenHow {
            disposition: CreateDisposition::Create,
            must_be: if is_directory {
                MustBe::Directory
            } else {
                MustBe::File
            },
            want: if is_directory {
                Want::READ
            } else {
                Want::READ_WRITE
            },
            create: may.args(args),
            stability,
        };
        if is_directory {
            self.rights_changed();
        }
        let allowed = |file, path| Allowed {
            file,
            path,
            granted: may.granted,
            maximal: may.maximal,
        };
        let Some(stream) = &may.stream else {
            let opened = self.backend.open(&may.path, &how)?;
            return Ok(allowed(opened.file, opened.path));
        };
        let base = OpenHow {
            disposition: CreateDisposition::OpenIf,
            must_be: MustBe::Either,
            want: Want::PATH_ONLY,
            ..how.clone()
        };
        let base = self.backend.open(&may.path, &base)?;
        match self.backend.open_stream(&base.path, stream, &how) {
            Ok(opened) => Ok(allowed(opened.file, base.path)),
            Err(refused) => {
                // A file that was made for the stream goes with it.
                if base.action == CreateAction::Created {
                    self.backend
                        .unlink(&base.path, Some(base.metadata.key), stability)?;
                }
                Err(refused)
            }
        }
    }

    /// Gives a file that a CREATE had begun to make what that CREATE would have given it.
    pub(crate) fn finish_creation(
        &self,
        may: &MayCreate,
        file: &Unproven,
        args: &CreateArgs,
    ) -> Result<(), BackendError> {
        self.backend
            .finish_creation(file.path(), file.key(), &may.args(args))
    }

    /// Finishes a file or directory whose creator is gone, and tells whether it has. `decide` gets
    /// its security and whether it is empty.
    pub(crate) fn finish_abandoned(
        &self,
        at: &Reached,
        metadata: &Metadata,
        decide: impl FnOnce(&Security, bool) -> Option<CreateArgs>,
    ) -> Result<bool, BackendError> {
        let opened = self
            .backend
            .open(at.path(), &OpenHow::existing(Want::PATH_ONLY))?;
        let security = opened.file.security()?;
        let is_empty = match security.kind {
            FileKind::File => metadata.size == 0,
            FileKind::Directory => self.backend.is_dir_empty(&opened.path)?,
        };
        let Some(args) = decide(&security, is_empty) else {
            return Ok(false);
        };
        self.backend
            .finish_creation(&opened.path, metadata.key, &args)?;
        self.rights_changed();
        if opened.file.metadata()?.creation != metadata.creation {
            opened.file.set_basic(&SetBasic {
                creation: Some(metadata.creation),
                ..SetBasic::default()
            })?;
        }
        Ok(true)
    }

    /// Puts a new file and its name on disk.
    pub(crate) fn sync_new(&self, new: &Allowed) -> Result<(), BackendError> {
        new.file.flush()?;
        self.backend
            .sync_dir(&new.path.parent().unwrap_or_default())
    }

    /// Renames.
    pub(crate) fn rename(&self, may: &MayRename, stability: Stability) -> Result<(), BackendError> {
        let done = self
            .backend
            .rename(&may.from, &may.to, may.replace, stability);
        self.rights_changed();
        done
    }

    /// A rename whose node did not live to see its end may have left the old name beside the new
    /// one, as two links of one file: the old one goes.
    pub(crate) fn end_rename(
        &self,
        from: &RelPath,
        to: &RelPath,
        stability: Stability,
    ) -> Result<(), BackendError> {
        match self.link_beside(from, to)? {
            Some(old) => (self.backend).unlink(&old.path, Some(old.metadata.key), stability),
            None => Ok(()),
        }
    }

    /// What is at `from`, if `to` is another hard link of that file.
    pub(crate) fn link_beside(
        &self,
        from: &RelPath,
        to: &RelPath,
    ) -> Result<Option<Entry>, BackendError> {
        // The two names may be those of a symbolic link.
        let look = |path: &RelPath| {
            let directory = self.backend.lookup(&path.parent().unwrap_or_default())?;
            let directory = self.backend.resolve_links(&directory.path)?.no_follow(true);
            let path = directory.join(path.file_name().unwrap_or_default());
            self.backend
                .lookup(&path.map_err(|error| BackendError::from_path(error, from.as_str()))?)
        };
        let old = match look(from) {
            Err(BackendError::NotFound { .. } | BackendError::ParentNotFound { .. }) => {
                return Ok(None);
            }
            found => found?,
        };
        let new = look(to)?;
        let are_two =
            old.path != new.path && old.metadata.key == new.metadata.key && old.metadata.links > 1;
        Ok(are_two.then_some(old))
    }

    /// Links.
    pub(crate) fn link(&self, may: &MayLink, stability: Stability) -> Result<(), BackendError> {
        self.backend
            .link(&may.from, &may.to, may.replace, stability)
    }

    /// Renames a stream. An empty name is that of the unnamed stream.
    pub(crate) fn rename_stream(&self, may: &MayRenameStream) -> Result<(), BackendError> {
        if may.from.is_empty() || may.to.is_empty() {
            return super::unnamed_stream::move_data(&*self.backend, may);
        }
        self.backend
            .rename_stream(&may.path, &may.from, &may.to, may.replace)
    }

    /// Removes the stream that an interrupted rename of the unnamed stream has begun to fill.
    pub(crate) fn remove_partial_copy(
        &self,
        path: &RelPath,
        stream: &str,
        expected: FileKey,
    ) -> Result<(), BackendError> {
        (self.backend).remove_stream(path, stream, Some(expected), Stability::Stable)
    }

    /// Removes what the records say is to be removed: that was asked for when the file was marked.
    pub(crate) fn remove(
        &self,
        delete: &PendingDelete,
        path: &RelPath,
        stream: Option<&str>,
        expected: FileKey,
        stability: Stability,
    ) -> Result<(), BackendError> {
        match stream {
            Some(stream) => self
                .backend
                .remove_stream(path, stream, Some(expected), stability),
            None if delete.is_directory => self.backend.remove_dir(path, Some(expected), stability),
            None => self.backend.unlink(path, Some(expected), stability),
        }
    }

    /// Takes a file out of the way of its name.
    pub(crate) fn set_aside(
        &self,
        may: &MaySetAside,
        stability: Stability,
    ) -> Result<(), BackendError> {
        self.make_set_aside_directory(stability)?;
        let done = if may.keeps_name {
            self.backend.link(&may.from, &may.to, false, stability)
        } else {
            self.backend.rename(&may.from, &may.to, false, stability)
        };
        self.rights_changed();
        done
    }

    /// Sets a file aside for an open that does not know its name, if that is its last one. A sweep
    /// removes it when the open is gone. False: the name can be removed.
    pub(crate) fn keep_for_open(
        &self,
        (path, key): (&RelPath, FileKey),
        open: u64,
        stability: Stability,
    ) -> Result<bool, BackendError> {
        let found = self.backend.lookup(&path.clone().no_follow(true));
        if !found.is_ok_and(|it| it.metadata.key == key && it.metadata.links == 1) {
            return Ok(false);
        }
        if !path.is_set_aside() {
            self.make_set_aside_directory(stability)?;
            match self
                .backend
                .rename(path, &RelPath::set_aside(open), false, stability)
            {
                Err(error) if !error.is_failure_of_storage() => return Ok(false),
                renamed => renamed?,
            }
        }
        self.sweep_again();
        Ok(true)
    }

    /// Has the next sweep look at the files that were set aside.
    pub(crate) fn sweep_again(&self) {
        self.is_swept.store(false, Ordering::Release);
    }

    fn make_set_aside_directory(&self, stability: Stability) -> Result<(), BackendError> {
        let directory = OpenHow {
            disposition: CreateDisposition::OpenIf,
            must_be: MustBe::Directory,
            create: CreateArgs {
                kind: FileKind::Directory,
                // What was in a closed directory is not open to local users here.
                mode: Some(0o700),
                ..CreateArgs::default()
            },
            stability,
            ..OpenHow::existing(Want::PATH_ONLY)
        };
        (self.backend.open(&RelPath::of_set_aside(), &directory)).map(drop)
    }

    /// True for the first who asks: it is to look for what was set aside and forgotten.
    pub(crate) fn begin_sweep(&self) -> bool {
        !self.is_swept.swap(true, Ordering::AcqRel)
    }

    /// The files that were set aside, with who they are.
    pub(crate) fn files_set_aside(
        &self,
    ) -> Result<Vec<(RelPath, FileKey, FileKind)>, BackendError> {
        let place = RelPath::of_set_aside();
        let directory = match self.backend.open(&place, &OpenHow::existing(Want::READ)) {
            Err(BackendError::NotFound { .. }) => return Ok(Vec::new()),
            opened => opened?,
        };
        let paths = directory.file.names()?;
        let paths = paths.iter().filter_map(|name| place.join(name).ok());
        let look = |path| {
            let entry = self.backend.lookup(&path).ok()?;
            Some((path, entry.metadata.key, entry.metadata.kind))
        };
        Ok(paths.filter_map(look).collect())
    }

    /// Removes a file that was set aside and that no client has open any more.
    pub(crate) fn remove_set_aside(
        &self,
        path: &RelPath,
        key: FileKey,
        kind: FileKind,
    ) -> Result<(), BackendError> {
        match kind {
            _ if !path.is_set_aside() => Ok(()),
            FileKind::Directory => self.backend.remove_dir(path, Some(key), Stability::Cached),
            FileKind::File => self.backend.unlink(path, Some(key), Stability::Cached),
        }
    }
}
