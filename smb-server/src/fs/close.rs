//! CLOSE: the end of an open (MS-SMB2 3.3.5.10). Final even for persistent opens; what it was to
//! delete is deleted before the answer.

use std::{
    sync::{Arc, atomic::Ordering},
    time::Duration,
};

use persistence_model::{Command, Durability, LeaseId, OpenId, Outcome};
use smb_types::{AccessMask, NtStatus};

use super::{
    Caller, change_time, deletion,
    names::disposition::{mark_deleted, unlink_before_close},
    parent_lease, preallocation,
};
use crate::{
    blocking::blocking,
    cached_writes,
    error::Refusal,
    local_programs,
    state::{Open, Server},
    store::StoreExt as _,
};

/// Pause between two tries to tell the records of a close.
const RETRY_PAUSE: Duration = Duration::from_millis(200);
/// How long a repeated CLOSE waits for the first one, and how often it looks.
const EARLIER_WAIT: Duration = Duration::from_millis(500);
const EARLIER_LOOK: Duration = Duration::from_millis(5);

/// Closes an open whose close has begun ([`Open::begin_close`]).
// MS-SMB2 3.3.5.10
// A CLOSE does not fail because the record is gone already, nor because the store cannot take it
// now. It fails when the file system says that data were lost; the open is gone all the same. A
// handle that would outlive this node is not said to be closed before the records have heard of it.
pub(crate) async fn close(caller: &mut dyn Caller, open: &Arc<Open>) -> Result<(), Refusal> {
    if open.deletes_on_close() && super::audit::is_on(caller, &open.tree.share) {
        Box::pin(super::audit::deletion_at_close(caller, open)).await;
    }
    if open.is_posix() && open.deletes_on_close() {
        Box::pin(unlink_before_close(caller, open)).await;
    }
    // Requests that wait on it end, new ones do not find it.
    open.end();
    caller.server().remove_open(open);
    let mut finished = Ok(());
    if open.pipe().is_none() {
        free_spare_room(caller, open).await;
        finished = finish(caller.server(), open).await;
        change_time::at_close(open, caller.server().config.share_wait).await;
        if open.deletes_on_close() && open.deleted_under.lock().is_none() {
            mark_deleted(caller.server(), open, Some(open.parent_lease_key));
        }
        local_programs::release(caller.server(), open).await;
        let is_kept =
            open.is_persistent || open.is_durable || open.is_resilient.load(Ordering::Acquire);
        let closed = close_record(caller.server(), open).await;
        if is_kept {
            // The record remains if the session has ended first, or the store has not answered.
            cached_writes::leave(caller.server(), std::slice::from_ref(open));
        }
        match closed {
            Some(deleted) => {
                let synced = sync_deletion(caller.server(), open).await;
                finished = finished.and(deleted).and(synced);
                if open.stream.is_some() {
                    Box::pin(deletion::wait_for_file_of(caller.server(), open.file)).await;
                }
            }
            None if is_kept => {
                // Its client comes back for it, here or at another node, and closes it again.
                return Err(crate::StoreError::Unknown.into());
            }
            None => {}
        }
    }
    finished
}

/// Waits until an earlier CLOSE of the session has reached the records. A client takes FILE_CLOSED
/// as the success of its repeated CLOSE, and would not come back for a handle that survives.
///
/// # Errors
/// FILE_NOT_AVAILABLE if such a handle is still recorded.
pub(crate) async fn wait_for_earlier(caller: &dyn Caller, id: OpenId) -> Result<(), Refusal> {
    let (server, session) = (caller.server(), caller.session()?.session_id);
    let until = tokio::time::Instant::now() + EARLIER_WAIT;
    loop {
        let durability = server.store.with_state(|state| {
            let record = state.open(id)?;
            (record.owner?.session == session).then_some(record.durability)
        });
        let is_in_use = server.open(id).is_some_and(|open| !open.is_closing());
        match durability.filter(|_| !is_in_use) {
            Some(_) if tokio::time::Instant::now() < until => {
                tokio::time::sleep(EARLIER_LOOK).await
            }
            None | Some(Durability::None) => return Ok(()),
            Some(_) => {
                let because = "an earlier CLOSE has not reached the records";
                return Err(Refusal::new(NtStatus::FILE_NOT_AVAILABLE, because));
            }
        }
    }
}

/// Closes a disconnected persistent handle of the caller's client, which a CLOSE with its old FileId
/// cannot reclaim during a rolling upgrade. It would keep that client from the file until the timeout.
///
/// # Errors
/// The records do not answer.
pub(crate) async fn close_disconnected(caller: &dyn Caller, open: OpenId) -> Result<(), Refusal> {
    let (Some(user), Ok(tree)) = (caller.session()?.user(), caller.tree()) else {
        return Ok(());
    };
    let (client, share) = (caller.connection().client_guid(), tree.share.share_id);
    let is_own = |record: &persistence_model::Open| {
        record.is_detached() && record.is_persistent_handle_of(client, &user.sid, share)
    };
    if (caller.server().store).with_state(|state| state.open(open).is_some_and(is_own)) {
        caller.server().propose(Command::OpenClose { open }).await?;
    }
    Ok(())
}

/// Gives back room that was reserved and not used, when nothing goes through the open any more.
async fn free_spare_room(caller: &mut dyn Caller, open: &Arc<Open>) {
    if !open.reserves_room.load(Ordering::Acquire) {
        return;
    }
    // This request is not to be waited for.
    caller.leave_open();
    let idle = async {
        open.idle().await;
        // Nor does anything begin that had found the open before.
        open.revoke();
        open.idle().await;
    };
    if tokio::time::timeout(caller.server().config.propose_timeout, idle)
        .await
        .is_ok()
    {
        preallocation::give_back(caller.server(), open);
    }
}

/// Has the file system write what it may write at a close only, and hears what becomes of it.
///
/// # Errors
/// What the file system says; IO_TIMEOUT when it says nothing: others must not wait for it.
async fn finish(server: &Server, open: &Arc<Open>) -> Result<(), Refusal> {
    let is_written = open.modified.load(Ordering::Acquire) && !open.write_through;
    let share = &open.tree.share;
    let may_tell = share
        .names()
        .is_some_and(|names| !names.capabilities().silent_close)
        || open.inner_mount().is_some_and(|mount| !mount.is_local());
    let (true, Some(io)) = (is_written && may_tell, share.io.clone()) else {
        return Ok(());
    };
    let file = Arc::clone(open.file_with(AccessMask::WRITE_DATA | AccessMask::APPEND_DATA)?);
    let finished = tokio::spawn(async move {
        let _slot = io.slot().await;
        blocking(|| file.finish())
    });
    let error = match tokio::time::timeout(server.config.share_wait, finished).await {
        Ok(Ok(Ok(()))) => return Ok(()),
        Ok(Ok(Err(error))) => error,
        Ok(Err(_)) | Err(_) => {
            return Err(Refusal::new(
                NtStatus::IO_TIMEOUT,
                "the file system does not say what became of the written data",
            ));
        }
    };
    tracing::warn!(%error, "a client's data was lost when its file was closed, and the client got an error: check the quotas and free space of the share's file system");
    Err(error.into())
}

/// Puts a deletion through a write-through handle on stable storage. On a `ca` share every
/// deletion is synchronous already.
async fn sync_deletion(server: &Server, open: &Open) -> Result<(), Refusal> {
    let share = &open.tree.share;
    if !open.write_through || share.is_ca || open.deleted_under.lock().is_none() {
        return Ok(());
    }
    let (Some(names), Some(io)) = (share.names().cloned(), share.io.clone()) else {
        return Ok(());
    };
    let directory = open.path.read().parent().unwrap_or_default();
    let synced = tokio::spawn(async move {
        let _slot = io.slot().await;
        blocking(|| names.backend.sync_dir(&directory))
    });
    match tokio::time::timeout(server.config.share_wait, synced).await {
        Ok(Ok(Err(error))) if error.is_failure_of_storage() => Err(error.into()),
        // Otherwise the directory is gone, too.
        Ok(Ok(_)) => Ok(()),
        Ok(Err(_)) | Err(_) => Err(Refusal::new(
            NtStatus::IO_TIMEOUT,
            "the file system does not sync the deletion",
        )),
    }
}

/// The directory lease under which a file was marked and goes. Its holder need not be told.
// MS-FSA 2.1.4.12 A client that marks a file under one directory lease and deletes it under another
// knows the whole under neither.
fn deleter(open: &Open) -> Option<LeaseId> {
    let marked = open
        .deleted_under
        .lock()
        .or(open.deletes_on_close().then_some(open.parent_lease_key));
    open.parent_lease()
        .filter(|lease| marked == Some(Some(lease.key)))
}

/// Removes a file that goes with this open, if only this node knows that it is open: the records
/// hear of neither.
async fn remove_alone(server: &Arc<Server>, open: &Open) -> bool {
    if !open.deletes_on_close() && open.deleted_under.lock().is_none() {
        return false;
    }
    let id = open.open_id;
    let known = server
        .store
        .with_state(|state| state.removal_before_close(id));
    let Some(delete) = known else { return false };
    deletion::perform_before_close(server, &delete, deleter(open)).await
        && server.store.note_removed(id)
}

/// Tells the records, and deletes what is to be deleted now. None: they are told later, if this
/// node lives. An error: the open is closed, but the recycle bin has refused its file.
async fn close_record(server: &Arc<Server>, open: &Arc<Open>) -> Option<Result<(), Refusal>> {
    if remove_alone(server, open).await && propose_close(server, open.open_id).await.is_ok() {
        return Some(Ok(()));
    }
    match propose_close(server, open.open_id).await {
        Ok(outcome) => Some(delete_if_last(server, open, outcome).await),
        Err(_) => {
            // Others would meet the share modes of an open without an owner: it is told as soon as
            // there is a leader.
            let (server, open) = (Arc::clone(server), Arc::clone(open));
            tokio::spawn(async move {
                loop {
                    tokio::time::sleep(RETRY_PAUSE).await;
                    match server
                        .store
                        .propose(close_command(&server, open.open_id))
                        .await
                    {
                        Ok(outcome) => return drop(delete_if_last(&server, &open, outcome).await),
                        Err(crate::StoreError::Stopping) => return,
                        Err(crate::StoreError::NoLeader | crate::StoreError::Unknown) => {}
                    }
                }
            });
            None
        }
    }
}

fn close_command(server: &Server, open: OpenId) -> Command {
    Command::CloseOpen {
        open,
        by: server.store.incarnation(),
    }
}

async fn propose_close(server: &Server, open: OpenId) -> Result<Outcome, Refusal> {
    server.propose(close_command(server, open)).await
}

async fn delete_if_last(
    server: &Arc<Server>,
    open: &Open,
    outcome: Outcome,
) -> Result<(), Refusal> {
    if !matches!(outcome, Outcome::Closed { .. }) {
        // An earlier try may have closed it, and its answer with the deletion was lost.
        let file = open.file.unnamed();
        deletion::start_due(server, |due| due.unnamed() == file);
    }
    if let Outcome::Closed {
        delete: Some(delete),
    } = outcome
    {
        return deletion::remove_for_close(server, &delete, deleter(open)).await;
    }
    if open.modified.load(Ordering::Acquire) {
        // windows: size and times in a cached listing may be stale until the writer has closed.
        let path = open.path.read().clone();
        parent_lease::entry_changed(server, &open.tree.share, &path, open.parent_lease());
    }
    if open.deletes_on_close() {
        // MS-FSA 2.1.5.5
        // Others have it open: the mark takes H from them.
        server.pending_breaks.told(open.file).await;
    }
    Ok(())
}
