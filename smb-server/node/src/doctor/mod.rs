//! `holdfast doctor`: what keeps a node from serving well, and what to do about each.
//!
//! [`machine`] looks at a machine, whether its node runs or not; `node` at the others as a running
//! node reaches them; `shares` at what is known of the shares. Each node looks for itself: a packet
//! filter shows in both directions.

pub mod machine;
mod node;
mod shares;

use std::{
    sync::Arc,
    time::{Duration, SystemTime, UNIX_EPOCH},
};

pub use admin_api::doctor::{Examined, Finding, Verdict};
use admin_api::shares::ShareView;
use futures::future::join_all;
use persistence::Store;
use persistence_model::{Node, NodeId};
use serde::{Deserialize, Serialize};

use crate::{
    config::Config,
    fence::Fencer,
    peer::{self, Request},
};

/// Timeout for the answer of a node: it tries ports that may be silent.
const ANSWER_MAX: Duration = Duration::from_secs(20);
/// Clocks that differ by more mix up logs, and make tickets invalid soon (five minutes do).
const CLOCK_MS_MAX: u64 = 2000;

/// What a node tells the one that was asked.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct NodeReport {
    findings: Vec<Finding>,
    /// Milliseconds since 1970 by its clock.
    clock_ms: u64,
    program: String,
}

/// Looks at this node.
pub(crate) async fn report(store: &Store, config: &Arc<Config>, fencer: &Fencer) -> NodeReport {
    let on_machine = {
        let config = Arc::clone(config);
        tokio::task::spawn_blocking(move || machine::examine(&config, true))
    };
    let (mut findings, fence) = tokio::join!(node::examine(store, config), fencer.examine());
    findings.extend(fence);
    findings.extend(on_machine.await.unwrap_or_default());
    NodeReport {
        findings,
        clock_ms: unix_ms(),
        program: env!("CARGO_PKG_VERSION").to_owned(),
    }
}

/// Has every live node look at itself; the shares are looked at once.
pub(crate) async fn examine(
    store: &Store,
    config: &Arc<Config>,
    fencer: &Fencer,
    views: &[ShareView],
) -> Vec<Examined> {
    let own = store.node();
    let nodes: Vec<(NodeId, String)> = store.with_state(|state| {
        let live = state.nodes().filter(|node| Node::is_live(node));
        live.map(|node| (node.id, node.name.clone())).collect()
    });
    let count = nodes.len();
    let looks = nodes.into_iter().map(|(id, name)| async move {
        let findings = if id == own {
            let mut findings = report(store, config, fencer).await.findings;
            findings.extend(shares::examine(views, count));
            findings
        } else {
            of_other(store, id).await
        };
        Examined {
            node: id.0,
            name,
            findings,
        }
    });
    join_all(looks).await
}

async fn of_other(store: &Store, node: NodeId) -> Vec<Finding> {
    let asked = unix_ms();
    match peer::ask::<NodeReport>(store, node, &Request::Examine, ANSWER_MAX).await {
        Ok(report) => {
            let mut findings = report.findings;
            findings.push(clock(report.clock_ms, (asked, unix_ms())));
            if report.program != env!("CARGO_PKG_VERSION") {
                findings.push(Finding::doubtful(
                    "version",
                    format!(
                        "it runs {}, the node that was asked {}",
                        report.program,
                        env!("CARGO_PKG_VERSION")
                    ),
                    "end the upgrade: bring all nodes to the same version",
                ));
            }
            findings
        }
        Err(none) => vec![Finding::doubtful(
            "answer",
            none.because,
            "run `holdfast doctor` on that node",
        )],
    }
}

/// A clock that was read at some moment between two times of this node's.
fn clock(theirs: u64, (from, to): (u64, u64)) -> Finding {
    let off = from.saturating_sub(theirs).max(theirs.saturating_sub(to));
    if off <= CLOCK_MS_MAX {
        return Finding::good("clock", "goes with that of the node that was asked");
    }
    Finding::doubtful(
        "clock",
        format!(
            "differs by {} s from that of the node that was asked",
            off.div_ceil(1000)
        ),
        "have chrony or systemd-timesyncd set both: from five minutes on, tickets of a domain are refused",
    )
}

fn unix_ms() -> u64 {
    let now = SystemTime::now()
        .duration_since(UNIX_EPOCH)
        .unwrap_or_default();
    u64::try_from(now.as_millis()).unwrap_or(u64::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_clock_is_wrong_only_outside_of_the_time_in_which_it_was_read() {
        for (theirs, verdict) in [
            (10_000, Verdict::Good),
            (12_500, Verdict::Good),
            (7_900, Verdict::Doubtful),
            (15_100, Verdict::Doubtful),
        ] {
            assert_eq!(clock(theirs, (10_000, 13_000)).verdict, verdict, "{theirs}");
        }
    }
}
