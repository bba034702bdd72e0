//! Findings about the quorum, the nodes and their machines.

use std::time::{Duration, UNIX_EPOCH};

use admin_api::{
    health::{Code, Finding, MachineFacts},
    nodes::{BEHIND_MAX, NodeCondition},
    size::bytes,
};
use holdfast_base::{clock::time_text, data::disk_space::DISK_LOW_BYTES};
use persistence::Reach;
use persistence_model::{Node, NodeId, NodeState, OutOfService};

use super::{CERTIFICATE_LOW_DAYS, DESCRIPTORS_HIGH_PERCENT, Facts, problem};

pub(super) fn findings(facts: &Facts<'_>) -> Vec<Finding> {
    let mut found: Vec<Finding> = quorum(facts).into_iter().collect();
    // Without a quorum the records are out of date, and no node serves.
    if facts.quorum.is_confirmed {
        found.extend(facts.records.nodes().filter_map(|node| state(facts, node)));
        found.extend((facts.records.unfenced_nodes()).map(|node| blocked_files(facts, node)));
        found.extend(not_started(facts));
        found.extend(no_file_server(facts));
    }
    found.extend(facts.missing.iter().map(|node| status_unknown(facts, node)));
    for node in facts.nodes {
        let (name, id) = (facts.name(node.node), node.node);
        let machine = node.machine.iter();
        let of_machine = machine.flat_map(|machine| of_machine(facts, id, machine));
        let all = resources(facts, node, &name).into_iter().chain(of_machine);
        found.extend(all.map(|finding| finding.at(id)));
        found.extend(not_serving(facts, node));
        found.extend(delegations(facts, node));
    }
    found
}

fn quorum(facts: &Facts<'_>) -> Option<Finding> {
    let message = problem(facts.own, facts.quorum)?;
    Some(
        if facts.quorum.voters() > 0 && !facts.quorum.has_majority() {
            let hint = "if the missing nodes are permanently lost, see docs/operations/trouble.md";
            Finding::new(Code::NoQuorum, message, hint)
        } else {
            let hint =
                "if this persists, check that the other nodes are running and can reach this node";
            Finding::new(Code::NoLeader, message, hint)
        },
    )
}

fn no_file_server(facts: &Facts<'_>) -> Option<Finding> {
    (facts.config.voter_only && facts.records.nodes().all(Node::is_voter_only)).then(|| {
        let hint = "join a node without voter_only: docs/operations/nodes.md";
        Finding::new(
            Code::NoFileServer,
            "no node of the cluster is a file server",
            hint,
        )
    })
}

/// What to do about a node that does not answer. None: it answers.
fn remedy(facts: &Facts<'_>, node: NodeId) -> Option<String> {
    Some(match &facts.quorum.members.get(&node)?.reach {
        Reach::Answers { .. } => return None,
        Reach::Refused => {
            "start it with `systemctl start holdfast`; `journalctl -u holdfast` there shows why it stopped".to_owned()
        }
        Reach::Silent => {
            "check that its machine runs, and that no firewall drops traffic between the nodes".to_owned()
        }
        Reach::Unreachable(because) => because.clone(),
    })
}

/// Files that a finding names.
const NAMED_FILES: usize = 3;

fn blocked_files(facts: &Facts<'_>, node: NodeId) -> Finding {
    let all = || facts.records.late_writers_of(node);
    let named = all().take(NAMED_FILES).map(|it| {
        let share = facts.records.name_of_share(it.share).unwrap_or("?");
        format!("{share}\\{}", it.path)
    });
    let mut files = named.collect::<Vec<_>>().join(", ");
    if let more @ 1.. = all().count().saturating_sub(NAMED_FILES) {
        files += &format!(" and {more} more");
    }
    let name = facts.name(node.0);
    Finding::new(
        Code::FenceFailed,
        format!("{name} is not fenced and may still write, so these files are blocked: {files}"),
        format!(
            "start or reconnect the node, or make sure that the machine is off and run `holdfast node confirm-dead {node}`"
        ),
    )
    .at(node.0)
}

fn state(facts: &Facts<'_>, node: &Node) -> Option<Finding> {
    let (id, name) = (node.id, facts.name(node.id.0));
    let finding = match (
        facts.records.fence_failure(id),
        node.state,
        remedy(facts, id),
    ) {
        (Some(reason), ..) => Finding::new(
            Code::FenceFailed,
            format!(
                "{name} cannot be fenced ({reason}), so its handles and floating IPs stay blocked"
            ),
            format!(
                "repair the fence, or make sure that the machine is off and run `holdfast node confirm-dead {id}`"
            ),
        ),
        (None, NodeState::Down, remedy) => Finding::new(
            Code::NodeDown,
            match facts.records.incidents().out_of_service.contains_key(&id) {
                true => format!("{name} is down, and will start drained"),
                false => format!("{name} is down"),
            },
            // Its own report may be too long to pass the link that has stalled it.
            stall(facts, id).or(remedy).unwrap_or_else(|| {
                "its process is running: `holdfast status` on that node shows why it is out of \
                 service"
                    .to_owned()
            }),
        ),
        (None, _, Some(remedy)) => Finding::new(
            Code::NodeUnreachable,
            format!(
                "{name} is listed as up, but does not answer {}",
                facts.name(facts.quorum.node.0)
            ),
            remedy,
        ),
        (None, NodeState::Draining, None) => drained(facts, id),
        (None, NodeState::Up, None) => return None,
    };
    Some(finding.at(id.0))
}

fn stall(facts: &Facts<'_>, id: NodeId) -> Option<String> {
    let because = facts.quorum.stalled.get(&id)?;
    Some(format!("replication has stalled: {because}"))
}

fn not_started(facts: &Facts<'_>) -> Vec<Finding> {
    let finding = |id: &NodeId| {
        let address = &facts.own.raft.members.get(&id.0)?.address;
        let message =
            format!("node {id} has joined and has not served yet; it does not answer at {address}");
        Some(Finding::new(Code::NodeNotStarted, message, remedy(facts, *id)?).at(id.0))
    };
    let members = facts.quorum.members.keys();
    let new = members.filter(|id| facts.records.node(**id).is_none());
    new.filter_map(finding).collect()
}

fn not_serving(facts: &Facts<'_>, node: &NodeCondition) -> Option<Finding> {
    let id = NodeId(node.node);
    let stalled = stall(facts, id);
    let known = node.machine.iter().flat_map(|machine| &machine.hindrances);
    let mut reasons: Vec<String> = known.cloned().collect();
    if reasons.is_empty() {
        reasons.extend(stalled);
    }
    let is_explained =
        !facts.quorum.is_confirmed || facts.records.node(id).is_some_and(|node| !node.is_live());
    if reasons.is_empty() && (node.serving || is_explained) {
        return None;
    }
    let mut message = format!("{} is out of service", facts.name(id.0));
    if node.serving {
        message = format!("{} is degraded", facts.name(id.0));
    }
    for reason in reasons {
        message += &format!("; {reason}");
    }
    let hint =
        "check its log (`journalctl -u holdfast`), its disk and its connection to the leader";
    Some(Finding::new(Code::NodeNotServing, message, hint).at(id.0))
}

fn delegations(facts: &Facts<'_>, node: &NodeCondition) -> Vec<Finding> {
    let finding = |holder: &u64| {
        let message = format!(
            "{} does not release a delegation, so clients of {} cannot open some files",
            facts.name(*holder),
            facts.name(node.node)
        );
        let hint = "check its log and the network between the nodes, or restart it";
        Finding::new(Code::NodeSlow, message, hint).at(*holder)
    };
    let machine = node.machine.iter();
    machine
        .flat_map(|machine| &machine.unresponsive_holders)
        .map(finding)
        .collect()
}

fn resources(facts: &Facts<'_>, node: &NodeCondition, name: &str) -> Vec<Finding> {
    let newest = facts.nodes.iter().map(|node| node.applied).max();
    let behind = Some(newest.unwrap_or(0) - node.applied).filter(|behind| *behind > BEHIND_MAX);
    let behind = behind.map(|behind| {
        let message = format!("{name} is {behind} log entries behind");
        Finding::new(
            Code::NodeSlow,
            message,
            "check the load and the disk of its machine",
        )
    });
    let disk = node
        .disk_free_bytes
        .filter(|free| *free < DISK_LOW_BYTES)
        .map(|free| {
            let message = format!(
                "only {} is free for the data directory of {name}",
                bytes(free)
            );
            Finding::new(
                Code::DiskLow,
                message,
                "free disk space: the node stops when it cannot write",
            )
        });
    let days = node
        .certificate_days
        .filter(|days| *days < CERTIFICATE_LOW_DAYS);
    let certificate = days.map(|days| {
        let message = format!("the certificate of {name} expires in {days} days");
        let hint = "`holdfast certificate show` shows why it was not renewed";
        Finding::new(Code::CertificateExpiring, message, hint)
    });
    [behind, disk, certificate].into_iter().flatten().collect()
}

fn of_machine(facts: &Facts<'_>, id: u64, machine: &MachineFacts) -> Vec<Finding> {
    let name = facts.name(id);
    let mut found = of_services(&name, machine);
    let mut add = |code, message: String, hint: &str| found.push(Finding::new(code, message, hint));
    let wanted = &machine.configured_name;
    if facts
        .records
        .node(NodeId(id))
        .is_some_and(|node| node.name != *wanted)
    {
        let message =
            format!("{name} keeps its name: another node has the configured name {wanted}");
        add(
            Code::NodeNameTaken,
            message,
            "choose a free name in its configuration",
        );
    }
    if let Some(because) = &machine.missing_fence {
        let message = format!("{name} cannot run a fence program: {because}");
        add(
            Code::FenceProgramMissing,
            message,
            "install it on every node: any node can become the leader",
        );
    }
    let (open, most) = (machine.descriptors, machine.descriptors_max);
    if open.saturating_mul(100) > most.saturating_mul(DESCRIPTORS_HIGH_PERCENT) {
        let message = format!("{name} uses {open} of its {most} file descriptors");
        add(
            Code::DescriptorsLow,
            message,
            "raise LimitNOFILE in its service: docs/operations/limits.md",
        );
    }
    for address in &machine.dhcp_addresses {
        let message = format!("{name} listens on {address}, which is leased by DHCP");
        add(
            Code::DhcpAddress,
            message,
            "configure a static address: the node cannot start if its address changes",
        );
    }
    if machine.is_service_disabled {
        let message = format!("{name} will not start after a reboot");
        add(
            Code::ServiceDisabled,
            message,
            "run `systemctl enable holdfast` there",
        );
    }
    if machine.is_data_dir_writable {
        let message = format!(
            "every local user can write to the data directory of {name}, and so add hooks or replace keys"
        );
        add(
            Code::DataDirWritable,
            message,
            "run `chmod o-w` on it, and check its contents",
        );
    }
    found
}

/// The file audit log, the id mapping and the transports of a node.
fn of_services(name: &str, machine: &MachineFacts) -> Vec<Finding> {
    let audit = machine.audit_problem.iter().map(|problem| {
        Finding::new(
            Code::AuditFailing,
            format!("the file audit log of {name} is incomplete: {problem}"),
            if problem.starts_with("syslog") {
                "repair its syslog daemon; `holdfast audit files` has the events"
            } else {
                "free disk space for its data directory, or audit fewer kinds of access"
            },
        )
    });
    let ids = machine.id_mapping_problem.iter().map(|problem| {
        Finding::new(
            Code::IdMappingFailing,
            format!("{name} cannot read uids and gids from the directory: {problem}"),
            "check the domain controllers; the node uses the ids that it read last",
        )
    });
    let unmapped = Some(&machine.unmapped_accounts).filter(|accounts| !accounts.is_empty());
    let unmapped = unmapped.map(|accounts| {
        Finding::new(
            Code::AccountsUnmapped,
            format!(
                "accounts that use {name} lack a Unix id: {}",
                accounts.join(", ")
            ),
            "set the attribute in the directory; until then their new files get nobody or nogroup",
        )
    });
    let transports = machine.transport_problems.iter().map(|problem| {
        Finding::new(
            Code::TransportUnavailable,
            format!("{name} {problem}"),
            "TCP still works; see docs/operations/trouble.md, QUIC or SMB Direct does not listen",
        )
    });
    audit.chain(ids).chain(unmapped).chain(transports).collect()
}

fn status_unknown(facts: &Facts<'_>, node: &NodeCondition) -> Finding {
    let (name, error) = (
        facts.name(node.node),
        node.error.as_deref().unwrap_or_default(),
    );
    let message = format!("the health of {name} is unknown ({error})");
    Finding::new(
        Code::NodeStatusUnknown,
        message,
        "run `holdfast status` on that node",
    )
    .at(node.node)
}

fn drained(facts: &Facts<'_>, id: NodeId) -> Finding {
    let (name, undrain) = (
        facts.name(id.0),
        format!("run `holdfast node undrain {id}`"),
    );
    let message = match facts.records.incidents().out_of_service.get(&id) {
        None => format!("{name} is drained"),
        Some(OutOfService::Maintenance) => format!("{name} is drained, also across restarts"),
        Some(OutOfService::Quarantine { until_unix_s }) => {
            let until = time_text(UNIX_EPOCH + Duration::from_secs(*until_unix_s));
            let message = format!("{name} keeps failing, and takes no clients until {until}");
            return Finding::new(
                Code::NodeQuarantined,
                message,
                format!("repair it; to end the quarantine earlier, {undrain}"),
            );
        }
    };
    Finding::new(
        Code::NodeDrained,
        message,
        format!("after its maintenance, {undrain}"),
    )
}
