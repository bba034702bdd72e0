//! What operators can see.

use std::{sync::Arc, time::SystemTime};

use admin_api::{
    status::{BriefStatus, NodeView, Status},
    users::UserView,
};
use axum::{
    Extension, Json,
    extract::State,
    response::{IntoResponse as _, Response},
};
use persistence::{Quorum, Reach, StoreStatus};
use persistence_model::{NodeId, NodeState};

use super::{Admin, caller::Requester};
use smb_server::principal::name_of;

pub(super) async fn status(
    State(admin): State<Arc<Admin>>,
    Extension(requester): Extension<Requester>,
) -> Response {
    let quorum = admin.store.quorum().await;
    if requester.caller.is_some() {
        Json(full_status(&admin, &quorum)).into_response()
    } else {
        Json(brief_status(&admin, &quorum)).into_response()
    }
}

fn brief_status(admin: &Admin, quorum: &Quorum) -> BriefStatus {
    let own = admin.store.status();
    admin.store.with_state(|state| BriefStatus {
        node: admin.store.node().0,
        serving: own.lease_valid,
        leader: confirmed_leader(&own, quorum),
        nodes: state.nodes().count(),
        nodes_up: if quorum.is_confirmed {
            state
                .nodes()
                .filter(|node| node.state == NodeState::Up)
                .count()
        } else {
            quorum.reached()
        },
        problem: quorum.summary(),
    })
}

/// Why nothing can be changed, or why this node was never taken in.
fn problem(own: &StoreStatus, quorum: &Quorum) -> Option<String> {
    let problem = quorum.problem()?;
    match own.hindrance.as_ref().filter(|_| quorum.voters() == 0) {
        Some(hindrance) => Some(format!("{problem}: {hindrance}")),
        None => Some(problem),
    }
}

/// Nodes that have joined and have never served.
fn waiting_nodes(admin: &Admin, known: &StoreStatus, quorum: &Quorum) -> Vec<String> {
    let (own, members) = (admin.store.node(), &known.raft.members);
    let without_record: Vec<NodeId> = admin.store.with_state(|state| {
        let ids = quorum.members.keys().copied();
        ids.filter(|id| *id != own && state.node(*id).is_none())
            .collect()
    });
    let line = |id: NodeId| {
        let at = members
            .get(&id.0)
            .map_or("an unknown address", |member| member.address.as_str());
        let what = match &quorum.members.get(&id)?.reach {
            Reach::Answers { .. } => return None,
            Reach::Refused => "start it".to_owned(),
            Reach::Silent => "if it runs, a packet filter drops what is sent to it: open that port for the other nodes".to_owned(),
            Reach::Unreachable(because) => because.clone(),
        };
        Some(format!(
            "node {id} has joined and has not served yet; nobody answers at {at}: {what}"
        ))
    };
    without_record.into_iter().filter_map(line).collect()
}

/// Another node has the name that the configuration of this one says.
fn other_name(admin: &Admin) -> Option<String> {
    let (own, wanted) = (admin.store.node(), &admin.config.name);
    let name = admin
        .store
        .with_state(|state| state.node(own).map(|node| node.name.clone()))?;
    (name != *wanted).then(|| {
        format!(
            "this node goes by the name {name}: another one has the name {wanted}, which the configuration here says; choose a free one"
        )
    })
}

fn confirmed_leader(own: &StoreStatus, quorum: &Quorum) -> Option<u64> {
    own.raft
        .leader
        .filter(|_| quorum.is_confirmed)
        .map(|leader| leader.node_id)
}

/// How a node is seen from here.
fn reach(quorum: &Quorum, node: NodeId) -> String {
    if let Some(because) = quorum.stalled.get(&node) {
        return format!("answers, and applies nothing: {because}");
    }
    match quorum.members.get(&node).map(|seen| &seen.reach) {
        Some(Reach::Answers { in_doubt: false }) => "answers".to_owned(),
        Some(Reach::Answers { in_doubt: true }) => {
            "answers, and has to catch up after a loss of power".to_owned()
        }
        Some(Reach::Refused) => "its process does not run".to_owned(),
        Some(Reach::Unreachable(because)) => because.clone(),
        Some(Reach::Silent) => "no answer".to_owned(),
        None => "is no member".to_owned(),
    }
}

fn full_status(admin: &Admin, quorum: &Quorum) -> Status {
    let own = admin.store.status();
    let certificate = admin.store.certificate().ok();
    let certificate_days = certificate.map(|report| {
        report
            .certificate
            .left_s(SystemTime::now())
            .div_euclid(24 * 3600)
    });
    let disk_free_bytes = crate::identity::room(&admin.config.data_dir)
        .ok()
        .map(|(free, _)| free);
    let mut attention = attention(&own, quorum, certificate_days, disk_free_bytes);
    // Without voters it is part of the problem.
    attention.extend(own.hindrance.clone().filter(|_| quorum.voters() > 0));
    attention.extend(waiting_nodes(admin, &own, quorum));
    attention.extend(admin.store.with_state(super::fence::attention));
    attention.extend(other_name(admin));
    attention.extend(
        admin
            .store
            .unresponsive_holders()
            .into_iter()
            .map(unresponsive_holder),
    );
    attention.extend(super::public_addresses::without_node(admin));
    attention.extend(super::snapshots::failing(admin));
    let problem = problem(&own, quorum);
    attention.splice(..0, problem.clone());
    let connections = admin
        .current
        .read()
        .as_ref()
        .map_or(0, |server| server.connections().len());
    let registrations = admin.witness.registration_count();
    admin.store.with_state(|state| Status {
        node: admin.store.node().0,
        net_name: state
            .cluster()
            .map(|c| c.net_name.clone())
            .unwrap_or_default(),
        cluster: admin.store.cluster_id(),
        serving: own.lease_valid,
        incarnation: own.incarnation.map(|i| i.0),
        leader: confirmed_leader(&own, quorum),
        majority: quorum.is_confirmed,
        problem,
        term: own.raft.term,
        role: format!("{:?}", own.raft.role),
        applied: own.raft.applied,
        log_time_ms: own.raft.time_ms,
        nodes: state
            .nodes()
            .map(|node| NodeView {
                id: node.id.0,
                name: node.name.clone(),
                state: match node.state {
                    _ if !quorum.is_confirmed => "unknown",
                    NodeState::Up => "up",
                    NodeState::Draining => "draining",
                    NodeState::Down => "down",
                }
                .to_owned(),
                reach: reach(quorum, node.id),
                fence_failure: state.fence_failure(node.id).map(str::to_owned),
                incarnation: node.incarnation.0,
                smb: node.addresses.smb.clone(),
                admin: node.addresses.admin,
                opens: state.open_count_of_node(node.id),
                voter: own.raft.members.get(&node.id.0).is_some_and(|m| m.voter),
                raft: own
                    .raft
                    .members
                    .get(&node.id.0)
                    .map(|m| m.address.clone())
                    .unwrap_or_default(),
                newest_level: own
                    .raft
                    .members
                    .get(&node.id.0)
                    .and_then(|m| m.newest_version),
            })
            .collect(),
        sessions: state.session_count(),
        opens: state.open_count(),
        disconnected_opens: state.detached_count(),
        connections,
        registrations,
        level: own.level,
        newest_level: own.newest_level,
        program: env!("CARGO_PKG_VERSION").to_owned(),
        certificate_days,
        disk_free_bytes,
        troubles: super::shares::troubles(state, None),
        attention,
    })
}

/// Days of a certificate below which an operator should look.
const CERTIFICATE_DAYS_LOW: i64 = 30;
fn unresponsive_holder(node: persistence_model::NodeId) -> String {
    format!(
        "node {node} does not release a delegation, so clients of this node cannot open some files: check its log messages and the network between the nodes, or restart it"
    )
}

/// Room below which an operator should look.
const DISK_BYTES_LOW: u64 = 512 << 20;

fn attention(
    own: &persistence::StoreStatus,
    quorum: &Quorum,
    days: Option<i64>,
    free: Option<u64>,
) -> Vec<String> {
    let mut attention: Vec<String> = own
        .refusals
        .iter()
        .map(|(node, because)| format!("node {node} refuses this node: {because}"))
        .collect();
    let mut stalled = quorum.stalled.clone();
    if let Some(because) = &own.stalled {
        stalled.insert(quorum.node, because.clone());
    }
    attention.extend(stalled.iter().map(|(node, because)| {
        format!(
            "node {node} serves no client, it applies nothing of what the others decide: {because}"
        )
    }));
    if let Some(days) = days.filter(|days| *days < CERTIFICATE_DAYS_LOW) {
        attention.push(format!("this node's certificate expires in {days} days and could not be renewed: see `holdfast certificate show`"));
    }
    if let Some(free) = free.filter(|free| *free < DISK_BYTES_LOW) {
        attention.push(format!(
            "only {} MiB are free on the disk of the data directory: make room",
            free >> 20
        ));
    }
    if own.level < own.newest_level
        && own
            .raft
            .leader
            .is_some_and(|leader| leader.node_id == own.raft.node_id)
    {
        let behind = own.raft.members.iter().filter(|(_, member)| {
            member
                .newest_version
                .is_none_or(|newest| newest <= own.level)
        });
        let behind: Vec<String> = behind.map(|(id, _)| id.to_string()).collect();
        if !behind.is_empty() {
            attention.push(format!(
                "format level {} until these nodes are upgraded or removed: {}",
                own.level,
                behind.join(", ")
            ));
        }
    }
    attention
}

pub(super) async fn users(State(admin): State<Arc<Admin>>) -> Json<Vec<UserView>> {
    Json(admin.store.with_state(|state| {
        let view = |user: &persistence_model::User| UserView {
            name: user.name.clone(),
            sid: user.sid.to_string(),
            disabled: user.disabled,
            locked_out: user.is_locked_out(),
            failed_logons: user.failures.count,
            uid: user.unix.map(|unix| unix.uid),
            gid: user.unix.and_then(|unix| unix.gid),
            groups: state
                .groups_of(&[user.sid.clone()].into())
                .iter()
                .map(|group| name_of(state, group))
                .collect(),
        };
        state.users().map(view).collect()
    }))
}
