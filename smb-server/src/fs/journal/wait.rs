//! Requests that wait for the merge of a journal. They hold no thread, and lock no directory.

use std::{pin::pin, sync::Arc, time::Duration};

use persistence_model::{FileKey, JournalRecord, State};
use smb_backend::BackendFile;
use smb_types::NtStatus;
use tokio::time::timeout;

use super::file::JournaledFile;
use crate::{
    error::Refusal,
    fs::{Caller, op::FileOp},
    state::{Open, journals::begun_journal},
    store::StoreExt as _,
};

pub(super) const NOT_MERGED: Refusal = Refusal::new(
    NtStatus::FILE_NOT_AVAILABLE,
    "the file has a failover journal that cannot be merged: see `holdfast status`",
);
/// A step of the merge lets writes in when it begins, and announces only its end.
const POLL_PAUSE: Duration = Duration::from_millis(100);
/// Healthy nodes and mounts answer within this time, so their clients get no interim response.
const SILENCE_MAX: Duration = Duration::from_millis(50);

/// Waits with an interim response.
pub(super) async fn pending<R>(
    caller: &mut dyn Caller,
    wait: impl Future<Output = R>,
) -> Result<R, Refusal> {
    caller.tell_pending().await;
    let cancelled = caller.cancelled();
    cancelled
        .run_until_cancelled(wait)
        .await
        .ok_or(Refusal::new(
            NtStatus::CANCELLED,
            "cancelled while it waited",
        ))
}

/// Waits for a question to another node or to the storage.
pub(super) async fn pending_if_slow<R>(
    caller: &mut dyn Caller,
    question: impl Future<Output = R>,
) -> Result<R, Refusal> {
    let mut question = pin!(question);
    match timeout(SILENCE_MAX, &mut question).await {
        Ok(answer) => Ok(answer),
        Err(_) => pending(caller, question).await,
    }
}

/// Waits until the journal of a handle takes an operation, or is merged.
pub(in crate::fs) async fn for_operation(
    caller: &mut dyn Caller,
    open: &Open,
    op: FileOp,
) -> Result<(), Refusal> {
    while let Some(file) = JournaledFile::of(&**open.below()?) {
        let changed = file.local.changed.notified();
        if file.journal.is_closed() {
            return Ok(file.metadata().map(drop)?);
        }
        match op {
            FileOp::Read | FileOp::Flush | FileOp::SetAllocation => break,
            FileOp::Write | FileOp::Zero | FileOp::Trim | FileOp::SetEndOfFile
                if file.journal.takes_changes() =>
            {
                break;
            }
            _ if open.ended.is_cancelled() => {
                return Err(Refusal::new(
                    NtStatus::FILE_CLOSED,
                    "the open ended while the request waited",
                ));
            }
            _ if file.journal.progress().is_merging => {
                _ = pending(caller, timeout(POLL_PAUSE, changed)).await?
            }
            _ => _ = pending(caller, timeout(10 * POLL_PAUSE, changed)).await?,
        }
    }
    Ok(())
}

/// Waits until `find` finds no journal.
pub(super) async fn until_none(
    caller: &mut dyn Caller,
    find: impl Fn(&State) -> Option<&JournalRecord>,
) -> Result<(), Refusal> {
    let look = |caller: &dyn Caller| {
        caller
            .server()
            .store
            .with_state(|state| find(state).map(|it| (it.file, it.problem.is_some())))
    };
    while let Some(found @ (file, has_failed)) = look(caller) {
        if has_failed {
            return Err(NOT_MERGED);
        }
        let mut watch = caller.server().file_watches.watch(file);
        caller.server().journals.awaited.notify_one();
        if look(caller) == Some(found) {
            Box::pin(pending(caller, watch.changed())).await?;
        }
    }
    Ok(())
}

/// No handle gets the real file while that has a journal.
pub(in crate::fs) async fn for_handle(
    caller: &mut dyn Caller,
    key: FileKey,
    file: &Arc<dyn BackendFile>,
) -> Result<(), Refusal> {
    until_none(caller, |state| {
        begun_journal(state, key).filter(|_| !file.is_journaled())
    })
    .await
}
