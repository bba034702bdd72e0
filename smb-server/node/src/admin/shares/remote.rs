//! Shares that administrators add from Windows.

use std::sync::{Arc, OnceLock, Weak};

use admin_api::shares::ShareView;
use axum::{Json, extract::State};
use futures::future::BoxFuture;
use smb_server::ShareMaker;

use super::Admin;

/// Adds shares as the admin API does, once that is there.
#[derive(Clone, Default)]
pub struct RemoteShares(Arc<OnceLock<Weak<Admin>>>);

impl RemoteShares {
    /// Names the admin API. Counts once.
    pub fn through(&self, admin: &Arc<Admin>) {
        // Set before: the first one stays.
        let _ = self.0.set(Arc::downgrade(admin));
    }
}

impl ShareMaker for RemoteShares {
    fn add(
        &self,
        name: String,
        path: String,
        comment: String,
    ) -> BoxFuture<'static, Result<(), String>> {
        let admin = self.0.get().and_then(Weak::upgrade);
        Box::pin(async move {
            let admin: Arc<Admin> = admin.ok_or("the node is starting or stopping")?;
            let share = serde_json::json!({"name": name, "path": path, "comment": comment});
            let share: ShareView =
                serde_json::from_value(share).map_err(|error| error.to_string())?;
            match super::add(State(admin), Json(share)).await {
                Ok(_) => Ok(()),
                Err(problem) => Err(problem.text().to_owned()),
            }
        })
    }
}
