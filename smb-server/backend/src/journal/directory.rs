//! The names of a share's journals, in a directory that clients cannot reach.

use std::{fmt, sync::Arc};

use smb_types::CreateDisposition;

use super::{
    file::{Provenance, place_of},
    reader::Reader,
    state::State,
};
use crate::{
    Backend, BackendError, BackendFile, FileKind, OpenHow, RelPath, Result, Stability, Want,
};

const FILE_MODE: u32 = 0o600;

/// The name of a journal. It identifies the target even if the journal is damaged.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct JournalName {
    /// The target's inode number.
    pub inode: u64,
    /// The generation in the target's key.
    pub generation: u64,
    /// Unique, so that no name is used twice.
    pub id: u64,
}

/// What the start of a journal shows.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct FoundJournal {
    /// Its name.
    pub name: JournalName,
    /// The path of its target. It is empty if the first frame is unreadable.
    pub path: String,
    /// Whether it is a copy.
    pub provenance: Provenance,
}

impl fmt::Display for JournalName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:x}-{:x}-{:016x}", self.inode, self.generation, self.id)
    }
}

impl JournalName {
    fn parse(text: &str) -> Option<Self> {
        let mut fields = text
            .split('-')
            .map(|field| u64::from_str_radix(field, 16).ok());
        let name = Self {
            inode: fields.next()??,
            generation: fields.next()??,
            id: fields.next()??,
        };
        (name.to_string() == text).then_some(name)
    }

    /// The journals of a share.
    pub fn all(backend: &dyn Backend) -> Result<Vec<Self>> {
        match backend.open(&RelPath::of_journals(), &OpenHow::existing(Want::READ)) {
            // An evicted mount reports every name as missing.
            Err(BackendError::NotFound { .. }) => {
                backend.lookup(&RelPath::root()).map(|_| Vec::new())
            }
            directory => Ok(directory?
                .file
                .names()?
                .iter()
                .filter_map(|name| Self::parse(name))
                .collect()),
        }
    }

    /// Opens or creates the directory.
    pub fn directory(backend: &dyn Backend) -> Result<Arc<dyn BackendFile>> {
        let directory =
            open_or_create(backend, &RelPath::of_journals(), FileKind::Directory, 0o700)?;
        // Its creator may not have synced it yet.
        backend.sync_dir(&RelPath::root()).map(|()| directory)
    }

    /// The journal's path in its share.
    #[must_use]
    pub fn path(self) -> RelPath {
        RelPath::of_journals()
            .join(&self.to_string())
            .expect("a valid name")
    }

    /// As [`Self::open`], but quicker if the journal is new.
    pub fn create(self, backend: &dyn Backend) -> Result<Arc<dyn BackendFile>> {
        let created = backend.open(&self.path(), &how_to_create(FileKind::File, FILE_MODE));
        created.map(|it| it.file).or_else(|_| self.open(backend))
    }

    /// Opens or creates the journal's file. Only a creation proves that it was missing.
    pub fn open(self, backend: &dyn Backend) -> Result<Arc<dyn BackendFile>> {
        let open = || open_or_create(backend, &self.path(), FileKind::File, FILE_MODE);
        match open() {
            Err(BackendError::ParentNotFound { .. }) => {
                Self::directory(backend).and_then(|_| open())
            }
            opened => opened,
        }
    }

    /// Reads the journal's first frame, and changes nothing. None: the journal is gone, or is empty.
    pub fn inspect(self, backend: &dyn Backend) -> Result<Option<FoundJournal>> {
        let file = match backend.open(&self.path(), &OpenHow::existing(Want::READ)) {
            // An evicted mount reports every name as missing.
            Err(BackendError::NotFound { .. } | BackendError::ParentNotFound { .. }) => {
                return backend.lookup(&RelPath::root()).map(|_| None);
            }
            opened => opened?.file,
        };
        let ((place, metadata), mut state) = (place_of(&*file)?, State::new());
        if let Some(frame) = Reader::new(&*file, metadata.size).frame(self.id, 0)? {
            _ = state.replay(frame);
        }
        Ok((metadata.size > 0).then(|| FoundJournal {
            name: self,
            path: state.target.map(|it| it.path).unwrap_or_default(),
            provenance: Provenance::of(state.origin, place),
        }))
    }

    /// Removes a journal that is empty, or that an operator has discarded.
    pub fn remove(self, backend: &dyn Backend) -> Result<()> {
        match backend.unlink(&self.path(), None, Stability::Stable) {
            Err(BackendError::NotFound { .. }) => Ok(()),
            removed => removed,
        }
    }
}

fn open_or_create(
    backend: &dyn Backend,
    path: &RelPath,
    kind: FileKind,
    mode: u32,
) -> Result<Arc<dyn BackendFile>> {
    let how = OpenHow {
        disposition: CreateDisposition::OpenIf,
        ..how_to_create(kind, mode)
    };
    Ok(backend.open(path, &how)?.file)
}

fn how_to_create(kind: FileKind, mode: u32) -> OpenHow {
    let mut how = OpenHow {
        stability: Stability::Stable,
        ..OpenHow::create_new(kind)
    };
    how.create.mode = Some(mode);
    how
}
