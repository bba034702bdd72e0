//! Whether the cluster would survive the failure of any one node now.

use std::{collections::BTreeSet, net::IpAddr};

use admin_api::{
    health::{Code, Finding},
    readiness::{
        FenceTest, Readiness, ReadinessGap,
        ReadinessState::{self, NotReady, Ready, Unknown},
    },
};
use holdfast_base::config::FenceConfig;
use holdfast_base::policy;
use holdfast_storage::fence::check::without_fence;
use persistence_model::{Node, NodeId};

use super::Facts;

/// Half of the time after which Windows gives up a request.
const PAUSE_MAX_S: u64 = 30;
/// The failed node may be the leader.
const ELECTION_S: u64 = 1;
const NAMES_MAX: usize = 3;

/// Runs all checks.
#[must_use]
pub fn of(facts: &Facts<'_>) -> Readiness {
    let (pause_s, ignored) = (
        pause_s(facts),
        policy::of_records(facts.records).readiness_ignore,
    );
    let pause = (pause_s >= PAUSE_MAX_S).then(|| {
        gap(
            "pause",
            NotReady,
            format!("clients would wait about {pause_s} s"),
            "shorten the fence, use failover journals, or restripe large files: `holdfast doctor` has the details",
        )
    });
    let all = [
        quorum(facts),
        fence(facts),
        shares(facts),
        clients(facts),
        pause,
    ]
    .into_iter()
    .flatten();
    let (accepted, mut gaps): (Vec<_>, Vec<_>) = all.partition(|gap| ignored.contains(&gap.check));
    gaps.sort_by_key(|gap| gap.state);
    let state = gaps.first().map_or(Ready, |gap| gap.state);
    let reasons = Vec::from_iter(gaps.iter().map(|gap| gap.message.as_str())).join("; ");
    let mut summary = match state {
        NotReady => format!("NOT ready: {reasons}"),
        Unknown => format!("unknown: {reasons}"),
        Ready if tests(facts).any(|(_, test)| test.runs_program) => {
            format!("ready, expected pause about {pause_s} s plus the run time of the fence")
        }
        Ready => format!("ready, expected pause about {pause_s} s"),
    };
    if !accepted.is_empty() {
        summary += &format!(
            " (ignored: {})",
            Vec::from_iter(accepted.into_iter().map(|gap| gap.check)).join(", ")
        );
    }
    Readiness {
        state,
        summary,
        pause_s,
        gaps,
    }
}

/// A fence that is missing or broken can cost data, so it is also a health finding.
pub(super) fn fence_findings(facts: &Facts<'_>) -> Vec<Finding> {
    let is_ignored = policy::of_records(facts.records)
        .readiness_ignore
        .iter()
        .any(|check| check == "fence");
    if is_ignored {
        Vec::new()
    } else {
        fence_faults(facts)
    }
}

/// The nodes at which a failover would wait for Ceph, although its files could get journals.
pub(super) fn journal_findings(facts: &Facts<'_>) -> Vec<Finding> {
    let hint = "install libcephfs (package ceph-common) and check the storage's keys; `holdfast doctor` tests it again";
    let finding = |(node, test): (u64, &FenceTest)| {
        let (name, cause) = (facts.name(node), test.journal_failure.as_ref()?);
        let message = format!("failover journals would not work at {name} ({cause})");
        Some(Finding::new(Code::JournalNotWorking, message, hint).at(node))
    };
    tests(facts).filter_map(finding).collect()
}

fn gap(check: &str, state: ReadinessState, message: String, hint: &str) -> ReadinessGap {
    ReadinessGap {
        check: check.to_owned(),
        state,
        message,
        hint: hint.to_owned(),
    }
}

fn some_of(names: &[String]) -> Option<String> {
    let (first, more) = names.split_at(names.len().min(NAMES_MAX));
    match more.len() {
        _ if first.is_empty() => None,
        0 => Some(first.join(", ")),
        more => Some(format!("{} and {more} more", first.join(", "))),
    }
}

fn works(facts: &Facts<'_>, node: NodeId) -> bool {
    let quorum = facts.quorum;
    let answers = node == quorum.node
        || quorum
            .members
            .get(&node)
            .is_some_and(|seen| seen.reach.answers());
    answers && !quorum.stalled.contains_key(&node)
}

fn tests<'a>(facts: &Facts<'a>) -> impl Iterator<Item = (u64, &'a FenceTest)> + use<'a> {
    facts
        .nodes
        .iter()
        .filter_map(|node| Some((node.node, node.readiness.as_ref()?.fence.as_ref()?)))
}

fn quorum(facts: &Facts<'_>) -> Option<ReadinessGap> {
    let working = facts
        .quorum
        .members
        .iter()
        .filter(|(id, seen)| seen.votes && works(facts, **id))
        .count();
    let voters = facts.quorum.voters();
    (!facts.quorum.is_confirmed || working.saturating_sub(1) <= voters / 2).then(|| {
        gap(
            "quorum",
            NotReady,
            format!("no voter to spare ({working} of {voters} working)"),
            "start the missing nodes; a cluster needs at least three voters",
        )
    })
}

fn fence_faults(facts: &Facts<'_>) -> Vec<Finding> {
    let unprotected = tests(facts).find_map(|(_, test)| test.unprotected_share.as_ref());
    let missing = unprotected.map(|share| {
        let effect = without_fence(facts.config.takeover.fence == FenceConfig::UnsafeAssumeDead);
        let hint = "set a fence (docs/operations/fencing.md), or accept that with `holdfast \
                    cluster set readiness-ignore=fence`";
        let message = format!("no fence protects share {share}: {effect}");
        Finding::new(Code::FenceMissing, message, hint)
    });
    let failing = tests(facts).filter_map(|(node, test)| {
        let message = format!(
            "the fence would fail at {} ({})",
            facts.name(node),
            test.failure.as_ref()?
        );
        Some(
            Finding::new(
                Code::FenceNotWorking,
                message,
                "repair it; `holdfast doctor` tests it again",
            )
            .at(node),
        )
    });
    missing.into_iter().chain(failing).collect()
}

fn fence(facts: &Facts<'_>) -> Option<ReadinessGap> {
    if let Some(fault) = fence_faults(facts).into_iter().next() {
        return Some(gap("fence", NotReady, fault.message, &fault.hint));
    }
    if let Some(program) = tests(facts).find_map(|(_, test)| test.untested_program.as_ref()) {
        return Some(gap(
            "fence",
            Unknown,
            format!("the fence {program} cannot be tested"),
            "add `check NODE` to the program: docs/operations/fencing.md",
        ));
    }
    let untested = facts
        .nodes
        .iter()
        .chain(facts.missing)
        .find(|it| tests(facts).all(|(node, _)| node != it.node))?;
    Some(gap(
        "fence",
        Unknown,
        format!("{} has not tested the fence", facts.name(untested.node)),
        "if this persists, run `holdfast doctor`",
    ))
}

/// A drained node counts: it takes clients and floating IPs when no other node is left.
fn shares(facts: &Facts<'_>) -> Option<ReadinessGap> {
    let servers: Vec<&Node> = facts
        .records
        .nodes()
        .filter(|node| node.is_live() && !node.is_voter_only() && works(facts, node.id))
        .collect();
    let alone = facts.records.shares().filter(|share| {
        servers
            .iter()
            .filter(|node| facts.records.could_serve(node, share.id))
            .count()
            < 2
    });
    let names = some_of(&Vec::from_iter(alone.map(|share| share.name.clone())))?;
    Some(gap(
        "shares",
        NotReady,
        format!("no second node serves {names}"),
        "start or add a file server, or repair its mount",
    ))
}

fn clients(facts: &Facts<'_>) -> Option<ReadinessGap> {
    if let Some(silent) = facts
        .nodes
        .iter()
        .chain(facts.missing)
        .find(|node| node.readiness.is_none())
    {
        return Some(gap(
            "clients",
            Unknown,
            format!("{} has not reported its clients", facts.name(silent.node)),
            "upgrade that node, or check its load",
        ));
    }
    let reports = || {
        facts
            .nodes
            .iter()
            .filter_map(|node| node.readiness.as_ref())
    };
    let registered: BTreeSet<IpAddr> = reports()
        .flat_map(|it| &it.witness_clients)
        .copied()
        .collect();
    let stranded = reports()
        .flat_map(|it| &it.fixed_clients)
        .filter(|addresses| addresses.is_disjoint(&registered));
    let addresses: BTreeSet<&IpAddr> = stranded.filter_map(BTreeSet::first).collect();
    let names = some_of(&Vec::from_iter(addresses.iter().map(ToString::to_string)))?;
    Some(gap(
        "clients",
        NotReady,
        format!("no witness and no floating IP for the persistent handles of {names}"),
        "connect these clients by a floating IP, or let them reach the witness",
    ))
}

fn pause_s(facts: &Facts<'_>) -> u64 {
    let fence = tests(facts).map(|(_, test)| test.delay_s).max();
    let has_journals = tests(facts).all(|(_, test)| test.journal_failure.is_none());
    let recovery = facts
        .machines()
        .map(|(_, machine)| {
            let of_older_version = || {
                machine
                    .slow_files
                    .iter()
                    .map(|file| file.estimate_s)
                    .sum::<u64>()
            };
            let storage = &machine.storage;
            let seconds = if has_journals {
                storage.recovery_s
            } else {
                storage.recovery_without_journals_s
            };
            seconds.unwrap_or_else(of_older_version)
        })
        .max();
    facts.config.takeover.lease_ms.div_ceil(1000)
        + ELECTION_S
        + fence.unwrap_or(0)
        + recovery.unwrap_or(0)
}
