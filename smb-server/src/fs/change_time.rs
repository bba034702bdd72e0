//! The ChangeTime of an open that has set or frozen it (MS-FSA 2.1.5.15.2): changes through that
//! open leave it as it is.
//!
//! Storing the time costs a write of an extended attribute. For an open that shares no writing,
//! such as that of a virtual disk, it is stored once, at the close.

use std::sync::atomic::Ordering;

use smb_types::{FileTime, ShareAccess};

use super::{data_change::frozen, metadata};
use crate::{blocking::blocking, error::Refusal, state::Open};

/// The time to keep over a change; None if the open has not frozen it.
pub(crate) fn to_keep(open: &Open) -> Result<Option<FileTime>, Refusal> {
    if open.frozen_times.load(Ordering::Acquire) & frozen::CHANGE == 0 {
        return Ok(None);
    }
    let deferred = *open.deferred_change_time.lock();
    deferred
        .map_or_else(|| Ok(metadata::of(open)?.change), Ok)
        .map(Some)
}

/// Keeps the time after a change of the data.
pub(crate) fn keep_after_write(open: &Open, time: Option<FileTime>) {
    if open.share_access.contains(ShareAccess::WRITE) {
        store(open, time);
    }
    hold(open, time);
}

/// Keeps the time after another change.
pub(crate) fn keep(open: &Open, time: Option<FileTime>) {
    store(open, time);
    hold(open, time);
}

/// An open that shares no writing has its frozen time until its close, on whichever node.
pub(super) fn hold(open: &Open, frozen: Option<FileTime>) {
    if frozen.is_some() && !open.share_access.contains(ShareAccess::WRITE) {
        *open.deferred_change_time.lock() = frozen;
    }
}

/// The change is made, so a failure here does not fail it.
fn store(open: &Open, time: Option<FileTime>) {
    if let Some(time) = time
        && let Err(refusal) = set(open, time)
    {
        tracing::debug!(
            because = refusal.because,
            "a frozen change time is not kept"
        );
    }
}

/// Stores a time. Only an open that may write attributes has one to store.
pub(crate) fn set(open: &Open, time: FileTime) -> Result<(), Refusal> {
    let file = open.file_with(smb_types::AccessMask::WRITE_ATTRIBUTES)?;
    *open.deferred_change_time.lock() = None;
    Ok(blocking(|| file.set_change_time(time))?)
}

/// Stores the time that was deferred. A file system that hangs does not hold up the close.
pub(crate) async fn at_close(open: &std::sync::Arc<Open>, wait: std::time::Duration) {
    let is_journaled = (open.below()).is_ok_and(|it| it.is_journaled());
    let time = open.deferred_change_time.lock().filter(|_| !is_journaled);
    let Some(io) = time.and_then(|_| open.tree.share.io.clone()) else {
        return;
    };
    let open = std::sync::Arc::clone(open);
    let stored = tokio::spawn(async move {
        let _slot = io.slot().await;
        let stored = (open.below().ok()).and_then(|file| blocking(|| file.metadata()).ok());
        store(
            &open,
            time.filter(|time| stored.is_none_or(|it| it.change != *time)),
        );
    });
    drop(tokio::time::timeout(wait, stored).await);
}
