//! What READ, WRITE, SET_INFO and IOCTL have in common: locks of others, caches of others, whether
//! this node still has the open.
//!
//! Knows nothing of the messages.

use std::sync::Arc;

use persistence_model::{Command, FileKey, IoKind, Outcome, State};
use smb_backend::{BackendFile, Metadata, RelPath};
use smb_types::NtStatus;

use super::{RequestContext, create::target::Target, parent_lease, wait::propose_and_wait};
use crate::{
    blocking::blocking,
    error::Refusal,
    state::{Open, Server},
    store::{IoGuard, StoreExt as _},
};

/// Bytes that an operation is about to touch.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Touch {
    pub(crate) offset: u64,
    pub(crate) length: u64,
}

/// Rounds of telling others to give up their caches; in each of them another open began to cache.
const BREAK_ROUNDS_MAX: u32 = 100;

/// Makes sure that an operation may go on: no byte-range lock in its way, no other open caching
/// what it makes untrue. One look at the local replica; the log is asked only when a client must be
/// told.
///
/// Keep the result until the file system has answered, and propose nothing before: what takes
/// rights to the file waits for it, on every node.
///
/// # Errors
/// FILE_LOCK_CONFLICT; FILE_CLOSED when the open is gone; what waiting can end with;
/// FILE_NOT_AVAILABLE when others begin to cache faster than they can be told.
// MS-SMB2 3.3.5.12, 3.3.5.13; MS-FSA 2.1.4.10, 2.1.4.12
pub(crate) async fn check_conflicts(
    ctx: &mut RequestContext,
    open: &Open,
    kind: IoKind,
    touch: Option<Touch>,
) -> Result<IoGuard, Refusal> {
    let write = !matches!(kind, IoKind::Read);
    for _ in 0..BREAK_ROUNDS_MAX {
        let (guard, cached) = begin_unlocked(ctx, open, |state| {
            let is_locked = touch.is_some_and(|touch| is_locked(state, open, touch, write));
            (!is_locked).then(|| state.must_break_for(&open.file, open.open_id, kind))
        })
        .await?;
        if !cached {
            check_still_owned(ctx, open)?;
            return Ok(guard);
        }
        drop(guard);
        let (file, by_open) = (open.file, Some(open.open_id));
        let ended = Some((open.ended.clone(), NtStatus::FILE_CLOSED));
        let outcome = propose_and_wait(
            ctx,
            || Command::BreakForIo {
                file,
                by_open,
                kind,
            },
            ended,
        )
        .await?;
        done(&outcome)?;
        // Before the answer says that what others have cached is no longer so.
        ctx.server.pending_breaks.told(open.file).await;
    }
    Err(Refusal::new(
        NtStatus::FILE_NOT_AVAILABLE,
        "others begin to cache the file faster than they can be told not to",
    ))
}

const LOCK_CONFLICT: Refusal = Refusal::new(
    NtStatus::FILE_LOCK_CONFLICT,
    "a byte-range lock is in the way",
);

fn is_locked(state: &State, open: &Open, touch: Touch, write: bool) -> bool {
    state.lock_conflict(&open.file, open.open_id, touch.offset, touch.length, write)
}

/// Announces an access and looks at the local replica; `look` returns `None` for a lock in the way.
/// That lock may be gone by the answer of another node: it counts only when the replica has caught
/// up. The access is not announced meanwhile, since a node that has lost the log must be able to
/// say that it touches no file any more.
///
/// # Errors
/// FILE_LOCK_CONFLICT; FILE_NOT_AVAILABLE when the replica cannot catch up.
async fn begin_unlocked<R>(
    ctx: &RequestContext,
    open: &Open,
    look: impl Fn(&State) -> Option<R>,
) -> Result<(IoGuard, R), Refusal> {
    let store = &ctx.server.store;
    let begin = || {
        // Before the records are looked at, or what they say could change unnoticed before the file
        // system is asked.
        let guard = store.begin_io(open.file, open.open_id);
        store.with_state(&look).map(|seen| (guard, seen))
    };
    if let Some(begun) = begin() {
        return Ok(begun);
    }
    store.catch_up().await?;
    begin().ok_or(LOCK_CONFLICT)
}

/// Announces that a file is read for an operation on another one, and makes sure that no byte-range
/// lock is in the way. No cache is broken: it is for what is not a READ.
///
/// # Errors
/// FILE_LOCK_CONFLICT; FILE_NOT_AVAILABLE.
pub(crate) async fn clear_source(
    ctx: &RequestContext,
    source: &Open,
    touch: Touch,
) -> Result<IoGuard, Refusal> {
    let look = |state: &State| (!is_locked(state, source, touch, false)).then_some(());
    Ok(begin_unlocked(ctx, source, look).await?.0)
}

/// Makes sure that no other node may speak for this open by now.
///
/// # Errors
/// FILE_CLOSED; FILE_NOT_AVAILABLE while this node has lost its right to answer.
pub(crate) fn check_still_owned(ctx: &RequestContext, open: &Open) -> Result<(), Refusal> {
    if open.is_revoked() {
        return Err(Refusal::new(
            NtStatus::FILE_CLOSED,
            "the open was taken away",
        ));
    }
    if !ctx.server.store.lease_valid() {
        return Err(Refusal::new(
            NtStatus::FILE_NOT_AVAILABLE,
            "this node may not answer clients now",
        ));
    }
    Ok(())
}

/// What the records say to a command that has no grant.
///
/// # Errors
/// The status of a refusal; FILE_NOT_AVAILABLE for a rejection, which only a stale node gets.
pub(crate) fn done(outcome: &Outcome) -> Result<(), Refusal> {
    match outcome {
        Outcome::Refused(status) => Err(Refusal::new(*status, "the records refuse")),
        Outcome::Rejected(_) => Err(Refusal::new(
            NtStatus::FILE_NOT_AVAILABLE,
            "the records reject this node's command",
        )),
        _ => Ok(()),
    }
}

/// Where the open's file is now: another open, on this or another node, may have renamed it or a
/// directory above it.
pub(crate) fn current_path(server: &Server, open: &Open) -> RelPath {
    let known = open.path.read().clone();
    let recorded = server.store.with_state(|state| {
        let record = state.open(open.open_id)?;
        let is_known = open.stream.is_none() && same_path(&record.path, known.as_str());
        (!is_known).then(|| record.path.clone())
    });
    if let Some(path) = recorded.and_then(|path| Target::of_record(&path)) {
        *open.path.write() = path.path.clone();
        return path.path;
    }
    known
}

/// The recorded path of an open, if it still leads to the open's file. A program outside SMB may
/// have renamed or removed the file, and given its name to another one.
///
/// # Errors
/// OBJECT_NAME_NOT_FOUND when it does not; what the file system says.
pub(crate) fn own_path(server: &Server, open: &Open) -> Result<RelPath, Refusal> {
    let path = current_path(server, open);
    check_path(open, &path, open.file)?;
    Ok(path)
}

/// As [`own_path`], for a request that changes no name: it is not refused because a client is
/// renaming the file at this moment.
///
/// # Errors
/// As [`own_path`].
pub(crate) fn check_own_path(server: &Server, open: &Open) -> Result<(), Refusal> {
    let path = current_path(server, open);
    let is_renamed = || {
        server.store.with_state(|state| {
            let opens = state
                .file(&open.file.unnamed())
                .into_iter()
                .flat_map(|file| &file.opens);
            opens
                .filter_map(|id| state.open(*id))
                .any(|other| other.pending_path.is_some())
        })
    };
    match check_path(open, &path, open.file) {
        Err(_) if is_renamed() || current_path(server, open) != path => Ok(()),
        checked => checked,
    }
}

/// Makes sure that a path in the share of an open leads to this file.
///
/// # Errors
/// As [`own_path`].
pub(crate) fn check_path(open: &Open, path: &RelPath, file: FileKey) -> Result<(), Refusal> {
    let names = open
        .tree
        .share
        .names()
        .ok_or(Refusal::invalid("no disk share"))?;
    if open.tree.share.file_key(blocking(|| names.key_at(path))?) == file.unnamed() {
        return Ok(());
    }
    Err(Refusal::new(
        NtStatus::OBJECT_NAME_NOT_FOUND,
        "the name of the open file belongs to another file by now",
    ))
}

/// What the open's stream is called now: it may have been renamed, too.
pub(crate) fn current_stream(server: &Server, open: &Open) -> Option<String> {
    let opened_as = open.stream.clone()?;
    let record = server
        .store
        .with_state(|state| state.open(open.open_id).map(|record| record.path.clone()));
    record
        .and_then(|path| Target::of_record(&path)?.stream)
        .or(Some(opened_as))
}

fn same_path(record: &str, known: &str) -> bool {
    record.len() == known.len()
        && record
            .bytes()
            .zip(known.bytes())
            .all(|(a, b)| a == b || (a == b'\\' && b == b'/'))
}

/// Puts changes that take no stability of their own on disk, where the open promises that.
///
/// # Errors
/// What the disk says.
pub(crate) fn flush_if_write_through(
    open: &Open,
    file: &Arc<dyn BackendFile>,
) -> Result<(), Refusal> {
    if open.write_through {
        file.flush()?;
    }
    Ok(())
}

/// The file's metadata as the open's client may see them: of a stream, never a directory's.
///
/// # Errors
/// What the file system says.
pub(crate) fn metadata(open: &Open) -> Result<Metadata, Refusal> {
    let file = open.view()?;
    let mut metadata = blocking(|| file.metadata())?;
    metadata.change = open.deferred_change_time.lock().unwrap_or(metadata.change);
    open.mark_hidden(&mut metadata);
    if crate::apple::is_afp_info(open) {
        metadata.size = crate::apple::AFP_INFO_BYTES as u64;
    }
    if !open.is_directory {
        metadata.attributes = metadata
            .attributes
            .without(smb_types::FileAttributes::DIRECTORY);
        if metadata.attributes.is_empty() {
            metadata.attributes = smb_types::FileAttributes::NORMAL;
        }
    }
    Ok(metadata)
}

/// Tells the holders of leases on the directory that holds `path` that an entry of it has changed,
/// but for the client that did it under its own lease.
// MS-FSA 2.1.4.12
pub(crate) fn entry_changed(server: &Arc<Server>, open: &Open, path: &RelPath) {
    parent_lease::entry_changed(server, &open.tree.share, path, open.parent_lease());
}
