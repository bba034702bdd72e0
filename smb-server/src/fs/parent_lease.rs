//! Directory leases: clients that cache a directory learn that an entry of it has changed (MS-SMB2
//! 3.3.4.7).

use std::sync::Arc;

use persistence_model::{Command, FileKey, LeaseId};
use smb_backend::RelPath;
use smb_types::LeaseState;
use tokio::runtime::Handle;

use crate::{
    state::{Open, Server, Share},
    store::StoreExt as _,
};

/// Breaks the leases on the directory that holds `path`: an entry was added, removed, renamed or
/// changed.
///
/// `by` is the client and the ParentLeaseKey of the open that did it; that lease stays. The change
/// has happened already, so no request waits: the breaks are proposed behind the caller's back.
pub(crate) fn entry_changed(
    server: &Arc<Server>,
    share: &Share,
    path: &RelPath,
    by: Option<LeaseId>,
) {
    entries_changed(server, share, &[path], by);
}

/// The same for several entries that one operation has changed: their directories' leases are
/// broken in this order.
pub(crate) fn entries_changed(
    server: &Arc<Server>,
    share: &Share,
    paths: &[&RelPath],
    by: Option<LeaseId>,
) {
    drop(Changes::find(server, share, paths, by));
}

/// Tells the holders of leases on the directory that holds `path` that an entry of it has changed,
/// but for the client that did it under its own lease.
// MS-FSA 2.1.4.12
pub(crate) fn changed_through(server: &Arc<Server>, open: &Open, path: &RelPath) {
    entry_changed(server, &open.tree.share, path, open.parent_lease());
}

/// Directories whose entries a request has changed, and which others may have cached: their leases
/// are broken when this is dropped.
#[derive(Debug, Default)]
pub(crate) struct Changes(Vec<ChangedDirectories>);

#[derive(Debug)]
struct ChangedDirectories {
    server: Arc<Server>,
    parents: Vec<FileKey>,
    by: Option<LeaseId>,
}

impl Changes {
    /// What has to be told of these entries.
    pub(crate) fn find(
        server: &Arc<Server>,
        share: &Share,
        paths: &[&RelPath],
        by: Option<LeaseId>,
    ) -> Self {
        let parents = cached_parents(server, share, paths, by);
        if parents.is_empty() {
            return Self::default();
        }
        Self(vec![ChangedDirectories {
            server: Arc::clone(server),
            parents,
            by,
        }])
    }

    /// Both.
    pub(crate) fn join(&mut self, mut other: Self) {
        self.0.append(&mut other.0);
    }
}

impl Drop for Changes {
    fn drop(&mut self) {
        // Without a runtime the node has ended, and its leases with it.
        let Ok(runtime) = Handle::try_current() else {
            return;
        };
        for change in self.0.drain(..) {
            runtime.spawn(change.break_leases());
        }
    }
}

impl ChangedDirectories {
    async fn break_leases(self) {
        for parent in self.parents {
            let by = self.by;
            if let Err(refusal) = self
                .server
                .propose(Command::DirectoryChanged { parent, by })
                .await
            {
                tracing::debug!(because = refusal.because, "a directory lease is not broken");
            }
        }
    }
}

/// The directories that hold these entries and that others than `by` have cached.
fn cached_parents(
    server: &Server,
    share: &Share,
    paths: &[&RelPath],
    by: Option<LeaseId>,
) -> Vec<FileKey> {
    // A directory without an open cannot be cached: most changes end here, without a look at the
    // disk.
    let mut cached: Vec<FileKey> = Vec::new();
    server.store.with_state(|state| {
        for parent in paths.iter().filter_map(|path| path.parent()) {
            let parent = parent.to_smb();
            let mut keys = state.files_at(share.share_id, &parent);
            keys.retain(|key| {
                let leased = state.opens_where(*key, |open| {
                    (open.lease).is_some_and(|lease| lease.state != LeaseState::NONE)
                });
                let mut leases = leased.filter_map(|open| open.lease);
                !cached.contains(key) && leases.any(|it| by.is_none_or(|by| by.key != it.key))
            });
            cached.extend(keys);
        }
    });
    cached
}
