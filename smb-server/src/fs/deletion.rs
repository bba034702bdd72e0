//! Removes from the file system what the records say is to be deleted, then tells them
//! (delete-on-close, delete disposition).
//!
//! Whether a file is to be deleted is the records' decision; paths of streams are written
//! `directory\file:stream`.

use std::{sync::Arc, time::Duration};

use persistence_model::{
    Command, DeleteId, FileKey, LeaseId, Link, Open, OpenId, PendingDelete, State,
};
use smb_backend::{BackendError, FileKind, RelPath, Stability};
use smb_proto::{info::NotifyAction, message::change_notify::CompletionFilter};
use smb_types::NtStatus;

use super::{apple_double, moved_stream, parent_lease, recycle, vetoed_leftovers};
use crate::{
    access::Names,
    apple::AFP_RESOURCE,
    blocking::blocking,
    error::Refusal,
    fs::view::with_lookup_rules,
    notify::{self, NamedChange},
    state::{Server, Share, open_path::split_recorded},
    store::StoreExt as _,
};

/// Pause before a failed removal is tried again; it grows.
const RETRY_PAUSE: Duration = Duration::from_secs(1);
/// The longest pause.
const RETRY_PAUSE_MAX: Duration = Duration::from_secs(60);
/// How long one try to remove a file waits for the removal of its streams.
const STREAMS_WAIT: Duration = Duration::from_secs(10);
/// How long a request waits for the removal of a name of its file.
const FILE_WAIT: Duration = Duration::from_secs(1);

/// The backend's name of a file that the records know.
#[must_use]
pub fn backend_key(file: FileKey) -> smb_backend::FileKey {
    smb_backend::FileKey {
        volume: file.volume,
        inode: file.inode,
        generation: file.generation,
        stream: file.stream,
    }
}

/// What became of a removal.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Removal {
    /// The file is gone, or stays for good.
    Over,
    /// The file stays, because the recycle bin does not take it.
    Refused,
    /// The share is not served here, or does not answer: the file's state is unknown.
    NotServed,
    /// This node has no lease. It may get one again, or be declared dead.
    NoLease,
    /// The file system fails. That may pass.
    Failed,
}

impl Removal {
    fn is_final(self) -> bool {
        matches!(self, Self::Over | Self::Refused)
    }
}

/// Removes the file, if it is still the one that was meant, and reports. What may not be removed is
/// reported too: the name stays, the record goes. If the share is not served here, or its file
/// system fails, the deletion stays due: another node is assigned, and this one tries again.
pub async fn perform(server: &Arc<Server>, delete: &PendingDelete) {
    if try_once(server, delete, None).await.is_final() {
        conclude(server, delete).await;
    }
}

/// Starts the deletions of some files that the records want from this node.
pub(crate) fn start_due(server: &Arc<Server>, is_meant: impl Fn(FileKey) -> bool) {
    let node = server.store.node();
    let due: Vec<_> = server.store.with_state(|state| {
        state
            .due_deletes()
            .filter(|delete| delete.node == node && is_meant(delete.file))
            .cloned()
            .collect()
    });
    for delete in due {
        let server = Arc::clone(server);
        tokio::spawn(async move { perform(&server, &delete).await });
    }
}

/// Tells the records. If they do not answer, it goes on behind the caller's back.
async fn conclude(server: &Arc<Server>, delete: &PendingDelete) {
    if !done(server, delete.id()).await {
        let (server, delete) = (Arc::clone(server), delete.clone());
        tokio::spawn(async move { try_again(&server, &delete).await });
    }
}

/// Deletes a file for a client that waits for its CLOSE, which is answered when the file is gone.
/// The records are updated after the answer, and requests for the name wait for that meanwhile.
/// The holder of the directory lease `by` knows of the deletion, and is not notified.
///
/// # Errors
/// CANNOT_DELETE if the file stays because the recycle bin does not take it.
pub(crate) async fn remove_for_close(
    server: &Arc<Server>,
    delete: &PendingDelete,
    by: Option<LeaseId>,
) -> Result<(), Refusal> {
    let removal = try_once(server, delete, by).await;
    if removal.is_final() {
        let (server, delete) = (Arc::clone(server), delete.clone());
        tokio::spawn(async move { conclude(&server, &delete).await });
    }
    if removal == Removal::Refused {
        return Err(recycle::NOT_KEPT);
    }
    Ok(())
}

/// Removes a file that no other client has open, at any node, before the records hear of it. False:
/// it is there still, and they have to remember that it goes.
pub async fn perform_before_close(
    server: &Arc<Server>,
    delete: &PendingDelete,
    by: Option<LeaseId>,
) -> bool {
    remove_and_tell(server, delete, by).await == Removal::Over
}

/// Tries once, and goes on behind the caller's back while the file system fails.
async fn try_once(server: &Arc<Server>, delete: &PendingDelete, by: Option<LeaseId>) -> Removal {
    let removal = remove_and_tell(server, delete, by).await;
    if removal == Removal::Failed {
        tracing::warn!(
            share = delete.share.0,
            "a file marked for deletion could not be removed: this or another node retries when \
             the file system is available"
        );
    }
    if matches!(removal, Removal::Failed | Removal::NoLease) {
        let (server, delete) = (Arc::clone(server), delete.clone());
        tokio::spawn(async move { try_again(&server, &delete).await });
    }
    removal
}

/// Tries until the file system and the records answer, or the deletion is not this node's any more.
async fn try_again(server: &Arc<Server>, delete: &PendingDelete) {
    let mut pause = server.config.share_wait.min(RETRY_PAUSE);
    loop {
        tokio::time::sleep(pause).await;
        let is_ours = server.store.with_state(|state| {
            let mut due = state.due_deletes();
            due.any(|due| due.id() == delete.id() && due.node == server.store.node())
        });
        if !is_ours {
            return;
        }
        match remove_and_tell(server, delete, None).await {
            Removal::Over | Removal::Refused if done(server, delete.id()).await => return,
            // Who serves the share next does what is due.
            Removal::NotServed => return,
            Removal::Failed => pause = (pause * 2).min(RETRY_PAUSE_MAX),
            // No backoff while the quorum is missing: the name stays blocked until it is back.
            Removal::Over | Removal::Refused | Removal::NoLease => {}
        }
    }
}

async fn remove_and_tell(
    server: &Arc<Server>,
    delete: &PendingDelete,
    by: Option<LeaseId>,
) -> Removal {
    // Without a record the share was removed, and nothing is deleted.
    let Some(record) = server
        .store
        .with_state(|state| state.share(delete.share).cloned())
    else {
        return Removal::Over;
    };
    if !streams_are_removed(server, delete.file).await {
        return Removal::Failed;
    }
    server.snapshots.holds.pass(delete.share).await;
    let io = server.share_io(&record);
    let mut hung = io.watch();
    let slot = tokio::select! {
        slot = io.slot() => Some(slot),
        // A call that waits for one blocked file does not stop the deletion of others.
        _ = hung.wait_for(Option::is_some) => io.try_slot(),
    };
    let Some((_slot, share)) =
        slot.and_then(|slot| Some((slot, server.share_by_id(delete.share)?)))
    else {
        server.share_health.request_handover(delete.share);
        return Removal::NotServed;
    };
    if let (true, Some((path, None))) = (share.features().apple, split_recorded(&delete.path)) {
        let (file, how) = (
            (&path, backend_key(delete.file)),
            apple_double::Removal::Delete,
        );
        apple_double::before_removal(server, &share, file, how).await;
    }
    // Another node may have taken the deletion over while this one waited. A stream or hard link
    // that was made again since has the same key.
    let _access = server.store.begin_io(delete.file, OpenId(0));
    if !server.store.lease_valid() {
        return Removal::NoLease;
    }
    let Some(names) = share.names() else {
        return Removal::Over;
    };
    let stability = if share.is_ca {
        Stability::Stable
    } else {
        Stability::Cached
    };
    let error = match blocking(|| remove(server, &share, names, delete, stability)) {
        Ok(()) => {
            report(server, &share, delete, by);
            return Removal::Over;
        }
        Err(NotRemoved::ByBin(error)) if recycle::is_refusal(&error) => return Removal::Refused,
        Err(NotRemoved::ByBin(error) | NotRemoved::ByBackend(error)) => error,
    };
    after_failure(server, delete, &error)
}

/// Waits until the deleted streams of a file are removed, before the file loses a name. A stream is
/// found by that name, and would otherwise stay with the file's other names. False: not in time.
async fn streams_are_removed(server: &Server, file: FileKey) -> bool {
    let first = |state: &State| state.stream_deletes(file).next().map(|delete| delete.file);
    file != file.unnamed() || are_removed(server, STREAMS_WAIT, first).await
}

/// Waits until the deleted streams of files are removed, before the files are renamed or replaced.
///
/// # Errors
/// FILE_NOT_AVAILABLE if that takes too long.
pub(crate) async fn wait_for_streams(
    server: &Server,
    files: impl IntoIterator<Item = FileKey>,
) -> Result<(), Refusal> {
    for file in files {
        if !streams_are_removed(server, file).await {
            let because = "a deleted stream of the file is not removed yet";
            return Err(Refusal::new(NtStatus::FILE_NOT_AVAILABLE, because));
        }
    }
    Ok(())
}

/// Waits for the removal of a file that the open of a stream has kept until its CLOSE. Any node may
/// have to do that.
pub(crate) async fn wait_for_file_of(server: &Server, stream: FileKey) {
    let due = |state: &State| {
        let mut deletes = state.deletes_of(stream.unnamed());
        deletes.find(|it| state.is_due(it)).map(|it| it.file)
    };
    are_removed(server, FILE_WAIT, due).await;
}

/// Waits until the removal of a name is recorded, before its file gets that name again. A CLOSE is
/// answered earlier.
pub(crate) async fn wait_for_name(server: &Server, open: &crate::state::Open, path: &RelPath) {
    let (file, share) = (open.file, open.tree.share.share_id);
    let due = |state: &State| {
        let is_named = |it: &PendingDelete| {
            state.is_same_link(file, &it.link(), &Link::new(file, share, &path.to_smb()))
        };
        state
            .deletes_of(file)
            .find(|it| is_named(it) && state.is_due(it))
            .map(|it| it.file)
    };
    are_removed(server, FILE_WAIT, due).await;
}

/// Waits until `first` finds no removal any more. False: not in time.
async fn are_removed(
    server: &Server,
    limit: Duration,
    first: impl Fn(&State) -> Option<FileKey>,
) -> bool {
    let next = || server.store.with_state(&first);
    let removed = async {
        while let Some(file) = next() {
            let mut watch = server.file_watches.watch(file);
            if next() == Some(file) {
                watch.changed().await;
            }
        }
    };
    next().is_none() || tokio::time::timeout(limit, removed).await.is_ok()
}

/// What an error of the file system means for a removal.
fn after_failure(server: &Server, delete: &PendingDelete, error: &BackendError) -> Removal {
    // MS-FSA 2.1.5.5: a directory that holds something stays, without a word.
    let is_usual = matches!(
        error.status(),
        NtStatus::OBJECT_NAME_NOT_FOUND
            | NtStatus::OBJECT_PATH_NOT_FOUND
            | NtStatus::DIRECTORY_NOT_EMPTY
    );
    if error.is_failure_of_storage() {
        tracing::debug!(%error, "a file marked for deletion is not deleted yet");
        server.share_health.request_handover(delete.share);
        return Removal::Failed;
    }
    if is_usual {
        tracing::debug!(%error, "a file to be deleted is gone already, or a directory not empty");
    } else {
        tracing::warn!(%error, "file marked for deletion not deleted: delete it manually");
    }
    Removal::Over
}

/// False: the record may have stayed. The next try finds nothing to remove and reports again.
async fn done(server: &Server, delete: DeleteId) -> bool {
    let reported = server.propose(Command::DeleteDone { delete }).await;
    if let Err(refusal) = &reported {
        tracing::debug!(because = refusal.because, "a deletion is not reported yet");
    }
    reported.is_ok()
}

/// Tells those who watch the directory, and those who cache it.
fn report(server: &Arc<Server>, share: &Share, delete: &PendingDelete, by: Option<LeaseId>) {
    let (path, stream) = split_stream(&delete.path);
    // What was set aside has lost its name before.
    let path = RelPath::parse_recorded(&path.replace('/', "\\"));
    let Some(path) = path.ok().filter(|path| !path.is_set_aside()) else {
        return;
    };
    let (action, filter) = match stream {
        Some(_) => (NotifyAction::RemovedStream, CompletionFilter::STREAM_NAME),
        None if delete.is_directory => (NotifyAction::Removed, CompletionFilter::DIR_NAME),
        None => (NotifyAction::Removed, CompletionFilter::FILE_NAME),
    };
    notify::report_all(
        server,
        delete.share,
        &[NamedChange {
            path: &path,
            stream,
            action,
            filter,
        }],
    );
    if stream.is_none() {
        parent_lease::entry_changed(server, share, &path, by);
    }
}

/// What has refused a removal.
#[derive(Debug, thiserror::Error)]
enum NotRemoved {
    #[error(transparent)]
    ByBin(BackendError),
    #[error(transparent)]
    ByBackend(#[from] BackendError),
}

fn remove(
    server: &Arc<Server>,
    share: &Share,
    names: &Names,
    delete: &PendingDelete,
    stability: Stability,
) -> Result<(), NotRemoved> {
    let (path, stream) = split_stream(&delete.path);
    let folded = path.replace('/', "\\");
    let path =
        RelPath::parse_recorded(&folded).map_err(|error| BackendError::from_path(error, path))?;
    if stream.is_none()
        && recycle::keep(server, share, delete, &path, stability).map_err(NotRemoved::ByBin)?
    {
        return Ok(());
    }
    // macOS deletes a resource fork only by truncating it.
    if share.features().apple && stream.is_some_and(|name| name.eq_ignore_ascii_case(AFP_RESOURCE))
    {
        return Ok(());
    }
    let seen = with_lookup_rules(&share.features(), path.clone(), false);
    if let (None, Some(open)) = (stream, open_by_other_name(server, delete))
        && names.keep_for_open((&seen, backend_key(delete.file)), open.0, stability)?
    {
        return Ok(());
    }
    let unlink = || names.remove(delete, &seen, stream, backend_key(delete.file), stability);
    let not_empty = match (unlink(), stream) {
        (Err(error @ BackendError::NotEmpty { .. }), _) => error,
        (Err(error), Some(stream)) if !error.is_failure_of_storage() => {
            let is_removed = moved_stream::remove(server, delete, stream, stability)?;
            return is_removed.then_some(()).ok_or(error.into());
        }
        (removed, _) => return Ok(removed?),
    };
    let leftovers = vetoed_leftovers::find(server, share, &*names.backend, &path)?;
    if leftovers.is_empty() {
        return Err(not_empty.into());
    }
    for (path, key) in leftovers {
        let leftover = PendingDelete {
            file: share.file_key(key),
            path: path.to_smb(),
            is_directory: false,
            ..delete.clone()
        };
        remove(server, share, names, &leftover, stability)?;
    }
    Ok(unlink()?)
}

/// An open of the file or of a stream of it, by a name that is not being removed. If the file has
/// no such name, a program outside SMB has moved it, and a reclaim will search for it.
fn open_by_other_name(server: &Server, delete: &PendingDelete) -> Option<OpenId> {
    let file = delete.file;
    let find = |state: &State| {
        let records = state
            .file(&file)
            .into_iter()
            .chain(state.named_streams(&file));
        let mut opens = records
            .flat_map(|it| &it.opens)
            .filter_map(|id| state.open(*id));
        let is_other = |open: &&Open| {
            let link = || Link::new(file, open.share, &open.path);
            (open.share, &*open.path) != (delete.share, &*delete.path)
                && !state.is_same_link(file, &delete.link(), &link())
        };
        opens.find(is_other).map(|open| open.id)
    };
    (!delete.is_directory).then(|| server.store.with_state(find))?
}

/// Looks once at each file system that this node serves for files that were set aside and that no
/// client has open any more: all nodes had lost their records at once, or one died before it had
/// marked the file.
pub(crate) fn sweep_set_aside(server: &Arc<Server>) {
    for share in server.shares_in_use() {
        if share.names().is_some_and(|names| names.begin_sweep()) {
            let server = Arc::clone(server);
            tokio::spawn(async move { sweep(&server, &share).await });
        }
    }
}

async fn sweep(server: &Arc<Server>, share: &Share) {
    let (Some(names), Some(io)) = (share.names(), &share.io) else {
        return;
    };
    let _slot = io.slot().await;
    let files = blocking(|| names.files_set_aside()).unwrap_or_default();
    // The records know of a file before it is set aside; this node may hear of that later.
    if files.is_empty() || server.store.catch_up().await.is_err() {
        return;
    }
    for (path, key, kind) in files {
        let removal = PendingDelete {
            file: share.file_key(key),
            share: share.share_id,
            path: path.to_smb(),
            is_directory: kind == FileKind::Directory,
            node: server.store.node(),
        };
        let is_known = server.store.with_state(|state| {
            state.has_record_of(removal.file)
                || !state.is_due(&removal)
                || state
                    .pending_deletes()
                    .any(|delete| delete.file == removal.file)
        });
        if is_known {
            names.sweep_again();
            continue;
        }
        let remove = || {
            if recycle::keep(server, share, &removal, &path, Stability::Cached)? {
                return Ok(());
            }
            names.remove_set_aside(&path, key, kind)
        };
        if let Err(error) = blocking(remove) {
            tracing::debug!(%error, "a deleted file that nobody has open any more stays");
        }
    }
}

/// Splits `directory\file:stream` (a trailing `:$DATA` is dropped).
fn split_stream(path: &str) -> (&str, Option<&str>) {
    match path.split_once(':') {
        Some((path, stream)) => {
            let stream = stream.split_once(':').map_or(stream, |(name, _)| name);
            (path, Some(stream).filter(|name| !name.is_empty()))
        }
        None => (path, None),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn streams_are_told_from_files() {
        assert_eq!(split_stream("a\\b"), ("a\\b", None));
        assert_eq!(split_stream("a\\b:s"), ("a\\b", Some("s")));
        assert_eq!(split_stream("b:s:$DATA"), ("b", Some("s")));
        assert_eq!(split_stream("b::$DATA"), ("b", None));
    }
}
