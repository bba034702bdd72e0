//! Begins the rewrite of a file with another CephFS layout, and tells how far it is.

use std::sync::Arc;

use admin_api::restripe::{RestripeRequest, RestripeView};
use axum::{
    Json,
    extract::{Query, State},
    http::StatusCode,
};
use holdfast_storage::restripe::{self, Job};
use persistence_model::{Share, ShareOption};
use smb_backend::RelPath;

use super::lookup::named;
use crate::{
    Admin, Problem,
    problem::{Answer, bad},
};

pub(crate) async fn restripe(
    State(admin): State<Arc<Admin>>,
    Json(request): Json<RestripeRequest>,
) -> Answer<RestripeView> {
    let (share, path) = path_in_share(&admin, &request.name, &request.path)?;
    let refusal = admin.store.with_state(|state| {
        let mut shared = state.shares_with(&ShareOption::SharedUse);
        if shared.any(|id| id == share.id) {
            Some("the share has shared-use=on, so local programs may have the file open: stop them, and set shared-use=off first")
        } else if state.origin_of(share.id).is_some() {
            Some("the share is a shadow copy: name the original share")
        } else {
            None
        }
    });
    if let Some(because) = refusal {
        return Err(Problem::new(StatusCode::CONFLICT, because));
    }
    let server = admin.current.read().clone().ok_or_else(|| {
        let because = "this node serves no clients now: use another node";
        Problem::new(StatusCode::SERVICE_UNAVAILABLE, because)
    })?;
    view(&restripe::begin(server, share, path))
}

pub(crate) async fn last_restripe(
    State(admin): State<Arc<Admin>>,
    Query(request): Query<RestripeRequest>,
) -> Answer<RestripeView> {
    let (share, path) = path_in_share(&admin, &request.name, &request.path)?;
    view(&*restripe::last(share.id, &path).ok_or_else(|| {
        let because = "this node has not rewritten the file since its start";
        Problem::new(StatusCode::NOT_FOUND, because)
    })?)
}

fn view(job: &Job) -> Answer<RestripeView> {
    let result = job.result().cloned().transpose();
    let rewritten = result.map_err(|because| Problem::new(StatusCode::CONFLICT, because))?;
    Ok(Json(RestripeView {
        done: rewritten.is_some(),
        rewritten: rewritten == Some(true),
        ..job.progress.lock().clone()
    }))
}

/// A share, and a path in it as an operator has typed it.
pub(crate) fn path_in_share(
    admin: &Admin,
    name: &str,
    typed: &str,
) -> Result<(Share, RelPath), Problem> {
    let share = named(admin, name)?;
    let path = path_in(&share.settings.path, typed);
    Ok((share, path.map_err(bad)?))
}

/// Takes a path in the share with either separator, or the file's path on a node.
fn path_in(root: &str, typed: &str) -> Result<RelPath, Problem> {
    let below = typed.strip_prefix(root.trim_end_matches('/'));
    let below = below.filter(|rest| rest.starts_with('/')).unwrap_or(typed);
    let components = below
        .split(['/', '\\'])
        .filter(|name| !["", "."].contains(name));
    RelPath::from_components(components)
        .map_err(|error| bad(format!("{typed:?} is not a path in the share: {error}")))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_path_is_taken_in_each_usual_form_and_stays_in_the_share() {
        for typed in [
            "vm/a.vhdx",
            r"\vm\a.vhdx",
            "./vm//a.vhdx",
            "/srv/vms/vm/a.vhdx",
        ] {
            assert_eq!(path_in("/srv/vms/", typed).unwrap().as_str(), "vm/a.vhdx");
        }
        for typed in ["../a", "/srv/vms/../a", ".holdfast-volume"] {
            assert!(path_in("/srv/vms", typed).is_err(), "{typed}");
        }
    }
}
