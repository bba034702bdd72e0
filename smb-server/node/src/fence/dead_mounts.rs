//! Evicts the CephFS sessions of a node that has ended, if its mount has died with it.
//!
//! A node whose process is gone is declared dead at once, without a fence. Its mount usually lives,
//! and gives its capabilities back when asked. One that was killed too, or a machine that has
//! rebooted, would keep the node's files blocked for a minute.

use std::{path::PathBuf, sync::Arc, time::Duration};

use persistence::{Scope, WatchError};
use persistence_model::{CephSession, Event, Incarnation, NodeId};
use tokio::task::JoinSet;

use super::{Fencer, ceph};
use crate::share_storage::directories::on_thread;

/// A mount that lives answers within milliseconds.
const ANSWER_MAX: Duration = Duration::from_secs(1);
/// Pause before Ceph is asked again after a failure.
const RETRY_PAUSE: Duration = Duration::from_secs(2);
/// After a minute Ceph ends the session by itself.
const TRIES: usize = 20;

/// Follows the ends of nodes. Every node does, and the one that leads acts.
pub(crate) async fn evict_dead_mounts(fencer: Arc<Fencer>) {
    let store = &fencer.store;
    let (mut events, mut checks) = (store.watch_new(Scope::News), JoinSet::new());
    loop {
        while checks.try_join_next().is_some() {}
        match events.next().await {
            Ok(placed) => {
                if let Event::NodeDown { node, incarnation } = *placed.event {
                    for (directory, session) in mounts_of(&fencer, node, incarnation) {
                        checks.spawn(check(Arc::clone(&fencer), node, directory, session));
                    }
                }
            }
            Err(WatchError::Gap { .. }) => events = store.watch_new(Scope::News),
            Err(WatchError::Stopped) => return,
        }
    }
}

/// The sessions that this node has to look after, each with the directory of a share on it.
fn mounts_of(
    fencer: &Fencer,
    node: NodeId,
    incarnation: Incarnation,
) -> Vec<(PathBuf, CephSession)> {
    let store = &fencer.store;
    if !fencer.evicts() || store.leader() != Some(store.node()) {
        return Vec::new();
    }
    store.with_state(|state| {
        let storage = state.node_storage(node, incarnation).into_iter();
        let with_directory = |session: &CephSession| {
            let share = state.share(session.share)?;
            Some((share.settings.path.clone().into(), session.clone()))
        };
        let sessions = storage.flat_map(|storage| &storage.ceph);
        sessions.filter_map(with_directory).collect()
    })
}

async fn check(fencer: Arc<Fencer>, node: NodeId, directory: PathBuf, session: CephSession) {
    let (sender, answer) = tokio::sync::oneshot::channel();
    let asked = directory.clone();
    let ask = move || {
        smb_backend::wait_for_mount_of(&asked, node.0);
        // The receiver is gone when the session was evicted.
        let _ = sender.send(());
    };
    let thread = std::thread::Builder::new().name("mount-check".to_owned());
    if thread.spawn(ask).is_err() {
        return;
    }
    let judge = async {
        for _ in 0..TRIES {
            // The mount gets its time while the metadata servers answer, not while they restart.
            let waited = tokio::time::sleep(ANSWER_MAX);
            tokio::time::sleep(ANSWER_MAX / 10).await;
            let listed = ceph::within(fencer.timeout(), ceph::Sessions::list()).await;
            if let Some(sessions) = listed.ok().filter(ceph::Sessions::is_complete)
                && own_mount_answers(&directory, &fencer).await
            {
                waited.await;
                return Some(sessions);
            }
            tokio::time::sleep(RETRY_PAUSE).await;
        }
        None
    };
    let sessions = tokio::select! {
        biased;
        _ = answer => None,
        sessions = judge => sessions,
    };
    // The node may be back, and serve through that very mount.
    let is_in_use = fencer.store.with_state(|state| {
        let live = state.node(node).filter(|node| node.is_live());
        let storage = live.and_then(|live| state.node_storage(node, live.incarnation));
        storage.is_some_and(|storage| storage.ceph.iter().any(|s| s.client == session.client))
    });
    let Some(sessions) = sessions.filter(|_| !is_in_use) else {
        return;
    };
    let (client, mounts) = (session.client, [session]);
    match ceph::within(fencer.timeout(), sessions.evict_mounts(&mounts)).await {
        Ok(()) => tracing::warn!(
            node = node.0,
            client,
            "CephFS session of a dead node evicted"
        ),
        Err(error) => tracing::error!(
            node = node.0,
            client,
            error,
            "CephFS session of a dead node not evicted: its files stay blocked for up to a minute"
        ),
    }
}

/// Tells whether it is the other mount that does not answer, and not this node's.
async fn own_mount_answers(directory: &std::path::Path, fencer: &Fencer) -> bool {
    let (directory, own) = (directory.to_owned(), fencer.store.node().0);
    let probe = on_thread(move || smb_backend::probe_storage_at(&directory, own));
    probe.await == Some(smb_backend::StorageProbe::Answers)
}
