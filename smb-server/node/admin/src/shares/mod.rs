//! Shares: what they are, and what they allow.

mod at_owner;
mod directory;
mod error;
mod features;
pub(super) mod lookup;
mod options;
pub(super) mod planning;
mod preset;
mod remote;
pub(super) mod rename;
mod restripe;
mod view;
mod volume;

pub use at_owner::PrepareDirectory;
pub(crate) use options::on_disk as user_on_disk;
pub use preset::{apply as apply_preset, close_directory};
pub use remote::RemoteShares;
pub(crate) use restripe::{last_restripe, path_in_share, restripe};
pub(crate) use view::troubles;

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use admin_api::{
    answer::{Done, Named},
    changes::Step,
    shares::{Added, CoherenceView, EntryView, ShareView},
};
use axum::{
    Json,
    extract::{Query, State},
    http::StatusCode,
};
use futures::future::join_all;
use holdfast_storage::{
    admission::exchange::compare_everywhere,
    coherence::{self, verify},
    directories,
};
use persistence_model::{Command, Outcome, Rejection, Share, ShareId, ShareSettings};
use view::view;

use self::lookup::{named, no_such_share};
use super::{
    Admin, Problem,
    problem::{Answer, bad},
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
    super::planned::check(&admin, &mut [Step::ShareAdd(Box::new(share)).into()], None).await?;
    Ok(Json(Done { done: true }))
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
    if let Some(owner) = at_owner::owner_of(&admin, &share.settings.path)? {
        return Err(bad(format!(
            "run this at node {owner}, which owns the share's storage"
        )));
    }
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
    let mut new = directories::identify_on_thread(
        path,
        wanted,
        directory::served_shares(&admin, Some(share.id)),
        &others,
    )
    .await
    .map_err(bad)?;
    // If the file system has another id, the nodes repair that together with the open files.
    if new.marker == volume.marker && admin.store.with_state(|s| s.is_volume_id_in_use(share.id)) {
        new.id = volume.id;
    }
    if new != *volume {
        note(&admin, &body.name, |settings| settings.volume = new).await?;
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
    let found = found.map_err(|because| Problem::new(StatusCode::CONFLICT, because.to_string()))?;
    let view = coherence::view(&found);
    note(&admin, &share.name, |settings| {
        settings.coherence = Some(found.clone())
    })
    .await?;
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

/// Records what a node has found out about a share's directory.
async fn note(admin: &Admin, name: &str, edit: impl Fn(&mut ShareSettings)) -> Result<(), Problem> {
    const TRIES: usize = 8;
    for _ in 0..TRIES {
        let Share {
            id, mut settings, ..
        } = named(admin, name)?;
        let instead_of = Box::new(settings.clone());
        edit(&mut settings);
        match admin
            .store
            .propose(Command::ShareChange {
                share: id,
                settings,
                instead_of,
            })
            .await?
        {
            Outcome::Rejected(Rejection::Changed) => {}
            Outcome::Rejected(rejection) => return Err(rejection.into()),
            _ => return Ok(()),
        }
    }
    Err(Rejection::Changed.into())
}
