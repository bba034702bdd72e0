//! The steps that add and change shares: their commands, and their work on the storage.

use std::{
    collections::{BTreeMap, BTreeSet},
    path::PathBuf,
};

use admin_api::{
    changes::Step,
    shares::{AclChange, ShareUpdate, ShareView},
};
use axum::http::StatusCode;
use holdfast_base::may_hang;
use holdfast_storage::{directories, layout};
use persistence_model::{
    Coherence, Command, NodeId, ShareConfig, ShareDefinition, ShareId, SharePlacement,
    ShareSettings, State as Records, Volume,
};

use super::{
    at_owner::{self, PrepareDirectory},
    check_owned, directory, features,
    lookup::{named, no_such_share},
    options, volume,
};
use crate::{
    Admin, Problem,
    planned::{Draft, Item},
    problem::bad,
    witness,
};

/// What was found when a directory got its marker.
pub(crate) struct Directory {
    path: PathBuf,
    volume: Volume,
    coherence: Option<Coherence>,
}

pub(crate) fn id_of(records: &Records, name: &str) -> Result<ShareId, Problem> {
    Ok(records
        .share_by_name(name)
        .ok_or_else(|| no_such_share(name))?
        .id)
}

fn set_directory(settings: &mut ShareSettings, path: &str, prepared: Option<&Directory>) {
    path.clone_into(&mut settings.path);
    if let Some(prepared) = prepared {
        (settings.volume, settings.coherence) = (prepared.volume, prepared.coherence.clone());
    }
}

/// No client can connect before all options of the share are set.
pub(crate) fn add(
    admin: &Admin,
    draft: &mut Draft,
    share: &ShareView,
    item: &Item,
) -> Result<(), Problem> {
    if admin.config.voter_only {
        return Err(bad(
            "this node is voter-only and mounts no shares: use a node that serves clients",
        ));
    }
    if share.name.eq_ignore_ascii_case("IPC$") {
        return Err(bad("IPC$ is a built-in share"));
    }
    let mut new = ShareConfig::new(
        ShareSettings::default(),
        draft.records.options_of_new_share(),
    );
    set_directory(&mut new.settings, &share.path, item.directory.as_ref());
    new.settings.security.clone_from(&item.security);
    let config = options::applied(
        &share.as_change(),
        share.initial_acl.as_deref(),
        &draft.records,
        &new,
    )
    .map_err(bad)?;
    let mut placement = SharePlacement::AllNodes;
    if share.asymmetric || share.owner.is_some() {
        check_owned(&config.settings)?;
        share
            .owner
            .map(|owner| witness::destinations(admin, owner))
            .transpose()?;
        placement = SharePlacement::Owner(share.owner.map(NodeId));
    }
    let (name, warnings) = (share.name.clone(), features::warnings(&[].into(), &config));
    draft
        .warnings
        .extend(warnings.iter().map(|text| format!("{name}: {text}")));
    let definition = ShareDefinition::Add {
        name,
        config,
        placement,
    };
    draft
        .run(Command::ShareDefine(Box::new(definition)))
        .map(drop)
}

pub(crate) fn set(
    admin: &Admin,
    draft: &mut Draft,
    update: &ShareUpdate,
    prepared: Option<&Directory>,
) -> Result<(), Problem> {
    change(draft, &update.name, |records, before| {
        let mut config = options::applied(&update.options, update.acl.as_deref(), records, before)
            .map_err(bad)?;
        if let Some(path) = update
            .options
            .path
            .as_ref()
            .filter(|path| **path != before.settings.path)
        {
            let share = named(admin, &update.name)?;
            let unused = admin
                .store
                .with_state(|all| directory::check_unused(all, &share));
            unused.map_err(|because| Problem::new(StatusCode::CONFLICT, because))?;
            set_directory(&mut config.settings, path, prepared);
        }
        Ok(config)
    })
}

pub(crate) fn set_acl(draft: &mut Draft, request: &AclChange) -> Result<(), Problem> {
    change(draft, &request.name, |records, before| {
        let settings =
            options::acl_applied(&request.change, records, &before.settings).map_err(bad)?;
        Ok(ShareConfig::new(settings, before.options.clone()))
    })
}

fn change(
    draft: &mut Draft,
    name: &str,
    edit: impl FnOnce(&Records, &ShareConfig) -> Result<ShareConfig, Problem>,
) -> Result<(), Problem> {
    let share = draft
        .records
        .share_by_name(name)
        .ok_or_else(|| no_such_share(name))?;
    let before = ShareConfig::new(
        share.settings.clone(),
        draft.records.options_of(share.id).cloned(),
    );
    let config = edit(&draft.records, &before)?;
    if share.owner.is_some() {
        check_owned(&config.settings)?;
    }
    let warnings = features::warnings(&before.options, &config);
    draft
        .warnings
        .extend(warnings.iter().map(|text| format!("{name}: {text}")));
    let definition = ShareDefinition::Change {
        share: share.id,
        config,
        instead_of: Box::new(before),
    };
    draft
        .run(Command::ShareDefine(Box::new(definition)))
        .map(drop)
}

/// The share that a step adds or moves, as far as its directory is concerned.
fn new_directory(admin: &Admin, step: &Step) -> Option<(Option<ShareId>, ShareView)> {
    match step {
        Step::ShareAdd(share) => Some((None, (**share).clone())),
        Step::ShareSet(update) => {
            let (path, share) = (
                update.options.path.clone()?,
                named(admin, &update.name).ok()?,
            );
            let ca = update.options.ca.unwrap_or(share.settings.ca);
            (path != share.settings.path).then(|| {
                (
                    Some(share.id),
                    ShareView {
                        path,
                        ca,
                        ..ShareView::default()
                    },
                )
            })
        }
        _ => None,
    }
}

pub(crate) async fn check_directory(admin: &Admin, step: &Step) -> Result<(), Problem> {
    let Some((_, share)) = new_directory(admin, step) else {
        return Ok(());
    };
    match at_owner::owner_of(admin, &share.path)? {
        Some(owner) => {
            let call = PrepareDirectory {
                share,
                others: None,
            };
            call.send(admin, owner).await.map(drop)
        }
        None => directory::check_new(admin, &share).await.map(drop),
    }
}

/// Does the work on a directory of this node's failover storage, for another node.
pub(super) async fn answer(
    admin: &Admin,
    call: PrepareDirectory,
) -> Result<Option<Volume>, Problem> {
    let Some(prepared) = call.others else {
        return directory::check_new(admin, &call.share).await.map(|_| None);
    };
    let others = [directory::served_shares(admin, None), prepared].concat();
    Ok(Some(prepare_here(admin, &call.share, others).await?.volume))
}

/// Checks the coherence of new directories, and gives them their markers. Returns warnings.
pub(crate) async fn prepare_storage(
    admin: &Admin,
    items: &mut [Item],
) -> Result<Vec<String>, Problem> {
    let (mut prepared, mut warnings, count) = (Vec::new(), Vec::new(), items.len());
    for item in items {
        let Some((id, share)) = new_directory(admin, &item.step) else {
            continue;
        };
        // Shares on one file system get one volume id.
        let others = [directory::served_shares(admin, id), prepared.clone()].concat();
        item.directory = Some(
            prepare(admin, &share, others)
                .await
                .map_err(item.blame(count))?,
        );
        let mut settings = ShareSettings {
            ca: share.ca,
            read_only: share.read_only,
            ..ShareSettings::default()
        };
        set_directory(&mut settings, &share.path, item.directory.as_ref());
        // Before a client can create a file.
        if id.is_none() {
            let storage = admin
                .store
                .with_state(|it| Some(it.storage_at(&share.path)?.1.clone()));
            warnings.extend(
                layout::set_for_new_share(storage, &settings)
                    .await
                    .map_err(bad)?,
            );
        }
        prepared.push(settings);
    }
    Ok(warnings)
}

async fn prepare(
    admin: &Admin,
    share: &ShareView,
    mut others: Vec<ShareSettings>,
) -> Result<Directory, Problem> {
    let Some(owner) = at_owner::owner_of(admin, &share.path)? else {
        return prepare_here(admin, share, others).await;
    };
    (admin.store).with_state(|state| others.retain(|it| state.device_at(&it.path).is_some()));
    let call = PrepareDirectory {
        share: share.clone(),
        others: Some(others),
    };
    let volume = call.send(admin, owner).await?;
    Ok(Directory {
        path: share.path.clone().into(),
        volume: volume.ok_or_else(|| bad("the owner has not prepared the directory"))?,
        coherence: None,
    })
}

async fn prepare_here(
    admin: &Admin,
    share: &ShareView,
    others: Vec<ShareSettings>,
) -> Result<Directory, Problem> {
    if !directory::check_new(admin, share).await? {
        directory::create(admin, share).await?;
    } else if share.close_directory && share.initial_acl.is_some() {
        directory::close(admin, share).await?;
    }
    let coherence = if share.ca {
        directory::coherent(admin, &share.path, share.force).await?
    } else {
        None
    };
    let peers = directories::ask_peers(&admin.store, &share.path).await;
    let volume =
        directories::identify_on_thread(&share.path, directories::new_marker(), others, &peers);
    Ok(Directory {
        path: share.path.clone().into(),
        volume: volume.await.map_err(bad)?,
        coherence,
    })
}

/// Gives new directories the volume id of any share that their file system has got since they were
/// prepared. If an id is still new, returns the version of the configuration in which it is: the
/// change must be committed on exactly that version, so that the Raft log admits only one new id.
pub(crate) async fn confirm_volume_ids(
    admin: &Admin,
    items: &mut [Item],
) -> Result<Option<u32>, Problem> {
    let mut new: Vec<_> = items
        .iter_mut()
        .filter_map(|it| it.directory.as_mut())
        .collect();
    if new.is_empty() {
        return Ok(None);
    }
    let version = admin.store.with_state(|state| {
        let ids: BTreeSet<u64> = state.shares().map(|it| it.settings.volume.id).collect();
        new.retain(|directory| !ids.contains(&directory.volume.id));
        (!new.is_empty()).then(|| state.configuration_version())
    });
    let paths: BTreeMap<u64, PathBuf> = new
        .iter()
        .map(|it| (it.volume.id, it.path.clone()))
        .collect();
    let mut has_new_id = false;
    for (id, path) in paths {
        let timeout = format!("{}: the file system does not answer", path.display());
        let shares = directory::served_shares(admin, None);
        let on_device = admin.store.with_state(|state| {
            Some(
                state
                    .volumes_on(state.device_at(&path.to_string_lossy())?)
                    .pop_first(),
            )
        });
        let search = may_hang::briefly(move || directories::id_of_neighbour(&path, &shares));
        let found = match on_device {
            Some(found) => found,
            None => search.await.ok_or_else(|| bad(timeout))?,
        };
        has_new_id |= found.is_none();
        for directory in new.iter_mut().filter(|it| it.volume.id == id) {
            directory.volume.id = found.unwrap_or(id);
        }
    }
    Ok(version.filter(|_| has_new_id))
}

/// The work that needs the committed shares. Returns warnings.
pub(crate) async fn after_commit(admin: &Admin, items: &[Item]) -> Vec<String> {
    let (mut warnings, mut may_need_fence) = (Vec::new(), false);
    for item in items {
        let (name, is_new) = match &item.step {
            Step::ShareAdd(share) => (&share.name, true),
            Step::ShareSet(it) if it.options.ca == Some(true) || it.options.path.is_some() => {
                (&it.name, false)
            }
            _ => continue,
        };
        let Ok(settings) = named(admin, name).map(|share| share.settings) else {
            continue;
        };
        if item.directory.is_some() {
            warnings
                .extend(directory::missing_at(admin, &settings.path, settings.volume.marker).await);
            warnings.extend(volume::owner_warning(admin, name, &settings.path).await);
        }
        if !is_new {
            warnings.extend(layout::set_default(&settings).await);
        }
        may_need_fence |= settings.ca;
    }
    if may_need_fence {
        warnings.extend(admin.fencer.adopt_cephfs().await);
    }
    warnings
}
