//! Records this node's CephFS sessions, so that other nodes can evict them. A session and its
//! address are recorded before a client is served through it.

use std::{
    collections::BTreeMap,
    sync::Arc,
    time::{Duration, Instant},
};

use parking_lot::Mutex;
use persistence::Store;
use persistence_model::{
    CephSession, Command, FenceCommand, Incarnation, MountAddress, NodeStorage, Outcome, ShareId,
    State,
};
use smb_backend::{CephMount, ShareMount};
use tokio::{runtime::Handle, sync::Notify};

use super::{
    Ceph, RecordError, blocklist, clients,
    inner_mounts::{self, InnerMounts, MountRefusal},
    mds,
    monitors::within,
};

/// Longest wait for the record.
const RECORD_MAX: Duration = Duration::from_secs(10);
/// Pause between two comparisons with the records: shares change.
const PAUSE: Duration = Duration::from_secs(5);
/// Longest wait for an address, unless the fence's timeout is raised, and for the blocklist.
const LOOKUP_MAX: Duration = Duration::from_secs(15);
const BLOCKLIST_MAX: Duration = Duration::from_secs(3);
/// Pause after an address was not found. The fence then asks the MDS itself.
const LOOKUP_PAUSE: Duration = Duration::from_secs(30);

/// The addresses of this node's mounts.
#[derive(Default)]
struct Addresses {
    known: Vec<MountAddress>,
    /// They were not blocklisted at this time.
    checked: Option<Instant>,
    failed: Option<Instant>,
}

/// The storage of the shares that one incarnation has opened.
pub struct StorageSessions {
    store: Store,
    ceph: Arc<Ceph>,
    incarnation: Incarnation,
    runtime: Handle,
    /// None for a share without a CephFS session.
    shares: Mutex<BTreeMap<ShareId, Option<CephSession>>>,
    inner: Mutex<InnerMounts>,
    /// Held while a report is on its way, so that no older one overtakes it.
    reporting: tokio::sync::Mutex<Addresses>,
    uses_ceph: Notify,
}

impl StorageSessions {
    /// Starts without sessions, for one incarnation of this node.
    pub fn new(ceph: Arc<Ceph>, incarnation: Incarnation) -> Arc<Self> {
        Arc::new(Self {
            store: ceph.store.clone(),
            ceph,
            incarnation,
            runtime: Handle::current(),
            shares: Mutex::default(),
            inner: Mutex::default(),
            reporting: tokio::sync::Mutex::default(),
            uses_ceph: Notify::new(),
        })
    }

    /// A share was opened on this mount. Blocks until the cluster knows its session.
    pub fn opened(
        self: &Arc<Self>,
        share: ShareId,
        mount: Option<CephMount>,
    ) -> Result<(), RecordError> {
        let session = mount.and_then(|mount| session_of(share, mount));
        let has_session = session.is_some();
        self.shares.lock().insert(share, session);
        if !has_session {
            return Ok(());
        }
        self.record_now()
    }

    /// Admits a mount inside a share. Blocks until the cluster knows how to fence it.
    /// `is_verified`: it has passed a coherence check.
    pub fn admit(
        self: &Arc<Self>,
        share: ShareId,
        is_root_shared: bool,
        is_verified: bool,
        mount: &Arc<ShareMount>,
    ) -> Result<(), MountRefusal> {
        let session = match mount.ceph() {
            Some(ceph) => Some(session_of(share, ceph.clone()).ok_or(MountRefusal::NoSession)?),
            None if mount.is_writable() => None,
            None => return Ok(()),
        };
        let own = self.store.node();
        let spans_machines = |state: &State| inner_mounts::spans_machines(state, own);
        if is_root_shared && mount.is_local() && self.store.with_state(spans_machines) {
            return Err(MountRefusal::Local);
        }
        let is_doubtful = is_root_shared && mount.has_timed_caches() && !is_verified;
        if is_doubtful && self.store.with_state(spans_machines) {
            return Err(MountRefusal::NotVerified);
        }
        self.inner.lock().add(share, session, mount);
        // A node that has recorded nothing is fenced as a whole.
        if self.storage().ceph.is_empty() {
            return Ok(());
        }
        self.record_now().map_err(MountRefusal::NotRecorded)
    }

    /// The storage in use. A session that holds the root of a share is named after that share.
    fn storage(&self) -> NodeStorage {
        let mut all = Vec::from_iter(self.shares.lock().clone());
        (self.store).with_state(|state| all.retain(|(id, _)| state.share(*id).is_some()));
        let roots = all.iter().filter_map(|(_, session)| session.as_ref());
        *self.ceph.root_sessions.lock() = roots.map(|session| session.client).collect();
        all.extend(self.inner.lock().in_use());
        self.store.with_state(|state| storage_of(state, &all))
    }

    fn record_now(self: &Arc<Self>) -> Result<(), RecordError> {
        self.uses_ceph.notify_one();
        let (sender, result) = std::sync::mpsc::channel();
        let (own, opened) = (Arc::clone(self), Instant::now());
        self.runtime
            .spawn(async move { sender.send(own.report(Some(opened)).await) });
        result.recv().map_err(|_| RecordError::Stopping)?
    }

    /// Tells whether the mounts that another incarnation had are alive, if a share is on CephFS.
    /// None: Ceph does not answer now.
    pub async fn are_alive(&self, share: ShareId, mounts: &[MountAddress]) -> Option<bool> {
        let is_on_ceph = matches!(self.shares.lock().get(&share), Some(Some(_)));
        if !is_on_ceph || mounts.is_empty() || !self.has_key() {
            return Some(false);
        }
        let ask = clients::are_alive(&*self.ceph.monitors, mounts);
        within(self.lookup_max(), ask).await.ok()
    }

    /// A lookup runs the same `ceph` command as a fence. Where that is slow, both need more time.
    fn lookup_max(&self) -> Duration {
        LOOKUP_MAX.max(self.ceph.timeout() / 2)
    }

    fn has_key(&self) -> bool {
        self.ceph.evicts() || super::access::Access::of_fence().key.is_some()
    }

    /// Keeps the record true. Rests on a node without CephFS.
    pub async fn run(self: Arc<Self>) {
        self.uses_ceph.notified().await;
        loop {
            tokio::time::sleep(PAUSE).await;
            if let Err(error) = self.report(None).await {
                tracing::debug!(
                    error = error.to_string(),
                    "CephFS sessions not recorded; retrying"
                );
            }
        }
    }

    /// `opened`: when the share was opened that waits for the report.
    async fn report(&self, opened: Option<Instant>) -> Result<(), RecordError> {
        let mut turn = self.reporting.lock().await;
        let (node, by) = (self.store.node(), self.incarnation);
        let storage = self.storage();
        if opened > turn.checked {
            self.forget_blocklisted(&mut turn).await;
        }
        self.find_addresses(&mut turn, &storage.ceph).await;
        let addresses = turn.known.clone();
        if self
            .store
            .with_state(|state| state.mount_addresses(node, by) != addresses)
        {
            self.record(FenceCommand::Addresses {
                node,
                by,
                addresses,
            })
            .await?;
        }
        if self
            .store
            .with_state(|state| state.node_storage(node, by) != Some(&storage))
        {
            self.record(FenceCommand::Storage { node, by, storage })
                .await?;
        }
        Ok(())
    }

    /// The kernel's client reconnects after an eviction with its old id and a new address.
    async fn forget_blocklisted(&self, addresses: &mut Addresses) {
        let (began, mut kept) = (Instant::now(), Vec::new());
        for mount in std::mem::take(&mut addresses.known) {
            let listed = blocklist::contains(&*self.ceph.monitors, &mount.address);
            // An address that cannot be checked is looked up again.
            if matches!(within(BLOCKLIST_MAX, listed).await, Ok(false)) {
                kept.push(mount);
            }
        }
        (addresses.known, addresses.checked) = (kept, Some(began));
    }

    async fn find_addresses(&self, addresses: &mut Addresses, sessions: &[CephSession]) {
        let Addresses { known, failed, .. } = addresses;
        known.retain(|mount| sessions.iter().any(|session| mount.is_of(session)));
        let is_missing = |session: &&CephSession| !known.iter().any(|mount| mount.is_of(session));
        let missing: Vec<&CephSession> = sessions.iter().filter(is_missing).collect();
        if missing.is_empty()
            || failed.is_some_and(|failed| failed.elapsed() < LOOKUP_PAUSE)
            || !self.has_key()
        {
            return;
        }
        let monitors = &*self.ceph.monitors;
        let fsids: Vec<&str> = missing
            .iter()
            .map(|session| session.fsid.as_str())
            .collect();
        let ids: Vec<u64> = missing.iter().map(|session| session.client).collect();
        let lookup = async {
            clients::check_cluster(monitors, &fsids).await?;
            mds::addresses_of(monitors, &ids).await
        };
        let found = within(self.lookup_max(), lookup).await.unwrap_or_else(|error| {
            if failed.is_none() {
                tracing::warn!(error = error.to_string(), "the address of a CephFS mount is not known, so fencing this node needs an active MDS; retrying");
            }
            Vec::new()
        });
        let is_complete = found.iter().flatten().count() == missing.len();
        *failed = (!is_complete).then(Instant::now);
        known.extend(
            missing
                .into_iter()
                .zip(found)
                .filter_map(|(session, address)| {
                    Some(MountAddress {
                        fsid: session.fsid.clone(),
                        client: session.client,
                        address: address?,
                    })
                }),
        );
    }

    async fn record(&self, command: FenceCommand) -> Result<(), RecordError> {
        let command = Command::Fence(command);
        match self.store.propose_within(command, RECORD_MAX).await {
            Ok(Outcome::Done) => Ok(()),
            Ok(Outcome::Rejected(why)) => Err(RecordError::Rejected(why)),
            Ok(outcome) => Err(RecordError::Unexpected(outcome.into())),
            Err(error) => Err(RecordError::Propose(error)),
        }
    }
}

fn session_of(share: ShareId, mount: CephMount) -> Option<CephSession> {
    let (fsid, client) = mount.session?;
    Some(CephSession {
        fsid,
        client,
        mount_point: mount.mount_point.display().to_string(),
        share,
    })
}

/// Each session once, with the first share on it.
fn storage_of(state: &State, shares: &[(ShareId, Option<CephSession>)]) -> NodeStorage {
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
