//! Which node evicts whose CephFS sessions: the leader those of a silent node, and another node those
//! of a node that cannot reach Ceph.

use std::{sync::atomic::Ordering, time::Duration};

use futures::{FutureExt as _, future::select_ok};
use holdfast_base::{
    peers::{self, PeerCall},
    remote_error::RemoteError,
};
use persistence_model::{CephSession, NodeId, Share, State};
use serde::{Deserialize, Serialize};

use super::{
    Ceph, CephError, EvictionError,
    clients::{self, Mount},
    dead_servers, mds_journal,
    monitors::{AskMonitors as _, MonitorCommand, Monitors, within},
};

/// The other nodes are asked too when an eviction takes longer: the leader may have lost the storage
/// network.
const ASK_OTHERS_AFTER: Duration = Duration::from_secs(3);
/// Longest check of the connection to the monitors.
const PREPARE_MAX: Duration = Duration::from_secs(5);
/// Sessions that a node has reported last, each with its address.
pub(super) fn with_addresses(state: &State, node: NodeId, sessions: &[CephSession]) -> Vec<Mount> {
    let mount = |session: &CephSession| Mount {
        session: session.clone(),
        address: state.mount_address(node, session).map(str::to_owned),
    };
    sessions.iter().map(mount).collect()
}

impl Ceph {
    /// Evicts from here, or through the other nodes: this one may lack the key, or the storage
    /// network.
    pub async fn evict_by_any_node(
        &self,
        node: NodeId,
        mounts: &[Mount],
    ) -> Result<(), EvictionError> {
        if mounts.is_empty() {
            return Ok(());
        }
        let mut here = std::pin::pin!(self.evict(node, mounts));
        let by_others = self.evict_by_others(node, mounts);
        match tokio::time::timeout(ASK_OTHERS_AFTER, &mut here).await {
            Ok(Ok(())) => Ok(()),
            Ok(Err(error)) => {
                tracing::warn!(
                    node = node.0,
                    error = error.to_string(),
                    "CephFS sessions not evicted: asking the other nodes"
                );
                by_others.await.or(Err(error))
            }
            Err(_) => {
                let mut by_others = std::pin::pin!(by_others);
                tokio::select! {
                    done = &mut here => match done {
                        Ok(()) => Ok(()),
                        Err(error) => by_others.await.or(Err(error)),
                    },
                    done = &mut by_others => match done {
                        Ok(()) => Ok(()),
                        Err(_) => here.await,
                    },
                }
            }
        }
    }

    /// Evicts the mounts of managed storage that a node had, if it is down.
    pub async fn evict_managed_mounts(&self, node: NodeId) -> Result<(), EvictionError> {
        let mut mounts = self.mounts_of(node);
        self.store.with_state(|state| {
            let is_down = state.node(node).is_some_and(|it| !it.is_live());
            mounts.retain(|it| is_down && state.storage_at(&it.session.mount_point).is_some());
        });
        self.evict_by_any_node(node, &mounts).await
    }

    /// Asks all other live nodes at once, because one of them may be dead too.
    async fn evict_by_others(&self, node: NodeId, mounts: &[Mount]) -> Result<(), EvictionError> {
        let own = self.store.node();
        let others: Vec<NodeId> = self.store.with_state(|state| {
            let live = state.nodes().filter(|other| other.is_live());
            let ids = live.map(|other| other.id);
            ids.filter(|id| *id != own && *id != node).collect()
        });
        if others.is_empty() {
            return Err(EvictionError::NoOtherNode);
        }
        let clients: Vec<u64> = mounts.iter().map(|mount| mount.session.client).collect();
        let ask = |other| self.ask_to_evict(other, node, clients.clone()).boxed();
        select_ok(others.into_iter().map(ask)).await.map(drop)
    }

    async fn ask_to_evict(
        &self,
        by: NodeId,
        node: NodeId,
        clients: Vec<u64>,
    ) -> Result<(), EvictionError> {
        let request = Evict { node, clients };
        let answer = peers::ask(&self.store, by, &request, self.timeout()).await;
        answer
            .map_err(EvictionError::Unanswered)?
            .map_err(|source| EvictionError::AtOtherNode { by, source })
    }

    /// This node's sessions under a share, if the fence would evict them.
    pub fn own_sessions_under(&self, share: &Share) -> Vec<u64> {
        if !self.evicts() {
            return Vec::new();
        }
        let mut sessions = self.storage_of(self.store.node()).ceph;
        // The eviction of a mount inside the share stops no write to the share's own volume.
        sessions.retain(|session| self.root_sessions.lock().contains(&session.client));
        self.store.with_state(|state| {
            let is_under = |session: &&CephSession| {
                let first = state.share(session.share);
                first.is_some_and(|first| first.settings.volume.id == share.settings.volume.id)
            };
            let under = sessions.iter().filter(is_under);
            under.map(|session| session.client).collect()
        })
    }

    /// Has another node evict sessions of this one, so that writes that hang in them never arrive.
    pub async fn evict_own(&self, by: NodeId, clients: Vec<u64>) -> Result<(), EvictionError> {
        self.ask_to_evict(by, self.store.node(), clients).await
    }

    /// Evicts for another node. Only sessions that the named node has recorded are touched.
    pub async fn answer_evict(&self, node: NodeId, clients: &[u64]) -> Result<(), EvictionError> {
        let mut mounts = self.mounts_of(node);
        mounts.retain(|mount| clients.contains(&mount.session.client));
        if !self.evicts() || mounts.len() != clients.len() {
            return Err(EvictionError::OtherSessions(node));
        }
        self.evict(node, &mounts).await
    }

    /// The mounts of a node's present incarnation.
    pub fn mounts_of(&self, node: NodeId) -> Vec<Mount> {
        let sessions = self.storage_of(node).ceph;
        self.store
            .with_state(|state| with_addresses(state, node, &sessions))
    }

    pub(super) async fn evict(&self, node: NodeId, mounts: &[Mount]) -> Result<(), EvictionError> {
        // The machine may boot again during the eviction.
        let boot_id = self
            .store
            .with_state(|state| Some(state.node(node)?.boot_id.clone()));
        let evict = clients::evict(&*self.monitors, mounts);
        let addresses = within(self.timeout(), evict).await?;
        let clients: Vec<u64> = mounts.iter().map(|mount| mount.session.client).collect();
        if addresses.is_empty() {
            tracing::warn!(node = node.0, ?clients, "CephFS sessions had ended already");
            return Ok(());
        }
        tracing::warn!(
            node = node.0,
            ?clients,
            ?addresses,
            "CephFS sessions evicted and blocklisted"
        );
        if node != self.store.node() {
            dead_servers::fail_beside(&self.monitors, &addresses);
        }
        for mount in mounts {
            mds_journal::flush_after_end_of(&self.store, node, &mount.session);
        }
        self.record_evictions(node, &boot_id.unwrap_or_default(), mounts, addresses)
            .await
    }

    /// Tries everything that an eviction needs, and evicts nothing. A mount is given by the fsid of
    /// its cluster and its client id.
    pub async fn check_eviction(
        &self,
        mounts: &[(String, u64)],
        limit: Duration,
    ) -> Result<(), CephError> {
        within(limit, clients::check(&self.monitors, mounts)).await
    }

    /// Checks that the monitors of these clusters let the fence's key change the blocklist.
    pub async fn check_permission(fsids: &[&str], limit: Duration) -> Result<(), CephError> {
        // An open connection would keep the permissions that its key had at the start.
        within(
            limit,
            clients::check_permission(&Monitors::default(), fsids),
        )
        .await
    }

    /// Replaces a dead connection to the monitors ahead of a fence, or opens the first one.
    pub fn prepare_connection(&self) {
        if self.is_preparing.swap(true, Ordering::AcqRel) {
            return;
        }
        let (monitors, is_preparing) = (self.monitors.clone(), self.is_preparing.clone());
        tokio::spawn(async move {
            // The fence reports what fails. The pause keeps a node that stays late from costing more.
            let ask = within(PREPARE_MAX, monitors.ask(MonitorCommand::Fsid));
            drop(tokio::join!(ask, tokio::time::sleep(PREPARE_MAX)));
            is_preparing.store(false, Ordering::Release);
        });
    }
}

/// Evicts CephFS sessions.
#[derive(Debug, Serialize, Deserialize)]
pub struct Evict {
    /// The node that has recorded the sessions.
    pub node: NodeId,
    /// Their client ids.
    pub clients: Vec<u64>,
}

impl PeerCall for Evict {
    const NAME: &str = "evict";
    type Reply = Result<(), RemoteError>;
}
