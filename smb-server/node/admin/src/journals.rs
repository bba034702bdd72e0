//! Applies or discards a failover journal that the cluster does not merge by itself.

use std::sync::Arc;

use admin_api::journals::{EndedJournal, JournalOfShare};
use axum::{Json, extract::State, http::StatusCode};
use smb_server::journal::{self, Decision, DecisionError};

use super::{
    Admin, Problem,
    problem::{Answer, bad},
    shares::lookup::named,
};

pub(super) async fn apply(
    State(admin): State<Arc<Admin>>,
    Json(of): Json<JournalOfShare>,
) -> Answer<EndedJournal> {
    decide(&admin, &of, Decision::Apply).await
}

pub(super) async fn discard(
    State(admin): State<Arc<Admin>>,
    Json(of): Json<JournalOfShare>,
) -> Answer<EndedJournal> {
    decide(&admin, &of, Decision::Discard).await
}

async fn decide(admin: &Admin, of: &JournalOfShare, decision: Decision) -> Answer<EndedJournal> {
    let share = named(admin, &of.share)?;
    let id = u64::from_str_radix(&of.id, 16).map_err(|_| {
        bad("the id of a journal has 16 hexadecimal digits: `holdfast status` shows it")
    })?;
    let server = admin.current.read().clone();
    let not_served = DecisionError::NotServed("this node is out of service");
    let server = server.ok_or_else(|| problem(&not_served))?;
    let path = journal::decide(&server, &share.name, id, decision).await;
    Ok(Json(EndedJournal {
        path: path.map_err(|error| problem(&error))?,
        applied: decision == Decision::Apply,
    }))
}

fn problem(error: &DecisionError) -> Problem {
    let status = match error {
        DecisionError::NotServed(_) | DecisionError::Busy => StatusCode::SERVICE_UNAVAILABLE,
        DecisionError::NoSuchJournal(_) => StatusCode::NOT_FOUND,
        DecisionError::Active
        | DecisionError::Open(_)
        | DecisionError::NotFirst
        | DecisionError::Failed(_) => StatusCode::CONFLICT,
    };
    Problem::new(status, error.to_string())
}
