//! What `holdfast doctor` asks for.

use std::sync::Arc;

use admin_api::doctor::Examined;
use axum::{Json, extract::State};
use holdfast_monitor::doctor;

use super::{Admin, health, shares};

/// Every node that answers tests itself.
pub(super) async fn examine(State(admin): State<Arc<Admin>>) -> Json<Vec<Examined>> {
    let views = shares::views(&admin).await;
    let quorum = admin.store.quorum().await;
    let findings = health::report(&admin, &quorum).await.findings;
    let (store, config) = (&admin.store, &admin.config);
    let nodes = doctor::examine(store, config, &admin.fencer, &views, (&quorum, &findings));
    let (mut nodes, registered) = tokio::join!(nodes, admin.registrations.list());
    if let Some(own) = nodes.iter_mut().find(|it| it.node == store.node().0) {
        let witness = store.with_state(|records| doctor::witness::examine(records, &registered));
        own.findings.extend(witness);
    }
    Json(nodes)
}
