//! Starts the conversion of Samba's Apple metadata, and reports its progress.

use std::sync::Arc;

use admin_api::apple_double::{
    AppleDoubleRequest, AppleDoubleView, SKIPPED_FILES_MAX, SkippedFile,
};
use axum::{
    Json,
    extract::{Query, State},
    http::StatusCode,
};
use holdfast_base::jobs::{self, Jobs};
use parking_lot::Mutex;
use persistence_model::ShareId;
use smb_backend::RelPath;
use smb_server::{
    Refusal, Server,
    apple_double::{Step, convert_tree},
};
use smb_types::NtStatus;

use super::{Admin, Problem, problem::Answer, shares::path_in_share};

/// A share, a path in it, and whether it is a dry run.
type Key = (ShareId, RelPath, bool);

/// The jobs of this process.
static JOBS: Jobs<Key, Job> = Jobs::empty();

type Job = jobs::Job<Mutex<Progress>, Result<(), Refusal>>;

#[derive(Default)]
struct Progress {
    view: AppleDoubleView,
    skipped: Vec<SkippedFile>,
}

impl Progress {
    fn count(&mut self, path: &RelPath, step: Step) {
        self.view.files += 1;
        self.view.converted += u64::from(matches!(step, Step::Converted));
        let Step::Skipped(obstacle) = step else {
            return;
        };
        self.view.skipped += 1;
        if self.skipped.len() < SKIPPED_FILES_MAX {
            let mut file = SkippedFile::default();
            path.as_str().clone_into(&mut file.path);
            obstacle.code().clone_into(&mut file.reason);
            file.message = obstacle.to_string();
            self.skipped.push(file);
        }
    }
}

fn answer(job: &Job, path: &str) -> Answer<AppleDoubleView> {
    let result = job.result();
    let mut view = job.progress.lock().view.clone();
    let Some(Err(refusal)) = result else {
        view.done = result.is_some();
        return Ok(Json(view));
    };
    let (status, because) = match refusal.status {
        NtStatus::OBJECT_NAME_NOT_FOUND | NtStatus::OBJECT_PATH_NOT_FOUND => (
            StatusCode::NOT_FOUND,
            format!("{path:?} does not exist in the share: check the path"),
        ),
        NtStatus::ACCESS_DENIED => (StatusCode::CONFLICT, refusal.because.to_owned()),
        status => (
            StatusCode::SERVICE_UNAVAILABLE,
            format!(
                "the conversion stopped after {} files: {} ({status}); check `holdfast \
                     status`, and run it again",
                view.files, refusal.because
            ),
        ),
    };
    Err(Problem::new(status, because))
}

/// Starts a conversion, unless the same one is in progress.
pub(super) async fn convert(
    State(admin): State<Arc<Admin>>,
    Json(request): Json<AppleDoubleRequest>,
) -> Answer<AppleDoubleView> {
    let (share, path) = path_in_share(&admin, &request.name, &request.path)?;
    let server = admin.current.read().clone().ok_or_else(|| {
        let because = "this node serves no clients now: use another node";
        Problem::new(StatusCode::SERVICE_UNAVAILABLE, because)
    })?;
    let (key, mut progress) = ((share.id, path, request.dry_run), Progress::default());
    progress.view.dry_run = request.dry_run;
    let job = JOBS.start(key.clone(), progress.into(), |job| {
        run(server, share.name, key, job)
    });
    answer(&job, &request.path)
}

pub(super) async fn last(
    State(admin): State<Arc<Admin>>,
    Query(request): Query<AppleDoubleRequest>,
) -> Answer<AppleDoubleView> {
    let (share, path) = path_in_share(&admin, &request.name, &request.path)?;
    let job = JOBS
        .last(&(share.id, path, request.dry_run))
        .ok_or_else(|| {
            let because = "this node has no result of such a conversion: run it again";
            Problem::new(StatusCode::NOT_FOUND, because)
        })?;
    answer(&job, &request.path)
}

async fn run(
    server: Arc<Server>,
    share: String,
    (_, path, dry_run): Key,
    job: Arc<Job>,
) -> Result<(), Refusal> {
    let report = |path: &RelPath, step| job.progress.lock().count(path, step);
    let result = convert_tree(&server, &share, &path, dry_run, report).await;
    let Progress { view, skipped } = &mut *job.progress.lock();
    view.skipped_files = std::mem::take(skipped);
    tracing::info!(
        share,
        dry_run,
        converted = view.converted,
        skipped = view.skipped,
        failure = result.as_ref().err().map(|refusal| refusal.because),
        "the conversion of AppleDouble files has finished"
    );
    result
}
