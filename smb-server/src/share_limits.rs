//! Limits on the bytes and requests per second of a share hold for the whole cluster: nodes report
//! to each other what they have served. Requests wait for their turn in `fs/throttle.rs`.

use std::{sync::Arc, time::Duration};

use futures::future::join_all;
use tokio_util::sync::CancellationToken;

use crate::{
    peers::{self, Peers, Request},
    state::{Server, throttle::Usage},
    store::StoreExt as _,
};

/// The pause between two reports. For so long each node can serve the whole limit.
const REPORT_PAUSE: Duration = Duration::from_millis(20);
const REPORT_MAX: Duration = Duration::from_millis(200);

/// Reports to the other nodes what this one has served, until `stop`. Idle while no limited share
/// is used.
pub async fn run(server: Arc<Server>, peers: Arc<dyn Peers>, stop: CancellationToken) {
    let own = server.store.node();
    let next = || stop.run_until_cancelled(server.has_usage_to_report.notified());
    while next().await.is_some() {
        let shares = server.live_shares().into_iter();
        let used = shares.map(|(id, live)| (id, live.throttle.report()));
        let request = Request::Usage(
            used.filter(|(_, usage)| *usage != Usage::default())
                .collect(),
        );
        let others: Vec<_> = server.store.with_state(|state| {
            let serving = state
                .nodes()
                .filter(|node| node.is_live() && !node.is_voter_only());
            serving
                .map(|node| node.id)
                .filter(|id| *id != own)
                .collect()
        });
        let report = |node| peers::ask(&*peers, node, &request, REPORT_MAX);
        tokio::join!(
            join_all(others.into_iter().map(report)),
            tokio::time::sleep(REPORT_PAUSE)
        );
    }
}
