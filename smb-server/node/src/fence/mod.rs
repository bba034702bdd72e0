//! The fence of a silent node: the levels of the cluster's setting in order, then `takeover.fence`
//! of this node's configuration, until one succeeds.
//!
//! Knows nothing of when a node is silent, or of what follows from its death.

pub mod ceph;
pub(crate) mod check;
mod dead_mounts;
mod programs;
pub(crate) mod sessions;

use std::{
    collections::BTreeMap,
    sync::{Arc, Weak},
    time::Duration,
};

use futures::{
    FutureExt as _,
    future::{BoxFuture, Shared},
};
use parking_lot::Mutex;
use persistence::{Fence, FenceAgent, Store};
use persistence_model::{
    CEPH_FENCE, CephSession, FenceSettings, Node, NodeId, NodeStorage, Share, State,
};
use tokio::time::Instant;

use self::{ceph::Sessions, programs::Program};
use crate::service::peer::{self, Request};

pub(crate) use dead_mounts::evict_dead_mounts;

/// Ceph's list of sessions is used for so long after it was asked for.
const LIST_AGE_MAX: Duration = Duration::from_secs(5);

/// Ceph's sessions, listed while a node was late with its renewal.
struct Listing {
    asked: Instant,
    sessions: Shared<BoxFuture<'static, Result<Arc<Sessions>, String>>>,
    /// A further try lists again.
    is_used: bool,
}

/// One way to fence a node.
#[derive(Debug)]
enum Level {
    /// Evicts its CephFS sessions.
    Ceph,
    Program(Program),
    /// Waits until the watchdog has reset its machine.
    Watchdog,
}

/// Fences nodes while this one leads.
pub struct Fencer {
    store: Store,
    /// `takeover.fence`.
    configured: Fence,
    listings: Mutex<BTreeMap<NodeId, Listing>>,
}

impl Fencer {
    /// Makes the fence that the store uses for as long as the result lives.
    #[must_use]
    pub fn install(store: &Store, configured: Fence) -> Arc<Self> {
        let fencer = Arc::new(Self {
            store: store.clone(),
            configured,
            listings: Mutex::default(),
        });
        store.fence_with(Arc::new(Agent(Arc::downgrade(&fencer))));
        fencer
    }

    fn settings(&self) -> FenceSettings {
        let settings = self.store.with_state(|s| s.fence_settings().cloned());
        settings.unwrap_or_default()
    }

    fn timeout(&self) -> Duration {
        Duration::from_millis(self.settings().timeout_ms.into())
    }

    /// Tells whether the cluster's fence evicts CephFS sessions.
    pub(crate) fn evicts(&self) -> bool {
        self.settings().evicts_ceph_sessions()
    }

    fn levels(&self) -> Vec<Level> {
        let named = |name: &String| match name.as_str() {
            CEPH_FENCE => Level::Ceph,
            name => Level::Program(Program::named(name, self.timeout())),
        };
        let last = match self.configured.clone() {
            Fence::None => None,
            Fence::Command {
                program,
                args,
                timeout,
            } => Some(Level::Program(Program {
                path: program,
                args,
                timeout,
            })),
            Fence::Watchdog { .. } => Some(Level::Watchdog),
        };
        let settings = self.settings();
        settings.levels.iter().map(named).chain(last).collect()
    }

    /// The storage of a node's present incarnation. One that has reported none uses no CephFS.
    fn storage_of(&self, node: NodeId) -> NodeStorage {
        let reported = self.store.with_state(|state| {
            let incarnation = state.node(node)?.incarnation;
            state.node_storage(node, incarnation).cloned()
        });
        reported.unwrap_or(NodeStorage {
            ceph: Vec::new(),
            has_other: true,
        })
    }

    async fn fence(&self, node: &Node) -> Result<(), String> {
        // It has written to no share.
        if node.is_voter_only() {
            return Ok(());
        }
        let (levels, storage) = (self.levels(), self.storage_of(node.id));
        let mut failures = Vec::new();
        for (number, level) in levels.iter().enumerate() {
            let done = match level {
                Level::Ceph => self.evict_by_any_node(node.id, &storage.ceph).await,
                Level::Program(program) => program.fence(node, &storage.ceph).await,
                Level::Watchdog => self.configured.fence(node).await,
            };
            // An eviction does not cut a node off from other storage, so another level must. A node
            // without sessions may not have reported its storage.
            let needs_more = storage.has_other || storage.ceph.is_empty();
            let is_partial = matches!(level, Level::Ceph) && needs_more && levels.len() > 1;
            match done {
                Ok(()) if is_partial => {}
                // Nothing was done, and nothing else can be.
                Ok(()) if matches!(level, Level::Ceph) && storage.ceph.is_empty() => return Ok(()),
                Ok(()) => {
                    tracing::warn!(node = node.id.0, level = number + 1, "node fenced");
                    return Ok(());
                }
                Err(error) => failures.push(error),
            }
        }
        if failures.is_empty() {
            return Ok(());
        }
        Err(failures.join("; "))
    }

    /// Evicts from here; if that fails, through the other nodes: this one may lack the key, or the
    /// storage network.
    async fn evict_by_any_node(
        &self,
        node: NodeId,
        sessions: &[CephSession],
    ) -> Result<(), String> {
        if sessions.is_empty() {
            return Ok(());
        }
        let Err(error) = self.evict(node, sessions).await else {
            return Ok(());
        };
        tracing::warn!(
            node = node.0,
            error,
            "CephFS sessions not evicted: asking the other nodes"
        );
        self.evict_by_others(node, sessions).await.or(Err(error))
    }

    /// Has this node's session under a share evicted, so that writes that hang in it can never
    /// arrive. `Ok(false)`: the fence does not evict, or the share is not on CephFS.
    pub(crate) async fn evict_own(&self, share: &Share) -> Result<bool, String> {
        let own = self.store.node();
        let is_on = |state: &State, session: &CephSession| {
            let first = state.share(session.share);
            first.is_some_and(|first| first.settings.volume.id == share.settings.volume.id)
        };
        let mut sessions = self.storage_of(own).ceph;
        self.store
            .with_state(|state| sessions.retain(|session| is_on(state, session)));
        if !self.evicts() || sessions.is_empty() {
            return Ok(false);
        }
        self.evict_by_others(own, &sessions).await.map(|()| true)
    }

    /// Has another live node evict sessions of a node, which may be this one.
    async fn evict_by_others(&self, node: NodeId, sessions: &[CephSession]) -> Result<(), String> {
        let own = self.store.node();
        let others: Vec<NodeId> = self.store.with_state(|state| {
            let live = state.nodes().filter(|other| other.is_live());
            let ids = live.map(|other| other.id);
            ids.filter(|id| *id != own && *id != node).collect()
        });
        let clients = sessions.iter().map(|session| session.client).collect();
        let request = Request::Evict { node, clients };
        let mut result = Err("no other node is up".to_owned());
        for other in others {
            let answer = peer::ask(&self.store, other, &request, self.timeout()).await;
            result = answer.unwrap_or_else(|none| Err(none.because));
            if result.is_ok() {
                break;
            }
        }
        result
    }

    /// Evicts for another node. Only sessions that the named node has recorded are touched.
    pub(crate) async fn answer_evict(&self, node: NodeId, clients: &[u64]) -> Result<(), String> {
        let mut sessions = self.storage_of(node).ceph;
        sessions.retain(|session| clients.contains(&session.client));
        if !self.evicts() || sessions.len() != clients.len() {
            return Err(format!("node {node} has other CephFS sessions by now"));
        }
        self.evict(node, &sessions).await
    }

    async fn evict(&self, node: NodeId, sessions: &[CephSession]) -> Result<(), String> {
        let prepared = self.listings.lock().get_mut(&node).and_then(|listing| {
            let was_used = std::mem::replace(&mut listing.is_used, true);
            (!was_used && listing.asked.elapsed() < LIST_AGE_MAX).then(|| listing.sessions.clone())
        });
        let evict = async {
            let listed = match prepared {
                Some(listed) => listed.await?,
                None => Arc::new(Sessions::list().await?),
            };
            listed.evict_mounts(sessions).await
        };
        ceph::within(self.timeout(), evict).await?;
        let clients: Vec<u64> = sessions.iter().map(|session| session.client).collect();
        tracing::warn!(
            node = node.0,
            ?clients,
            "CephFS sessions evicted and blocklisted"
        );
        Ok(())
    }

    /// Lists Ceph's sessions ahead of a fence. Only one list is asked for at a time: on a slow
    /// machine or cluster more would delay the fence.
    fn prepare_listing(&self, node: NodeId) {
        let timeout = self.timeout();
        let mut listings = self.listings.lock();
        listings.retain(|_, listing| {
            listing.asked.elapsed() < LIST_AGE_MAX || listing.sessions.peek().is_none()
        });
        listings.entry(node).or_insert_with(|| {
            let sessions = ceph::within(timeout, Sessions::list());
            let sessions = sessions.map(|list| list.map(Arc::new)).boxed().shared();
            tokio::spawn(sessions.clone());
            Listing {
                asked: Instant::now(),
                sessions,
                is_used: false,
            }
        });
    }
}

/// The store's handle on the fence, which in turn has the store.
struct Agent(Weak<Fencer>);

impl FenceAgent for Agent {
    fn fence<'a>(&'a self, node: &'a Node) -> BoxFuture<'a, Result<(), String>> {
        let fence = async move {
            let fencer = self.0.upgrade().ok_or("the leader is shutting down")?;
            fencer.fence(node).await
        };
        fence.boxed()
    }

    /// Listing the sessions takes as long as evicting them, and has no effect.
    fn prepare(&self, node: NodeId) {
        if let Some(fencer) = self.0.upgrade()
            && fencer.evicts()
            && !fencer.storage_of(node).ceph.is_empty()
        {
            fencer.prepare_listing(node);
        }
    }
}
