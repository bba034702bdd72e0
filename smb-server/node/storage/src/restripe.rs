//! Rewrites a closed file on CephFS with the layout that makes its failover fast.

use std::sync::Arc;

use admin_api::restripe::RestripeView;
use holdfast_base::{
    jobs::{self, Jobs},
    may_hang,
};
use parking_lot::Mutex;
use persistence_model::{Share, ShareId};
use smb_backend::{Backend as _, BackendError, FileKey, PosixBackend, RelPath, Rewrite};
use smb_server::{Refusal, Server, exclusive_open::ExclusiveOpen};

use super::backends::{open, text};

/// A share, and a path as the operator has typed it.
type Key = (ShareId, String);

/// The jobs of this process.
static JOBS: Jobs<Key, Job> = Jobs::empty();

/// A rewrite. Its result tells whether the file was replaced.
pub type Job = jobs::Job<Mutex<RestripeView>, Result<bool, String>>;

/// The latest rewrite of a file in this process.
pub fn last(share: ShareId, path: &RelPath) -> Option<Arc<Job>> {
    JOBS.last(&(share, path.to_smb()))
}

/// Begins a rewrite, or returns the one that is under way.
pub fn begin(server: Arc<Server>, share: Share, path: RelPath) -> Arc<Job> {
    JOBS.start(
        (share.id, path.to_smb()),
        Mutex::default(),
        |job| async move {
            let (name, file) = (share.name.clone(), path.to_string());
            let result = run(&server, share, path, &job).await;
            tracing::info!(share = name, file, ?result, "restriping has ended");
            result
        },
    )
}

/// Tells whether the file was replaced.
async fn run(
    server: &Arc<Server>,
    share: Share,
    path: RelPath,
    job: &Arc<Job>,
) -> Result<bool, String> {
    let served = server.share(&share.name).await;
    let served = served.map_err(|refusal| format!("{}: use another node", refusal.because))?;
    let (backend, path, key) = may_hang::run(move || find(&share, &path)).await?;
    let exclusive = ExclusiveOpen::open(server, served, (path.clone(), key), "restripe").await;
    let exclusive = Arc::new(exclusive.map_err(refused)?);
    let (held, job) = (Arc::clone(&exclusive), Arc::clone(job));
    let runtime = tokio::runtime::Handle::current();
    let result = may_hang::run(move || {
        let rewrite = backend.begin_rewrite(&path, key).map_err(text)?;
        if !copy(&rewrite, &held, &job)? {
            return Ok(false);
        }
        let directory = rewrite.directory().map_err(text)?;
        let _guard = runtime
            .block_on(held.hold_name(directory))
            .map_err(refused)?;
        rewrite
            .replace()
            .map(|()| true)
            .map_err(|error| match error {
                BackendError::KeyMismatch { .. } => {
                    "the file was changed during the copy, and keeps its layout: try again"
                        .to_owned()
                }
                error => text(error),
            })
    });
    let result = result.await;
    exclusive.close(result == Ok(true)).await;
    result
}

/// The file, with its path as on disk and without links.
fn find(share: &Share, path: &RelPath) -> Result<(PosixBackend, RelPath, FileKey), String> {
    let backend = open(share).map_err(text)?;
    if backend.ceph_mount().is_none() {
        return Err(format!(
            "share {} is not on CephFS: only files there have a layout",
            share.name
        ));
    }
    let entry = backend.lookup(path).map_err(text)?;
    let path = backend.resolve_links(&entry.path).map_err(text)?;
    if entry.metadata.is_directory() {
        return Err(format!("{:?} is a directory: name a file", path.as_str()));
    }
    Ok((backend, path, entry.metadata.key))
}

/// False: the file has the layout already.
fn copy(rewrite: &Rewrite, exclusive: &ExclusiveOpen, job: &Job) -> Result<bool, String> {
    let (old, new) = rewrite.stripings().ok_or("the file is not on CephFS")?;
    *job.progress.lock() = RestripeView {
        old_layout: old.to_string(),
        new_layout: new.to_string(),
        size_bytes: rewrite.size(),
        ..RestripeView::default()
    };
    if old == new {
        return Ok(false);
    }
    let set = rewrite.set_striping(new);
    set.map_err(|error| format!("{error}: the key of the mount needs the flag `p`"))?;
    let copied = rewrite.copy(&|bytes| {
        job.progress.lock().copied_bytes += bytes;
        exclusive.is_open()
    });
    match copied {
        Ok(()) => Ok(true),
        Err(_) if !exclusive.is_open() => Err(
            "the copy was cancelled, because its handle was closed; the file is unchanged"
                .to_owned(),
        ),
        Err(error) => Err(format!("{error}; the file is unchanged")),
    }
}

fn refused(refusal: Refusal) -> String {
    let remedy = match refusal.status {
        smb_types::NtStatus::SHARING_VIOLATION => {
            "stop its virtual machine or database first; `holdfast handles` shows the client"
        }
        _ => "try again",
    };
    format!("{}, so the file is unchanged: {remedy}", refusal.because)
}
