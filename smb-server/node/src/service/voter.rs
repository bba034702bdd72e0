//! A node that only votes. In the records it is a node without SMB addresses that reports every
//! share as not mounted, so no share, deletion or snapshot falls to it.

use std::time::Duration;

use persistence::Store;
use persistence_model::NodeState;

/// A failover is over by then: each change of the leader delays it.
const LEAD_MAX: Duration = Duration::from_secs(30);

/// Leaves the lead to a file server, which needs no round trip to this machine for its commands.
pub(crate) async fn hand_lead_over(store: Store) {
    let (own, mut leader) = (store.node(), store.watch_leader());
    loop {
        let leads = leader.wait_for(|leader| leader.is_some_and(|leader| leader.node_id == own.0));
        if leads.await.is_err() {
            return;
        }
        tokio::time::sleep(LEAD_MAX).await;
        let server = store.with_state(|state| {
            let mut nodes = state.nodes();
            let server = nodes.find(|node| node.state == NodeState::Up && !node.is_voter_only());
            server.map(|node| node.id)
        });
        if let Some(server) = server.filter(|_| store.leader() == Some(own))
            && let Err(error) = store.transfer_leader(server).await
        {
            tracing::debug!(%error, "leadership transfer failed");
        }
    }
}
