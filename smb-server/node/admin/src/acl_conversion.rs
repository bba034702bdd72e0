//! Starts and stops the conversion of a share's ACLs, and reports its progress.

use std::sync::{Arc, atomic::Ordering};

use admin_api::{
    acl_conversion::{AclAttribute, AclConversionRequest, AclConversionView},
    answer::Named,
};
use axum::{
    Json,
    extract::{Query, State},
    http::StatusCode,
};
use holdfast_storage::acl_conversion::{self, Conversion};
use persistence_model::{AclCommand, AclPlace, Command, VolumeCommand};

use super::{Admin, Problem, problem::Answer, shares::lookup::named};

pub(super) async fn begin(
    State(admin): State<Arc<Admin>>,
    Json(body): Json<AclConversionRequest>,
) -> Answer<AclConversionView> {
    let share = named(&admin, &body.name)?;
    let to = match body.to {
        AclAttribute::Protected => AclPlace::Protected,
        AclAttribute::Unprotected => AclPlace::Unprotected,
    };
    let found = AclCommand::Found(share.settings.volume.marker, to);
    let like_its_steps = Command::Volume(share.id, VolumeCommand::Acls(found));
    let checked = (admin.store).with_state(|state| state.check_command(&like_its_steps));
    checked.map_err(|error| Problem::new(StatusCode::CONFLICT, error))?;
    let job = acl_conversion::begin(&admin.store, share.id, to, body.untrusted);
    if (job.progress.to, job.progress.untrusted) != (to, body.untrusted) {
        return Err(Problem::new(
            StatusCode::CONFLICT,
            "a conversion with other options is in progress: wait for it, or stop it with --cancel",
        ));
    }
    view(&job)
}

pub(super) async fn last(
    State(admin): State<Arc<Admin>>,
    Query(of): Query<Named>,
) -> Answer<AclConversionView> {
    view(&*job_of(&admin, &of.name)?)
}

pub(super) async fn cancel(
    State(admin): State<Arc<Admin>>,
    Json(of): Json<Named>,
) -> Answer<AclConversionView> {
    let job = job_of(&admin, &of.name)?;
    if job.result().is_some() {
        let ended = "no conversion of this share is in progress at this node";
        return Err(Problem::new(StatusCode::CONFLICT, ended));
    }
    job.progress.is_cancelled.store(true, Ordering::Relaxed);
    Ok(Json(job.progress.view.lock().clone()))
}

fn job_of(admin: &Admin, name: &str) -> Result<Arc<Conversion>, Problem> {
    acl_conversion::last(&admin.store, named(admin, name)?.id).ok_or_else(|| {
        let none = "this node has not converted the share's ACLs since its start";
        Problem::new(StatusCode::NOT_FOUND, none)
    })
}

fn view(job: &Conversion) -> Answer<AclConversionView> {
    let result = job.result();
    if let Some(Err(error)) = result {
        return Err(Problem::new(StatusCode::CONFLICT, error));
    }
    Ok(Json(AclConversionView {
        done: result.is_some(),
        ..job.progress.view.lock().clone()
    }))
}
