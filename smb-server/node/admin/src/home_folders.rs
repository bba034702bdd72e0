//! Begins the assignment of a home folder to another account, and reports its progress.

use std::sync::{
    Arc,
    atomic::{AtomicU64, Ordering},
};

use admin_api::home_folders::{HomeAssign, HomeAssignView, HomeFolder};
use axum::{
    Json,
    extract::{Query, State},
    http::StatusCode,
};
use holdfast_base::jobs::{self, Jobs};
use persistence_model::ShareId;
use smb_server::{
    access::Token,
    home_folders::{self, AssignError},
    principal,
};
use smb_types::{Sid, upcase::eq_ignore_case};

use super::{Admin, Problem, problem::Answer, shares::lookup::named};

/// The last assignment of each folder on this node.
static JOBS: Jobs<(ShareId, String), Job> = Jobs::empty();

/// An assignment. Its result is the previous owner.
type Job = jobs::Job<Progress, Result<Option<Sid>, AssignError>>;

struct Progress {
    owner: Sid,
    files: AtomicU64,
}

pub(super) async fn assign(
    State(admin): State<Arc<Admin>>,
    Json(request): Json<HomeAssign>,
) -> Answer<HomeAssignView> {
    let HomeAssign { name, folder, user } = request;
    let share = named(&admin, &name)?;
    let owner = account_for(&admin, &user, &folder).await?;
    let server = admin.current.read().clone();
    let server = server.ok_or_else(|| problem(&AssignError::NotServed))?;
    let progress = Progress {
        owner: owner.clone(),
        files: AtomicU64::new(0),
    };
    let job = JOBS.start(
        (share.id, folder.to_lowercase()),
        progress,
        |job| async move {
            let Progress { owner, files } = &job.progress;
            home_folders::assign(&server, (&name, &folder), owner, files).await
        },
    );
    if job.progress.owner != owner {
        let because = "the folder is being assigned to another user: wait until that has ended";
        return Err(Problem::new(StatusCode::CONFLICT, because));
    }
    view(&job)
}

pub(super) async fn last(
    State(admin): State<Arc<Admin>>,
    Query(of): Query<HomeFolder>,
) -> Answer<HomeAssignView> {
    let key = (named(&admin, &of.name)?.id, of.folder.to_lowercase());
    let job = JOBS.last(&key).ok_or_else(|| {
        let because = "this node has not assigned the folder since its start";
        Problem::new(StatusCode::NOT_FOUND, because)
    })?;
    view(&job)
}

/// The SID of a user, who must be able to find the folder by name.
async fn account_for(admin: &Admin, user: &str, folder: &str) -> Result<Sid, Problem> {
    let bad = |because: String| Problem::new(StatusCode::BAD_REQUEST, because);
    let meant = admin.meant(user).await;
    let (sid, local, is_of_domain) = (admin.store)
        .with_state(|state| {
            let sid = principal::sid_of(state, &meant)?;
            let local = state.user_by_sid(&sid).map(|user| user.name.clone());
            let is_of_domain = sid.is_of_domain() && Token::may_come_from_a_domain(state, &sid);
            Ok((sid, local, is_of_domain))
        })
        .map_err(|error: principal::PrincipalError| bad(error.to_string()))?;
    if local.is_none() && !is_of_domain {
        return Err(bad(format!(
            "{user} is not a user: name a local user or a user of the domain"
        )));
    }
    let mut name = local.unwrap_or_else(|| sid.to_string());
    admin.name_all(vec![&mut name]).await;
    let name = name.rsplit('\\').next().unwrap_or_default();
    let mut stems = folder.match_indices('@').map(|(at, _)| &folder[..at]);
    let fits = eq_ignore_case(folder, name) || stems.any(|stem| eq_ignore_case(stem, name));
    // No domain controller may have answered.
    if fits || name == sid.to_string() {
        return Ok(sid);
    }
    let usual = name.to_lowercase();
    Err(bad(format!(
        "{user} would not find a folder named {folder:?}: rename it to {usual:?} first"
    )))
}

fn problem(error: &AssignError) -> Problem {
    let status = match error {
        AssignError::NotServed => StatusCode::SERVICE_UNAVAILABLE,
        AssignError::NoSuchFolder(_) => StatusCode::NOT_FOUND,
        _ => StatusCode::CONFLICT,
    };
    Problem::new(status, error.to_string())
}

fn view(job: &Job) -> Answer<HomeAssignView> {
    let result = job.result().map(Result::as_ref).transpose();
    let previous = result.map_err(problem)?;
    Ok(Json(HomeAssignView {
        done: previous.is_some(),
        files: job.progress.files.load(Ordering::Relaxed),
        owner: job.progress.owner.to_string(),
        previous_owner: previous.and_then(Option::as_ref).map(Sid::to_string),
    }))
}
