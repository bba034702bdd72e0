//! Frees the blocked files of an unfenced node on NFSv4 without an operator: a writer holds a lock,
//! and another node takes that lock when the NFS server has revoked it (docs/design/membership.md,
//! A silent node without a fence).

use std::{sync::Arc, time::Duration};

use persistence_model::{Command, FenceCommand, FenceLock, LateWriter, State};
use smb_backend::{OpenHow, RelPath, Want};
use smb_types::AccessMask;
use tokio::{
    task::spawn_blocking,
    time::{Instant, sleep},
};

use crate::{
    state::{Open, Server},
    store::StoreExt as _,
};

/// An open of this age takes its lock. Most opens are closed before, and cost no request.
const DELAY: Duration = Duration::from_secs(1);
/// Pause between two tries to take a lock.
const PAUSE: Duration = Duration::from_secs(1);
const WRITES: AccessMask = AccessMask::WRITE_DATA.union(AccessMask::APPEND_DATA);

/// Call it for a new or reclaimed handle.
pub(crate) fn hold_later(server: &Arc<Server>, open: &Arc<Open>) {
    let writes = open.granted_access.intersects(WRITES) && !open.is_directory;
    // A file with a failover journal is on CephFS, and would wait for its merge here.
    let file =
        (open.below().ok()).filter(|it| writes && open.stream.is_none() && !it.is_journaled());
    if file
        .and_then(|it| it.extras())
        .is_some_and(|it| it.has_fence_locks())
    {
        let task = hold(Arc::clone(server), Arc::clone(open));
        tokio::spawn(open.ended.clone().run_until_cancelled_owned(task));
    }
}

async fn hold(server: Arc<Server>, open: Arc<Open>) {
    sleep(DELAY).await;
    while !server.store.with_state(State::is_upgrade_finished) {
        sleep(60 * PAUSE).await;
    }
    let (node, by) = (server.store.node(), server.store.incarnation());
    let (id, file) = (open.open_id, open.below().ok().cloned());
    let take = move || file?.extras()?.hold_fence_lock(node.0).ok();
    if !matches!(spawn_blocking(take).await, Ok(Some(true))) {
        return tracing::debug!(open = id.0, "no fence lock is held");
    }
    let locked = Command::Fence(FenceCommand::Locked(FenceLock { open: id, by }));
    while server.propose(locked.clone()).await.is_err() {
        sleep(PAUSE).await;
    }
}

/// Call it when files may have been blocked.
pub(crate) fn seize_later(server: &Arc<Server>) {
    let is_due = |state: &State| state.unfenced_nodes().next().is_some();
    if !server.store.with_state(is_due) {
        return;
    }
    let server = Arc::downgrade(server);
    tokio::spawn(async move {
        while let Some(server) = server.upgrade().filter(|it| it.store.with_state(is_due)) {
            // One task at a time does the work.
            let Ok(_turn) = server.seizes_locks.try_lock() else {
                return;
            };
            seize_all(&server).await;
            sleep(PAUSE).await;
        }
    });
}

async fn seize_all(server: &Arc<Server>) {
    let writers = server.store.with_state(|state| {
        let all = state
            .unfenced_nodes()
            .flat_map(|it| state.late_writers_of(it));
        Vec::from_iter(all.filter(|it| state.awaits_lock(it)).cloned())
    });
    for writer in writers {
        let (own, wanted, began) = (Arc::clone(server), writer.clone(), Instant::now());
        match spawn_blocking(move || seize(&own, &wanted)).await {
            // After a failure, the next round tries again.
            Ok(Some(true)) => {
                _ = (server.propose(Command::Fence(FenceCommand::LockLost(writer)))).await
            }
            // Leaves the storage to the clients for half of the time.
            _ => sleep(began.elapsed()).await,
        }
    }
}

/// Tells whether the node has lost its lock. None: unknown, or no client here uses the share.
fn seize(server: &Server, writer: &LateWriter) -> Option<bool> {
    let share = server.share_in_use(writer.share)?;
    let path = RelPath::parse_recorded(&writer.path).ok()?;
    let opened = (share.names()?.backend).open(&path, &OpenHow::existing(Want::READ_WRITE));
    let file = Some(opened.ok()?.file).filter(|it| share.file_key(it.key()) == writer.file)?;
    file.extras()?.seize_fence_lock(writer.node.0).ok()
}
