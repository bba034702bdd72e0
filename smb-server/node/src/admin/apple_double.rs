//! Starts the conversion of Samba's Apple metadata, and reports its progress.

use std::{collections::BTreeMap, sync::Arc};

use admin_api::apple_double::{
    AppleDoubleRequest, AppleDoubleView, SKIPPED_FILES_MAX, SkippedFile,
};
use axum::{
    Json,
    extract::{Query, State},
    http::StatusCode,
};
use parking_lot::Mutex;
use persistence_model::ShareId;
use smb_backend::RelPath;
use smb_server::{
    Refusal, Server,
    apple_double::{Step, convert_tree},
};
use smb_types::NtStatus;

use super::{Admin, Problem, change::Answer, shares::path_in_share};

/// Finished jobs whose result is kept.
const FINISHED_MAX: usize = 10;

/// A share, a path in it, and whether it is a dry run.
type Key = (ShareId, RelPath, bool);

/// The jobs of this process.
static JOBS: Mutex<BTreeMap<Key, Job>> = Mutex::new(BTreeMap::new());

#[derive(Default)]
struct Job {
    view: AppleDoubleView,
    skipped: Vec<SkippedFile>,
    failure: Option<Refusal>,
}

impl Job {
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

    fn answer(&self, path: &str) -> Answer<AppleDoubleView> {
        let Some(refusal) = &self.failure else {
            return Ok(Json(self.view.clone()));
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
                    self.view.files, refusal.because
                ),
            ),
        };
        Err(Problem::new(status, because))
    }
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
    let (mut jobs, key) = (JOBS.lock(), (share.id, path, request.dry_run));
    if let Some(running) = jobs.get(&key).filter(|job| !job.view.done) {
        return running.answer(&request.path);
    }
    if jobs.len() >= FINISHED_MAX {
        jobs.retain(|_, job| !job.view.done);
    }
    let mut job = Job::default();
    job.view.dry_run = request.dry_run;
    let answer = job.answer(&request.path);
    jobs.insert(key.clone(), job);
    tokio::spawn(run(server, share.name, key));
    answer
}

pub(super) async fn last(
    State(admin): State<Arc<Admin>>,
    Query(request): Query<AppleDoubleRequest>,
) -> Answer<AppleDoubleView> {
    let (share, path) = path_in_share(&admin, &request.name, &request.path)?;
    let jobs = JOBS.lock();
    let job = jobs
        .get(&(share.id, path, request.dry_run))
        .ok_or_else(|| {
            let because = "this node has no result of such a conversion: run it again";
            Problem::new(StatusCode::NOT_FOUND, because)
        })?;
    job.answer(&request.path)
}

async fn run(server: Arc<Server>, share: String, key: Key) {
    let report = |path: &RelPath, step| {
        if let Some(job) = JOBS.lock().get_mut(&key) {
            job.count(path, step);
        }
    };
    let result = convert_tree(&server, &share, &key.1, key.2, report).await;
    if let Some(job) = JOBS.lock().get_mut(&key) {
        job.view.skipped_files = std::mem::take(&mut job.skipped);
        (job.view.done, job.failure) = (true, result.err());
        tracing::info!(
            share,
            dry_run = key.2,
            converted = job.view.converted,
            skipped = job.view.skipped,
            failure = job.failure.as_ref().map(|refusal| refusal.because),
            "the conversion of AppleDouble files has finished"
        );
    }
}
