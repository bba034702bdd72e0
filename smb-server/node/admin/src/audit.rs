//! Routes of the audit log: of the asked node, or of all nodes.

use std::{sync::Arc, time::Duration};

use admin_api::{
    answer::Done,
    audit::{CommandNote, Entries, LIMIT_DEFAULT},
    routes::OfAudit,
};
use axum::{
    Json,
    extract::{Query, State},
    http::StatusCode,
};
use holdfast_base::peers::{self, Replies};
use holdfast_monitor::audit::{READ_ENTRIES_MAX, remote::ReadAudit};

use super::{Admin, Problem, gathered::Gathered};

/// Timeout for one page of another node.
const ASK_MAX: Duration = Duration::from_secs(5);

pub(super) async fn list(
    State(admin): State<Arc<Admin>>,
    Query(wanted): Query<OfAudit>,
) -> Result<Gathered<Entries>, Problem> {
    let limit = wanted.limit.unwrap_or(LIMIT_DEFAULT);
    if !(1..=READ_ENTRIES_MAX).contains(&limit) {
        return Err(Problem::new(
            StatusCode::BAD_REQUEST,
            format!("limit must be 1 to {READ_ENTRIES_MAX}"),
        ));
    }
    let own =
        admin.audit.read(None, limit).await.map_err(|because| {
            Problem::new(StatusCode::SERVICE_UNAVAILABLE, because.to_string())
        })?;
    let mut found = Entries {
        entries: own,
        unanswered: Vec::new(),
    };
    if wanted.all_nodes == Some(true) {
        let ask = |node| {
            peers::ask_pages(
                &admin.store,
                node,
                ReadAudit {
                    before: None,
                    limit,
                },
                ASK_MAX,
            )
        };
        let Replies { answered, missing } = Replies::of_others(&admin.store, |_| true, ask).await;
        found
            .entries
            .extend(answered.into_iter().flat_map(|(_, entries)| entries));
        found.unanswered = missing;
    }
    found
        .entries
        .sort_by(|a, b| (&a.time, a.node, a.number).cmp(&(&b.time, b.node, b.number)));
    found
        .entries
        .drain(..found.entries.len().saturating_sub(limit));
    Ok(Gathered::new(&found.unanswered.clone(), found))
}

/// Does nothing itself: the layer around every operator route writes the audit line.
pub(super) async fn note(Json(_note): Json<CommandNote>) -> Json<Done> {
    Json(Done { done: true })
}
