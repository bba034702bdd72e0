//! Begins a check of large values, and tells how far it is.

use std::sync::{Arc, atomic::Ordering};

use admin_api::{
    answer::Named,
    large_values::{CheckRequest, CheckView},
};
use axum::{
    Json,
    extract::{Query, State},
    http::StatusCode,
};
use holdfast_storage::check::{self, Check};
use smb_backend::LargeValues;

use super::{Admin, Problem, problem::Answer, shares::lookup::named};

pub(super) async fn check(
    State(admin): State<Arc<Admin>>,
    Json(body): Json<CheckRequest>,
) -> Answer<CheckView> {
    let volume = named(&admin, &body.name)?.settings.volume.id;
    // A check changes the stores of all shares on the volume.
    let refused = admin.store.with_state(|state| {
        let mut shares = state.shares().filter(|s| s.settings.volume.id == volume);
        shares.find_map(|share| {
            let refusal = state.volume_refusal(admin.store.node(), share.id)?;
            Some(format!(
                "share {} is not served at this node: {refusal}",
                share.name
            ))
        })
    });
    if let Some(because) = refused {
        return Err(Problem::new(StatusCode::CONFLICT, because));
    }
    let check = check::begin(&admin.store, volume, body.repair);
    if body.repair && !check.progress.repair {
        return Err(Problem::new(
            StatusCode::CONFLICT,
            "a check without repair is in progress: try again when it has finished",
        ));
    }
    view(&check)
}

pub(super) async fn last(
    State(admin): State<Arc<Admin>>,
    Query(of): Query<Named>,
) -> Answer<CheckView> {
    let check = check::last(named(&admin, &of.name)?.settings.volume.id);
    view(&*check.ok_or_else(|| {
        Problem::new(
            StatusCode::NOT_FOUND,
            "this node has not checked the share since its start",
        )
    })?)
}

fn view(check: &Check) -> Answer<CheckView> {
    let found = check
        .result()
        .cloned()
        .transpose()
        .map_err(|because| Problem::new(StatusCode::SERVICE_UNAVAILABLE, because))?;
    let (done, files) = (
        found.is_some(),
        check.progress.files.load(Ordering::Relaxed),
    );
    let LargeValues {
        owners,
        copies,
        found_again,
        orphans,
        deleted,
        damaged,
        damaged_paths,
    } = found.unwrap_or_default();
    Ok(Json(CheckView {
        done,
        repair: check.progress.repair,
        files,
        owners,
        copies,
        found_again,
        orphans,
        deleted,
        damaged,
        damaged_paths,
    }))
}
