//! The cluster's fence: its setting, an operator's word in its place, and what has to be done after
//! it has failed or evicted a mount.

use std::sync::Arc;

use admin_api::{answer::Done, nodes::NodeWord, settings::SettingsChange, shares::Added};
use axum::{Json, extract::State, http::StatusCode};
use persistence_model::{
    Command, FenceCommand, FenceSettings, Node, NodeId, ShareTrouble, State as Records,
};

use super::{Admin, Problem, change::Answer};
use crate::fence::check::find_programs;

pub(super) async fn confirm_dead(
    State(admin): State<Arc<Admin>>,
    Json(node): Json<NodeWord>,
) -> Answer<Done> {
    admin.store.confirm_dead(NodeId(node.id)).await?;
    Ok(Json(Done { done: true }))
}

pub(super) async fn detect(State(admin): State<Arc<Admin>>) -> Json<Added> {
    Json(Added {
        done: true,
        warnings: admin.fencer.adopt_cephfs().await,
    })
}

/// The command for the part of a change of settings that is about the fence, if it has one.
pub(super) fn command_for(
    admin: &Admin,
    change: &SettingsChange,
) -> Result<Option<Command>, Problem> {
    if change.fence.is_none() && change.fence_timeout_ms.is_none() {
        return Ok(None);
    }
    let instead_of = admin
        .store
        .with_state(|state| state.fence_settings().cloned());
    let mut settings = instead_of.clone().unwrap_or_default();
    settings.levels = change.fence.clone().unwrap_or(settings.levels);
    settings.timeout_ms = change.fence_timeout_ms.unwrap_or(settings.timeout_ms);
    let is_default = settings == FenceSettings::default();
    let checked = settings.check().and_then(|()| find_programs(&settings));
    checked.map_err(|error| Problem::new(StatusCode::BAD_REQUEST, error))?;
    let command = Command::Fence(FenceCommand::Set {
        settings,
        instead_of,
    });
    // The output of `cluster show` may be set again, also while the cluster is being upgraded.
    let is_early = admin.store.status().level < command.format();
    Ok((!(is_default && is_early)).then_some(command))
}

/// What an operator has to do about nodes that cannot be fenced, and about evicted mounts.
pub(super) fn attention(state: &Records) -> Vec<String> {
    let mut lines = Vec::new();
    for node in state.nodes() {
        let id = node.id;
        lines.extend(state.fence_failure(id).map(|reason| {
            format!(
                "node {id} is silent and fencing it failed ({reason}): its handles and floating IPs stay blocked. Repair the fence, or make sure that the machine is off and run `holdfast node confirm-dead {id}`"
            )
        }));
        lines.extend(lost_mounts(state, node).map(|mount_point| {
            let quoted = mount_point.replace('\'', "'\\''");
            format!(
                "node {id} has lost its CephFS session, probably by eviction. On {}, run: umount -l '{quoted}' && mount '{quoted}'",
                node.name
            )
        }));
    }
    lines
}

/// The CephFS mounts of a live node under which a share fails.
fn lost_mounts<'a>(state: &'a Records, node: &'a Node) -> impl Iterator<Item = &'a str> {
    let storage = state.last_node_storage(node.id).filter(|_| node.is_live());
    let sessions = storage.into_iter().flat_map(|storage| &storage.ceph);
    sessions
        .filter(|session| node.troubles.get(&session.share) == Some(&ShareTrouble::Failing))
        .map(|session| session.mount_point.as_str())
}
