//! `holdfast doctor`: the findings of `crate::health`, and tests that are too slow or too intrusive
//! to run for every `status`.
//!
//! [`machine`] looks at a machine, whether its node runs or not; `node` at the others as a running
//! node reaches them; `shares` at what is known of the shares; `mounts` at FUSE's limits. Each node
//! looks for itself: a packet filter shows in both directions.

pub mod machine;
mod mounts;
mod node;
mod shares;
pub mod witness;

use std::{sync::Arc, time::Duration};

use admin_api::doctor::{Examined, Finding, Verdict};
use admin_api::{
    health::{self, Code, Severity},
    shares::ShareView,
};
use futures::future::join_all;
use holdfast_base::{
    clock::unix_ms,
    config::Config,
    may_hang,
    peers::{self, PeerCall},
};
use holdfast_storage::fence::Fencer;
use persistence::{Quorum, Store};
use persistence_model::NodeId;
use serde::{Deserialize, Serialize};

/// Timeout for the answer of a node: it tries ports that may be silent.
const ANSWER_MAX: Duration = Duration::from_secs(20);
/// Clocks that differ by more mix up logs, and make tickets invalid soon (five minutes do).
const CLOCK_MS_MAX: u64 = 2000;

/// What a node tells the one that was asked.
#[derive(Debug, Serialize, Deserialize)]
pub struct NodeReport {
    findings: Vec<Finding>,
    /// Milliseconds since 1970 by its clock.
    clock_ms: u64,
    program: String,
}

/// Looks at this node.
pub async fn report(store: &Store, config: &Arc<Config>, fencer: &Fencer) -> NodeReport {
    let on_machine = {
        let config = Arc::clone(config);
        may_hang::start(move || machine::examine(&config, true))
    };
    let (mut findings, fence, mounts) = tokio::join!(
        node::examine(store, config),
        fencer.examine(),
        mounts::examine(store)
    );
    findings.extend(fence);
    findings.extend(mounts);
    findings.extend(on_machine.await.unwrap_or_else(|_| {
        vec![Finding::doubtful(
            "answer",
            "the machine was not checked: no thread can be started",
            "raise TasksMax in the service",
        )]
    }));
    NodeReport {
        findings,
        clock_ms: unix_ms(),
        program: env!("CARGO_PKG_VERSION").to_owned(),
    }
}

/// Has every node that answers test itself, and adds the cluster's health findings.
pub async fn examine(
    store: &Store,
    config: &Arc<Config>,
    fencer: &Fencer,
    views: &[ShareView],
    (quorum, health): (&Quorum, &[health::Finding]),
) -> Vec<Examined> {
    let own = store.node();
    let nodes = store.with_state(|state| {
        let name = |id: &NodeId| state.node(*id).map(|node| node.name.clone());
        let members = quorum.members.keys().filter(|id| **id != own);
        let mut nodes: Vec<_> = members
            .map(|id| (*id, name(id).unwrap_or_default()))
            .collect();
        nodes.push((own, name(&own).unwrap_or_else(|| config.name.clone())));
        nodes.sort();
        nodes
    });
    let is_listed = |id: &u64| nodes.iter().any(|(node, _)| node.0 == *id);
    let looks = nodes.iter().cloned().map(|(id, name)| async move {
        let about = health
            .iter()
            .filter(|found| found.node.filter(is_listed).unwrap_or(own.0) == id.0);
        let mut findings: Vec<Finding> = about.map(of_health).collect();
        if id == own {
            findings.extend(report(store, config, fencer).await.findings);
            let is_troubled = health.iter().any(|found| found.share.is_some());
            findings.extend(shares::examine(views, is_troubled));
        } else if quorum
            .members
            .get(&id)
            .is_some_and(|seen| seen.reach.answers())
        {
            findings.extend(of_other(store, id).await);
        }
        Examined {
            node: id.0,
            name,
            findings,
        }
    });
    join_all(looks).await
}

fn of_health(finding: &health::Finding) -> Finding {
    let subjects = [
        (Code::DiskLow, "room"),
        (Code::DescriptorsLow, "descriptors"),
        (Code::CertificateExpiring, "certificate"),
        (Code::UpgradeIncomplete, "version"),
        (Code::FenceFailed, "fence"),
        (Code::FenceProgramMissing, "fence"),
        (Code::DhcpAddress, "addresses"),
    ];
    let subject = match subjects.iter().find(|(code, _)| finding.is(*code)) {
        Some((_, subject)) => subject,
        None if finding.share.is_some() => "shares",
        None => "health",
    };
    Finding {
        verdict: match finding.severity {
            Severity::Critical => Verdict::Bad,
            Severity::Warning => Verdict::Doubtful,
        },
        code: Some(finding.code.clone()),
        ..Finding::doubtful(subject, &finding.message, &finding.hint)
    }
}

async fn of_other(store: &Store, node: NodeId) -> Vec<Finding> {
    let asked = unix_ms();
    match peers::ask(store, node, &Examine, ANSWER_MAX).await {
        Ok(report) => {
            let mut findings = report.findings;
            findings.push(clock(report.clock_ms, (asked, unix_ms())));
            findings
        }
        Err(error) => vec![Finding::doubtful(
            "answer",
            error.to_string(),
            "run `holdfast doctor` on that node",
        )],
    }
}

/// A clock that was read at some moment between two times of this node's.
fn clock(theirs: u64, (from, to): (u64, u64)) -> Finding {
    let off = from.saturating_sub(theirs).max(theirs.saturating_sub(to));
    if off <= CLOCK_MS_MAX {
        return Finding::good("clock", "agrees with the clock of the queried node");
    }
    Finding::doubtful(
        "clock",
        format!(
            "differs by {} s from the clock of the queried node",
            off.div_ceil(1000)
        ),
        "synchronize both clocks with chrony or systemd-timesyncd: Kerberos tickets are refused at \
         a difference of five minutes or more",
    )
}

/// Has a node run the tests of `holdfast doctor`.
#[derive(Debug, Serialize, Deserialize)]
pub struct Examine;

impl PeerCall for Examine {
    const NAME: &str = "examine";
    type Reply = NodeReport;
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
