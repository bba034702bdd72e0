//! Collects traces and the files of support bundles from all nodes. Neither needs a quorum.

use std::{
    convert::Infallible,
    net::IpAddr,
    num::NonZeroU32,
    sync::Arc,
    time::{Duration, SystemTime, UNIX_EPOCH},
};

use admin_api::{
    routes,
    support::{NodeFiles, TRACE_CLIENTS_MAX, TRACE_SECONDS_MAX, TraceLine, TraceRequest},
};
use axum::{
    Json,
    body::Body,
    extract::State,
    http::{StatusCode, header},
    response::{IntoResponse as _, Response},
};
use futures::{Stream, StreamExt as _, future::join_all, stream};
use holdfast_base::peers::{self, PeerError};
use holdfast_monitor::support::{
    files::{Files, FilesPage},
    trace::TraceStep,
};
use persistence::Store;
use persistence_model::{Node, NodeId};
use serde::Serialize;
use tokio::{sync::mpsc, time::Instant};
use tokio_util::sync::CancellationToken;

use super::{Admin, Problem, routing::Routes};

/// A node that dies takes the messages of this last interval with it.
const COLLECT_INTERVAL: Duration = Duration::from_millis(50);
const COLLECT_TIMEOUT: Duration = Duration::from_secs(5);
/// The first page waits for the journal.
const FILES_TIMEOUT: Duration = Duration::from_secs(20);
/// Lines that wait for a slow reader.
const LINES_MAX: usize = 64;

/// Traces end when `stop` fires.
pub(super) fn router(stop: CancellationToken) -> Routes {
    let trace = move |State(admin), Json(request)| trace(admin, request, stop.clone());
    Routes::default()
        .on::<routes::GetSupport, _>(files)
        .on::<routes::PostTrace, _>(trace)
}

fn new_id() -> NonZeroU32 {
    NonZeroU32::MIN | uuid::Uuid::new_v4().as_fields().0
}

fn nodes(store: &Store, is_wanted: impl Fn(&&Node) -> bool) -> Vec<NodeId> {
    store.with_state(|state| {
        state
            .nodes()
            .filter(is_wanted)
            .map(|node| node.id)
            .collect()
    })
}

fn lines(values: impl Stream<Item = impl Serialize> + Send + 'static) -> Response {
    let line =
        |value| Ok::<_, Infallible>(serde_json::to_string(&value).unwrap_or_default() + "\n");
    let kind = [(header::CONTENT_TYPE, "application/x-ndjson")];
    (kind, Body::from_stream(values.map(line))).into_response()
}

/// GET /api/v1/support.
async fn files(State(admin): State<Arc<Admin>>) -> Response {
    let of_node = |node: NodeId| {
        let store = admin.store.clone();
        async move {
            let fetched = fetch_files(&store, node).await;
            NodeFiles {
                node: node.0,
                error: fetched.as_ref().err().map(PeerError::to_string),
                files: fetched.unwrap_or_default(),
            }
        }
    };
    let all = nodes(&admin.store, |_| true).into_iter().map(of_node);
    lines(all.collect::<stream::FuturesUnordered<_>>())
}

async fn fetch_files(store: &Store, node: NodeId) -> Result<Files, PeerError> {
    let first = FilesPage {
        id: new_id().get(),
        offset: 0,
    };
    let json = peers::ask_pages(store, node, first, FILES_TIMEOUT).await?;
    serde_json::from_slice(&json).map_err(|_| PeerError::Unexpected(node))
}

/// A running trace.
struct Collector {
    store: Store,
    id: NonZeroU32,
    clients: Vec<IpAddr>,
    lines: mpsc::Sender<TraceLine>,
}

/// POST /api/v1/trace.
async fn trace(
    admin: Arc<Admin>,
    request: TraceRequest,
    stop: CancellationToken,
) -> Result<Response, Problem> {
    let TraceRequest { clients, seconds } = request;
    if !(1..=TRACE_SECONDS_MAX).contains(&seconds)
        || !(1..=TRACE_CLIENTS_MAX).contains(&clients.len())
    {
        let because = format!(
            "a trace takes 1 to {TRACE_SECONDS_MAX} seconds, and 1 to {TRACE_CLIENTS_MAX} addresses"
        );
        return Err(Problem::new(StatusCode::BAD_REQUEST, because));
    }
    let (sender, mut queue) = mpsc::channel(LINES_MAX);
    let collector = Collector {
        store: admin.store.clone(),
        id: new_id(),
        clients,
        lines: sender,
    };
    let nodes = nodes(&admin.store, |node| !node.is_voter_only());
    let first = join_all(nodes.iter().map(|node| collector.collect(*node))).await;
    if first.iter().all(|line| line.error.is_some()) {
        let because = first
            .into_iter()
            .filter_map(|line| Some(format!("; node {}: {}", line.node, line.error?)));
        return Err(Problem::new(
            StatusCode::CONFLICT,
            format!("no node can record{}", because.collect::<String>()),
        ));
    }
    tokio::spawn(async move {
        let duration = Duration::from_secs(seconds);
        let following = nodes.iter().map(|node| collector.follow(*node, duration));
        if stop
            .run_until_cancelled(join_all(following))
            .await
            .is_none()
        {
            let error = Some("it is stopping, which ends the trace".to_owned());
            let node = collector.store.node().0;
            _ = (collector.lines).try_send(TraceLine {
                node,
                error,
                ..TraceLine::default()
            });
        }
        join_all(
            nodes
                .iter()
                .map(|node| collector.ask(*node, TraceStep::Stop(collector.id))),
        )
        .await;
    });
    let first = stream::iter(std::iter::once(TraceLine::default()).chain(first));
    Ok(lines(first.chain(stream::poll_fn(move |context| {
        queue.poll_recv(context)
    }))))
}

impl Collector {
    async fn ask(&self, node: NodeId, step: TraceStep) -> TraceLine {
        let answer = peers::ask(&self.store, node, &step, COLLECT_TIMEOUT).await;
        let line = answer.unwrap_or_else(|error| TraceLine {
            error: Some(error.to_string()),
            ..TraceLine::default()
        });
        TraceLine {
            node: node.0,
            ..line
        }
    }

    async fn collect(&self, node: NodeId) -> TraceLine {
        self.ask(node, TraceStep::Collect(self.id, self.clients.clone()))
            .await
    }

    /// Passes on what a node records, until the time is over or the reader has gone. Empty lines
    /// show the reader that the trace is alive.
    async fn follow(&self, node: NodeId, duration: Duration) {
        let end = Instant::now() + duration;
        let end_us = (SystemTime::now() + duration)
            .duration_since(UNIX_EPOCH)
            .unwrap_or_default()
            .as_micros();
        loop {
            let is_over = Instant::now() >= end;
            let line = self.collect(node).await;
            let last = line.messages.last().map(|it| u128::from(it.unix_us));
            // A backlog is still fetched after the end, but not for long.
            let is_complete =
                last.is_none_or(|last| last >= end_us) || end.elapsed() > COLLECT_TIMEOUT;
            if self.lines.send(line).await.is_err() || (is_over && is_complete) {
                return;
            }
            if last.is_none() {
                tokio::time::sleep(COLLECT_INTERVAL).await;
            }
        }
    }
}
