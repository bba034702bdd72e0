//! What the nodes have seen of themselves: condition, load, failovers, recent events. Of all live
//! nodes, whichever is asked; load and events of the asked one.

use std::{sync::Arc, time::Duration};

use admin_api::{
    events::RecentEvent,
    load::{LoadView, OfLoad},
    nodes::NodeCondition,
    tokens::CallerView,
    top::{OfTop, TopView},
};
use axum::{
    Extension, Json,
    extract::{Query, State},
    http::StatusCode,
};
use holdfast_base::{
    clock::unix_ms,
    peers::{self, Replies},
};
use holdfast_monitor::observer::calls::{Condition, Load, Top};
use persistence_model::NodeId;

use super::{
    Admin, Problem, caller::Requester, gathered::Gathered, problem::Answer, token::view_of,
};

/// Longest wait for another node: one that has just died is not declared dead yet.
const ASK_MAX: Duration = Duration::from_millis(500);

/// GET /api/v1/caller.
pub(super) async fn caller(
    State(admin): State<Arc<Admin>>,
    Extension(requester): Extension<Requester>,
) -> Answer<CallerView> {
    // The layer around this route has refused everyone without a role.
    let caller = requester.caller.as_ref().ok_or_else(|| {
        Problem::new(
            StatusCode::UNAUTHORIZED,
            "this request needs an admin token or the local admin socket",
        )
    })?;
    Ok(Json(CallerView {
        name: requester.name().to_owned(),
        role: view_of(caller.role),
        net_name: admin.cluster_name(),
        other_nodes: admin.store.with_state(|records| {
            let others = records.nodes().filter(|it| it.id != admin.store.node());
            others
                .map(|it| (it.name.clone(), it.addresses.admin))
                .collect()
        }),
    }))
}

/// The conditions of this node and of these others.
pub(super) async fn conditions(
    admin: &Admin,
    others: Vec<NodeId>,
    timeout: Duration,
) -> Vec<NodeCondition> {
    let others = peers::ask_all(&admin.store, others, &Condition, timeout);
    let (own, Replies { answered, missing }) = tokio::join!(admin.observer.condition(), others);
    let mut nodes = vec![own];
    nodes.extend(answered.into_iter().map(|(_, condition)| condition));
    nodes.extend(missing.into_iter().map(|silent| NodeCondition {
        node: silent.node,
        error: Some(silent.because),
        ..NodeCondition::default()
    }));
    nodes.sort_by_key(|node| node.node);
    nodes
}

/// GET /api/v1/nodes.
pub(super) async fn nodes(State(admin): State<Arc<Admin>>) -> Gathered<Vec<NodeCondition>> {
    let all = conditions(&admin, peers::live_others(&admin.store), ASK_MAX).await;
    let silent = all.iter().filter(|it| it.error.is_some());
    Gathered::without(silent.map(|it| it.node).collect(), all)
}

/// GET /api/v1/load.
pub(super) async fn load(
    State(admin): State<Arc<Admin>>,
    Query(of): Query<OfLoad>,
) -> Gathered<LoadView> {
    let after_unix_s = of
        .last_s
        .map_or(0, |seconds| (unix_ms() / 1000).saturating_sub(seconds));
    let mut own = admin.observer.load();
    own.samples.retain(|sample| sample.at_unix_s > after_unix_s);
    if !of.cluster {
        return Gathered::new(&[], own);
    }
    let ask = |node| peers::ask_pages(&admin.store, node, Load { after_unix_s }, ASK_MAX);
    let Replies { answered, missing } =
        Replies::of_others(&admin.store, |it| !it.is_voter_only(), ask).await;
    let others = answered.into_iter().map(|(_, samples)| samples).collect();
    let sum = LoadView {
        missing_nodes: missing.iter().map(|silent| silent.node).collect(),
        ..super::cluster_load::sum(own, others)
    };
    Gathered::new(&missing, sum)
}

/// GET /api/v1/top.
pub(super) async fn top(
    State(admin): State<Arc<Admin>>,
    Query(of): Query<OfTop>,
) -> Gathered<TopView> {
    let mut all = admin.observer.top(of.sort);
    let Replies { answered, missing } = peers::ask_all(
        &admin.store,
        peers::live_others(&admin.store),
        &Top(of.sort),
        ASK_MAX,
    )
    .await;
    answered.into_iter().for_each(|(_, top)| all.add(top));
    all.missing_nodes
        .extend(missing.iter().map(|silent| silent.node));
    Gathered::new(&missing, all.first(of.sort))
}

/// GET /api/v1/events/recent, the newest first.
pub(super) async fn recent_events(State(admin): State<Arc<Admin>>) -> Json<Vec<RecentEvent>> {
    Json(admin.observer.history().events())
}
