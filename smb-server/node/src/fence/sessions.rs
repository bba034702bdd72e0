//! Records this node's CephFS sessions, so that other nodes can evict them. A session is recorded
//! before a client is served through it.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use parking_lot::Mutex;
use persistence::Store;
use persistence_model::{
    CephSession, Command, FenceCommand, Incarnation, NodeStorage, Outcome, ShareId, State,
};
use smb_backend::CephMount;
use tokio::{runtime::Handle, sync::Notify};

/// Longest wait for the record.
const RECORD_MAX: Duration = Duration::from_secs(10);
/// Pause between two comparisons with the records: shares change, and so does the format level.
const PAUSE: Duration = Duration::from_secs(5);

/// The storage of the shares that one incarnation has opened.
pub(crate) struct StorageSessions {
    store: Store,
    incarnation: Incarnation,
    runtime: Handle,
    /// None for a share without a CephFS session.
    shares: Mutex<BTreeMap<ShareId, Option<CephSession>>>,
    /// Held while a report is on its way, so that no older one overtakes it.
    reporting: tokio::sync::Mutex<()>,
    uses_ceph: Notify,
}

impl StorageSessions {
    pub(crate) fn new(store: Store, incarnation: Incarnation) -> Arc<Self> {
        Arc::new(Self {
            store,
            incarnation,
            runtime: Handle::current(),
            shares: Mutex::default(),
            reporting: tokio::sync::Mutex::default(),
            uses_ceph: Notify::new(),
        })
    }

    /// A share was opened on this mount. Blocks until the cluster knows its session.
    pub(crate) fn opened(
        self: &Arc<Self>,
        share: ShareId,
        mount: Option<CephMount>,
    ) -> Result<(), String> {
        let session = mount.and_then(|mount| {
            let (fsid, client) = mount.session?;
            Some(CephSession {
                fsid,
                client,
                mount_point: mount.mount_point.display().to_string(),
                share,
            })
        });
        let has_session = session.is_some();
        self.shares.lock().insert(share, session);
        if !has_session {
            return Ok(());
        }
        self.uses_ceph.notify_one();
        let (sender, result) = std::sync::mpsc::channel();
        let own = Arc::clone(self);
        self.runtime
            .spawn(async move { sender.send(own.report().await) });
        result.recv().map_err(|_| "the node is stopping")?
    }

    /// Keeps the record true. Rests on a node without CephFS.
    pub(crate) async fn run(self: Arc<Self>) {
        self.uses_ceph.notified().await;
        loop {
            tokio::time::sleep(PAUSE).await;
            if let Err(error) = self.report().await {
                tracing::debug!(error, "CephFS sessions not recorded; retrying");
            }
        }
    }

    async fn report(&self) -> Result<(), String> {
        let _turn = self.reporting.lock().await;
        let (node, by) = (self.store.node(), self.incarnation);
        let shares = self.shares.lock().clone();
        let command = self.store.with_state(|state| {
            let storage = storage_of(state, &shares);
            let is_news = state.node_storage(node, by) != Some(&storage);
            let command = Command::Fence(FenceCommand::Storage { node, by, storage });
            (is_news && state.level() >= command.format()).then_some(command)
        });
        let Some(command) = command else {
            return Ok(());
        };
        match self.store.propose_within(command, RECORD_MAX).await {
            Ok(Outcome::Done) => Ok(()),
            Ok(Outcome::Rejected(why)) => Err(format!("{why} (a node can have 256 CephFS mounts)")),
            Ok(outcome) => Err(format!("{outcome:?}")),
            Err(error) => Err(error.to_string()),
        }
    }
}

/// Each session once, with the first share on it.
fn storage_of(state: &State, shares: &BTreeMap<ShareId, Option<CephSession>>) -> NodeStorage {
    let mut storage = NodeStorage::default();
    for (id, session) in shares {
        let Some(share) = state.share(*id) else {
            continue;
        };
        let is_same = |a: &CephSession, b: &CephSession| (&a.fsid, a.client) == (&b.fsid, b.client);
        match session {
            None => storage.has_other |= share.settings.ca,
            Some(session) if storage.ceph.iter().any(|known| is_same(known, session)) => {}
            Some(session) => storage.ceph.push(session.clone()),
        }
    }
    storage
}
