//! Shares: what they are, and what they allow.

mod commit;
mod directory;
mod features;
mod options;
mod preset;
mod remote;
mod restripe;
mod view;
mod volume;

pub(in crate::admin) use options::on_disk as user_on_disk;
pub(crate) use preset::apply as apply_preset;
pub use remote::RemoteShares;
pub(in crate::admin) use restripe::{last_restripe, path_in_share, restripe};
pub(in crate::admin) use view::troubles;

use view::view;

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};

use admin_api::{
    answer::{Done, Named},
    shares::{AclChange, AclStep, Added, CoherenceView, EntryView, ShareUpdate, ShareView},
};
use axum::{
    Json,
    extract::{Query, State},
    http::StatusCode,
};
use futures::future::join_all;
use persistence_model::{
    Command, NodeId, Rejection, Share, ShareConfig, ShareId, SharePlacement, ShareSettings,
    State as Records,
};

use super::{
    Admin, Problem,
    change::{Answer, carry_out},
};
use crate::share_storage::{
    admission::exchange::compare_everywhere,
    coherence::{self, verify},
    directories, layout,
};

/// Longest wait for the file system of a share that an operator asks about.
const LOOK_MAX: Duration = Duration::from_secs(5);

/// The file systems of shares that are open here. Asked before the records are: see
/// `Store::with_state`.
fn in_use(admin: &Admin) -> BTreeMap<ShareId, Arc<smb_server::state::Share>> {
    let Some(server) = admin.current.read().clone() else {
        return BTreeMap::new();
    };
    let ids: Vec<ShareId> = admin
        .store
        .with_state(|state| state.shares().map(|share| share.id).collect());
    let open = |id: ShareId| Some((id, server.share_in_use(id)?));
    ids.into_iter().filter_map(open).collect()
}

/// Opens the file systems of shares that no client has used here yet, so that they can be
/// described. One that does not answer in time is shown without.
async fn open_unused(admin: &Admin) {
    let Some(server) = admin.current.read().clone() else {
        return;
    };
    let mut unused: Vec<Share> = admin
        .store
        .with_state(|state| state.shares().cloned().collect());
    unused.retain(|share| server.share_in_use(share.id).is_none());
    // Where a call is under way already, one more would only wait behind it.
    let idle = unused
        .into_iter()
        .filter(|share| server.share_io(share).oldest().is_none());
    let opening = idle.map(|share| {
        let server = Arc::clone(&server);
        tokio::spawn(async move { server.share(&share.name).await.is_ok() })
    });
    // What is not there by then goes on by itself.
    let _ = tokio::time::timeout(LOOK_MAX, join_all(opening)).await;
}

pub(super) async fn list(State(admin): State<Arc<Admin>>) -> Json<Vec<ShareView>> {
    Json(views(&admin).await)
}

/// All shares, with what their file systems can do here.
pub(super) async fn views(admin: &Admin) -> Vec<ShareView> {
    open_unused(admin).await;
    let (in_use, space) = (in_use(admin), admin.observer.space().await);
    admin.store.with_state(|state| {
        let view = |share: &Share| ShareView {
            space: space.get(&share.id).cloned(),
            ..view(state, share, in_use.get(&share.id).map(Arc::as_ref))
        };
        state.shares().map(view).collect()
    })
}

pub(super) async fn validate(
    State(admin): State<Arc<Admin>>,
    Json(share): Json<ShareView>,
) -> Answer<Done> {
    config_of_new(&admin, &share).await?;
    directory::check_new(&share).await?;
    Ok(Json(Done { done: true }))
}

/// The settings and options of a new share, if it can be added. Changes nothing.
async fn config_of_new(admin: &Admin, share: &ShareView) -> Result<ShareConfig, Problem> {
    if admin.config.voter_only {
        return Err(bad(
            "this node is voter-only and mounts no shares: use a node that serves clients",
        ));
    }
    if share.name.eq_ignore_ascii_case("IPC$") {
        return Err(bad("IPC$ is a built-in share"));
    }
    let mut update = ShareUpdate::new(
        share.name.clone(),
        share.as_change(),
        share.initial_acl.clone(),
    );
    resolve_accounts(admin, &mut update).await;
    let settings = ShareSettings {
        path: share.path.clone(),
        ..ShareSettings::default()
    };
    let plain = ShareConfig::new(settings.clone(), []);
    let config = admin.store.with_state(|state| {
        let new = ShareConfig::new(settings, state.options_of_new_share());
        let config = options::applied(&update.options, update.acl.as_deref(), state, &new)?;
        commit::check_level(state, &config, &plain).map(|()| config)
    });
    let config = config.map_err(bad)?;
    if share.asymmetric || share.owner.is_some() {
        check_owned(&config.settings)?;
        if let Some(owner) = share.owner {
            super::witness::destinations(admin, owner)?;
        }
    }
    let refusal = match named(admin, &share.name) {
        Ok(_) => Rejection::Exists,
        Err(_) if Share::is_valid_name(&share.name) => return Ok(config),
        Err(_) => Rejection::InvalidName,
    };
    Err(Problem::new(StatusCode::CONFLICT, refusal.to_string()))
}

/// Replaces the names of domain accounts by their SIDs.
async fn resolve_accounts(admin: &Admin, update: &mut ShareUpdate) {
    for user in update.options.valid_users.iter_mut().flatten() {
        *user = admin.meant(user).await;
    }
    for entry in update.acl.iter_mut().flatten() {
        entry.who = admin.meant(&entry.who).await;
    }
}

pub(super) async fn add(
    State(admin): State<Arc<Admin>>,
    Json(share): Json<ShareView>,
) -> Answer<Added> {
    let config = config_of_new(&admin, &share).await?;
    add_as(&admin, &share, config).await
}

/// Prepares the directory of a new share, and adds the share with this configuration.
async fn add_as(admin: &Admin, share: &ShareView, mut config: ShareConfig) -> Answer<Added> {
    if !directory::check_new(share).await? {
        directory::create(&share.path).await?;
    }
    let settings = &mut config.settings;
    if settings.ca {
        settings.coherence = directory::coherent(admin, &settings.path, share.force).await?;
    }
    let path = settings.path.clone();
    let others = directories::ask_peers(&admin.store, &path).await;
    settings.volume = directories::identify_on_thread(
        &path,
        directories::new_marker(),
        directory::served_shares(admin, None),
        &others,
    )
    .await
    .map_err(bad)?;
    let (marker, is_ca) = (settings.volume.marker, settings.ca);
    // Before a client can create a file.
    let layout = layout::set_default(settings).await;
    let placement = if share.asymmetric || share.owner.is_some() {
        SharePlacement::Owner(share.owner.map(NodeId))
    } else {
        SharePlacement::AllNodes
    };
    let mut warnings = features::warnings(&BTreeSet::new(), &config);
    commit::add(admin, share.name.clone(), config, placement).await?;
    warnings.extend(directory::missing_at(admin, &path, marker).await);
    warnings.extend(volume::owner_warning(admin, &share.name, &path).await);
    warnings.extend(layout);
    if is_ca {
        warnings.extend(admin.fencer.adopt_cephfs().await);
    }
    Ok(Json(Added {
        done: true,
        warnings,
    }))
}

/// Creates the marker for the directory at a share's path, after a restore or a change of the file
/// system, and takes the volume from any other cluster.
pub(super) async fn adopt(
    State(admin): State<Arc<Admin>>,
    Json(body): Json<Named>,
) -> Answer<Added> {
    let found = admin
        .store
        .with_state(|state| state.share_by_name(&body.name).cloned());
    let share = found.ok_or_else(|| no_such_share(&body.name))?;
    volume::check_not_a_copy(&admin, &share)?;
    let ShareSettings { path, volume, .. } = &share.settings;
    let others = directories::ask_peers(&admin.store, path).await;
    if directories::inspect(path.clone()).await.marker != Some(volume.marker) {
        // Another node has the file system mounted; a marker here would create a second volume.
        if let Some((node, _)) = others
            .iter()
            .find(|(_, view)| view.marker == Some(volume.marker))
        {
            let error = format!(
                "node {node} has the share's file system mounted at {path}: mount it at this node instead"
            );
            return Err(Problem::new(StatusCode::CONFLICT, error));
        }
    }
    let wanted = if volume.marker.is_zero() {
        directories::new_marker()
    } else {
        volume.marker
    };
    let new = directories::identify_on_thread(
        path,
        wanted,
        directory::served_shares(&admin, Some(share.id)),
        &others,
    )
    .await
    .map_err(bad)?;
    if new != *volume {
        _ = change(&admin, &body.name, |_, before| {
            Ok(ShareSettings {
                volume: new,
                ..before.clone()
            })
        })
        .await?;
    }
    let mut warnings = volume::adopt(&admin, &share).await?;
    warnings.extend(directory::missing_at(&admin, path, new.marker).await);
    Ok(Json(Added {
        done: true,
        warnings,
    }))
}

/// Checks a share again and keeps what was found.
pub(super) async fn check(
    State(admin): State<Arc<Admin>>,
    Json(share): Json<Named>,
) -> Answer<CoherenceView> {
    let Share { id, settings, .. } = named(&admin, &share.name)?;
    let found = verify(&admin.store, settings.path.into()).await;
    if !found.as_ref().is_ok_and(|found| found.is_good()) {
        // A node that has another directory stops serving it.
        compare_everywhere(&admin.store, id).await;
    }
    let found = found.map_err(|because| Problem::new(StatusCode::CONFLICT, because))?;
    let view = coherence::view(&found);
    let keep = |_: &Records, before: &ShareSettings| {
        Ok(ShareSettings {
            coherence: Some(found.clone()),
            ..before.clone()
        })
    };
    drop(change(&admin, &share.name, keep).await?);
    Ok(Json(view))
}

// MS-SMB2 3.3.5.7
// Clients look for the owner only of shares that are scale-out, and hear of its change only if they
// are continuously available.
fn check_owned(settings: &ShareSettings) -> Result<(), Problem> {
    if settings.ca && settings.scaleout {
        Ok(())
    } else {
        Err(bad("an asymmetric share must be ca and scaleout"))
    }
}

pub(super) async fn remove(
    State(admin): State<Arc<Admin>>,
    Json(share): Json<Named>,
) -> Answer<Done> {
    let id = admin
        .store
        .with_state(|state| state.share_by_name(&share.name).map(|share| share.id));
    carry_out(
        &admin,
        Command::ShareRemove {
            share: id.ok_or_else(|| no_such_share(&share.name))?,
        },
    )
    .await
}

pub(super) async fn set(
    State(admin): State<Arc<Admin>>,
    Json(mut request): Json<ShareUpdate>,
) -> Answer<Added> {
    resolve_accounts(&admin, &mut request).await;
    let moved = match &request.options.path {
        Some(path) => directory::other(&admin, &request.name, path).await?,
        None => None,
    };
    let (before, now) = commit::change(&admin, &request.name, |records, before| {
        let acl = request.acl.as_deref();
        let mut config = options::applied(&request.options, acl, records, before)?;
        if let Some(new) = &moved {
            config.settings = new.applied(records, &request.name, config.settings)?;
        }
        Ok(config)
    })
    .await?;
    let mut warnings = features::warnings(&before.options, &now);
    if let Some(new) = moved {
        warnings.extend(new.missing(&admin).await);
        let path = named(&admin, &request.name)?.settings.path;
        warnings.extend(volume::owner_warning(&admin, &request.name, &path).await);
    }
    if request.options.ca == Some(true) || request.options.path.is_some() {
        let settings = named(&admin, &request.name)?.settings;
        warnings.extend(layout::set_default(&settings).await);
        warnings.extend(admin.fencer.adopt_cephfs().await);
    }
    Ok(Json(Added {
        done: true,
        warnings,
    }))
}

pub(super) async fn acl(
    State(admin): State<Arc<Admin>>,
    Query(share): Query<Named>,
) -> Answer<Vec<EntryView>> {
    let found = admin.store.with_state(|state| {
        state
            .share_by_name(&share.name)
            .map(|share| view(state, share, None).acl)
    });
    let mut entries = found.ok_or_else(|| no_such_share(&share.name))?;
    let shown = entries.iter_mut().map(|entry| &mut entry.who);
    admin.name_all(shown.collect()).await;
    Ok(Json(entries))
}

pub(super) async fn change_acl(
    State(admin): State<Arc<Admin>>,
    Json(mut request): Json<AclChange>,
) -> Answer<Done> {
    let accounts = match &mut request.change {
        AclStep::Put(EntryView { who, .. }) | AclStep::Remove { who } => vec![who],
        AclStep::Replace(entries) => entries.iter_mut().map(|entry| &mut entry.who).collect(),
        AclStep::Reset => Vec::new(),
    };
    for who in accounts {
        *who = admin.meant(who).await;
    }
    change(&admin, &request.name, |records, before| {
        options::acl_applied(&request.change, records, before)
    })
    .await
}

/// Changes the settings of a share, and keeps its options.
async fn change(
    admin: &Admin,
    name: &str,
    applied: impl Fn(&Records, &ShareSettings) -> Result<ShareSettings, String>,
) -> Answer<Done> {
    let edit = |records: &Records, before: &ShareConfig| {
        let settings = applied(records, &before.settings)?;
        Ok(ShareConfig::new(settings, before.options.clone()))
    };
    commit::change(admin, name, edit).await?;
    Ok(Json(Done { done: true }))
}

pub(super) fn bad(error: impl Into<String>) -> Problem {
    Problem::new(StatusCode::BAD_REQUEST, error)
}

pub(super) fn named(admin: &Admin, name: &str) -> Result<persistence_model::Share, Problem> {
    let share = admin
        .store
        .with_state(|state| state.share_by_name(name).cloned());
    share.ok_or_else(|| no_such_share(name))
}

fn no_such_share(name: &str) -> Problem {
    Problem::new(StatusCode::NOT_FOUND, format!("there is no share {name:?}"))
}
