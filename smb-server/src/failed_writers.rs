//! Remembers the files that a failed node has written to, for the lookups that follow. The records
//! forget such a file with its last handle, and the storage may still block it.

use std::{collections::BTreeSet, sync::Arc, time::Duration};

use futures::future::join_all;
use persistence_model::{FileKey, LostHandle, NodeId, Open as Record, ShareId};
use smb_backend::WaitForRecovery;
use smb_types::AccessMask;
use tokio::{runtime::Handle, time::sleep};

use crate::{
    peers::{self, Request},
    state::Server,
    store::StoreExt as _,
};

/// A node that does not answer delays the eviction by no more.
const ANSWER_MAX: Duration = Duration::from_millis(300);
const POLL_PAUSE: Duration = Duration::from_millis(250);

/// Call it before this node's mount of a volume is evicted. Its handles are then closed as if by
/// their clients, so no event names their files.
pub async fn announce_eviction(server: &Server, volume: u64) {
    let Some(others) = server.reporter.peers.get() else {
        return;
    };
    let nodes: Vec<NodeId> = server.store.with_state(|state| {
        let live = state.nodes().filter(|it| it.is_live());
        live.map(|it| it.id).collect()
    });
    let request = Request::Eviction { volume };
    let nodes = nodes.into_iter().filter(|it| *it != server.store.node());
    join_all(nodes.map(|node| peers::ask(&**others, node, &request, ANSWER_MAX))).await;
}

/// The node that has an open, or had it last.
pub(crate) fn last_node(open: &Record) -> Option<NodeId> {
    let owner = open.owner.map(|owner| owner.node);
    owner.or_else(|| Some(open.away.as_ref()?.node))
}

pub(crate) fn note_lost(server: &Server, lost: &LostHandle) {
    let file = lost.written_file;
    if let Some(file) = file.filter(|_| server.backends().blocks_files(lost.share)) {
        note(server, lost.client.node, (lost.share, &lost.path), file);
    }
}

/// `volume`: the node has failed only for this one.
pub(crate) fn note_failure(server: &Server, node: NodeId, volume: Option<u64>) {
    let mut shares: BTreeSet<ShareId> =
        (server.store).with_state(|state| state.shares().map(|it| it.id).collect());
    shares.retain(|it| server.backends().blocks_files(*it));
    if shares.is_empty() {
        return;
    }
    let written = |open: &Record| {
        let writes = !open.is_directory && open.granted_access.contains(AccessMask::WRITE_DATA);
        let is_concerned = last_node(open) == Some(node) && shares.contains(&open.share);
        let file = (open.file).filter(|it| volume.is_none_or(|volume| it.volume == volume))?;
        (writes && is_concerned).then(|| (open.share, Arc::clone(&open.path), file))
    };
    let files: Vec<_> = (server.store).with_state(|it| it.opens().filter_map(written).collect());
    for (share, path, file) in files {
        note(server, node, (share, &path), file);
    }
}

fn note(server: &Server, node: NodeId, (share, path): (ShareId, &str), file: FileKey) {
    let name = path.rsplit('\\').next().unwrap_or(path);
    // The backend covers the lookups that do not name the file by its recorded path.
    let name = name.split(':').next().unwrap_or(name);
    let is_expected = smb_backend::expect_blocked(name, file.inode, waiting(server, node, share));
    let lost = &server.journals.lost_writers;
    if !(lost.note(share, path, node, file) && is_expected) && lost.is_warning_due() {
        tracing::warn!(
            "too many files of failed writers to remember: until Ceph has recovered them, opening \
            one can delay changes in its directory"
        );
    }
}

/// Lets a thread of the backend wait for a file that a node has written to, by asking the storage.
fn waiting(server: &Server, node: NodeId, share: ShareId) -> WaitForRecovery {
    let (backends, stop) = (
        Arc::downgrade(server.backends()),
        server.journals.stop.clone(),
    );
    let runtime = Handle::current();
    Arc::new(move |inode| {
        let Some(storage) = backends.upgrade().and_then(|it| it.recovery(share)) else {
            return;
        };
        let (ends, ended) = std::sync::mpsc::channel::<()>();
        runtime.spawn(stop.clone().run_until_cancelled_owned(async move {
            let _ends = ends;
            while storage.blocked_for(inode, Some(node)).await.is_some() {
                sleep(POLL_PAUSE).await;
            }
        }));
        _ = ended.recv();
    })
}
