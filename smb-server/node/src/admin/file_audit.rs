//! GET /api/v1/audit/files: searches the file audit logs of all nodes.

use std::{sync::Arc, time::Duration};

use admin_api::{
    file_audit::{FileAccess, FileAccesses, FileSearch},
    witness::Silent,
};
use axum::{
    Json,
    extract::{Query, State},
    http::StatusCode,
};
use futures::future::join_all;
use persistence_model::NodeId;

use super::{Admin, Problem, change::Answer};
use crate::{
    audit::file_search::{Page, Search},
    service::peer::{self, Request},
};

/// Timeout for one page, for which a node may read its whole log.
const ASK_MAX: Duration = Duration::from_secs(50);

pub(super) async fn search(
    State(admin): State<Arc<Admin>>,
    Query(wanted): Query<FileSearch>,
) -> Answer<FileAccesses> {
    let search =
        Search::of(wanted).map_err(|because| Problem::new(StatusCode::BAD_REQUEST, because))?;
    let nodes: Vec<(NodeId, bool)> = admin.store.with_state(|state| {
        let serving = state.nodes().filter(|node| !node.is_voter_only());
        serving.map(|node| (node.id, node.is_live())).collect()
    });
    let answers = join_all(
        nodes
            .iter()
            .map(|(node, is_live)| of_node(&admin, *node, *is_live, &search)),
    )
    .await;
    let mut found = FileAccesses::default();
    for ((node, _), answer) in nodes.into_iter().zip(answers) {
        match answer {
            Ok(events) => found.events.extend(events.into_iter().rev()),
            Err(because) => found.unanswered.push(Silent {
                node: node.0,
                because,
            }),
        }
    }
    found.events.sort_by(|a, b| a.time.cmp(&b.time));
    found
        .events
        .drain(..found.events.len().saturating_sub(search.limit()));
    Ok(Json(found))
}

async fn of_node(
    admin: &Admin,
    node: NodeId,
    is_live: bool,
    search: &Search,
) -> Result<Vec<FileAccess>, String> {
    if node == admin.store.node() {
        let page = search
            .clone()
            .run(&admin.store, &admin.config.data_dir, usize::MAX)
            .await;
        return Ok(page.ok_or("the search was interrupted")?.events);
    }
    if !is_live {
        return Err(format!("node {node} is down"));
    }
    let mut found = Vec::new();
    loop {
        let request = Request::FileAudit(Box::new(search.after(&found)));
        let page: Page = peer::ask(&admin.store, node, &request, ASK_MAX)
            .await
            .map_err(|none| none.because)?;
        found.extend(page.events);
        if !page.is_cut || found.len() >= search.limit() {
            return Ok(found);
        }
    }
}
