//! The final report about an open that has lost its session: its writes are synced now, or lost.
//! A reclaim waits for this report while the node lives.

use std::{sync::Arc, time::Duration};

use persistence_model::{Command, State, WriteState, WritesReport};
use smb_backend::StorageProbe;
use smb_types::AccessMask;
use tokio::sync::oneshot;
use tokio_util::task::TaskTracker;

use super::{REPORTS_AT_ONCE, report_of, sync_now};
use crate::{
    StoreError,
    blocking::waiting,
    executor,
    state::{Open, Server},
    store::StoreExt as _,
};

/// Pause between two tries to record a report.
const RETRY_PAUSE: Duration = Duration::from_millis(100);
/// A sync on a share that this node no longer serves is given up within this time.
const DROPPED_SHARE_WAIT: Duration = Duration::from_secs(5);

/// Revokes opens, and syncs and reports those that can be reclaimed. The result tracks that work.
pub(crate) fn leave(server: &Arc<Server>, opens: &[Arc<Open>]) -> TaskTracker {
    let tasks = TaskTracker::new();
    let is_owed = |open: &&Arc<Open>| {
        !open.write_through
            && server.store.with_state(|state| {
                (state.unsettled_writes(open.open_id, open.session_id)).is_some()
            })
    };
    let mut synced = Vec::new();
    for open in opens.iter().filter(is_owed) {
        // A write that is noted from here on is not acknowledged.
        open.revoke();
        if open.unsynced.lock().is_empty() {
            synced.push(report_of(open, WritesReport::FINAL, WriteState::Synced));
            continue;
        }
        let (server, open) = (Arc::clone(server), Arc::clone(open));
        tasks.spawn(async move {
            let report = report_of(&open, WritesReport::FINAL, sync(&server, &open).await);
            drop(open);
            record(server, vec![report]).await;
        });
    }
    for reports in synced.chunks(REPORTS_AT_ONCE) {
        tasks.spawn(record(Arc::clone(server), reports.to_vec()));
    }
    tasks.close();
    tasks
}

async fn sync(server: &Server, open: &Arc<Open>) -> WriteState {
    let (sender, mut result) = oneshot::channel();
    let to_sync = Arc::clone(open);
    executor::spawn(async move {
        let Some(io) = &to_sync.tree.share.io else {
            return;
        };
        let _slot = io.slot().await;
        // The receiver is gone when the sync was given up.
        let _ = sender.send(waiting(|| is_synced_now(&to_sync)));
    });
    loop {
        match tokio::time::timeout(DROPPED_SHARE_WAIT, &mut result).await {
            Ok(Ok(true)) => return WriteState::Synced,
            Err(_) if server.is_in_use(&open.tree.share) => {}
            Ok(_) | Err(_) => return WriteState::Lost,
        }
    }
}

/// A mount that was evicted has dropped its cache, and may find nothing left to sync.
fn is_synced_now(open: &Open) -> bool {
    let share = &open.tree.share;
    let file = open.file_with(AccessMask::WRITE_DATA | AccessMask::APPEND_DATA);
    file.is_ok_and(|file| sync_now(open, file).is_ok())
        && !(open.inner_mount()).is_some_and(smb_backend::ShareMount::has_lost_descriptors)
        && !(share.is_on_shared_storage() && share.probe_storage() == StorageProbe::DescriptorsLost)
}

/// Proposes reports until the records have them. The log ignores an open that is still local.
async fn record(server: Arc<Server>, mut reports: Vec<WritesReport>) {
    let is_owed = |state: &State, report: &WritesReport| {
        (state.unsettled_writes(report.open, report.session)).is_some()
    };
    loop {
        let command = Command::ReportWrites(reports.clone());
        if server.store.propose(command).await == Err(StoreError::Stopping) {
            return;
        }
        (server.store).with_state(|state| reports.retain(|report| is_owed(state, report)));
        if reports.is_empty() {
            return;
        }
        tokio::time::sleep(RETRY_PAUSE).await;
    }
}
