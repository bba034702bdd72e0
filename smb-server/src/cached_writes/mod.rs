//! Tells the records whether the acknowledged writes of durable and resilient opens are on stable
//! storage (docs/design/opens.md, Unsynced writes of durable handles).
//!
//! An open counts as unsynced unless it was reported as synced, so writes need no command. Knows
//! nothing of reclaims: `fs/create/survival.rs` judges the writes of a node that has ended.

mod leave;
mod other_handles;
mod quiet;
mod reporter;

use std::sync::Arc;

use persistence_model::{Command, WriteState, WritesReport};

pub(crate) use leave::leave;
pub(crate) use other_handles::{sync_for_peer, sync_other_handles};
pub(crate) use quiet::report_when_quiet;
pub(crate) use reporter::Reporter;

use crate::{
    error::{Refusal, check_outcome},
    state::{Open, Server},
};

/// Reports in one command: at most 32 KiB.
const REPORTS_AT_ONCE: usize = 1024;

/// The record of a new `Open` says that its writes are synced: it was reclaimed.
pub(crate) fn begin_as_synced(server: &Server, open: &Open) {
    let number = server.reporter.next_number();
    open.write_reports.lock().send_synced(number);
}

/// Tells whether [`report_unsynced`] must succeed before a change is acknowledged.
pub(crate) fn needs_report(open: &Open) -> bool {
    let reports = open.write_reports.lock();
    reports.may_say_synced() && !open.unsynced.lock().is_empty()
}

/// Withdraws the report that all writes of an open are synced.
///
/// # Errors
/// FILE_CLOSED when the open has lost its session; what the store says.
pub(crate) async fn report_unsynced(server: &Server, open: &Arc<Open>) -> Result<(), Refusal> {
    // Concurrent writes share one command.
    let _turn = open.optional().unsynced_report.lock().await;
    if !needs_report(open) {
        return Ok(());
    }
    let number = {
        let mut reports = open.write_reports.lock();
        let number = server.reporter.next_number();
        reports.send_unsynced(number);
        number
    };
    let command = Command::ReportWrites(vec![report_of(open, number, WriteState::Unsynced)]);
    check_outcome(&server.propose(command).await?)?;
    open.write_reports.lock().confirm_unsynced(number);
    Ok(())
}

fn report_of(open: &Open, number: u64, state: WriteState) -> WritesReport {
    WritesReport {
        open: open.open_id,
        session: open.session_id,
        number,
        state,
    }
}

/// Syncs the file of an open, and notes the result in the open. Blocks.
pub(crate) fn sync_now(
    open: &Open,
    file: &Arc<dyn smb_backend::BackendFile>,
) -> Result<(), smb_types::NtStatus> {
    let others = crate::local_programs::others_on_descriptor(open);
    open.unsynced.lock().begin_sync();
    others.iter().for_each(|it| it.unsynced.lock().begin_sync());
    let synced = file.flush();
    let end = |open: &Open| {
        let mut unsynced = open.unsynced.lock();
        unsynced.observe(file.sync_failures());
        unsynced.end_sync(synced.as_ref().map_err(|error| error.status()).copied())
    };
    for other in &others {
        // Its client hears of a loss at its own flush.
        _ = end(other);
    }
    if let Err(error) = &synced {
        tracing::warn!(%error, "a client's data did not reach the disk, and the client got an error: check the share's file system");
    }
    end(open)
}
