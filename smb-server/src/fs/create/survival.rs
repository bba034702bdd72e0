//! Finds out whether the unsynced writes of a disconnected handle have survived
//! (docs/design/opens.md, Unsynced writes of durable handles).
//!
//! A node that lives reports that itself. For a node that has ended, the node that is asked for the
//! handle decides. The records then grant or refuse the reclaim.

use std::time::Duration;

use persistence_model::{
    CachedWrites, Command, Open as Record, OpenId, WriteCache, WriteState, WritesReport,
};
use smb_types::{AccessMask, NtStatus};
use tokio::time::{Instant, sleep_until};

use super::backend_handle;
use crate::{
    blocking::waiting,
    error::{Refusal, check_outcome},
    fs::Caller,
    store::StoreExt as _,
};

/// After this time the client is told that its request is pending.
const SILENT_WAIT: Duration = Duration::from_millis(500);
/// After this time the client is told to try again.
const REPORT_WAIT: Duration = Duration::from_secs(10);

const NOT_KNOWN: Refusal = Refusal::new(
    NtStatus::FILE_NOT_AVAILABLE,
    "it is not known yet whether the handle's writes have reached the storage",
);

/// Returns when the records know what became of the writes of an open.
///
/// # Errors
/// FILE_NOT_AVAILABLE when that cannot be found out now; CANCELLED.
pub(super) async fn settle(caller: &mut dyn Caller, open: OpenId) -> Result<(), Refusal> {
    let began = Instant::now();
    let store = std::sync::Arc::clone(&caller.server().store);
    let file = store.with_state(|state| state.open(open)?.file);
    let mut watch = caller.server().file_watches.watch(file.unwrap_or_default());
    let mut deadline = began + SILENT_WAIT;
    loop {
        let unsynced = store.with_state(|state| {
            let writes = state.cached_writes(open)?;
            let record = state.open(open).filter(|record| record.is_detached())?;
            let has_ended = state.is_over(&writes.writer);
            (writes.state == WriteState::Unsynced)
                .then(|| (record.clone(), writes.clone(), has_ended))
        });
        let Some((record, writes, has_ended)) = unsynced else {
            return Ok(());
        };
        if has_ended {
            return judge(caller, record, &writes).await;
        }
        let cancelled = caller.cancelled();
        tokio::select! {
            biased;
            () = cancelled.cancelled() => return Err(Refusal::new(NtStatus::CANCELLED, "cancelled while it waited")),
            () = watch.changed() => continue,
            () = sleep_until(deadline) => {}
        }
        if deadline >= began + REPORT_WAIT {
            return Err(NOT_KNOWN);
        }
        deadline = began + REPORT_WAIT;
        if writes.writer.node != store.node() {
            store.suspect(writes.writer.node);
        }
        caller.begin_wait().await?;
    }
}

/// Records whether the writes of a node that has ended are on stable storage.
async fn judge(
    caller: &mut dyn Caller,
    mut record: Record,
    writes: &CachedWrites,
) -> Result<(), Refusal> {
    record.granted_access |= AccessMask::READ_DATA;
    let has_survived = match writes.cache.as_deref() {
        None => false,
        // The cache has gone with its mount, even if this machine has had it.
        Some(_) if caller.server().is_on_device(record.share) => false,
        Some(cache) if caller.tree()?.share.is_on_shared_storage() => {
            caller.begin_wait().await?;
            is_written_back(caller, &record, cache).await?
        }
        Some(cache) => is_synced_here(caller, &record, cache)?,
    };
    let report = WritesReport {
        open: record.id,
        session: writes.writer.session,
        number: WritesReport::FINAL,
        state: if has_survived {
            WriteState::Synced
        } else {
            WriteState::Lost
        },
    };
    let command = Command::ReportWrites(vec![report]);
    check_outcome(&caller.server().propose(command).await?)
}

/// A read returns when the writer's mount has written its cache back, or has lost its session. A
/// session that is alive afterwards has written it back.
async fn is_written_back(
    caller: &dyn Caller,
    record: &Record,
    cache: &WriteCache,
) -> Result<bool, Refusal> {
    let (below, _) = backend_handle::open_recorded(caller.server(), caller.tree()?, record)?;
    if (below.file.inner_mount()).is_some_and(|mount| mount.ceph().is_none()) {
        return Ok(false);
    }
    waiting(|| {
        below.file.read_at(0, &mut [0])?;
        below.file.flush()
    })
    .map_err(|_| NOT_KNOWN)?;
    let is_alive = caller
        .server()
        .backends()
        .is_cache_alive(record.share, cache);
    is_alive.await.ok_or(NOT_KNOWN)
}

/// The nodes on a local file system share its cache until the machine boots again.
fn is_synced_here(
    caller: &dyn Caller,
    record: &Record,
    cache: &WriteCache,
) -> Result<bool, Refusal> {
    let store = &caller.server().store;
    let own = store.node();
    let is_same_boot =
        store.with_state(|state| state.node(own).is_some_and(|n| n.boot_id == cache.boot_id));
    if !is_same_boot {
        return Ok(false);
    }
    let (below, _) = backend_handle::open_recorded(caller.server(), caller.tree()?, record)?;
    let is_local = (below.file.inner_mount()).is_none_or(smb_backend::ShareMount::is_local);
    Ok(is_local && waiting(|| below.file.flush()).is_ok())
}
