//! Lets the copy of a share wait for the changes in progress at all nodes, and hold new ones.

use std::sync::Arc;
use std::time::Duration;
use std::{fmt, io};

use futures::future::join_all;
use persistence_model::{NodeId, ShareId};
use smb_backend::ShareWriters;
use tokio::runtime::Handle;

use super::holds::HOLD_MAX;
use crate::{
    Peers, Server, StoreExt as _,
    clock::random,
    peers::{self, Reply, Request},
};

/// How long a node has to answer that it holds or releases changes.
const ANSWER_MAX: Duration = Duration::from_secs(2);
/// How long the changes in progress at a node may take.
const DRAIN_MAX: Duration = Duration::from_secs(10);

/// A copy may lack a write of this node.
#[derive(Debug, thiserror::Error)]
#[error(
    "node {0} has not confirmed that its writes have ended, so the copy could be torn: check that \
     node and its storage, or finish its upgrade"
)]
struct NotDrained(NodeId);

/// The clients of one share, for the thread that copies it.
pub(super) struct Writers {
    server: Arc<Server>,
    peers: Arc<dyn Peers>,
    runtime: Handle,
    share: ShareId,
    /// Names this snapshot's hold.
    id: u64,
}

impl fmt::Debug for Writers {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Writers({:?})", self.share)
    }
}

impl Writers {
    pub(super) fn new(server: &Arc<Server>, peers: &Arc<dyn Peers>, share: ShareId) -> Self {
        Self {
            server: Arc::clone(server),
            peers: Arc::clone(peers),
            runtime: Handle::current(),
            share,
            id: u64::from_le_bytes(random()),
        }
    }

    /// Sends a request to the other nodes that serve files. Returns one that has not carried it out.
    async fn ask_others(&self, request: &Request, limit: Duration) -> Option<NodeId> {
        let own = self.server.store.node();
        let nodes: Vec<_> = self.server.store.with_state(|state| {
            let serving = state
                .nodes()
                .filter(|it| it.is_live() && !it.is_voter_only());
            serving.map(|it| it.id).filter(|id| *id != own).collect()
        });
        let ask = |node| async move {
            let reply = peers::ask(&*self.peers, node, request, limit).await;
            (reply != Some(Reply::Done)).then_some(node)
        };
        let failed = join_all(nodes.into_iter().map(ask)).await;
        failed.into_iter().flatten().next()
    }
}

impl ShareWriters for Writers {
    fn drain(&self) -> io::Result<()> {
        let request = Request::Drain { share: self.share };
        let (is_drained, other) = self.runtime.block_on(async {
            let others = self.ask_others(&request, DRAIN_MAX + ANSWER_MAX);
            tokio::join!(drain(&self.server, self.share), others)
        });
        let failed = other.or((!is_drained).then(|| self.server.store.node()));
        failed.map_or(Ok(()), |node| Err(io::Error::other(NotDrained(node))))
    }

    // The scan after a copy finds the changes of a node that has missed the request.
    fn hold(&self) {
        let (share, id) = (self.share, self.id);
        self.runtime.block_on(async {
            hold(&self.server, share, id);
            (self.ask_others(&Request::Hold { share, id }, ANSWER_MAX)).await
        });
    }

    fn release(&self) {
        self.server.snapshots.holds.release(self.id);
        let request = Request::Release { id: self.id };
        self.runtime.block_on(self.ask_others(&request, ANSWER_MAX));
    }

    fn hold_max(&self) -> Duration {
        HOLD_MAX
    }
}

/// The shares through which clients reach the files of a share.
fn with_nested(server: &Server, share: ShareId) -> Vec<ShareId> {
    (server.store).with_state(|state| state.nested_with(share).chain([share]).collect())
}

/// Makes this node's new changes of a share's files wait.
pub(crate) fn hold(server: &Server, share: ShareId, id: u64) {
    server.snapshots.holds.begin(id, with_nested(server, share));
}

/// Waits for this node's accesses to the file systems of a share. False: they take too long.
pub(crate) async fn drain(server: &Server, share: ShareId) -> bool {
    let shares = with_nested(server, share);
    let own = (server.store).with_state(|state| Some(state.share(share)?.settings.volume.id));
    // A mount inside the share is another volume.
    let opens = server.opens().into_iter();
    let of_opens = opens.filter(|open| shares.contains(&open.tree.share.share_id));
    let volumes = of_opens.map(|open| open.file.volume).chain(own).collect();
    let drained = server.store.drained_on(volumes);
    tokio::time::timeout(DRAIN_MAX, drained).await.is_ok()
}
