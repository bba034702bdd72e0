//! Requests that change names take turns on their open, and leave no name held when they fail.
//! Other clients wait for a held name, so the announcement of a failed request is withdrawn even if
//! its client never asks again.

use std::{sync::Arc, time::Duration};

use persistence_model::{Command, OpenId, State};
use smb_types::NtStatus;
use tokio::sync::MutexGuard;

use crate::{
    error::Refusal,
    fs::{Caller, create},
    state::{Open, Server},
    store::StoreExt as _,
};

/// Pause between two tries to reach the records.
const RETRY_PAUSE: Duration = Duration::from_millis(200);

/// Waits for earlier name changes through an open.
///
/// # Errors
/// The request cannot go asynchronous.
pub(super) async fn begin<'a>(
    caller: &mut dyn Caller,
    open: &'a Open,
) -> Result<MutexGuard<'a, ()>, Refusal> {
    if let Ok(turn) = open.name_change.try_lock() {
        return Ok(turn);
    }
    caller.begin_wait().await?;
    Ok(open.name_change.lock().await)
}

/// Releases the names that a failed request holds: at once, or as soon as the records answer.
pub(super) async fn failed(server: &Arc<Server>, open: &Arc<Open>, refusal: &Refusal) {
    let is_outcome_unknown = refusal.status == NtStatus::FILE_NOT_AVAILABLE;
    if !is_outcome_unknown && release(server, open).await.is_ok() {
        return;
    }
    let (server, open) = (Arc::clone(server), Arc::clone(open));
    tokio::spawn(async move {
        // The close of the open releases them, too.
        while !open.ended.is_cancelled() {
            tokio::time::sleep(RETRY_PAUSE).await;
            let _turn = open.name_change.lock().await;
            match server.store.catch_up().await {
                Ok(()) if release(&server, &open).await.is_ok() => return,
                Err(crate::StoreError::Stopping) => return,
                _ => {}
            }
        }
    });
}

/// Reports the outcome of a rename that an open has taken over from one that has ended.
pub(crate) async fn report_interrupted(server: Arc<Server>, id: OpenId) {
    let is_due = |state: &State| {
        (state.open(id)).is_some_and(|record| {
            record.pending_path.is_some() && record.is_owned_by(server.store.incarnation())
        })
    };
    while server.store.with_state(is_due) {
        // Its CREATE may not be answered yet.
        if let Some(open) = server.open(id) {
            let _turn = open.name_change.lock().await;
            if wait_for_first_node(&server, id).await.is_ok()
                && release(&server, &open).await.is_ok()
            {
                return;
            }
        }
        tokio::time::sleep(RETRY_PAUSE).await;
        if server.store.catch_up().await == Err(crate::StoreError::Stopping) {
            return;
        }
    }
}

/// The rename may still be in the file system. A claim of its name waits for that at the barrier.
async fn wait_for_first_node(server: &Server, open: OpenId) -> Result<(), Refusal> {
    let claim = server.store.with_state(|state| state.open(open)?.claim);
    if claim.is_some() {
        let by = server.store.incarnation();
        server
            .propose(Command::ClaimName { open, claim, by })
            .await?;
    }
    Ok(())
}

async fn release(server: &Server, open: &Open) -> Result<(), Refusal> {
    let record = server.store.with_state(|state| {
        let record = state.open(open.open_id)?;
        (record.pending_path.is_some() || record.claim.is_some()).then(|| record.clone())
    });
    let Some(record) = record else { return Ok(()) };
    let renamed = match (&record.pending_path, &open.tree.share.io) {
        (Some(_), Some(io)) => {
            let _slot = io.slot().await;
            // After a reclaim, this is a rename in progress, whose old name the look could remove.
            if open.ended.is_cancelled() {
                return Ok(());
            }
            Some(create::renamed_key(&open.tree.share, &record)?)
        }
        _ => None,
    };
    // The handle may have been reclaimed meanwhile, and have announced another name.
    if open.ended.is_cancelled() {
        return Ok(());
    }
    if let Some(new) = renamed {
        let old = record.file.unwrap_or(open.file);
        return (create::report_rename(server, record.id, old, new).await).map(drop);
    }
    let command = Command::ClaimName {
        open: record.id,
        claim: None,
        by: server.store.incarnation(),
    };
    server.propose(command).await.map(drop)
}
