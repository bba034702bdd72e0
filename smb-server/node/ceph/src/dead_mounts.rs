//! Evicts the CephFS sessions of a node that has ended, if its mount has died with it.
//!
//! A node whose process is gone is declared dead at once, without a fence. Its mount usually lives,
//! and gives its capabilities back when asked. One that was killed too, or a machine that has
//! rebooted, would keep the node's files blocked for a minute.

use std::{path::PathBuf, sync::Arc, time::Duration};

use holdfast_base::may_hang;
use persistence::{Scope, Store, WatchError};
use persistence_model::{Event, Incarnation, Node, NodeId};
use tokio::task::JoinSet;

use super::{Ceph, clients::Mount, eviction::with_addresses, mds_journal};

/// A mount that lives answers within milliseconds.
const ANSWER_MAX: Duration = Duration::from_secs(1);
/// Pause before the next try while Ceph does not answer.
const RETRY_PAUSE: Duration = Duration::from_secs(2);
/// After a minute Ceph ends the session by itself.
const TRIES: usize = 20;

/// Follows the ends of nodes. Every node does, and one of them acts.
pub async fn evict_dead_mounts(ceph: Arc<Ceph>) {
    let store = &ceph.store;
    let (mut events, mut checks) = (store.watch_new(Scope::News), JoinSet::new());
    loop {
        while checks.try_join_next().is_some() {}
        match events.next().await {
            Ok(placed) => {
                if let Event::NodeDown { node, incarnation } = *placed.event {
                    for (directory, mount) in mounts_of(&ceph, node, incarnation) {
                        mds_journal::flush_after_end_of(store, node, &mount.session);
                        if ceph.evicts() && judge_of(store, node) == Some(store.node()) {
                            checks.spawn(check(Arc::clone(&ceph), node, directory, mount));
                        }
                    }
                }
            }
            Err(WatchError::Gap { .. }) => events = store.watch_new(Scope::News),
            Err(WatchError::Stopped) => return,
        }
    }
}

/// The leader, unless it only votes: that one has no mount.
fn judge_of(store: &Store, dead: NodeId) -> Option<NodeId> {
    let leader = store.leader();
    store.with_state(|state| {
        let servers = state
            .nodes()
            .filter(|node| node.is_live() && !node.is_voter_only());
        let ids = servers.map(|node| node.id).filter(|id| *id != dead);
        ids.min_by_key(|id| Some(*id) != leader)
    })
}

/// The mounts of an incarnation, each with the directory of a share on it.
fn mounts_of(ceph: &Ceph, node: NodeId, incarnation: Incarnation) -> Vec<(PathBuf, Mount)> {
    ceph.store.with_state(|state| {
        let sessions = state
            .node_storage(node, incarnation)
            .map(|storage| &storage.ceph[..]);
        let with_directory = |mount: Mount| {
            let share = state.share(mount.session.share)?;
            Some((share.settings.path.clone().into(), mount))
        };
        let mounts = with_addresses(state, node, sessions.unwrap_or_default());
        mounts.into_iter().filter_map(with_directory).collect()
    })
}

async fn check(ceph: Arc<Ceph>, node: NodeId, directory: PathBuf, mount: Mount) {
    let (share_path, session) = (directory.clone(), mount.session.clone());
    let on_mount =
        may_hang::briefly(move || super::inner_mounts::directory_on(&share_path, &session));
    let directory = on_mount.await.unwrap_or(directory);
    let asked = directory.clone();
    let Ok(answer) = may_hang::try_start(move || smb_backend::wait_for_mount_of(&asked, node.0))
    else {
        return;
    };
    let client = mount.session.client;
    let judge = async {
        for _ in 0..TRIES {
            // The mount gets its time while the metadata servers answer, not while they restart.
            if mds_answers(&directory, &ceph).await {
                tokio::time::sleep(ANSWER_MAX).await;
                return true;
            }
            tokio::time::sleep(RETRY_PAUSE).await;
        }
        false
    };
    let is_dead = tokio::select! {
        biased;
        _ = answer => false,
        is_dead = judge => is_dead,
    };
    // The node may be back, and serve through that very mount.
    let is_in_use = || {
        let recorded = ceph.storage_of(node).ceph;
        let is_live = ceph
            .store
            .with_state(|state| state.node(node).is_some_and(Node::is_live));
        is_live && recorded.iter().any(|session| session.client == client)
    };
    let mut result = Ok(());
    for _ in 0..TRIES {
        if !is_dead || is_in_use() {
            return;
        }
        result = ceph.evict(node, std::slice::from_ref(&mount)).await;
        if result.is_ok() {
            return;
        }
        tokio::time::sleep(RETRY_PAUSE).await;
    }
    tracing::error!(
        node = node.0,
        client,
        error = result.err().map(|error| error.to_string()),
        "CephFS session of a dead node not evicted: its files stay blocked for up to a minute"
    );
}

/// Tells whether it is the other mount that does not answer, and not this node's or the MDS.
async fn mds_answers(directory: &std::path::Path, ceph: &Ceph) -> bool {
    let (directory, own) = (directory.to_owned(), ceph.store.node().0);
    let flush =
        move || smb_backend::JournalFlusher::open(&directory, own).is_some_and(|file| file.flush());
    may_hang::briefly(flush).await == Some(true)
}
