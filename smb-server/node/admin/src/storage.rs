//! Adds, lists and removes managed storage.

pub(super) mod device;

use std::{
    path::{Path, PathBuf},
    sync::Arc,
    time::Duration,
};

use admin_api::{
    answer::{Done, Named},
    shares::Added,
    storage::{
        MountClient, MountState, StorageAdd, StorageKey, StorageMonitors, StorageView,
        is_monitor_list, is_plain_name,
    },
};
use axum::{
    Json,
    extract::{Query, State},
    http::StatusCode,
};
use holdfast_base::{may_hang, peers};
use holdfast_ceph::managed::{MountStates, mount_of};
use persistence_model::{
    CephKey, ManagedStorage, Node, ShareTrouble, State as Records, StorageCommand,
};

use super::{
    Admin, Problem,
    change::carry_out,
    problem::{Answer, bad},
};

/// Longest search for the namespaces of a storage.
const SEARCH_MAX: Duration = Duration::from_secs(20);

pub(super) async fn list(State(admin): State<Arc<Admin>>) -> Json<Vec<StorageView>> {
    let has_any = |it: &Records| !it.storages().is_empty() || it.devices().next().is_some();
    let records = (admin.store).with_state(|it| has_any(it).then(|| it.configuration()));
    let records = records.unwrap_or_default();
    let servers = || records.nodes().filter(|node| !node.is_voter_only());
    let live = servers()
        .filter(|node| node.is_live())
        .map(|node| node.id)
        .collect();
    let replies = peers::ask_all(&admin.store, live, &MountStates, MountStates::TIMEOUT).await;
    let state = |name: &String, point: &str, node: &Node| {
        let Some((_, states)) = replies.answered.iter().find(|(id, _)| *id == node.id) else {
            let silent = replies.missing.iter().find(|it| it.node == node.id.0);
            let because = silent.map_or("the node is down", |it| &it.because);
            return (node.name.clone(), MountState::Unknown(because.to_owned()));
        };
        let state = match (states.get(name), failure_at(&records, point, node)) {
            (Some(MountState::Mounted | MountState::External), Some(trouble)) => {
                MountState::Failed(trouble.to_string())
            }
            (state, _) => state.cloned().unwrap_or(MountState::Mounting),
        };
        (node.name.clone(), state)
    };
    let of_ceph = records
        .storages()
        .iter()
        .map(|(name, storage)| StorageView {
            name: name.clone(),
            mount: mount_of(storage),
            fsid: storage.fsid.clone(),
            user: storage.mount_key.user.clone(),
            fence_user: storage.fence_key.user.clone(),
            device: None,
            nodes: servers()
                .map(|node| state(name, &storage.mount_point, node))
                .collect(),
        });
    let of_devices = records.devices().map(|storage| {
        let nodes = servers().filter(|node| storage.needs(node.id));
        let nodes = nodes.map(|node| state(&storage.name, &storage.config.mount_point, node));
        device::view(&records, storage, nodes.collect())
    });
    Json(of_ceph.chain(of_devices).collect())
}

fn failure_at(records: &Records, point: &str, node: &Node) -> Option<ShareTrouble> {
    let shares = records
        .shares()
        .filter(|it| Path::new(&it.settings.path).starts_with(point));
    let mut troubles = shares.filter_map(|share| node.troubles.get(&share.id).copied());
    troubles.find(|trouble| matches!(trouble, ShareTrouble::Hung | ShareTrouble::Failing))
}

pub(super) async fn add(
    State(admin): State<Arc<Admin>>,
    Json(new): Json<StorageAdd>,
) -> Answer<Done> {
    check_is_file_server(&admin)?;
    let replaces = new.replace;
    let (name, storage) = record_of(new)?;
    let conflict = admin.store.with_state(|records| match replaces {
        true => records.replacement_conflict(&name, &storage),
        false => records.storage_conflict(&name, &storage),
    });
    if let Some(conflict) = conflict {
        return Err(Problem::new(StatusCode::CONFLICT, conflict));
    }
    admin.ceph.check_storage(&storage).await.map_err(bad)?;
    let command = match replaces {
        true => StorageCommand::Replace(name, storage),
        false => StorageCommand::Add(name, storage),
    };
    carry_out(&admin, command.into()).await
}

fn check_is_file_server(admin: &Admin) -> Result<(), Problem> {
    let message = "this node is voter-only and mounts nothing: use a node that serves clients";
    (!admin.config.voter_only)
        .then_some(())
        .ok_or_else(|| bad(message))
}

fn no_storage(name: &str) -> Problem {
    let message = format!("there is no storage {name}: see `holdfast storage list`");
    Problem::new(StatusCode::NOT_FOUND, message)
}

fn named(admin: &Admin, name: &str) -> Result<ManagedStorage, Problem> {
    check_is_file_server(admin)?;
    let found = admin
        .store
        .with_state(|it| it.storages().get(name).cloned());
    found.ok_or_else(|| no_storage(name))
}

pub(super) async fn move_monitors(
    State(admin): State<Arc<Admin>>,
    Json(StorageMonitors { name, monitors }): Json<StorageMonitors>,
) -> Answer<Done> {
    let storage = ManagedStorage {
        monitors: checked_monitors(monitors)?,
        ..named(&admin, &name)?
    };
    admin.ceph.check_storage(&storage).await.map_err(bad)?;
    let ManagedStorage { fsid, monitors, .. } = storage;
    carry_out(&admin, StorageCommand::Monitors { fsid, monitors }.into()).await
}

fn checked_monitors(text: String) -> Result<String, Problem> {
    let message = "mon_host is not valid: copy it from Ceph's configuration";
    is_monitor_list(&text)
        .then_some(text)
        .ok_or_else(|| bad(message))
}

pub(super) async fn namespaces(
    State(admin): State<Arc<Admin>>,
    Query(Named { name }): Query<Named>,
) -> Answer<Vec<String>> {
    let root = PathBuf::from(mount_of(&named(&admin, &name)?).directory());
    let shares: Vec<PathBuf> = admin.store.with_state(|records| {
        let paths = records.shares().map(|it| PathBuf::from(&it.settings.path));
        paths.filter(|path| path.starts_with(&root)).collect()
    });
    let unknown = |cause: &dyn std::fmt::Display| {
        let message = format!(
            "the RADOS namespaces of storage {name} are unknown: {cause}; use a node that has mounted it"
        );
        Problem::new(StatusCode::SERVICE_UNAVAILABLE, message)
    };
    let search = may_hang::within(SEARCH_MAX, move || {
        smb_backend::namespaces_in(&root, &shares)
    });
    let found = search.await.map_err(|error| unknown(&error))?;
    Ok(Json(Vec::from_iter(
        found.map_err(|error| unknown(&error))?,
    )))
}

pub(super) async fn remove(
    State(admin): State<Arc<Admin>>,
    Json(Named { name }): Json<Named>,
) -> Answer<Added> {
    let found = admin.store.with_state(|records| {
        let device = records.device(&name).map(|it| &it.config.mount_point);
        let point = device.or(records.storages().get(&name).map(|it| &it.mount_point))?;
        let mut shares = records.shares();
        let user = shares.find(|it| Path::new(&it.settings.path).starts_with(point));
        Some((user.map(|it| it.name.clone()), device.is_some()))
    });
    let warnings = match found.ok_or_else(|| no_storage(&name))? {
        (Some(share), _) => {
            let message = format!("share {share} is on storage {name}: remove its shares first");
            return Err(Problem::new(StatusCode::CONFLICT, message));
        }
        (None, true) => holdfast_storage::device::operations::remove(&admin.store, &name).await?,
        (None, false) => {
            _ = carry_out(&admin, StorageCommand::Remove(name).into()).await?;
            Vec::new()
        }
    };
    let done = true;
    Ok(Json(Added { done, warnings }))
}

/// The texts go into Ceph's configuration files, so each has a fixed set of characters.
fn record_of(new: StorageAdd) -> Result<(String, ManagedStorage), Problem> {
    new.mount.check(&new.name).map_err(bad)?;
    let checked = |field: &str, text: String, others: &str| {
        let is_allowed = |c: char| c.is_ascii_alphanumeric() || others.contains(c);
        let is_valid = (1..=2048).contains(&text.len()) && text.chars().all(is_allowed);
        is_valid.then_some(text).ok_or_else(|| {
            bad(format!(
                "{field} is not valid: copy it from Ceph's configuration or keyring"
            ))
        })
    };
    let key = |StorageKey { user, secret }| match is_plain_name(&user) {
        true => {
            checked("the secret of a key", secret, "+/=").map(|secret| CephKey { user, secret })
        }
        false => Err(bad(format!(
            "{user:?} is not a valid Ceph user: choose a shorter name for the storage"
        ))),
    };
    let storage = ManagedStorage {
        file_system: new.mount.cephfs,
        path: new.mount.path,
        mount_point: new.mount.mount_point,
        data_pool: new.mount.data_pool,
        uses_kernel: new.mount.client == MountClient::Kernel,
        fsid: checked("fsid", new.fsid, "-")?,
        monitors: checked_monitors(new.monitors)?,
        mount_key: key(new.mount_key)?,
        fence_key: key(new.fence_key)?,
    };
    Ok((new.name, storage))
}
