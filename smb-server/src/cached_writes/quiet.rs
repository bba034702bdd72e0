//! Reports opens as synced that have had no unsynced write for a while, so that they are reclaimed
//! after a power loss. A task runs only while opens are waiting for that.

use std::{
    sync::{Arc, Weak, atomic::Ordering},
    time::Duration,
};

use persistence_model::{Command, OpenId, WriteState, WritesReport};
use smb_types::AccessMask;
use tokio::time::Instant;

use super::{REPORTS_AT_ONCE, report_of};
use crate::{
    state::{Open, Server},
    store::StoreExt as _,
};

/// Pause between two checks of the queue.
const PAUSE: Duration = Duration::from_millis(100);

/// An open is new, resilient from now on, or flushed: it is reported as synced if it stays so.
pub(crate) fn report_when_quiet(server: &Arc<Server>, open: &Open) {
    let is_kept = open.is_durable || open.is_resilient.load(Ordering::Acquire);
    let writes = (open.granted_access).intersects(AccessMask::WRITE_DATA | AccessMask::APPEND_DATA);
    if !is_kept || !writes || open.write_through {
        return;
    }
    let reports = *open.write_reports.lock();
    if !reports.lacks_synced() {
        return;
    }
    let mut queue = server.reporter.quiet.lock();
    (queue.due).insert(open.open_id, Instant::now() + reports.quiet_time());
    if !std::mem::replace(&mut queue.has_task, true) {
        tokio::spawn(run(Arc::downgrade(server)));
    }
}

async fn run(server: Weak<Server>) {
    loop {
        tokio::time::sleep(PAUSE).await;
        let Some(server) = server.upgrade() else {
            return;
        };
        let Some(due) = take_due(&server) else { return };
        let opens = due.into_iter().filter_map(|id| server.open(id));
        let reports: Vec<_> = opens.filter_map(|open| synced(&server, &open)).collect();
        for reports in reports.chunks(REPORTS_AT_ONCE) {
            let command = Command::ReportWrites(reports.to_vec());
            if server.propose(command).await.is_err() {
                reports.iter().for_each(|report| repeat(&server, report));
            }
        }
    }
}

/// None: the queue is empty, and the task has to end.
fn take_due(server: &Server) -> Option<Vec<OpenId>> {
    let (now, mut queue) = (Instant::now(), server.reporter.quiet.lock());
    queue.has_task = !queue.due.is_empty();
    let due = queue.due.extract_if(.., |_, at| *at <= now);
    let due = due.map(|(open, _)| open).collect();
    queue.has_task.then_some(due)
}

/// The report about an open without unsynced writes. Any other open waits for its next FLUSH.
fn synced(server: &Arc<Server>, open: &Open) -> Option<WritesReport> {
    let is_local = server.store.with_state(|state| {
        state.unsettled_writes(open.open_id, open.session_id)?;
        Some(state.is_local(open.open_id))
    })?;
    if is_local {
        // The log would ignore reports about it, also the one that withdraws this one.
        report_when_quiet(server, open);
        return None;
    }
    let mut reports = open.write_reports.lock();
    if !reports.lacks_synced() || !open.unsynced.lock().is_empty() {
        return None;
    }
    let number = server.reporter.next_number();
    reports.send_synced(number);
    Some(report_of(open, number, WriteState::Synced))
}

/// A report may not have been applied: the open is checked again.
fn repeat(server: &Arc<Server>, report: &WritesReport) {
    if let Some(open) = server.open(report.open) {
        open.write_reports.lock().doubt(report.number);
        report_when_quiet(server, &open);
    }
}
