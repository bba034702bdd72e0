//! Sends the authenticators that this node has accepted to the other nodes.

use std::sync::Arc;
use std::time::Duration;

use futures::future::join_all;
use tokio_util::sync::CancellationToken;

use crate::peers::{self, Peers, Request};
use crate::{Server, StoreExt as _};

/// Longest time for which a silent node delays the reports to the others.
const REPORT_MAX: Duration = Duration::from_millis(250);

/// Reports this node's authenticators to the other nodes until `stop`.
pub async fn run(server: Arc<Server>, peers: Arc<dyn Peers>, stop: CancellationToken) {
    let (cache, own) = (&server.replay_cache, server.store.node());
    let next = || stop.run_until_cancelled(cache.has_unreported.notified());
    while next().await.is_some() {
        let request = Request::Authenticators(std::mem::take(&mut cache.entries.lock().unreported));
        let others: Vec<_> = server.store.with_state(|state| {
            let others = state
                .nodes()
                .filter(|node| node.is_live() && node.id != own);
            others.map(|node| node.id).collect()
        });
        let report = |node| peers::ask(&*peers, node, &request, REPORT_MAX);
        join_all(others.into_iter().map(report)).await;
    }
}
