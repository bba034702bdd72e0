//! Begins a change of file permissions, and reports its progress.

use std::{
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
    time::Duration,
};

use admin_api::{
    answer::Named,
    file_acl::{FileAclChange, FileAclProgress, UnchangedFile},
};
use axum::{
    Extension, Json,
    extract::{Query, State},
    http::StatusCode,
};
use holdfast_base::jobs::{self, Jobs};
use persistence_model::ShareId;
use smb_server::{
    access::share_acl::ShareRights,
    file_acl::{self, AclEdit, AclError, Progress, Report},
};

use super::{account, advice, problem, serving, share_and_path, words::full_path};
use crate::{
    Admin, Problem,
    caller::Requester,
    problem::{Answer, bad},
    shares::lookup::named,
};

/// The response waits so long for the result, so that the audit log has most refusals.
const ANSWER_WAIT: Duration = Duration::from_secs(2);
const ANSWER_LOOK: Duration = Duration::from_millis(10);

/// The last change in each share on this node. One runs at a time, because paths may overlap.
static JOBS: Jobs<ShareId, Job> = Jobs::empty();
static NEXT_ID: AtomicU64 = AtomicU64::new(1);

/// A change. Its result has the warnings about other rules.
type Job = jobs::Job<Running, Result<(Report, Vec<String>), AclError>>;

struct Running {
    id: u64,
    share: String,
    request: FileAclChange,
    progress: Progress,
}

pub(crate) async fn grant(
    State(admin): State<Arc<Admin>>,
    Extension(requester): Extension<Requester>,
    Json(request): Json<FileAclChange>,
) -> Answer<FileAclProgress> {
    match request.rights.as_deref().map(str::parse) {
        Some(Ok(rights @ (ShareRights::Full | ShareRights::Change | ShareRights::Read))) => {
            start(admin, &requester, request, Some(rights)).await
        }
        _ => Err(bad("a grant needs the rights full, change or read")),
    }
}

pub(crate) async fn revoke(
    State(admin): State<Arc<Admin>>,
    Extension(requester): Extension<Requester>,
    Json(request): Json<FileAclChange>,
) -> Answer<FileAclProgress> {
    if request.rights.is_some() {
        return Err(bad(
            "revoke removes all rights of the account: to leave it some, grant those",
        ));
    }
    start(admin, &requester, request, None).await
}

async fn start(
    admin: Arc<Admin>,
    requester: &Requester,
    request: FileAclChange,
    rights: Option<ShareRights>,
) -> Answer<FileAclProgress> {
    let at = share_and_path(&admin, &request.path)?;
    let edit = AclEdit {
        account: account(&admin, &request.who).await?,
        grants: rights.map(ShareRights::mask),
        stops_inheriting: request.no_inherit,
        force: request.force,
    };
    let (id, server) = (named(&admin, &at.0)?.id, serving(&admin)?);
    let running = Running {
        id: NEXT_ID.fetch_add(1, Ordering::Relaxed),
        share: at.0.clone(),
        request: request.clone(),
        progress: Progress::default(),
    };
    let operator = requester.as_operator();
    let job = JOBS.start(id, running, |job| async move {
        let Running {
            request, progress, ..
        } = &job.progress;
        let done = file_acl::change(&server, (&at.0, &at.1), (&edit, &operator), progress).await?;
        let mut warnings = Vec::new();
        if let Some(rights) = rights {
            let granted = (&*request.who, edit.account, rights);
            warnings.extend(advice::still_refused(&admin, at, granted).await);
        }
        Ok((done, warnings))
    });
    if job.progress.request != request {
        let because = format!(
            "the permissions of {} are being changed: wait until that has ended",
            job.progress.request.path
        );
        return Err(Problem::new(StatusCode::CONFLICT, because));
    }
    let until = tokio::time::Instant::now() + ANSWER_WAIT;
    while job.result().is_none() && tokio::time::Instant::now() < until {
        tokio::time::sleep(ANSWER_LOOK).await;
    }
    view(&job)
}

pub(crate) async fn last(
    State(admin): State<Arc<Admin>>,
    Query(share): Query<Named>,
) -> Answer<FileAclProgress> {
    let job = JOBS.last(&named(&admin, &share.name)?.id).ok_or_else(|| {
        let because = "this node has changed no file permissions in the share since its start: run \
                       the command again";
        Problem::new(StatusCode::NOT_FOUND, because)
    })?;
    view(&job)
}

fn view(job: &Job) -> Answer<FileAclProgress> {
    let result = job.result().map(Result::as_ref).transpose();
    let (result, running) = (result.map_err(problem)?, &job.progress);
    let mut view = FileAclProgress {
        id: running.id,
        change: running.request.clone(),
        done: result.is_some(),
        checked: running.progress.checked.load(Ordering::Relaxed),
        changed: running.progress.changed.load(Ordering::Relaxed),
        ..FileAclProgress::default()
    };
    if let Some((report, warnings)) = result {
        (view.failed, view.kept) = (report.failed, report.kept);
        view.warnings.clone_from(warnings);
        for (path, note) in &report.notes {
            view.unchanged.push(UnchangedFile {
                path: full_path(&running.share, path),
                failed: note.is_failure(),
                because: note.to_string(),
            });
        }
    }
    Ok(Json(view))
}
