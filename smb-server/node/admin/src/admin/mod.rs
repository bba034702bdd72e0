//! The admin API: TLS on the admin port, and a Unix socket in the data directory.
//!
//! Health, metrics and a short status need no authentication and name no share, user, client or
//! file. All other reading needs the role *viewer*, every change the role *operator*. [`listen`]
//! holds the connections, `caller` the authentication.

pub mod addresses;
mod apple_double;
pub mod audit;
pub mod backup;
mod caller;
pub mod certificate;
pub mod change;
pub(crate) mod cluster_load;
mod doctor;
pub mod domain;
pub mod events;
pub mod faults;
mod fence;
pub mod figures;
pub mod file_audit;
mod groups;
mod health;
mod home_folders;
pub mod in_use;
mod large_values;
pub mod listen;
mod logon;
pub mod majority;
mod names;
mod observed;
mod planned;
pub(crate) mod policy;
mod problem;
pub mod public_addresses;
pub mod quic;
mod quotas;
mod request_id;
pub mod settings;
pub mod shares;
mod snapshots;
mod state;
mod support;
pub mod token;
pub mod view;
pub mod witness;

use std::sync::Arc;

use admin_api::{changes::Step, hooks::HooksView};
use axum::{
    Extension, Json, Router,
    extract::{DefaultBodyLimit, Query, State},
    http::{Extensions, StatusCode},
    middleware::from_fn_with_state,
    response::{IntoResponse as _, Response},
    routing::{get, post},
};
use caller::{Guard, Requester};
use persistence_model::{AdminRole, Share, ShareTrouble};
use serde::Deserialize;
use smb_server::rate_limit::PerMinute;
use tokio_util::sync::CancellationToken;

pub use caller::Peer;

pub use logon::Logons;
pub use problem::Problem;
pub use state::Admin;

/// The limit of log lines about invalid tokens.
#[must_use]
pub fn invalid_token_lines() -> PerMinute {
    PerMinute::new(caller::INVALID_TOKEN_LINES_PER_MINUTE)
}

/// Serves the API and the dashboard, and reports health findings to hooks, until `stop` fires.
pub fn start(admin: Arc<Admin>, listeners: listen::Listeners, stop: &CancellationToken) {
    let (app, tasks) = (with_pages(&admin, stop.clone()), admin.tasks.clone());
    tasks.spawn(listen::serve(listeners, app, stop.clone()));
    tasks.spawn(
        stop.clone()
            .run_until_cancelled_owned(health::report_to_hooks(admin)),
    );
}

/// All routes. Endless answers end when `stop` fires.
pub fn router(admin: &Arc<Admin>, stop: CancellationToken) -> Router {
    let guarded = |routes: Router<Arc<Admin>>, guard: Guard| {
        routes.route_layer(from_fn_with_state(
            (Arc::clone(admin), guard),
            caller::check_role,
        ))
    };
    let for_viewers = for_viewers().merge(events::router(Arc::clone(admin), stop.clone()));
    let for_viewers =
        for_viewers.route_layer(from_fn_with_state(Arc::clone(admin), majority::dated));
    let decisions =
        decisions().route_layer(from_fn_with_state(Arc::clone(admin), majority::required));
    let decisions = decisions.layer(DefaultBodyLimit::max(caller::CHANGE_BYTES_MAX));
    Router::new()
        .route("/healthz", get(health))
        .route("/metrics", get(figures::metrics))
        .route("/api/v1/status", get(view::status))
        .route("/api/v1/openapi.json", get(description))
        .route("/api/v1/logon", post(logon::log_on))
        .merge(guarded(
            for_viewers,
            Guard {
                role: AdminRole::Viewer,
                is_audited: false,
            },
        ))
        .merge(guarded(
            for_operators().layer(DefaultBodyLimit::max(caller::CHANGE_BYTES_MAX)),
            Guard {
                role: AdminRole::Operator,
                is_audited: false,
            },
        ))
        .merge(guarded(
            changes().merge(decisions).merge(support::router(stop)),
            Guard {
                role: AdminRole::Operator,
                is_audited: true,
            },
        ))
        .layer(from_fn_with_state(Arc::clone(admin), caller::check_token))
        .with_state(Arc::clone(admin))
}

/// The API, and the pages that are made from it.
pub fn with_pages(admin: &Arc<Admin>, stop: CancellationToken) -> Router {
    let api = router(admin, stop.clone());
    // What all open pages share is asked for by the node itself.
    let mut own = Extensions::new();
    own.insert(Peer::Socket {
        uid: rustix::process::geteuid().as_raw(),
        pid: None,
    });
    let all = api.clone().merge(dashboard::router(api, own, stop));
    all.layer(axum::middleware::from_fn(request_id::named))
}

fn for_viewers() -> Router<Arc<Admin>> {
    Router::new()
        .route("/api/v1/sessions", get(in_use::sessions))
        .route("/api/v1/handles", get(in_use::handles))
        .route("/api/v1/locks", get(in_use::locks))
        .route("/api/v1/clients/blocked", get(in_use::blocks))
        .route("/api/v1/activity", get(in_use::activity::show))
        .route("/api/v1/caller", get(observed::caller))
        .route("/api/v1/nodes", get(observed::nodes))
        .route("/api/v1/failovers", get(observed::failovers))
        .route("/api/v1/load", get(observed::load))
        .route("/api/v1/top", get(observed::top))
        .route("/api/v1/events/recent", get(observed::recent_events))
        .route("/api/v1/users", get(view::users))
        .route("/api/v1/groups", get(groups::list))
        .route("/api/v1/settings", get(settings::show))
        .route("/api/v1/shares", get(shares::list))
        .route("/api/v1/addresses", get(public_addresses::list))
        .route("/api/v1/shares/acl", get(shares::acl))
        .route("/api/v1/shares/snapshots", get(snapshots::list))
        .route("/api/v1/shares/quotas", get(quotas::list))
        .route("/api/v1/certificates", get(certificate::list))
        .route("/api/v1/quic", get(quic::show))
        .route("/api/v1/witness", get(witness::list))
        .route("/api/v1/authorities", get(token::authorities))
        .route("/api/v1/admin/tokens", get(token::list))
        .merge(domain::for_viewers())
}

fn for_operators() -> Router<Arc<Admin>> {
    Router::new()
        .route("/api/v1/audit", get(audit::list))
        .route("/api/v1/audit/files", get(file_audit::search))
        .route("/api/v1/shares/check", get(large_values::last))
        .route("/api/v1/shares/restripe", get(shares::last_restripe))
        .route(
            "/api/v1/shares/convert-apple-double",
            get(apple_double::last),
        )
        .route("/api/v1/shares/assign-home", get(home_folders::last))
        .route("/api/v1/shares/validate", post(shares::validate))
        .route("/api/v1/changes/plan", post(planned::post_plan))
        .route("/api/v1/changes/refusals", post(planned::post_refusals))
        .route("/api/v1/hooks", get(hooks))
        .route("/api/v1/doctor", get(doctor::examine))
}

/// What is decided by a majority.
fn decisions() -> Router<Arc<Admin>> {
    Router::new()
        .route("/api/v1/changes", post(planned::post_commit))
        .route("/api/v1/users", post(change::user_add))
        .route("/api/v1/users/password", post(change::user_password))
        .route("/api/v1/users/enable", planned::post(Step::UserEnable))
        .route("/api/v1/users/unlock", post(change::user_unlock))
        .route("/api/v1/users/remove", planned::post(Step::UserRemove))
        .route("/api/v1/settings", planned::post(Step::Settings))
        .route("/api/v1/users/map", planned::post(Step::UserMap))
        .route("/api/v1/groups", planned::post(Step::GroupAdd))
        .route("/api/v1/groups/set", planned::post(Step::GroupSet))
        .route("/api/v1/groups/remove", planned::post(Step::GroupRemove))
        .route("/api/v1/groups/member", planned::post(Step::GroupMember))
        .route("/api/v1/addresses", post(public_addresses::add))
        .route("/api/v1/addresses/move", post(public_addresses::relocate))
        .route("/api/v1/addresses/remove", post(public_addresses::remove))
        .route("/api/v1/shares", planned::post(Step::ShareAdd))
        .route("/api/v1/shares/set", planned::post(Step::ShareSet))
        .route("/api/v1/shares/verify", post(shares::check))
        .route("/api/v1/shares/acl", planned::post(Step::ShareAcl))
        .route("/api/v1/shares/adopt", post(shares::adopt))
        .route("/api/v1/shares/rename", planned::post(Step::ShareRename))
        .route("/api/v1/shares/remove", planned::post(Step::ShareRemove))
        .route("/api/v1/shares/check", post(large_values::check))
        .route("/api/v1/shares/restripe", post(shares::restripe))
        .route(
            "/api/v1/shares/convert-apple-double",
            post(apple_double::convert),
        )
        .route("/api/v1/shares/assign-home", post(home_folders::assign))
        .route("/api/v1/shares/snapshots", post(snapshots::create))
        .route("/api/v1/shares/snapshots/add", post(snapshots::add))
        .route("/api/v1/shares/snapshots/remove", post(snapshots::remove))
        .route(
            "/api/v1/shares/snapshots/schedule",
            post(snapshots::schedule),
        )
        .route("/api/v1/sessions/close", post(in_use::close_sessions))
        .route("/api/v1/handles/close", post(in_use::close_handles))
        .route("/api/v1/clients/block", post(in_use::block))
        .route("/api/v1/clients/unblock", post(in_use::unblock))
        .route("/api/v1/tokens", post(change::token_create))
        .route("/api/v1/nodes/drain", post(change::node_drain))
        .route("/api/v1/nodes/remove", post(change::node_remove))
        .route("/api/v1/nodes/confirm-dead", post(fence::confirm_dead))
        .route("/api/v1/fence/detect", post(fence::detect))
        .route("/api/v1/nodes/lead", post(change::node_lead))
        .route("/api/v1/nodes/promote", post(change::node_promote))
        .route("/api/v1/nodes/replace", post(change::node_replace))
        .route("/api/v1/nodes/address", post(change::node_address))
        .route("/api/v1/nodes/addresses", post(addresses::change))
        .route(
            "/api/v1/authority/renew",
            post(certificate::renew_authority),
        )
        .route(
            "/api/v1/authority/retire",
            post(certificate::retire_authority),
        )
        .route("/api/v1/quic", post(quic::set))
        .route("/api/v1/quic/off", post(quic::off))
        .route("/api/v1/witness/move-share", post(witness::share_move))
        .route("/api/v1/admin/tokens", post(token::create))
        .route("/api/v1/admin/tokens/remove", post(token::remove))
        .merge(domain::decisions())
}

/// What changes something without the records, or takes password hashes out of the cluster.
fn changes() -> Router<Arc<Admin>> {
    Router::new()
        .route("/api/v1/snapshot", post(change::snapshot))
        .route("/api/v1/certificates/rotate", post(certificate::rotate))
        .route("/api/v1/shares/quotas", post(quotas::set))
        .route("/api/v1/backup", get(backup::stream))
        .route("/api/v1/faults/links", post(faults::links))
        .route("/api/v1/witness/move", post(witness::client_move))
        .route("/api/v1/witness/unregister", post(witness::unregister))
        .route("/api/v1/witness/notify", post(witness::notify))
        .route("/api/v1/audit/commands", post(audit::note))
}

/// Query of /healthz.
#[derive(Debug, Deserialize)]
struct OfShare {
    share: Option<String>,
}

/// 200 while the node holds its lease and serves at least one share, or the share in the query;
/// else
/// 503. Only authenticated callers get the names of shares in trouble.
async fn health(
    State(admin): State<Arc<Admin>>,
    Extension(requester): Extension<Requester>,
    Query(of): Query<OfShare>,
) -> Response {
    if !admin.store.lease_valid() {
        let summary = admin.store.quorum().await.summary();
        let because = summary.map_or_else(String::new, |summary| format!(": {summary}"));
        let text = format!("not serving{because}\n");
        return (StatusCode::SERVICE_UNAVAILABLE, text).into_response();
    }
    let own = admin.store.node();
    let shares: Vec<(String, Option<ShareTrouble>)> = admin.store.with_state(|state| {
        let trouble = |share: &Share| {
            state
                .node(own)
                .and_then(|node| node.troubles.get(&share.id).copied())
        };
        state
            .shares()
            .map(|share| (share.name.clone(), trouble(share)))
            .collect()
    });
    let is_served = |trouble: &Option<ShareTrouble>| trouble.is_none_or(ShareTrouble::is_served);
    if let Some(name) = of.share {
        // An unknown name gets the same answer as a share that is not served.
        let known = shares.iter().any(|(share, trouble)| {
            smb_types::upcase::eq_ignore_case(share, &name) && is_served(trouble)
        });
        let (status, word) = if known {
            (StatusCode::OK, "serving\n")
        } else {
            (StatusCode::SERVICE_UNAVAILABLE, "not serving\n")
        };
        return (status, word).into_response();
    }
    if admin.config.voter_only {
        return (StatusCode::OK, "voting\n").into_response();
    }
    let troubled: Vec<_> = shares
        .iter()
        .filter_map(|(name, trouble)| Some((name, (*trouble)?)))
        .collect();
    if troubled.is_empty() {
        return (StatusCode::OK, "serving\n").into_response();
    }
    let mut text = format!(
        "degraded: {} of {} shares have problems\n",
        troubled.len(),
        shares.len()
    );
    if requester.caller.is_some() {
        troubled
            .iter()
            .for_each(|(name, trouble)| text += &format!("{name}: {trouble}\n"));
    }
    let serves_any = shares.iter().any(|(_, trouble)| is_served(trouble));
    (
        if serves_any {
            StatusCode::OK
        } else {
            StatusCode::SERVICE_UNAVAILABLE
        },
        text,
    )
        .into_response()
}

/// The OpenAPI document: the same for everyone, and nothing of the cluster.
async fn description() -> Json<serde_json::Value> {
    Json(admin_api::openapi::document())
}

async fn hooks(State(admin): State<Arc<Admin>>) -> Json<HooksView> {
    Json(admin.hooks.view())
}
