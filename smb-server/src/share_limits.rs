//! Limits on the bytes and requests per second of a share, over the whole cluster: requests wait for
//! their turn, and nodes report to each other what they have served.

use std::{pin::pin, sync::Arc, time::Duration};

use futures::future::join_all;
use smb_types::NtStatus;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use crate::{
    error::Refusal,
    metrics as names,
    peers::{self, Peers, Request},
    receive::RequestContext,
    state::{Server, Share, throttle::Usage},
    store::StoreExt as _,
};

/// The pause between two reports. For so long each node can serve the whole limit.
const REPORT_PAUSE: Duration = Duration::from_millis(20);
const REPORT_MAX: Duration = Duration::from_millis(200);
/// After this time the client is told that its request is pending. It is also the longest wait
/// before a changed limit is noticed.
const WAIT_SHORT: Duration = Duration::from_secs(1);

/// Waits until the share may serve a request that moves so many bytes.
///
/// # Errors
/// CANCELLED.
pub(crate) async fn admit(
    ctx: &mut RequestContext,
    share: &Share,
    bytes: u64,
) -> Result<(), Refusal> {
    let (throttle, server) = (&share.live.throttle, Arc::clone(&ctx.server));
    let mut turn = pin!(async {
        // Requests without data do not queue behind those with data.
        let _first = if bytes > 0 {
            Some(throttle.queue.lock().await)
        } else {
            None
        };
        let mut has_waited = false;
        while let Some(until) = throttle.closed_until(bytes > 0, Instant::now()) {
            has_waited = true;
            tokio::time::sleep_until(until.min(Instant::now() + WAIT_SHORT)).await;
        }
        if has_waited {
            metrics::counter!(names::THROTTLED).increment(1);
        }
        count(
            &server,
            share,
            Usage {
                bytes,
                operations: 1,
            },
        );
    });
    if tokio::time::timeout(WAIT_SHORT, &mut turn).await.is_ok() {
        return Ok(());
    }
    // Where too many are asynchronous already, it waits as before.
    _ = ctx.go_async().await;
    let served = ctx.cancelled().run_until_cancelled_owned(turn).await;
    served.ok_or(Refusal::new(
        NtStatus::CANCELLED,
        "cancelled while it waited",
    ))
}

/// Counts the bytes of a server-side copy, which delay later requests.
pub(crate) fn count_copy(server: &Server, share: &Share, bytes: u64) {
    if share.live.is_observed() && share.features().has_limits() {
        count(
            server,
            share,
            Usage {
                bytes,
                operations: 0,
            },
        );
    }
}

fn count(server: &Server, share: &Share, usage: Usage) {
    share.live.throttle.take(usage, Instant::now());
    server.has_usage_to_report.notify_one();
}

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
