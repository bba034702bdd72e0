//! The records of failovers, and what an operator does after one.

use std::{sync::Arc, time::Duration};

use admin_api::{
    answer::{Done, STALE},
    failovers::Acknowledged,
    nodes::NodeWord,
};
use axum::{Json, extract::State, http::StatusCode, response::IntoResponse};
use holdfast_base::peers::{self, Replies};
use holdfast_monitor::{
    crashes,
    observer::{calls::Failovers, failover_report},
};
use persistence_model::{IncidentCommand, NodeId, Outcome, Rejection};

use super::{
    Admin,
    problem::{Answer, Problem},
};

const ASK_MAX: Duration = Duration::from_secs(2);

pub(super) async fn list(State(admin): State<Arc<Admin>>) -> impl IntoResponse {
    let store = &admin.store;
    let Replies { answered, missing } =
        peers::ask_all(store, peers::live_others(store), &Failovers, ASK_MAX).await;
    let mut recorded = admin.observer.failovers();
    recorded.extend(answered.into_iter().flat_map(|(_, failovers)| failovers));
    let (mut all, now) = (failover_report::merged(recorded), store.log_time());
    store.with_state(|records| failover_report::add_waiting(&mut all, records, now));
    let missing: Vec<u64> = missing.iter().map(|silent| silent.node).collect();
    all.iter_mut()
        .for_each(|failover| failover.missing_nodes.clone_from(&missing));
    // An empty list has no field that could name them.
    let warning =
        (!missing.is_empty()).then(|| [(STALE, format!("nodes {missing:?} did not answer"))]);
    (warning, Json(all))
}

pub(super) async fn acknowledge(State(admin): State<Arc<Admin>>) -> Answer<Acknowledged> {
    let seen = admin
        .store
        .with_state(|records| records.incidents().clone());
    propose(&admin, IncidentCommand::Acknowledge(seen.total)).await?;
    Ok(Json(Acknowledged {
        crashes: seen.crashes.values().map(|it| it.unacknowledged).sum(),
        lost_handles: seen.lost_handles,
    }))
}

pub(super) async fn keep_drained(
    State(admin): State<Arc<Admin>>,
    Json(node): Json<NodeWord>,
) -> Answer<Done> {
    propose(&admin, IncidentCommand::KeepOutOfService(NodeId(node.id))).await?;
    Ok(Json(Done { done: true }))
}

async fn propose(admin: &Admin, command: IncidentCommand) -> Result<(), Problem> {
    match crashes::propose(&admin.store, command).await? {
        Outcome::Rejected(Rejection::Changed) => Err(Problem::new(
            StatusCode::CONFLICT,
            "another incident has just been recorded: check `holdfast status`, and try again",
        )),
        Outcome::Rejected(rejection) => Err(rejection.into()),
        _ => Ok(()),
    }
}
