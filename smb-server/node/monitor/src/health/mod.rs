//! The cluster's health: one pure function from facts to findings, with all thresholds. `status`,
//! `doctor`, the dashboard and the metric `holdfast_health_findings` only show its result.

pub mod access;
mod devices;
mod incidents;
pub mod machine;
mod nodes;
mod quic;
pub mod readiness;
mod shares;
pub mod stopping;
mod storage;

use std::collections::BTreeMap;

use admin_api::{
    health::{Code, Finding, MachineFacts},
    nodes::NodeCondition,
};
use persistence::{Quorum, StoreStatus};
use persistence_model::{NodeId, State as Records};

pub use shares::fullest;

/// Days of a certificate below which its renewal has failed for months.
pub(crate) const CERTIFICATE_LOW_DAYS: i64 = 30;
const SHARE_FULL_PERCENT: u64 = 95;
const DESCRIPTORS_HIGH_PERCENT: u64 = 80;
/// A user notices a wait of this length.
const WAIT_LONG_S: u64 = 10;
/// A quarter of the time after which Windows gives up a request.
pub(crate) const STALLED_AFTER: std::time::Duration = std::time::Duration::from_secs(15);

/// Everything that health is judged by, as one node sees it.
pub struct Facts<'a> {
    /// The status of this node's store.
    pub own: &'a StoreStatus,
    /// This node's configuration.
    pub config: &'a holdfast_base::config::Config,
    /// Which members answer.
    pub quorum: &'a Quorum,
    /// This node's copy of the records.
    pub records: &'a Records,
    /// Of the nodes that answer, this one included.
    pub nodes: &'a [NodeCondition],
    /// The reachable nodes whose status did not arrive, each with its error.
    pub missing: &'a [NodeCondition],
}

impl Facts<'_> {
    /// `node NAME`.
    fn name(&self, node: u64) -> String {
        match self.records.node(NodeId(node)) {
            Some(known) => format!("node {}", known.name),
            None => format!("node {node}"),
        }
    }

    fn machines(&self) -> impl Iterator<Item = (u64, &MachineFacts)> {
        let nodes = self.nodes.iter();
        nodes.filter_map(|node| Some((node.node, node.machine.as_ref()?)))
    }
}

/// Everything that is not as it should be, the most urgent first.
pub fn findings(facts: &Facts<'_>) -> Vec<Finding> {
    let mut found = nodes::findings(facts);
    found.extend(shares::findings(facts));
    found.extend(storage::findings(facts));
    found.extend(devices::findings(facts));
    found.extend(floating_ips(facts));
    found.extend(readiness::fence_findings(facts));
    found.extend(readiness::journal_findings(facts));
    found.extend(incidents::findings(facts));
    found.extend(access::findings(facts));
    found.extend(ca_key(facts));
    found.extend(quic::findings(facts));
    found.extend(upgrade(facts));
    found.extend(settings(facts));
    found.sort_by_key(|finding| Code::ALL.iter().position(|code| finding.is(*code)));
    found
}

/// Why nothing can be changed, or why this node was never admitted.
pub fn problem(own: &StoreStatus, quorum: &Quorum) -> Option<String> {
    let problem = quorum.problem()?;
    match own.hindrance.as_ref().filter(|_| quorum.voters() == 0) {
        Some(hindrance) => Some(format!("{problem}: {hindrance}")),
        None => Some(problem),
    }
}

fn floating_ips(facts: &Facts<'_>) -> Vec<Finding> {
    let all = facts.records.public_addresses();
    let unassigned = all.filter(|record| record.holder.is_none());
    let finding = |record: &persistence_model::PublicAddress| {
        let message = format!("no node has the floating IP {}", record.address);
        Finding::new(
            Code::FloatingIpUnassigned,
            message,
            "`holdfast ip list` shows why",
        )
    };
    unassigned.map(finding).collect()
}

fn ca_key(facts: &Facts<'_>) -> Option<Finding> {
    let holders = facts.machines().filter(|(_, machine)| machine.holds_ca_key);
    let holders: Vec<u64> = holders.map(|(node, _)| node).collect();
    let count = facts.machines().count();
    if count < facts.nodes.len() || holders.len() >= count.min(2) || !facts.quorum.is_confirmed {
        return None;
    }
    Some(match holders.first() {
        Some(only) => Finding::new(
            Code::CaKeyNotReplicated,
            format!("only {} holds the CA key", facts.name(*only)),
            "the others copy it within a minute; if they do not, their logs show why",
        )
        .at(*only),
        None => Finding::new(
            Code::CaKeyNotReplicated,
            "no running node holds the CA key, so no node can join and no certificate is renewed",
            "start a node that holds it, or restore it with `holdfast authority import`",
        ),
    })
}

fn upgrade(facts: &Facts<'_>) -> Option<Finding> {
    let hint = "finish the upgrade: docs/operations/upgrades.md";
    let versions = facts.nodes.iter().map(|node| (node.node, &node.program));
    if let Some(differences) = differences(facts, versions) {
        let message = format!("the nodes run different versions: {differences}");
        return Some(Finding::new(Code::UpgradeIncomplete, message, hint));
    }
    let own = facts.own;
    if own.level >= own.newest_level || !facts.quorum.is_confirmed {
        return None;
    }
    // Only the leader is sure to know every member's version.
    let is_old = |newest: Option<u16>| newest.is_none_or(|newest| newest <= own.level);
    let members = own.raft.members.iter();
    let old = members.filter(|(_, member)| is_old(member.newest_version));
    let old: Vec<String> = old.map(|(id, _)| id.to_string()).collect();
    let leads = (own.raft.leader).is_some_and(|leader| leader.node_id == own.raft.node_id);
    let level = own.level;
    let message = if leads && !old.is_empty() {
        format!(
            "format level {level} until these nodes are upgraded or removed: {}",
            old.join(", ")
        )
    } else {
        format!("format level {level} until all nodes run this version")
    };
    Some(Finding::new(Code::UpgradeIncomplete, message, hint))
}

fn settings(facts: &Facts<'_>) -> Vec<Finding> {
    let mut by_key: BTreeMap<&String, Vec<(u64, &String)>> = BTreeMap::new();
    for (node, machine) in facts.machines() {
        for (key, value) in &machine.settings {
            by_key.entry(key).or_default().push((node, value));
        }
    }
    let finding = |(key, values): (&String, Vec<(u64, &String)>)| {
        let differences = differences(facts, values.into_iter())?;
        Some(Finding::new(
            Code::SettingsDiffer,
            format!("{key} differs between the nodes: {differences}"),
            "set the same value in each node's configuration, and restart the nodes one by one",
        ))
    };
    by_key.into_iter().filter_map(finding).collect()
}

/// Each value with its nodes, if there are several values.
fn differences<'a>(
    facts: &Facts<'_>,
    values: impl Iterator<Item = (u64, &'a String)>,
) -> Option<String> {
    let mut by_value: BTreeMap<&String, Vec<String>> = BTreeMap::new();
    for (node, value) in values {
        by_value.entry(value).or_default().push(facts.name(node));
    }
    let each = by_value.iter();
    let each: Vec<String> = each
        .map(|(value, nodes)| format!("{value} at {}", nodes.join(", ")))
        .collect();
    (each.len() > 1).then(|| each.join("; "))
}
