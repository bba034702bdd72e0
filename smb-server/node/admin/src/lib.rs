//! The server of the admin API: routes, planned changes and metrics.
//!
//! The admin API: TLS on the admin port, and a Unix socket in the data directory.
//!
//! Health, metrics and a short status need no authentication and name no share, user, client or
//! file. All other reading needs the role *viewer*, every change the role *operator*. [`listen`]
//! holds the connections, `caller` the authentication.

// The futures nest those of the store and of Raft.
#![recursion_limit = "256"]
#![cfg_attr(test, allow(clippy::unwrap_used, reason = "tests"))]

pub mod acl_conversion;
mod addresses;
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
mod failovers;
pub mod faults;
mod fence;
pub mod figures;
mod file_acl;
pub mod file_audit;
mod gathered;
mod groups;
mod health;
mod home_folders;
pub mod in_use;
mod journals;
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
mod routing;
pub mod settings;
pub mod shares;
mod snapshots;
mod state;
mod storage;
mod support;
pub mod token;
mod upgrade_gate;
pub mod view;
pub mod witness;

use std::sync::Arc;

use admin_api::{
    changes::Step,
    hooks::HooksView,
    routes::{self, OfShare},
};
use axum::{
    Extension, Json, Router,
    extract::{Query, State},
    http::{Extensions, StatusCode},
    response::{IntoResponse as _, Response},
};
use caller::Requester;
use persistence_model::{Share, ShareTrouble};
use smb_server::rate_limit::PerMinute;
use tokio_util::sync::CancellationToken;

use self::routing::Routes;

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
    Routes::default()
        .on::<routes::GetHealthz, _>(health)
        .on::<routes::GetMetrics, _>(figures::metrics)
        .on::<routes::GetStatus, _>(view::status)
        .on::<routes::GetOpenapi, _>(description)
        .on::<routes::PostLogon, _>(logon::log_on)
        .merge(for_viewers())
        .merge(events::router(Arc::clone(admin), stop.clone()))
        .merge(for_operators())
        .merge(changes())
        .merge(decisions())
        .merge(support::router(stop))
        .into_router(admin)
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

fn for_viewers() -> Routes {
    Routes::default()
        .on::<routes::GetSessions, _>(in_use::sessions)
        .on::<routes::GetHandles, _>(in_use::handles)
        .on::<routes::GetLocks, _>(in_use::locks)
        .on::<routes::GetClientsBlocked, _>(in_use::blocks)
        .on::<routes::GetActivity, _>(in_use::activity::show)
        .on::<routes::GetCaller, _>(observed::caller)
        .on::<routes::GetNodes, _>(observed::nodes)
        .on::<routes::GetFailovers, _>(failovers::list)
        .on::<routes::GetLoad, _>(observed::load)
        .on::<routes::GetTop, _>(observed::top)
        .on::<routes::GetEventsRecent, _>(observed::recent_events)
        .on::<routes::GetUsers, _>(view::users)
        .on::<routes::GetGroups, _>(groups::list)
        .on::<routes::GetSettings, _>(settings::show)
        .on::<routes::GetShares, _>(shares::list)
        .on::<routes::GetAddresses, _>(public_addresses::list)
        .on::<routes::GetSharesAcl, _>(shares::acl)
        .on::<routes::GetSharesSnapshots, _>(snapshots::list)
        .on::<routes::GetSharesQuotas, _>(quotas::list)
        .on::<routes::GetCertificates, _>(certificate::list)
        .on::<routes::GetQuic, _>(quic::show)
        .on::<routes::GetStorage, _>(storage::list)
        .on::<routes::GetStorageNamespaces, _>(storage::namespaces)
        .on::<routes::GetWitness, _>(witness::list)
        .on::<routes::GetAuthorities, _>(token::authorities)
        .on::<routes::GetAdminTokens, _>(token::list)
        .merge(domain::for_viewers())
}

fn for_operators() -> Routes {
    Routes::default()
        .on::<routes::GetAudit, _>(audit::list)
        .on::<routes::GetAuditFiles, _>(file_audit::search)
        .on::<routes::GetSharesCheck, _>(large_values::last)
        .on::<routes::GetSharesConvertAcls, _>(acl_conversion::last)
        .on::<routes::GetSharesRestripe, _>(shares::last_restripe)
        .on::<routes::GetSharesConvertAppleDouble, _>(apple_double::last)
        .on::<routes::GetSharesAssignHome, _>(home_folders::last)
        .on::<routes::GetAcl, _>(file_acl::show)
        .on::<routes::GetAclCheck, _>(file_acl::check)
        .on::<routes::GetAclChange, _>(file_acl::change::last)
        .on::<routes::PostSharesValidate, _>(shares::validate)
        .on::<routes::PostChangesPlan, _>(planned::post_plan)
        .on::<routes::PostChangesRefusals, _>(planned::post_refusals)
        .on::<routes::GetHooks, _>(hooks)
        .on::<routes::GetDoctor, _>(doctor::examine)
        .on::<routes::GetNodesDrain, _>(change::node_drain_plan)
        .on::<routes::GetNodesRemove, _>(change::node_removal_plan)
}

/// What is decided by a majority.
fn decisions() -> Routes {
    Routes::default()
        .on::<routes::PostChanges, _>(planned::post_commit)
        .on::<routes::PostUsers, _>(change::user_add)
        .on::<routes::PostUsersPassword, _>(change::user_password)
        .on::<routes::PostUsersEnable, _>(planned::post(Step::UserEnable))
        .on::<routes::PostUsersUnlock, _>(change::user_unlock)
        .on::<routes::PostUsersRemove, _>(planned::post(Step::UserRemove))
        .on::<routes::PostSettings, _>(planned::post(Step::Settings))
        .on::<routes::PostUsersMap, _>(planned::post(Step::UserMap))
        .on::<routes::PostGroups, _>(planned::post(Step::GroupAdd))
        .on::<routes::PostGroupsSet, _>(planned::post(Step::GroupSet))
        .on::<routes::PostGroupsRemove, _>(planned::post(Step::GroupRemove))
        .on::<routes::PostGroupsMember, _>(planned::post(Step::GroupMember))
        .on::<routes::PostAddresses, _>(public_addresses::add)
        .on::<routes::PostAddressesMove, _>(public_addresses::relocate)
        .on::<routes::PostAddressesRemove, _>(public_addresses::remove)
        .on::<routes::PostShares, _>(planned::post(Step::ShareAdd))
        .on::<routes::PostSharesSet, _>(planned::post(Step::ShareSet))
        .on::<routes::PostSharesVerify, _>(shares::check)
        .on::<routes::PostSharesAcl, _>(planned::post(Step::ShareAcl))
        .on::<routes::PostSharesAdopt, _>(shares::adopt)
        .on::<routes::PostSharesRename, _>(planned::post(Step::ShareRename))
        .on::<routes::PostSharesRemove, _>(planned::post(Step::ShareRemove))
        .on::<routes::PostSharesCheck, _>(large_values::check)
        .on::<routes::PostJournalsApply, _>(journals::apply)
        .on::<routes::PostJournalsDiscard, _>(journals::discard)
        .on::<routes::PostSharesConvertAcls, _>(acl_conversion::begin)
        .on::<routes::PostSharesConvertAclsCancel, _>(acl_conversion::cancel)
        .on::<routes::PostSharesRestripe, _>(shares::restripe)
        .on::<routes::PostSharesConvertAppleDouble, _>(apple_double::convert)
        .on::<routes::PostSharesAssignHome, _>(home_folders::assign)
        .on::<routes::PostAclGrant, _>(file_acl::change::grant)
        .on::<routes::PostAclRevoke, _>(file_acl::change::revoke)
        .on::<routes::PostSharesSnapshots, _>(snapshots::create)
        .on::<routes::PostSharesSnapshotsAdd, _>(snapshots::add)
        .on::<routes::PostSharesSnapshotsRemove, _>(snapshots::remove)
        .on::<routes::PostSharesSnapshotsSchedule, _>(snapshots::schedule)
        .on::<routes::PostSessionsClose, _>(in_use::close_sessions)
        .on::<routes::PostHandlesClose, _>(in_use::close_handles)
        .on::<routes::PostClientsBlock, _>(in_use::block)
        .on::<routes::PostClientsUnblock, _>(in_use::unblock)
        .on::<routes::PostTokens, _>(change::token_create)
        .on::<routes::PostNodesDrain, _>(change::node_drain)
        .on::<routes::PostNodesKeepDrained, _>(failovers::keep_drained)
        .on::<routes::PostFailoversAcknowledge, _>(failovers::acknowledge)
        .on::<routes::PostNodesRemove, _>(change::node_remove)
        .on::<routes::PostNodesConfirmDead, _>(fence::confirm_dead)
        .on::<routes::PostFenceDetect, _>(fence::detect)
        .on::<routes::PostNodesLead, _>(change::node_lead)
        .on::<routes::PostNodesPromote, _>(change::node_promote)
        .on::<routes::PostNodesReplace, _>(change::node_replace)
        .on::<routes::PostNodesAddress, _>(change::node_address)
        .on::<routes::PostNodesAddresses, _>(addresses::change)
        .on::<routes::PostAuthorityRenew, _>(certificate::renew_authority)
        .on::<routes::PostAuthorityRetire, _>(certificate::retire_authority)
        .on::<routes::PostQuic, _>(quic::set)
        .on::<routes::PostQuicOff, _>(quic::off)
        .on::<routes::PostStorage, _>(storage::add)
        .on::<routes::PostStorageMonitors, _>(storage::move_monitors)
        .on::<routes::PostStorageDevice, _>(storage::device::add)
        .on::<routes::PostStorageMove, _>(storage::device::relocate)
        .on::<routes::PostStorageRemove, _>(storage::remove)
        .on::<routes::PostWitnessMoveShare, _>(witness::share_move)
        .on::<routes::PostAdminTokens, _>(token::create)
        .on::<routes::PostAdminTokensRemove, _>(token::remove)
        .merge(domain::decisions())
}

/// What changes something without the records, or takes password hashes out of the cluster.
fn changes() -> Routes {
    Routes::default()
        .on::<routes::PostSnapshot, _>(change::snapshot)
        .on::<routes::PostCertificatesRotate, _>(certificate::rotate)
        .on::<routes::PostSharesQuotas, _>(quotas::set)
        .on::<routes::GetBackup, _>(backup::stream)
        .on::<routes::PostFaultsLinks, _>(faults::links)
        .on::<routes::PostWitnessMove, _>(witness::client_move)
        .on::<routes::PostWitnessUnregister, _>(witness::unregister)
        .on::<routes::PostWitnessNotify, _>(witness::notify)
        .on::<routes::PostAuditCommands, _>(audit::note)
}

/// 200 while the node holds its lease and serves at least one share, or the share in the query;
/// else
/// 503. Only authenticated callers get the names of shares in trouble.
async fn health(
    State(admin): State<Arc<Admin>>,
    Extension(requester): Extension<Requester>,
    Query(of): Query<OfShare>,
) -> Response {
    if let Some(text) = out_of_service(&admin).await {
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
        .filter(|(_, trouble)| *trouble != ShareTrouble::NotOwner)
        .collect();
    let serves_any = shares.iter().any(|(_, trouble)| is_served(trouble));
    if troubled.is_empty() && !shares.is_empty() && !serves_any {
        return (StatusCode::SERVICE_UNAVAILABLE, "standing by\n").into_response();
    }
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

/// The response of /healthz if the node takes no clients at all.
async fn out_of_service(admin: &Admin) -> Option<String> {
    let store = &admin.store;
    if !store.lease_valid() {
        let summary = store.quorum().await.summary();
        let because = summary.map_or_else(String::new, |summary| format!(": {summary}"));
        return Some(format!("not serving{because}\n"));
    }
    let until = store.with_state(|state| state.quarantined_until(store.node()));
    until.map(|_| "not serving: quarantined\n".to_owned())
}

/// The OpenAPI document: the same for everyone, and nothing of the cluster.
async fn description() -> Json<serde_json::Value> {
    Json(admin_api::openapi::document())
}

async fn hooks(State(admin): State<Arc<Admin>>) -> Json<HooksView> {
    Json(admin.hooks.view())
}
