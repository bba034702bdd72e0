//! Shares that administrators add from Windows, or at another node.

use std::{
    error::Error,
    sync::{Arc, OnceLock, Weak},
};

use admin_api::{
    changes::{Planned, Step},
    shares::ShareView,
};
use axum::http::StatusCode;
use futures::{FutureExt as _, TryFutureExt as _, future::BoxFuture};
use holdfast_base::{peers::PeerCall, remote_error::RemoteError};
use smb_server::ShareMaker;

use super::PrepareDirectory;
use crate::{
    Admin, Problem,
    planned::{self, Item},
};

/// Adds shares as the admin API does, once that is there.
#[derive(Clone, Default)]
pub struct RemoteShares(Arc<OnceLock<Weak<Admin>>>);

impl RemoteShares {
    /// Names the admin API. Counts once.
    pub fn through(&self, admin: &Arc<Admin>) {
        // Set before: the first one stays.
        let _ = self.0.set(Arc::downgrade(admin));
    }

    /// Answers the node at which a share on this node's failover storage is being added.
    pub async fn prepare(
        &self,
        call: PrepareDirectory,
    ) -> Option<<PrepareDirectory as PeerCall>::Reply> {
        let admin = self.0.get()?.upgrade()?;
        Some((super::planning::answer(&admin, call).await).map_err(RemoteError::of))
    }

    async fn add_share(
        self,
        name: String,
        path: String,
        comment: String,
        security: Option<Vec<u8>>,
    ) -> Result<(), Problem> {
        let admin = self.0.get().and_then(Weak::upgrade);
        let admin: Arc<Admin> = admin.ok_or_else(|| {
            Problem::new(
                StatusCode::SERVICE_UNAVAILABLE,
                "the node is starting or stopping",
            )
        })?;
        let share = ShareView {
            name,
            path,
            comment,
            ..ShareView::default()
        };
        let item = Item {
            security,
            ..Step::ShareAdd(Box::new(share)).into()
        };
        planned::commit(&admin, vec![item], Planned::default())
            .await
            .map(drop)
    }
}

impl ShareMaker for RemoteShares {
    fn add(
        &self,
        name: String,
        path: String,
        comment: String,
        security: Option<Vec<u8>>,
    ) -> BoxFuture<'static, Result<(), Box<dyn Error + Send + Sync>>> {
        let added = self.clone().add_share(name, path, comment, security);
        added.err_into().boxed()
    }
}
