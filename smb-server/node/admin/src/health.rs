//! Gathers the facts for [`holdfast_monitor::health`], and exports its findings as a metric and to hooks.

use std::time::{Duration, Instant};

use admin_api::{
    health::{Code, Finding},
    nodes::NodeCondition,
    readiness::{Readiness, ReadinessState},
};
use holdfast_base::hooks::{
    HookEvent,
    findings::{Change, Reported},
};
use holdfast_monitor::health::{self, Facts};
use persistence::Quorum;

use super::{Admin, observed};

/// Findings of this age are exported again: scrapes need no token, and must not load the cluster.
const EXPORTED_MAX: Duration = Duration::from_secs(10);
/// Longest wait for the status of a node that is known to be reachable.
const CONDITION_MAX: Duration = Duration::from_secs(3);
/// Pause between two checks for the hooks.
const HOOKS_PAUSE: Duration = Duration::from_secs(10);

pub(super) struct Report {
    pub(super) readiness: Readiness,
    pub(super) findings: Vec<Finding>,
    /// Of the nodes that answer.
    pub(super) nodes: Vec<NodeCondition>,
}

/// Asks the nodes that answer, and judges.
pub(super) async fn report(admin: &Admin, quorum: &Quorum) -> Report {
    let members = quorum.members.iter();
    let others = members.filter(|(id, seen)| **id != quorum.node && seen.reach.answers());
    let all = observed::conditions(admin, others.map(|(id, _)| *id).collect(), CONDITION_MAX).await;
    let (nodes, missing): (Vec<_>, Vec<_>) = all.into_iter().partition(|node| node.error.is_none());
    let own = admin.store.status();
    let (findings, readiness) = admin.store.with_state(|records| {
        let facts = Facts {
            own: &own,
            config: &admin.config,
            quorum,
            records,
            nodes: &nodes,
            missing: &missing,
        };
        (health::findings(&facts), health::readiness::of(&facts))
    });
    metrics::gauge!("holdfast_failover_ready")
        .set(u8::from(readiness.state == ReadinessState::Ready));
    for code in Code::ALL {
        let count = findings.iter().filter(|finding| finding.is(*code)).count();
        let labels = [("code", code.word()), ("severity", code.severity().word())];
        metrics::gauge!("holdfast_health_findings", &labels)
            .set(f64::from(u32::try_from(count).unwrap_or(u32::MAX)));
    }
    let (crashes, lost_handles) = admin.store.with_state(|records| {
        let incidents = records.incidents();
        (
            incidents
                .crashes
                .values()
                .map(|it| it.unacknowledged)
                .sum::<u64>(),
            incidents.lost_handles,
        )
    });
    metrics::gauge!("holdfast_unacknowledged_crashes").set(crashes as f64);
    metrics::gauge!("holdfast_unacknowledged_lost_handles").set(lost_handles as f64);
    *admin.health_judged.lock() = Some(Instant::now());
    Report {
        readiness,
        findings,
        nodes,
    }
}

/// Brings the metric up to date.
pub(super) async fn export(admin: &Admin) {
    let is_due = {
        let mut judged = admin.health_judged.lock();
        let is_due = judged.is_none_or(|at| at.elapsed() > EXPORTED_MAX);
        if is_due {
            *judged = Some(Instant::now());
        }
        is_due
    };
    if is_due {
        report(admin, &*admin.store.quorum().await).await;
    }
}

/// Runs the hooks when a finding starts or ends. A node without hooks asks no other node.
pub(super) async fn report_to_hooks(admin: std::sync::Arc<Admin>) {
    let mut reported = Reported::default();
    loop {
        tokio::time::sleep(HOOKS_PAUSE).await;
        if !admin.hooks.are_installed() {
            continue;
        }
        let quorum = admin.store.quorum().await;
        let Report {
            findings, nodes, ..
        } = report(&admin, &quorum).await;
        let members = quorum.members.keys().map(|id| id.0);
        let silent: Vec<u64> = members
            .filter(|id| nodes.iter().all(|it| it.node != *id))
            .collect();
        let is_reporter = nodes.iter().all(|it| it.node >= quorum.node.0);
        for (finding, has_started) in reported.update(findings, &silent) {
            let change = Change {
                finding,
                has_started,
                is_reporter,
                cluster: admin.cluster_name(),
            };
            admin
                .hooks
                .trigger_in_turn(HookEvent::Finding(Box::new(change)))
                .await;
        }
    }
}
