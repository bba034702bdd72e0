//! What `holdfast doctor` asks for.

use std::sync::Arc;

use admin_api::doctor::Examined;
use axum::{Json, extract::State};

use super::{Admin, shares};
use crate::doctor;

/// Every live node looks at itself.
pub(super) async fn examine(State(admin): State<Arc<Admin>>) -> Json<Vec<Examined>> {
    let views = shares::views(&admin).await;
    Json(doctor::examine(&admin.store, &admin.config, &admin.fencer, &views).await)
}
