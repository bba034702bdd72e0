//! The cluster's fence: its setting, and an operator's word in its place.

use std::sync::Arc;

use admin_api::{answer::Done, nodes::NodeWord, settings::SettingsChange, shares::Added};
use axum::{Json, extract::State};
use holdfast_storage::fence::check::find_programs;
use persistence_model::{Command, FenceCommand, NodeId};

use super::{
    Admin, Problem,
    problem::{Answer, bad},
};

pub(super) async fn confirm_dead(
    State(admin): State<Arc<Admin>>,
    Json(node): Json<NodeWord>,
) -> Answer<Done> {
    let record = admin
        .store
        .with_state(|it| it.node(NodeId(node.id)).cloned());
    admin.store.confirm_dead(NodeId(node.id)).await?;
    if let Some(record) = record {
        holdfast_storage::fence::record_power_off(&admin.store, &record).await?;
    }
    Ok(Json(Done { done: true }))
}

/// Why the handles or files of a node are blocked until an operator confirms its death.
pub(super) fn failure(records: &persistence_model::State, node: NodeId) -> Option<&str> {
    let unfenced = records.unfenced_incarnation(node);
    (records.fence_failure(node)).or(unfenced.map(|_| "no fence covers its storage"))
}

pub(super) async fn detect(State(admin): State<Arc<Admin>>) -> Json<Added> {
    Json(Added {
        done: true,
        warnings: admin.fencer.adopt_cephfs().await,
    })
}

/// The command for the part of a change of settings that is about the fence, if it has one.
pub(super) fn command_for(
    records: &persistence_model::State,
    change: &SettingsChange,
) -> Result<Option<Command>, Problem> {
    if change.fence.is_none() && change.fence_timeout_ms.is_none() {
        return Ok(None);
    }
    let instead_of = records.fence_settings().cloned();
    let mut settings = instead_of.clone().unwrap_or_default();
    settings.levels = change.fence.clone().unwrap_or(settings.levels);
    settings.timeout_ms = change.fence_timeout_ms.unwrap_or(settings.timeout_ms);
    settings.check().map_err(bad)?;
    find_programs(&settings).map_err(bad)?;
    let command = Command::Fence(FenceCommand::Set {
        settings,
        instead_of,
    });
    Ok(Some(command))
}
