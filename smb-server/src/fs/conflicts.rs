//! Conflicts of an operation with other clients: their byte-range locks and caches, and whether this
//! node still owns the open.

use std::sync::atomic::Ordering;

use persistence_model::{
    BeforeChange, ChangeOf, Command, FileKey, FreshnessCommand, IoKind, OpenId, State,
};
use smb_backend::Range;
use smb_types::NtStatus;

use super::{Caller, wait::propose_and_wait};
use crate::{
    error::{Refusal, check_outcome},
    local_programs,
    state::{Open, Server},
    store::{IoGuard, StoreExt as _},
};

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
/// FILE_INVALID for a change through a handle whose cache is stale;
/// FILE_NOT_AVAILABLE when others begin to cache faster than they can be told.
// MS-SMB2 3.3.5.12, 3.3.5.13; MS-FSA 2.1.4.10, 2.1.4.12
pub(crate) async fn check_conflicts(
    caller: &mut dyn Caller,
    open: &Open,
    kind: IoKind,
    range: Option<Range>,
) -> Result<IoGuard, Refusal> {
    let write = !matches!(kind, IoKind::Read);
    let changes = matches!(kind, IoKind::Write | IoKind::SetSize | IoKind::ZeroData);
    for _ in 0..BREAK_ROUNDS_MAX {
        let (guard, (cached, before)) = begin_unlocked(caller, open, |state| {
            let is_locked = range.is_some_and(|range| is_locked(state, open, range, write));
            (!is_locked).then(|| {
                let before = changes.then(|| state.before_change(open.open_id, ChangeOf::Data));
                (state.must_break_for(&open.file, open.open_id, kind), before)
            })
        })
        .await?;
        let is_due = before.map_or(Ok(false), |before| is_announcement_due(open, before))?;
        if is_due {
            drop(guard);
            Box::pin(announce_change(caller, open, ChangeOf::Data)).await?;
            continue;
        }
        if !cached {
            check_still_owned(caller, open)?;
            match changes.then_some(caller.server()) {
                None => return Ok(guard),
                Some(server) => match clear_of_programs(server, open, guard) {
                    Some(guard) => return Ok(guard),
                    None => local_programs::report_changes(server, open.file).await?,
                },
            };
            continue;
        }
        drop(guard);
        let (file, by_open) = (open.file, Some(open.open_id));
        let ended = Some((open.ended.clone(), NtStatus::FILE_CLOSED));
        let outcome = propose_and_wait(
            caller,
            || Command::BreakForIo {
                file,
                by_open,
                kind,
            },
            ended,
        )
        .await?;
        check_outcome(&outcome)?;
        // Before the answer says that what others have cached is no longer so.
        caller.server().pending_breaks.told(open.file).await;
    }
    Err(Refusal::new(
        NtStatus::FILE_NOT_AVAILABLE,
        "others begin to cache the file faster than they can be told not to",
    ))
}

const STALE_CACHE: Refusal = Refusal::new(
    NtStatus::FILE_INVALID,
    "the file has changed since the handle's client cached it",
);

fn is_announcement_due(open: &Open, before: BeforeChange) -> Result<bool, Refusal> {
    match before {
        BeforeChange::Nothing => Ok(false),
        BeforeChange::ProposeOnce => {
            Ok(!(open.optional().has_awaited_stale_writes).load(Ordering::Acquire))
        }
        BeforeChange::Propose => Ok(true),
        BeforeChange::Refuse => Err(STALE_CACHE),
    }
}

/// Reports a change to the records before it is made, and waits for the writes in progress.
async fn announce_change(caller: &dyn Caller, open: &Open, of: ChangeOf) -> Result<(), Refusal> {
    let command = Command::Freshness(FreshnessCommand::Change(open.open_id, of));
    check_outcome(&caller.server().propose(command).await?)?;
    (open.optional().has_awaited_stale_writes).fetch_or(of == ChangeOf::Data, Ordering::AcqRel);
    Ok(())
}

/// Keeps a new write time from being taken for the work of a local program at a reclaim. No time is
/// recorded until the result is dropped; propose nothing before.
///
/// # Errors
/// The records do not answer.
pub(super) async fn before_times(caller: &dyn Caller, open: &Open) -> Result<IoGuard, Refusal> {
    let server = caller.server();
    let before = |state: &State| state.before_change(open.open_id, ChangeOf::Times);
    for _ in 0..BREAK_ROUNDS_MAX {
        let access = local_programs::begin_change(server, open.file, open.open_id);
        if server.store.with_state(before) == BeforeChange::Nothing {
            return Ok(access);
        }
        drop(access);
        Box::pin(announce_change(caller, open, ChangeOf::Times)).await?;
    }
    Err(Refusal::new(
        NtStatus::FILE_NOT_AVAILABLE,
        "the file's time is recorded faster than it can be withdrawn",
    ))
}

/// None: a local program has changed the file. Another task may have reported that since the
/// records were read, so they are read again.
fn clear_of_programs(server: &Server, open: &Open, access: IoGuard) -> Option<IoGuard> {
    let (access, is_changed) = local_programs::as_own(server, open.file, access);
    let is_held_up = |state: &State| {
        let before = state.before_change(open.open_id, ChangeOf::Data);
        matches!(before, BeforeChange::Propose | BeforeChange::Refuse)
    };
    let is_reported = open.watched.get().is_some() && server.store.with_state(is_held_up);
    (!is_changed && !is_reported).then_some(access)
}

const LOCK_CONFLICT: Refusal = Refusal::new(
    NtStatus::FILE_LOCK_CONFLICT,
    "a byte-range lock is in the way",
);

fn is_locked(state: &State, open: &Open, range: Range, write: bool) -> bool {
    state.lock_conflict(&open.file, open.open_id, range.offset, range.length, write)
}

/// Announces an access and looks at the local replica; `look` returns `None` for a lock in the way.
/// That lock may be gone by the answer of another node: it counts only when the replica has caught
/// up. The access is not announced meanwhile, since a node that has lost the log must be able to
/// say that it touches no file any more.
///
/// # Errors
/// FILE_LOCK_CONFLICT; FILE_NOT_AVAILABLE when the replica cannot catch up.
async fn begin_unlocked<R>(
    caller: &dyn Caller,
    open: &Open,
    look: impl Fn(&State) -> Option<R>,
) -> Result<(IoGuard, R), Refusal> {
    let store = &caller.server().store;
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
    caller: &dyn Caller,
    source: &Open,
    range: Range,
) -> Result<IoGuard, Refusal> {
    let look = |state: &State| (!is_locked(state, source, range, false)).then_some(());
    Ok(begin_unlocked(caller, source, look).await?.0)
}

/// Announces that the name which an open has claimed is about to change on disk. Requests for that
/// name wait for the result, also after the open has lost its session and its claim. Check
/// afterwards that this node still owns the open.
pub(super) fn begin_naming(caller: &dyn Caller, open: OpenId) -> Option<[IoGuard; 2]> {
    let store = &caller.server().store;
    let (name, volume) = store.with_state(|state| {
        let record = state.open(open)?;
        Some((
            record.claim?.key(),
            state.share(record.share)?.settings.volume.id,
        ))
    })?;
    // The first key lets both end when this node is evicted from the volume.
    Some([FileKey { volume, ..name }, name].map(|key| store.begin_io(key, open)))
}

/// Makes sure that no other node may speak for this open by now.
///
/// # Errors
/// FILE_CLOSED; FILE_NOT_AVAILABLE while this node has lost its right to answer.
pub(crate) fn check_still_owned(caller: &dyn Caller, open: &Open) -> Result<(), Refusal> {
    if open.is_revoked() {
        return Err(Refusal::new(
            NtStatus::FILE_CLOSED,
            "the open was taken away",
        ));
    }
    if !caller.server().store.lease_valid() {
        return Err(Refusal::new(
            NtStatus::FILE_NOT_AVAILABLE,
            "this node may not answer clients now",
        ));
    }
    Ok(())
}
