//! Adds, moves and shows failover storage.

use std::{collections::BTreeMap, sync::Arc};

use admin_api::{
    answer::Done,
    storage::{
        DeviceAdd, DeviceView, MountClient, MountState, StorageMount, StorageMove, StorageView,
    },
};
use axum::{Json, extract::State, http::StatusCode};
use device_owner::Fence;
use holdfast_storage::device::{DeviceError, operations};
use persistence_model::{Device, DeviceCommand, DeviceSource, NodeId, State as Records};

use crate::{
    Admin, Problem,
    problem::{Answer, bad},
};

impl From<DeviceError> for Problem {
    fn from(error: DeviceError) -> Self {
        match error {
            DeviceError::Store(error) => error.into(),
            error => Self::new(StatusCode::CONFLICT, error),
        }
    }
}

pub(crate) async fn add(
    State(admin): State<Arc<Admin>>,
    Json(request): Json<DeviceAdd>,
) -> Answer<Done> {
    super::check_is_file_server(&admin)?;
    request.check().map_err(bad)?;
    let any = DeviceCommand::Remove.of(&request.name);
    let is_readable = admin.store.with_state(|it| it.check_command(&any));
    is_readable.map_err(|error| Problem::new(StatusCode::CONFLICT, error))?;
    operations::add(&admin.store, &request, admin.fencer.has_program()).await?;
    Ok(Json(Done { done: true }))
}

pub(crate) async fn relocate(
    State(admin): State<Arc<Admin>>,
    Json(request): Json<StorageMove>,
) -> Answer<Done> {
    let (store, name) = (&admin.store, &request.name);
    match (request.node.map(NodeId), request.accept_data_loss) {
        (to, false) => operations::move_to(store, name, to).await?,
        (Some(to), true) => operations::accept_data_loss(store, name, to).await?,
        (None, true) => return Err(bad("specify the node whose disk is to be used")),
    }
    Ok(Json(Done { done: true }))
}

/// Refuses to forget a node that a storage waits for, or that has its only current disk.
pub(crate) fn check_removal(
    records: &Records,
    node: NodeId,
    is_forced: bool,
) -> Result<(), Problem> {
    let is_down = records.node(node).is_some_and(|it| !it.is_live());
    let is_only = |it: &&Device| it.ownership.only_current.is_some_and(|it| it.0 == node.0);
    let held = records.devices_held_by(node).find(|_| is_down);
    let message = match (held, records.devices().find(is_only)) {
        (Some(Device { name, .. }), _) => format!(
            "node {node} may still have storage {name} mounted: switch its machine off, and run `holdfast node confirm-dead {node}`"
        ),
        (None, Some(Device { name, .. })) if !is_forced => format!(
            "only the disk of node {node} has all writes of storage {name}: wait for the resynchronization, or use --force"
        ),
        (None, _) => return Ok(()),
    };
    Err(Problem::new(StatusCode::CONFLICT, message))
}

pub(super) fn view(
    records: &Records,
    storage: &Device,
    nodes: BTreeMap<String, MountState>,
) -> StorageView {
    let config = storage.config.clone();
    let (device, id, drbd) = match config.source {
        DeviceSource::Disk { path, id } => (Some(path), id, None),
        DeviceSource::Drbd(resource) => (None, None, Some(resource)),
    };
    let fence = match storage.ownership.fence {
        Fence::Reservations => "reservations",
        Fence::Drbd => "drbd",
        Fence::PowerOff => "power",
    };
    StorageView {
        name: storage.name.clone(),
        mount: StorageMount {
            cephfs: String::new(),
            path: "/".to_owned(),
            mount_point: config.mount_point,
            client: MountClient::Kernel,
            data_pool: None,
        },
        fsid: String::new(),
        user: String::new(),
        fence_user: String::new(),
        device: Some(DeviceView {
            device,
            id,
            drbd,
            file_system: config.file_system.kind.word().to_owned(),
            fence: fence.to_owned(),
            mount_options: config.mount_options,
            floating_ips: config.floating_ips,
            owner: storage
                .owner()
                .and_then(|it| Some(records.node(it)?.name.clone())),
        }),
        nodes,
    }
}
