//! GET /api/v1/audit/files: searches the file audit logs of all nodes.

use std::{sync::Arc, time::Duration};

use admin_api::file_audit::{FileAccess, FileAccesses, FileSearch};
use axum::{
    extract::{Query, State},
    http::StatusCode,
};
use holdfast_base::peers::{self, PeerError, Replies};
use holdfast_monitor::audit::file_search::Search;
use persistence_model::NodeId;

use super::{Admin, Problem, gathered::Gathered};

/// Timeout for one page, for which a node may read its whole log.
const ASK_MAX: Duration = Duration::from_secs(50);

pub(super) async fn search(
    State(admin): State<Arc<Admin>>,
    Query(wanted): Query<FileSearch>,
) -> Result<Gathered<FileAccesses>, Problem> {
    let search = Search::of(wanted)
        .map_err(|because| Problem::new(StatusCode::BAD_REQUEST, because.to_string()))?;
    let nodes: Vec<NodeId> = admin.store.with_state(|state| {
        let serving = state.nodes().filter(|node| !node.is_voter_only());
        serving.map(|node| node.id).collect()
    });
    let Replies { answered, missing } =
        Replies::gather(nodes, |node| of_node(&admin, node, &search)).await;
    let mut found = FileAccesses {
        events: answered
            .into_iter()
            .flat_map(|(_, events)| events.into_iter().rev())
            .collect(),
        unanswered: missing,
    };
    found.events.sort_by(|a, b| a.time.cmp(&b.time));
    found
        .events
        .drain(..found.events.len().saturating_sub(search.limit()));
    Ok(Gathered::new(&found.unanswered.clone(), found))
}

async fn of_node(
    admin: &Admin,
    node: NodeId,

    search: &Search,
) -> Result<Vec<FileAccess>, PeerError> {
    if node == admin.store.node() {
        let page = search
            .clone()
            .run(&admin.store, &admin.config.data_dir, usize::MAX)
            .await;
        return Ok(page
            .ok_or(PeerError::Incomplete(node, "the search was interrupted"))?
            .events);
    }
    if !peers::live_others(&admin.store).contains(&node) {
        return Err(PeerError::Down(node));
    }
    peers::ask_pages(&admin.store, node, search.clone(), ASK_MAX).await
}
