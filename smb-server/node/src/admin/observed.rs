//! What the nodes have seen of themselves: condition, load, failovers, recent events. Of all live
//! nodes, whichever is asked; load and events of the asked one.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use admin_api::{
    events::RecentEvent,
    failovers::FailoverView,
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
use futures::future::join_all;
use persistence_model::{Node, NodeId};
use serde::de::DeserializeOwned;

use super::{Admin, Problem, caller::Requester, change::Answer, token::view_of};
use crate::{
    observer::{count_from_outage, merge},
    service::peer::{self, Request},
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
    }))
}

fn live_others(admin: &Admin) -> Vec<NodeId> {
    admin.store.with_state(|records| {
        let live = records.nodes().filter(|node| Node::is_live(node));
        live.map(|node| node.id)
            .filter(|node| *node != admin.store.node())
            .collect()
    })
}

async fn ask_each<T: DeserializeOwned>(
    admin: &Admin,
    nodes: Vec<NodeId>,
    request: &Request,
) -> Vec<(NodeId, Result<T, String>)> {
    let asked = nodes.into_iter().map(|node| async move {
        let answer = peer::ask(&admin.store, node, request, ASK_MAX).await;
        (node, answer.map_err(|none| none.because))
    });
    join_all(asked).await
}

/// The conditions of this node and of these others.
pub(super) async fn conditions(admin: &Admin, others: Vec<NodeId>) -> Vec<NodeCondition> {
    let others = ask_each::<NodeCondition>(admin, others, &Request::Condition);
    let (own, others) = tokio::join!(admin.observer.condition(), others);
    let mut nodes = vec![own];
    nodes.extend(others.into_iter().map(|(node, told)| {
        told.unwrap_or_else(|because| NodeCondition {
            node: node.0,
            error: Some(because),
            ..NodeCondition::default()
        })
    }));
    nodes.sort_by_key(|node| node.node);
    nodes
}

/// GET /api/v1/nodes.
pub(super) async fn nodes(State(admin): State<Arc<Admin>>) -> Json<Vec<NodeCondition>> {
    Json(conditions(&admin, live_others(&admin)).await)
}

/// GET /api/v1/failovers, the newest first.
pub(super) async fn failovers(State(admin): State<Arc<Admin>>) -> Json<Vec<FailoverView>> {
    let mut all: BTreeMap<(u64, u64), FailoverView> = BTreeMap::new();
    let others =
        ask_each::<Vec<FailoverView>>(&admin, live_others(&admin), &Request::Failovers).await;
    let others = others.into_iter().filter_map(|(_, told)| told.ok());
    for failover in std::iter::once(admin.observer.failovers())
        .chain(others)
        .flatten()
    {
        let key = (failover.node, failover.incarnation);
        match all.get_mut(&key) {
            Some(known) => merge(known, failover),
            None => _ = all.insert(key, failover),
        }
    }
    let mut all: Vec<FailoverView> = all.into_values().collect();
    all.iter_mut().for_each(count_from_outage);
    all.sort_by(|a, b| b.ended.cmp(&a.ended));
    Json(all)
}

/// GET /api/v1/load.
pub(super) async fn load(
    State(admin): State<Arc<Admin>>,
    Query(of): Query<OfLoad>,
) -> Json<LoadView> {
    let own = admin.observer.load();
    if !of.cluster {
        return Json(own);
    }
    let others = live_others(&admin).into_iter();
    let others = others.map(|node| super::cluster_load::of_node(&admin.store, node, ASK_MAX));
    Json(super::cluster_load::sum(own, join_all(others).await))
}

/// GET /api/v1/top.
pub(super) async fn top(State(admin): State<Arc<Admin>>, Query(of): Query<OfTop>) -> Json<TopView> {
    let mut all = admin.observer.top(of.sort);
    for (node, told) in ask_each(&admin, live_others(&admin), &Request::Top(of.sort)).await {
        match told {
            Ok(top) => all.add(top),
            Err(_) => all.missing_nodes.push(node.0),
        }
    }
    Json(all.first(of.sort))
}

/// GET /api/v1/events/recent, the newest first.
pub(super) async fn recent_events(State(admin): State<Arc<Admin>>) -> Json<Vec<RecentEvent>> {
    Json(admin.observer.journal().events())
}
