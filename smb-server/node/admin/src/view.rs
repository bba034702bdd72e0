//! What operators can see.

use std::sync::Arc;

use admin_api::{
    health::{Code, Finding},
    status::{self, BriefStatus, NodeView, Status},
    storage::MountState,
    users::UserView,
};
use axum::{
    Extension, Json,
    extract::State,
    response::{IntoResponse as _, Response},
};
use persistence::{Quorum, Reach, StoreStatus};
use persistence_model::{Node, NodeId, NodeState, Share, ShareTrouble, State as Records};
use smb_server::principal::name_of;

use super::{Admin, caller::Requester};

pub(super) async fn status(
    State(admin): State<Arc<Admin>>,
    Extension(requester): Extension<Requester>,
) -> Response {
    let quorum = admin.store.quorum().await;
    if requester.caller.is_some() {
        Json(full_status(&admin, &quorum).await).into_response()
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

/// A share that needs no failover may exist at one node only, and a share that no node serves is
/// not this node's fault. But a file server must serve something.
fn awaited_shares(admin: &Admin) -> Vec<String> {
    let server = admin.current.read().clone();
    let is_ready = |share: &Share| {
        let health = server.as_ref().map(|it| &it.share_health);
        let health = health.filter(|it| it.is_checked(share.id))?;
        Some(health.is_served(share.id) || health.trouble(share.id) == Some(ShareTrouble::Standby))
    };
    let states = admin.devices.states();
    admin.store.with_state(|state| {
        let is_ready = |share: &Share| match state.device_of(share.id) {
            Some(storage) if storage.owner() != Some(admin.store.node()) => {
                let stands_by = states.get(&storage.name) == Some(&MountState::Standby);
                Some(stands_by || !storage.needs(admin.store.node()))
            }
            _ => is_ready(share),
        };
        let serves_none = state.shares().all(|share| is_ready(share) != Some(true));
        let fails_over = |share: &Share| {
            (share.settings.ca
                || state.storage_at(&share.settings.path).is_some()
                || state.device_of(share.id).is_some())
                && state.nodes().any(|node| node.serves(share.id))
        };
        let is_awaited = |share: &&Share| {
            !admin.config.voter_only
                && is_ready(share).is_none_or(|is| !is && (serves_none || fails_over(share)))
        };
        state
            .shares()
            .filter(is_awaited)
            .map(|it| it.name.clone())
            .collect()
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
        return format!("answers, but replication has stalled: {because}");
    }
    match quorum.members.get(&node).map(|seen| &seen.reach) {
        Some(Reach::Answers { in_doubt: false }) => "answers".to_owned(),
        Some(Reach::Answers { in_doubt: true }) => {
            "answers, but must catch up after a power loss".to_owned()
        }
        Some(Reach::Refused) => "its process is not running".to_owned(),
        Some(Reach::Unreachable(because)) => because.clone(),
        Some(Reach::Silent) => "no answer".to_owned(),
        None => "is not a member".to_owned(),
    }
}

async fn full_status(admin: &Admin, quorum: &Quorum) -> Status {
    // Before the findings, so that it counts no incident that they lack.
    let incidents = admin.store.with_state(|state| state.incidents().total);
    let report = super::health::report(admin, quorum).await;
    let own = admin.store.status();
    let problem = holdfast_monitor::health::problem(&own, quorum);
    let line = |finding: &Finding| match &problem {
        Some(problem) if finding.is(Code::NoQuorum) || finding.is(Code::NoLeader) => {
            problem.clone()
        }
        _ => finding.line(),
    };
    let attention = report.findings.iter().map(line).collect();
    let here = report.nodes.iter().find(|node| node.node == quorum.node.0);
    let certificate_days = here.and_then(|here| here.certificate_days);
    let disk_free_bytes = here.and_then(|here| here.disk_free_bytes);
    let connections = admin
        .current
        .read()
        .as_ref()
        .map_or(0, |server| server.connections().len());
    let registrations = admin.witness.registration_count();
    let awaited_shares = awaited_shares(admin);
    admin.store.with_state(|state| Status {
        awaited_shares,
        incidents,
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
        nodes: node_views(state, &own, quorum),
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
        findings: report.findings,
        readiness: report.readiness,
        shares: state.shares().count(),
        fullest_shares: holdfast_monitor::health::fullest(&report.nodes),
        addresses: state
            .public_addresses()
            .map(super::public_addresses::view)
            .collect(),
    })
}

fn node_views(state: &Records, own: &StoreStatus, quorum: &Quorum) -> Vec<NodeView> {
    let view = |node: &Node| {
        let member = own.raft.members.get(&node.id.0);
        NodeView {
            id: node.id.0,
            name: node.name.clone(),
            state: match node.state {
                _ if !quorum.is_confirmed => status::NodeState::Unknown,
                NodeState::Up => status::NodeState::Up,
                NodeState::Draining => status::NodeState::Draining,
                NodeState::Down => status::NodeState::Down,
            },
            reach: reach(quorum, node.id),
            fence_failure: super::fence::failure(state, node.id).map(str::to_owned),
            incarnation: node.incarnation.0,
            smb: node.addresses.smb.clone(),
            admin: node.addresses.admin,
            mapper: node.addresses.mapper,
            opens: state.open_count_of_node(node.id),
            voter: member.is_some_and(|member| member.voter),
            raft: member
                .map(|member| member.address.clone())
                .unwrap_or_default(),
            newest_level: member.and_then(|member| member.newest_version),
        }
    };
    state.nodes().map(view).collect()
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
