//! Finds the file or folder that an operator names.

use std::sync::Arc;

use smb_backend::{BackendError, Entry, RelPath};
use smb_proto::name::SEPARATORS;

use super::AclError;
use crate::{
    access::Names,
    blocking::blocking,
    snapshots::{time_of_token, token},
    state::{Server, Share},
    store::StoreExt as _,
};

/// An existing file or folder of a share.
pub(super) struct Named {
    pub(super) share: Arc<Share>,
    pub(super) names: Arc<Names>,
    /// The path as the operator has written it.
    pub(super) typed: RelPath,
    /// What is behind its symbolic links, spelled as on disk.
    pub(super) entry: Entry,
}

impl Named {
    /// Looks a path up. It has either separator, any case, and perhaps the name of a snapshot.
    pub(super) async fn find(
        server: &Arc<Server>,
        (share, path): (&str, &str),
    ) -> Result<Self, AclError> {
        let share = (server.share(share).await).map_err(|_| AclError::NotServed)?;
        let names = Arc::clone(share.names().ok_or(AclError::NotServed)?);
        let exists = |time_s: &u64| {
            server.store.with_state(|state| {
                let snapshot = state.snapshot_at(share.share_id, *time_s);
                snapshot.is_some_and(|it| it.content().is_some())
            })
        };
        let time_of = |name: &str| time_of_token(name).filter(exists);
        let parts = || path.split(SEPARATORS).filter(|name| !name.is_empty());
        let present = RelPath::from_components(parts().filter(|name| time_of(name).is_none()));
        let present = present.map_err(|_| AclError::InvalidPath)?;
        let typed = match parts().find_map(time_of) {
            Some(time_s) => present.in_snapshot(time_s),
            None => present,
        };
        let found = in_turn(server, &share, async {
            blocking(|| names.behind_links(&typed))
        });
        let entry = found.await?.map_err(|error| match error {
            BackendError::NotFound { .. }
            | BackendError::ParentNotFound { .. }
            | BackendError::NotADirectory { .. } => AclError::NotFound(shown(&typed)),
            error => error.into(),
        })?;
        Ok(Self {
            share,
            names,
            typed,
            entry,
        })
    }
}

/// Runs work that uses a share's file system, in turn with the requests of clients.
pub(super) async fn in_turn<T>(
    server: &Server,
    share: &Share,
    work: impl Future<Output = T>,
) -> Result<T, AclError> {
    let io = share.io.as_ref().ok_or(AclError::NotServed)?;
    let slot = tokio::time::timeout(server.config.share_wait, io.slot()).await;
    let slot = slot.map_err(|_| AclError::NotServed)?;
    Ok(io.run(slot, std::pin::pin!(work)).await)
}

/// A path as an operator writes it: with slashes, and a snapshot's name in front.
#[must_use]
pub fn shown(path: &RelPath) -> String {
    match path.snapshot() {
        Some((time_s, there)) if there.is_root() => token(time_s),
        Some((time_s, there)) => format!("{}/{}", token(time_s), there.as_str()),
        None => path.as_str().to_owned(),
    }
}
