//! A cluster that is older than the last release takes no change but the removal of a node. The
//! store refuses its commands too, but some requests first change the storage or a domain.

use std::sync::Arc;

use admin_api::{
    call::{Access, Call as _, Route},
    routes::{PostNodesConfirmDead, PostNodesRemove},
};
use axum::{
    extract::{Request, State},
    http::StatusCode,
    middleware::{Next, from_fn_with_state},
    response::{IntoResponse as _, Response},
    routing::MethodRouter,
};
use persistence_model::State as Records;

use super::{Admin, Problem};

/// Puts the gate before a route that changes the cluster.
pub(super) fn around(
    handler: MethodRouter<Arc<Admin>>,
    route: &Route,
    admin: &Arc<Admin>,
) -> MethodRouter<Arc<Admin>> {
    let removal = [
        PostNodesRemove::ROUTE.path,
        PostNodesConfirmDead::ROUTE.path,
    ];
    if !matches!(route.access, Access::Decision) || removal.contains(&route.path) {
        return handler;
    }
    handler.route_layer(from_fn_with_state(Arc::clone(admin), check))
}

async fn check(State(admin): State<Arc<Admin>>, request: Request, next: Next) -> Response {
    let level = || admin.store.with_state(Records::check_level);
    // This node may not have applied the rise of the level yet.
    if level().is_err()
        && let Err(error) = admin.store.read_barrier().await
    {
        return Problem::from(error).into_response();
    }
    match level() {
        Ok(()) => next.run(request).await,
        Err(error) => Problem::new(StatusCode::CONFLICT, error.to_string()).into_response(),
    }
}
