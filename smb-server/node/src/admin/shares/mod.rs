//! Shares: what they are, and what they allow.

mod directory;
mod features;
mod options;
mod remote;
mod restripe;
mod view;
mod volume;

pub(in crate::admin) use options::on_disk as user_on_disk;
pub use remote::RemoteShares;
pub(in crate::admin) use restripe::{last_restripe, restripe};
pub(in crate::admin) use view::troubles;
use view::view;

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use admin_api::{
    answer::{Done, Named},
    shares::{
        AclChange, AclStep, Added, CoherenceView, EntryView, ShareOptions, ShareSet, ShareView,
    },
};
use axum::{
    Json,
    extract::{Query, State},
    http::StatusCode,
};
use futures::future::join_all;
use persistence_model::{
    Command, NodeId, Outcome, Rejection, Share, ShareId, SharePlacement, ShareSettings,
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

/// How often a change is made anew because another command changed the same share.
const TRIES: usize = 8;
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
    settings_of_new(&admin, &share).await?;
    directory::check_new(&share).await?;
    Ok(Json(Done { done: true }))
}

/// The settings of a new share and its other options, if it can be added. Changes nothing.
async fn settings_of_new(
    admin: &Admin,
    share: &ShareView,
) -> Result<(ShareSettings, ShareOptions), Problem> {
    if admin.config.voter_only {
        return Err(bad(
            "this node is voter-only and mounts no shares: use a node that serves clients",
        ));
    }
    if share.name.eq_ignore_ascii_case("IPC$") {
        return Err(bad("IPC$ is a built-in share"));
    }
    let (mut valid_users, mut acl) = (share.valid_users.clone(), share.initial_acl.clone());
    let entries = acl.iter_mut().flatten().map(|entry| &mut entry.who);
    for account in valid_users.iter_mut().chain(entries) {
        *account = admin.meant(account).await;
    }
    let options = options::of_new(share, valid_users);
    let settings = admin.store.with_state(|state| {
        let plain = ShareSettings {
            path: share.path.clone(),
            ..ShareSettings::default()
        };
        let settings = options::applied(&options, state, &plain)?;
        options::added_later(&options, state, None, &settings)?;
        match acl {
            Some(entries) => options::acl_applied(&AclStep::Replace(entries), state, &settings),
            None => Ok(settings),
        }
    });
    let settings = settings.map_err(bad)?;
    if share.asymmetric || share.owner.is_some() {
        check_owned(&settings)?;
        if let Some(owner) = share.owner {
            super::witness::destinations(admin, owner)?;
        }
    }
    let refusal = match named(admin, &share.name) {
        Ok(_) => Rejection::Exists,
        Err(_) if Share::is_valid_name(&share.name) => return Ok((settings, options)),
        Err(_) => Rejection::InvalidName,
    };
    Err(Problem::new(StatusCode::CONFLICT, refusal.to_string()))
}

pub(super) async fn add(
    State(admin): State<Arc<Admin>>,
    Json(share): Json<ShareView>,
) -> Answer<Added> {
    let (mut settings, options) = settings_of_new(&admin, &share).await?;
    if !directory::check_new(&share).await? {
        directory::create(&share.path).await?;
    }
    let is_owned = share.asymmetric || share.owner.is_some();
    if settings.ca {
        settings.coherence = directory::coherent(&admin, &settings.path, share.force).await?;
    }
    let path = settings.path.clone();
    let others = directories::ask_peers(&admin.store, &path).await;
    settings.volume = directories::identify_on_thread(
        &path,
        directories::new_marker(),
        directory::served_shares(&admin, None),
        &others,
    )
    .await
    .map_err(bad)?;
    let marker = settings.volume.marker;
    let (name, is_ca) = (share.name.clone(), settings.ca);
    // Before a client can create a file.
    let layout = layout::set_default(&settings).await;
    let placement = if is_owned {
        SharePlacement::Owner(share.owner.map(NodeId))
    } else {
        SharePlacement::AllNodes
    };
    let command = Command::ShareAdd {
        name,
        settings,
        placement,
    };
    _ = carry_out(&admin, command).await?;
    let mut warnings = set_added_later(&admin, &share.name, &options).await?;
    warnings.extend(directory::missing_at(&admin, &path, marker).await);
    warnings.extend(volume::owner_warning(&admin, &share.name, &path).await);
    warnings.extend(layout);
    if is_ca {
        warnings.extend(admin.fencer.adopt_cephfs().await);
    }
    Ok(Json(Added {
        done: true,
        warnings,
    }))
}

/// Sets the options that have a record of their own; gives the warnings about them.
async fn set_added_later(
    admin: &Admin,
    name: &str,
    options: &ShareOptions,
) -> Result<Vec<String>, Problem> {
    let share = named(admin, name)?;
    let present = || {
        admin
            .store
            .with_state(|state| features::of_records(state.options_of(share.id)))
    };
    let changes = admin
        .store
        .with_state(|state| options::added_later(options, state, Some(share.id), &share.settings));
    let before = present();
    for (option, on) in changes.map_err(bad)? {
        _ = carry_out(admin, Command::ShareOptionSet(share.id, option, on)).await?;
    }
    Ok(features::warnings(&before, &present(), &share.settings))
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
    Json(mut request): Json<ShareSet>,
) -> Answer<Added> {
    for user in request.options.valid_users.iter_mut().flatten() {
        *user = admin.meant(user).await;
    }
    let moved = match &request.options.path {
        Some(path) => directory::other(&admin, &request.name, path).await?,
        None => None,
    };
    _ = change(&admin, &request.name, |records, before| {
        let settings = options::applied(&request.options, records, before)?;
        let id = records.share_by_name(&request.name).map(|share| share.id);
        options::added_later(&request.options, records, id, &settings)?;
        match &moved {
            Some(new) => new.applied(records, &request.name, settings),
            None => Ok(settings),
        }
    })
    .await?;
    let mut warnings = set_added_later(&admin, &request.name, &request.options).await?;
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

/// Makes other settings from what a share has, until no other command changes it in between.
async fn change(
    admin: &Admin,
    name: &str,
    applied: impl Fn(&Records, &ShareSettings) -> Result<ShareSettings, String>,
) -> Answer<Done> {
    for _ in 0..TRIES {
        let (share, is_owned, before, settings) = admin.store.with_state(|state| {
            let share = state
                .share_by_name(name)
                .ok_or_else(|| no_such_share(name))?;
            let settings = applied(state, &share.settings).map_err(bad)?;
            Ok::<_, Problem>((
                share.id,
                share.owner.is_some(),
                share.settings.clone(),
                settings,
            ))
        })?;
        if is_owned {
            check_owned(&settings)?;
        }
        let command = Command::ShareChange {
            share,
            settings,
            instead_of: Box::new(before),
        };
        match admin.store.propose(command).await? {
            Outcome::Rejected(Rejection::Changed) => {}
            Outcome::Rejected(rejection) => {
                return Err(Problem::new(StatusCode::CONFLICT, rejection.to_string()));
            }
            _ => return Ok(Json(Done { done: true })),
        }
    }
    Err(Problem::new(
        StatusCode::CONFLICT,
        Rejection::Changed.to_string(),
    ))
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
