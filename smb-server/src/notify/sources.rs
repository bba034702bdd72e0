//! Keeps a task for each source of changes: every other live node, and the kernel for every share
//! that has been watched.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use persistence_model::{Incarnation, NodeId};
use tokio::{sync::Notify, task::JoinSet};
use tokio_util::{sync::CancellationToken, task::AbortOnDropHandle};

use super::{kernel, link::Link, registry::Source, route::follow_renames};
use crate::{peers::Peers, state::Server, store::StoreExt as _};

/// Lets the watches of a server see changes at other nodes and beside SMB, until cancelled. Without
/// it they see those of their own node. Needs [`crate::events::run`] beside it.
pub fn run(
    server: Arc<Server>,
    peers: Arc<dyn Peers>,
    stop: CancellationToken,
) -> impl Future<Output = ()> + Send {
    let wake = Arc::new(Notify::new());
    server.notify.with(|tables| {
        tables.supervisor = Some(Arc::clone(&wake));
        // Other nodes may have subscribed already.
        let shares: BTreeSet<_> = tables
            .directories
            .all()
            .map(|directory| directory.share)
            .collect();
        for share in shares {
            tables.restart(Source::Kernel(share));
        }
    });
    async move {
        let mut links = Links {
            server: Arc::clone(&server),
            peers,
            running: BTreeMap::new(),
            made: 0,
        };
        let (mut observed, mut observers) = (BTreeSet::new(), JoinSet::new());
        while !stop.is_cancelled() {
            links.follow_nodes().await;
            follow_renames(&server);
            server.notify.with(|tables| {
                for (source, backlog) in &tables.sources {
                    if let Source::Kernel(share) = *source
                        && observed.insert(share)
                    {
                        observers.spawn(kernel::run(
                            Arc::clone(&server),
                            share,
                            Arc::clone(&backlog.wake),
                        ));
                    }
                }
            });
            stop.run_until_cancelled(wake.notified()).await;
        }
        // Fetches that wait learn of the end.
        server.notify.with(|tables| tables.outboxes.clear());
    }
}

struct Links {
    server: Arc<Server>,
    peers: Arc<dyn Peers>,
    running: BTreeMap<(NodeId, Incarnation), AbortOnDropHandle<()>>,
    /// Numbers the links, so that a later one's subscriptions are the newer ones.
    made: u64,
}

impl Links {
    async fn follow_nodes(&mut self) {
        let (store, registry) = (&self.server.store, &self.server.notify);
        let own = store.node();
        let live: Vec<(NodeId, Incarnation)> = store.with_state(|state| {
            let others = state
                .nodes()
                .filter(|node| node.is_live() && node.id != own);
            others.map(|node| (node.id, node.incarnation)).collect()
        });
        let ended: Vec<_> = self
            .running
            .extract_if(.., |key, _| !live.contains(key))
            .collect();
        for ((node, _), link) in ended {
            link.abort();
            // It must not touch the backlog of its successor.
            _ = link.await;
            registry.with(|tables| {
                tables.sources.remove(&Source::Node(node));
                tables.unsubscribe(node);
                tables.lose_all(Source::Node(node));
            });
            registry.worked_off(Source::Node(node));
        }
        for (node, incarnation) in live {
            self.running.entry((node, incarnation)).or_insert_with(|| {
                self.made += 1;
                let link = Link {
                    server: Arc::clone(&self.server),
                    peers: Arc::clone(&self.peers),
                    node,
                    wake: registry.with(|tables| tables.restart(Source::Node(node))),
                };
                AbortOnDropHandle::new(tokio::spawn(link.run(self.made << 32)))
            });
        }
    }
}
