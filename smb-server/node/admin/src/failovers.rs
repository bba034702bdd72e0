//! The records of failovers, and what an operator does after one.

use std::{sync::Arc, time::Duration};

use admin_api::{
    answer::Done,
    failovers::{Acknowledged, Acknowledgement, FailoverView},
    nodes::NodeWord,
};
use axum::{Json, body::Bytes, extract::State, http::StatusCode};
use holdfast_base::peers::{self, Replies};
use holdfast_monitor::{
    crashes,
    observer::{calls::Failovers, failover_report},
};
use persistence_model::{IncidentCommand, NodeId, Outcome, Rejection};

use super::{
    Admin,
    gathered::Gathered,
    problem::{Answer, Problem, bad},
};

const ASK_MAX: Duration = Duration::from_secs(2);

pub(super) async fn list(State(admin): State<Arc<Admin>>) -> Gathered<Vec<FailoverView>> {
    let store = &admin.store;
    let ask = |node| peers::ask(store, node, &Failovers, ASK_MAX);
    let Replies { answered, missing } = Replies::of_others(store, |_| true, ask).await;
    let mut recorded = admin.observer.failovers();
    recorded.extend(answered.into_iter().flat_map(|(_, failovers)| failovers));
    let (mut all, now) = (failover_report::merged(recorded), store.log_time());
    store.with_state(|records| failover_report::add_waiting(&mut all, records, now));
    let missing: Vec<u64> = missing.iter().map(|silent| silent.node).collect();
    all.iter_mut()
        .for_each(|failover| failover.missing_nodes.clone_from(&missing));
    Gathered::without(missing, all)
}

pub(super) async fn acknowledge(
    State(admin): State<Arc<Admin>>,
    body: Bytes,
) -> Answer<Acknowledged> {
    let shown: Acknowledgement = match &*body {
        b"" => Acknowledgement::default(),
        body => serde_json::from_slice(body).map_err(|error| bad(error.to_string()))?,
    };
    let seen = admin
        .store
        .with_state(|records| records.incidents().clone());
    let total = shown.incidents.unwrap_or(seen.total);
    propose(&admin, IncidentCommand::Acknowledge(total)).await?;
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
            "nothing was acknowledged, because another incident has been recorded meanwhile: check `holdfast status`, and try again",
        )),
        Outcome::Rejected(rejection) => Err(rejection.into()),
        _ => Ok(()),
    }
}
