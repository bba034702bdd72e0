//! Has the owner of a failover storage check and prepare the directory of a new share.

use std::{path::Path, time::Duration};

use admin_api::shares::ShareView;
use axum::http::StatusCode;
use holdfast_base::{
    may_hang,
    peers::{self, PeerCall},
    remote_error::RemoteError,
};
use persistence_model::{NodeId, ShareSettings, Volume};
use serde::{Deserialize, Serialize};

use crate::{Admin, Problem, problem::bad};

const ANSWER_MAX: Duration = Duration::from_secs(25);

/// Asks for the work on a new share's directory.
#[derive(Debug, Serialize, Deserialize)]
pub struct PrepareDirectory {
    pub(super) share: ShareView,
    /// The other new shares of the same change. None: the directory is only checked.
    pub(super) others: Option<Vec<ShareSettings>>,
}

impl PeerCall for PrepareDirectory {
    const NAME: &str = "prepare_directory";
    /// The volume of a directory that was prepared.
    type Reply = Result<Option<Volume>, RemoteError>;
}

impl PrepareDirectory {
    pub(super) async fn send(
        &self,
        admin: &Admin,
        owner: NodeId,
    ) -> Result<Option<Volume>, Problem> {
        let reply = peers::ask(&admin.store, owner, self, ANSWER_MAX).await;
        let reply = reply.map_err(|error| Problem::new(StatusCode::SERVICE_UNAVAILABLE, error))?;
        reply.map_err(|error| bad(format!("at node {owner}, which owns the storage: {error}")))
    }
}

/// The other node that owns the failover storage of a path. None: this node does the work.
pub(super) fn owner_of(admin: &Admin, path: &str) -> Result<Option<NodeId>, Problem> {
    admin.store.with_state(|state| {
        let Some(storage) = state.device_at(path) else {
            return Ok(None);
        };
        let owner = storage.serving_owner().ok_or_else(|| {
            let message = format!(
                "no node has mounted storage {}: see `holdfast storage list`",
                storage.name
            );
            Problem::new(StatusCode::SERVICE_UNAVAILABLE, message)
        })?;
        Ok((owner != admin.store.node()).then_some(owner))
    })
}

/// Refuses a directory through which clients would reach a failover storage at a former owner.
pub(super) async fn check_spelling(admin: &Admin, path: &str) -> Result<(), Problem> {
    let storages = admin
        .store
        .with_state(|it| Vec::from_iter(it.devices().cloned()));
    if storages.is_empty() {
        return Ok(());
    }
    let written = Path::new(path).to_owned();
    let resolve = move || {
        let real = |it: &Path| Some(it.canonicalize().ok()?.join(written.strip_prefix(it).ok()?));
        written.ancestors().find_map(real).unwrap_or_default()
    };
    let real = may_hang::briefly(resolve).await;
    let real = real.ok_or_else(|| bad(format!("the file system of {path} does not answer")))?;
    for storage in storages {
        let (name, point) = (&storage.name, Path::new(&storage.config.mount_point));
        if real.starts_with(point) != storage.contains(path) {
            let real = real.display();
            return Err(bad(format!(
                "{path} leads into or out of storage {name} through a link: use {real}"
            )));
        }
        if point.starts_with(&real) && point != real {
            return Err(bad(format!(
                "{path} contains the mount point of storage {name}: share a directory on that storage, or beside it"
            )));
        }
    }
    Ok(())
}
