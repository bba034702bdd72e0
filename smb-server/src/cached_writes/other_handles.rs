//! Syncs what the other handles of a file have written, at this node and at the others.
//!
//! Each handle is synced through its own file descriptor, because only that descriptor is sure to
//! report the loss of its writes.

use std::{collections::BTreeSet, sync::Arc, time::Duration};

use futures::future::join_all;
use persistence_model::{FileKey, Incarnation, NodeId, OpenId, OpenProfile, State};
use smb_types::{AccessMask, NtStatus};
use tokio::{sync::oneshot, time::sleep};

use super::{report_when_quiet, sync_now};
use crate::{
    blocking::waiting,
    executor,
    peers::{self, Reply, Request},
    state::{Open, Server},
    store::StoreExt as _,
};

const WRITES: AccessMask = AccessMask::WRITE_DATA.union(AccessMask::APPEND_DATA);
/// Longest wait for another node. The client is then told to try again.
const ANSWER_MAX: Duration = Duration::from_secs(50);
/// Pause before a request is repeated, and between two checks whether it is still needed.
const PAUSE: Duration = Duration::from_millis(100);

/// Syncs the cached writes of all handles of an open's file, except those of the open itself.
///
/// # Errors
/// The status of a failed sync; FILE_NOT_AVAILABLE if a node does not answer, or fails first.
pub(crate) async fn sync_other_handles(server: &Arc<Server>, own: &Open) -> Result<(), NtStatus> {
    let nodes: BTreeSet<NodeId> = server.store.with_state(|state| {
        let others = writers(state, own.file).filter(|(_, open)| *open != own.open_id);
        others.map(|(node, _)| node).collect()
    });
    let sync = |node| async move {
        if node != server.store.node() {
            return sync_at(server, node, own.file).await;
        }
        let mut opens = unsynced_here(server, own.file);
        opens.retain(|open| open.open_id != own.open_id);
        sync_all(&opens).await?;
        opens.iter().for_each(|it| report_when_quiet(server, it));
        Ok(())
    };
    let results = join_all(nodes.into_iter().map(sync)).await;
    results.into_iter().collect()
}

/// Syncs the cached writes of this node's handles of a file, for a FLUSH at another node.
pub(crate) async fn sync_for_peer(server: &Server, file: FileKey) -> Result<(), NtStatus> {
    sync_all(&unsynced_here(server, file)).await
}

/// The connected handles of a file whose writes are acknowledged from a cache.
fn writers(state: &State, file: FileKey) -> impl Iterator<Item = (NodeId, OpenId)> {
    let caches = |open: &OpenProfile| {
        open.access.intersects(WRITES) && !open.is_persistent() && !open.write_through
    };
    let records = (state.opens_where(file, caches)).filter(|open| !open.is_directory);
    records.filter_map(|open| Some((open.owner?.node, open.id)))
}

fn unsynced_here(server: &Server, file: FileKey) -> Vec<Arc<Open>> {
    let all: Vec<_> = (server.store).with_state(|state| writers(state, file).collect());
    let opens = all.into_iter().filter_map(|(_, id)| server.open(id));
    opens.filter(|it| !it.unsynced.lock().is_empty()).collect()
}

async fn sync_all(opens: &[Arc<Open>]) -> Result<(), NtStatus> {
    let sync = |open: &Arc<Open>| {
        let ((sender, result), open) = (oneshot::channel(), Arc::clone(open));
        executor::spawn(async move {
            if let (Some(io), Ok(file)) = (&open.tree.share.io, open.file_with(WRITES)) {
                let _slot = io.slot().await;
                // The client may have gone.
                _ = sender.send(waiting(|| sync_now(&open, file)));
            }
        });
        result
    };
    let results = join_all(opens.iter().map(sync)).await;
    (results.into_iter()).try_for_each(|result| result.unwrap_or(Err(NtStatus::INTERNAL_ERROR)))
}

/// Succeeds only on the node's answer. That its handles have left the records proves nothing: the
/// node may not know it yet, or may have lost its cache.
async fn sync_at(server: &Server, node: NodeId, file: FileKey) -> Result<(), NtStatus> {
    let Some(peers) = server.reporter.peers.get() else {
        return Ok(());
    };
    let live = || (server.store).with_state(|state| live_incarnation(state, node));
    let asked = live();
    let is_same = || asked.is_some() && asked == live();
    let answer = async {
        loop {
            match peers::ask(&**peers, node, &Request::Flush(file), ANSWER_MAX).await {
                Some(Reply::Done) => return Ok(()),
                Some(Reply::Failed(status)) => return Err(status),
                Some(Reply::Changes(_) | Reply::Unwritten(_) | Reply::Unknown) | None => {
                    sleep(PAUSE).await
                }
            }
        }
    };
    let ended = async {
        while is_same() {
            sleep(PAUSE).await;
        }
    };
    tokio::select! {
        biased;
        result = answer => if is_same() { return result },
        () = ended => {}
        () = sleep(ANSWER_MAX) => {}
    }
    Err(NtStatus::FILE_NOT_AVAILABLE)
}

fn live_incarnation(state: &State, node: NodeId) -> Option<Incarnation> {
    Some(state.node(node).filter(|it| it.is_live())?.incarnation)
}
