//! Gives each handler the path, method and checks that its route declares.

use std::sync::Arc;

use admin_api::{
    call::{Access, Call, Route},
    routes::ROUTES,
};
use axum::{
    Router,
    extract::DefaultBodyLimit,
    handler::Handler,
    middleware::from_fn_with_state,
    routing::{MethodFilter, MethodRouter},
};
use persistence_model::AdminRole;

use super::{
    Admin,
    caller::{self, CHANGE_BYTES_MAX, Guard},
    majority, upgrade_gate,
};

/// The handlers that have been added so far.
#[derive(Default)]
pub(super) struct Routes(Vec<(Route, MethodRouter<Arc<Admin>>)>);

impl Routes {
    pub(super) fn on<C: Call, T: 'static>(mut self, handler: impl Handler<T, Arc<Admin>>) -> Self {
        let method = match C::ROUTE.method {
            "get" => MethodFilter::GET,
            _ => MethodFilter::POST,
        };
        self.0.push((C::ROUTE, axum::routing::on(method, handler)));
        self
    }

    pub(super) fn merge(mut self, other: Self) -> Self {
        self.0.extend(other.0);
        self
    }

    pub(super) fn into_router(self, admin: &Arc<Admin>) -> Router {
        // The router itself refuses a second handler for a route.
        assert_eq!(self.0.len(), ROUTES.len(), "every route has a handler");
        let add = |router: Router<_>, (route, handler): (Route, _)| {
            router.route(route.path, guarded(handler, &route, admin))
        };
        self.0
            .into_iter()
            .fold(Router::new(), add)
            .layer(from_fn_with_state(Arc::clone(admin), caller::check_token))
            .with_state(Arc::clone(admin))
    }
}

fn guarded(
    handler: MethodRouter<Arc<Admin>>,
    route: &Route,
    admin: &Arc<Admin>,
) -> MethodRouter<Arc<Admin>> {
    let large_body = DefaultBodyLimit::max(CHANGE_BYTES_MAX);
    let dated = from_fn_with_state(Arc::clone(admin), majority::dated);
    let quorum = from_fn_with_state(Arc::clone(admin), majority::required);
    let handler = upgrade_gate::around(handler, route, admin);
    let (handler, role, is_audited) = match route.access {
        Access::Anyone => return handler,
        Access::Viewer => (handler.route_layer(dated), AdminRole::Viewer, false),
        Access::Operator => (handler.route_layer(large_body), AdminRole::Operator, false),
        Access::Audited => (handler, AdminRole::Operator, true),
        Access::Decision => (
            handler.route_layer(quorum).route_layer(large_body),
            AdminRole::Operator,
            true,
        ),
    };
    let guard = (Arc::clone(admin), Guard { role, is_audited });
    handler.route_layer(from_fn_with_state(guard, caller::check_role))
}
