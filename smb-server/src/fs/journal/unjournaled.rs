//! A reclaim that waits for a blocked file without a journal. An open by path would lock the file's
//! directory, and would take one of the share's turns for reclaims.

use std::{sync::Arc, time::Duration};

use persistence_model::{Node, NodeId, Open as Record, OpenProfile, ShareOption, State};
use smb_backend::{ByKernelHandle, RelPath, Want};
use smb_types::AccessMask;
use tokio::time::{Instant, sleep};

use super::wait;
use crate::{
    error::Refusal,
    failed_writers::last_node,
    fs::Caller,
    state::{Server, Share, journals::begun_journal},
    store::StoreExt as _,
};

const POLL_PAUSE_MIN: Duration = Duration::from_millis(50);
const POLL_PAUSE_MAX: Duration = Duration::from_secs(2);

/// The node of a writer that has left the file of an open. None: the storage is not asked.
pub(super) fn former_writer(state: &State, own: &Record) -> Option<NodeId> {
    if own.is_directory || state.share_has(own.share, &ShareOption::NoFailoverJournal) {
        return None;
    }
    let has_left = |open: &OpenProfile| {
        let is_live = |(node, _)| state.node(node).is_some_and(Node::is_live);
        open.access.contains(AccessMask::WRITE_DATA) && !open.owner.is_some_and(is_live)
    };
    (state.opens_where(own.file?, has_left).next()).and_then(last_node)
}

/// Waits until the storage has recovered the file of an open, or the file has got a journal.
pub(super) async fn until_recovered(
    caller: &mut dyn Caller,
    share: &Share,
    record: &Record,
) -> Result<(), Refusal> {
    let server = Arc::clone(caller.server());
    let writer = server.store.with_state(|state| {
        let now = state.open(record.id)?;
        former_writer(state, now)
    });
    let storage = writer.and_then(|_| server.backends().recovery(share.share_id));
    let (Some(storage), Some(file)) = (storage, record.file) else {
        return Ok(());
    };
    let is_blocked = async || {
        storage.blocked_for(file.inode, writer).await.is_some()
            && server.is_in_use(share)
            && server
                .store
                .with_state(|it| begun_journal(it, file).is_none())
    };
    if !wait::pending_if_slow(caller, is_blocked()).await? {
        return Ok(());
    }
    let poll = async {
        let began = Instant::now();
        while is_blocked().await {
            sleep((began.elapsed() / 8).clamp(POLL_PAUSE_MIN, POLL_PAUSE_MAX)).await;
        }
    };
    wait::pending(caller, async {
        tokio::select! {
            biased;
            () = poll => {}
            Some(()) = wait_by_kernel_handle(&server, share, record) => {}
        }
    })
    .await
}

/// The MDS recovers those files first that a request waits for. A request by kernel file handle
/// locks no directory. None: the file cannot be reached that way.
async fn wait_by_kernel_handle(server: &Server, share: &Share, record: &Record) -> Option<()> {
    let handle = (server.store).with_state(|it| it.kernel_handle(record.id).map(Vec::from))?;
    let names = Arc::clone(share.names()?);
    let turn = Arc::clone(&server.journals.urgent).acquire_owned().await;
    let stat = server.journal_call(move || {
        let _turn = turn;
        let by = ByKernelHandle {
            handle: &handle,
            was_at: &RelPath::root(),
            stream: None,
            want: Want::default(),
        };
        names.backend.open_by_kernel_handle(&by).map(drop)
    });
    stat.await.ok()
}
