//! No node guards a file while its handle is disconnected. The records therefore hold the time of
//! its last change, and a handle whose file has changed since then is not reclaimed
//! (docs/design/opens.md, Changes that a client has missed).

use std::{
    sync::{Arc, atomic::Ordering},
    time::Duration,
};

use persistence_model::{Command, FreshnessCommand, OpenId, SessionId, State};
use smb_backend::Metadata;
use smb_types::{FileTime, OplockLevel};

use super::{KernelLocks, changes};
use crate::{
    blocking::blocking,
    error::{Refusal, check_outcome},
    handle_records::is_kept,
    state::{Open, Server, Share},
    store::StoreExt as _,
};

/// How long a locked file must be unchanged before its time is recorded: at first, and at most.
/// The next write then waits for a command, so a file that keeps changing is recorded less often.
const QUIET: (Duration, Duration) = (Duration::from_millis(50), Duration::from_millis(1600));
/// How long a disconnect waits for the file system to give the times.
const FINAL_TIMES_WAIT: Duration = Duration::from_secs(1);
/// The most opens in one command.
const AT_ONCE: usize = 256;

/// Guards the cache and the locks of a new, reclaimed or renamed handle.
pub(crate) fn begin(server: &Arc<Server>, open: &Arc<Open>) {
    let is_resilient = open.is_resilient.load(Ordering::Acquire);
    let caches = open.lease_key.is_some() || open.oplock_level != OplockLevel::None || is_resilient;
    let has_journal = (open.optional_if_used()).is_some_and(|it| it.journal_user.get().is_some());
    if caches && !has_journal {
        changes::watch(server, open);
    }
    let has_locks = |state: &State| state.lock_count(open.open_id) > 0;
    if has_journal || (is_kept(open) && server.store.with_state(has_locks)) {
        let state = open.optional();
        state.lacks_kernel_locks.store(true, Ordering::Release);
        state.awaits_merge.store(has_journal, Ordering::Release);
        if has_journal || KernelLocks::are_used(open) {
            state
                .has_kernel_locks
                .store(!has_journal, Ordering::Release);
            start_task(server, open);
        }
    }
}

/// Call it when an open has got a lock.
pub(crate) fn after_lock(server: &Arc<Server>, open: &Arc<Open>) {
    let Some(state) = open.optional_if_used() else {
        return;
    };
    let is_due = is_kept(open) || state.lacks_kernel_locks.load(Ordering::Acquire);
    if is_due && KernelLocks::are_used(open) {
        start_task(server, open);
        state.has_new_lock.notify_one();
    }
}

fn start_task(server: &Arc<Server>, open: &Arc<Open>) {
    if !open.optional().has_lock_task.swap(true, Ordering::AcqRel) {
        let task = guard_locks(Arc::clone(server), Arc::clone(open));
        tokio::spawn(open.ended.clone().run_until_cancelled_owned(task));
    }
}

/// Takes the locks that the kernel lacks, and keeps the time of the last change in the records.
async fn guard_locks(server: Arc<Server>, open: Arc<Open>) {
    let mut changes = server.file_watches.watch(open.file);
    let has_journal = |state: &State| state.journal_of(open.file).is_some();
    while server.store.with_state(has_journal) {
        changes.changed().await;
    }
    if !open.below().is_ok_and(|file| file.extras().is_some()) {
        return;
    }
    (open.optional().awaits_merge).store(false, Ordering::Release);
    changes::watch(&server, &open);
    if !KernelLocks::are_used(&open) {
        return;
    }
    let (state, (mut quiet, longest)) = (open.optional(), QUIET);
    let is_exact = has_exact_times(&open.tree.share);
    let lacks_time = |records: &State| {
        records.lock_count(open.open_id) > 0
            && records.last_change(open.open_id).is_none()
            && records.is_upgrade_finished()
            && is_exact
    };
    loop {
        if state.lacks_kernel_locks.swap(false, Ordering::AcqRel) {
            super::locks::take_missing(&server, &open).await;
        }
        let is_due = is_kept(&open) && server.store.with_state(lacks_time);
        if !is_due && !state.lacks_kernel_locks.load(Ordering::Acquire) {
            tokio::select! {
                () = changes.changed() => {}
                () = state.has_new_lock.notified() => {}
            }
            continue;
        }
        let before = is_due.then(|| time_of(&open).ok()).flatten();
        tokio::time::sleep(quiet).await;
        quiet = (2 * quiet).min(longest);
        if let Some(time) = before.filter(|_| server.store.with_state(lacks_time)) {
            // The next round tries again.
            _ = record_time(&server, &open, time).await;
        }
    }
}

/// Later writes give the file a later write time. A client can set that time back, and Ceph's
/// recovery of the file would undo that, so the change time counts too.
fn time_of(open: &Open) -> Result<FileTime, Refusal> {
    let metadata = blocking(|| Ok::<_, Refusal>(open.below()?.metadata()?))?;
    Ok(metadata.last_write.max(metadata.change))
}

/// The proposal waits for the writes in progress, and each later write withdraws it.
async fn record_time(server: &Server, open: &Open, time: FileTime) -> Result<(), Refusal> {
    let (id, by) = (open.open_id, server.store.incarnation());
    for step in [FreshnessCommand::ProposeTime, FreshnessCommand::ConfirmTime] {
        if time_of(open)? != time {
            break;
        }
        check_outcome(
            &server
                .propose(Command::Freshness(step(id, time, by)))
                .await?,
        )?;
    }
    Ok(())
}

/// Records the times of the files that a disconnected client may have cached writes of. No request
/// of its session may be in progress.
pub(crate) async fn record_final_times(
    server: &Server,
    session: SessionId,
    opens: Vec<&Arc<Open>>,
) {
    let caches = |id| server.store.with_state(|state| state.caches_writes(id));
    let is_due = |open: &&Arc<Open>| {
        open.watched.get().is_some()
            && is_kept(open)
            && caches(open.open_id)
            && has_exact_times(&open.tree.share)
    };
    let opens: Vec<_> = opens.into_iter().filter(is_due).cloned().collect();
    if opens.is_empty() {
        return;
    }
    let files: Vec<_> = opens.iter().map(|open| open.file).collect();
    let read = tokio::task::spawn_blocking(move || {
        let time = |open: &Arc<Open>| Some((open.open_id, time_of(open).ok()?));
        Vec::from_iter(opens.iter().filter_map(time))
    });
    let Ok(Ok(times)) = tokio::time::timeout(FINAL_TIMES_WAIT, read).await else {
        return;
    };
    for file in files {
        if changes::report_changes(server, file).await.is_err() {
            return;
        }
    }
    for times in times.chunks(AT_ONCE) {
        let command = FreshnessCommand::FinalTimes(session, times.to_vec());
        if server.propose(Command::Freshness(command)).await.is_err() {
            return;
        }
    }
}

/// Shared storage can give a file a later write time by itself: at a recovery, a heal, or when it
/// writes a cache back.
fn has_exact_times(share: &Share) -> bool {
    (share.names()).is_some_and(|names| !names.capabilities().shared)
}

/// Tells whether the file of a reclaimed handle was written outside SMB while it was disconnected.
/// `now` was read before this call: a client that has changed it has reset the record before.
///
/// # Errors
/// The records do not answer, so it is unknown.
pub(crate) async fn has_missed_change(
    server: &Server,
    open: OpenId,
    now: &Metadata,
) -> Result<bool, Refusal> {
    let is_later = |state: &State| (state.last_change(open)).is_some_and(|it| now.last_write > it);
    if !server.store.with_state(is_later) {
        return Ok(false);
    }
    server.store.catch_up().await?;
    Ok(server.store.with_state(is_later))
}
