//! Previous versions: a path that names a snapshot is read there, with the rights that it had then
//! and still has ([`super::today`]).
//! Changes never come here, and the present has no such path.

use std::{fmt, sync::Arc};

use persistence_model::{ShareId, Snapshot};
use smb_backend::{Backend, BackendError, RelPath};

use super::Names;
use crate::store::{Store, StoreExt as _};

/// The snapshots of a share.
pub(crate) struct Versions {
    share: ShareId,
    store: Arc<dyn Store>,
    /// Of the share of a shadow copy: the file system of its origin.
    origin: Option<Arc<dyn Backend>>,
}

impl fmt::Debug for Versions {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.share.fmt(f)
    }
}

impl Versions {
    pub(crate) fn new(
        share: ShareId,
        store: Arc<dyn Store>,
        origin: Option<Arc<dyn Backend>>,
    ) -> Self {
        Self {
            share,
            store,
            origin,
        }
    }
}

const GONE: BackendError = BackendError::NotFound {
    path: String::new(),
};

/// Opens a snapshot of a file system.
pub(crate) fn open_snapshot(
    backend: &dyn Backend,
    snapshot: &Snapshot,
) -> Result<Arc<dyn Backend>, BackendError> {
    backend.snapshot(&snapshot.content().ok_or(GONE)?.location, snapshot.volume)
}

impl Names {
    /// The records.
    pub(crate) fn store(&self) -> &Arc<dyn Store> {
        &self.versions.store
    }

    /// Tells whether this is the share of a shadow copy.
    pub(super) fn shows_snapshot(&self) -> bool {
        self.versions.origin.is_some()
    }

    /// The file system with today's files.
    pub(super) fn present(&self) -> &dyn Backend {
        &**self.versions.origin.as_ref().unwrap_or(&self.backend)
    }

    /// Asks the file system that has a path.
    pub(crate) fn read<T>(
        &self,
        path: &RelPath,
        ask: impl FnOnce(&dyn Backend, &RelPath) -> Result<T, BackendError>,
    ) -> Result<T, BackendError> {
        let Some((time_s, there)) = path.snapshot() else {
            return ask(&*self.backend, path);
        };
        let Versions { share, store, .. } = &self.versions;
        let snapshot = store.with_state(|state| state.snapshot_at(*share, time_s).cloned());
        ask(
            &*open_snapshot(&*self.backend, &snapshot.ok_or(GONE)?)?,
            &there,
        )
    }

    /// Checks that a directory can be opened as a snapshot.
    pub(crate) fn check_snapshot(&self, location: &str, volume: u64) -> Result<(), BackendError> {
        self.backend.snapshot(location, volume).map(drop)
    }
}

/// Puts a path that was found into the snapshot in which it was looked for.
pub(super) fn keep_version(asked: &RelPath, found: &mut RelPath) {
    if let Some((time_s, _)) = asked.snapshot() {
        *found = found.in_snapshot(time_s);
    }
}
