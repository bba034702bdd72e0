//! What a node has seen of itself and of the cluster lately: its load, its clients' waits,
//! failovers, recent events. For operators; nothing is decided by it, and only the failovers
//! outlast the process.

pub mod calls;
pub mod event_lines;
pub mod event_names;
mod failover;
mod failover_file;
mod failover_history;
pub mod failover_report;
mod load;
mod outage;
mod readiness;
mod slow_files;
mod space;
mod storage;
mod top;

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::{Instant, SystemTime},
};

use admin_api::{
    failovers::FailoverView,
    health::ShareSpace,
    in_use::{HolderView, WaitView},
    load::LoadView,
    nodes::{NodeCondition, ShareRate},
    top::{TopOrder, TopView},
};
use holdfast_base::{config::Config, current::Current};
use holdfast_ceph::Ceph;
use holdfast_storage::fence::Fencer;
use load::Load;
use persistence::Store;
use persistence_model::{FileKey, Open, SessionId, ShareId, State as Records};
use smb_server::state::{ShareIos, TrafficCounts, Wait};
use tokio_util::sync::CancellationToken;
use witness::WitnessService;

use crate::health::machine;

pub use failover_history::FailoverHistory;

/// Waiting requests that are told.
const WAITS_MAX: usize = 100;
/// Clients that are told to be in the way of one request.
const HOLDERS_MAX: usize = 5;

/// What a node has seen.
pub struct Observer {
    fencer: Arc<Fencer>,
    ceph: Arc<Ceph>,
    store: Store,
    config: Arc<Config>,
    witness: Arc<WitnessService>,
    current: Current,
    share_ios: Arc<ShareIos>,
    devices: Arc<holdfast_storage::device::Devices>,
    load: Load,
    space: space::Space,
    slow_files: slow_files::SlowFiles,
    large_files: storage::LargeFiles,
    history: Arc<FailoverHistory>,
}

/// What an [`Observer`] looks at.
pub struct Observed {
    /// The fence.
    pub fencer: Arc<Fencer>,
    /// The node's use of Ceph.
    pub ceph: Arc<Ceph>,
    /// The node's use of failover storage.
    pub devices: Arc<holdfast_storage::device::Devices>,
    /// The records.
    pub store: Store,
    /// The node's configuration.
    pub config: Arc<Config>,
    /// The witness.
    pub witness: Arc<WitnessService>,
    /// The SMB service of the present incarnation.
    pub current: Current,
    /// The shares' file systems.
    pub share_ios: Arc<ShareIos>,
    /// What happens.
    pub history: Arc<FailoverHistory>,
}

impl Observer {
    /// Makes one.
    #[must_use]
    pub fn new(observed: Observed) -> Arc<Self> {
        let Observed {
            fencer,
            ceph,
            store,
            config,
            witness,
            current,
            share_ios,
            history,
            devices,
        } = observed;
        Arc::new(Self {
            fencer,
            ceph,
            store,
            config,
            witness,
            current,
            share_ios,
            devices,
            load: Load::default(),
            space: space::Space::default(),
            slow_files: slow_files::SlowFiles::default(),
            large_files: Default::default(),
            history,
        })
    }

    /// Follows load and events until cancelled.
    pub async fn run(self: Arc<Self>, stop: CancellationToken) {
        let events = self.history.follow(&self.store, &self.current);
        let load = self.load.follow(&self.store, &self.share_ios);
        let outages = outage::follow(&self.store, &self.config.data_dir, &self.history);
        let observed = stop.run_until_cancelled(async { tokio::join!(outages, events, load) });
        tokio::join!(
            observed,
            self.history
                .keep_saved(&self.store, &self.config.data_dir, &stop)
        );
    }

    /// The recent events and the failovers.
    pub fn history(&self) -> &FailoverHistory {
        &self.history
    }

    /// What clients have moved through each share.
    pub fn traffic(&self) -> BTreeMap<ShareId, TrafficCounts> {
        self.share_ios.traffic()
    }

    /// The curves of the last day.
    pub fn load(&self) -> LoadView {
        self.load.view(self.store.node().0)
    }

    /// The busiest or slowest files, clients and users of this node.
    pub fn top(&self, order: TopOrder) -> TopView {
        self.load.top().first(order)
    }

    /// The failovers as this node has seen them, newest first.
    pub fn failovers(&self) -> Vec<FailoverView> {
        self.history.failovers(&self.store.deaths())
    }

    async fn sizes(&self) -> space::Sizes {
        let shares = self.store.with_state(|records| {
            let own = records
                .node(self.store.node())
                .filter(|own| !own.is_voter_only());
            let served = records.shares().filter(|share| {
                own.is_some_and(|own| own.serves(share.id)) && records.origin_of(share.id).is_none()
            });
            served
                .map(|share| (share.id, share.settings.path.clone()))
                .collect()
        });
        self.space.of(shares).await
    }

    /// The sizes of the shares that this node serves.
    pub async fn space(&self) -> BTreeMap<ShareId, ShareSpace> {
        let sizes = self.sizes().await;
        self.store.with_state(|records| {
            let view = |(id, (free_bytes, size_bytes, _))| {
                let share = records.share(id)?.name.clone();
                Some((
                    id,
                    ShareSpace {
                        share,
                        size_bytes,
                        free_bytes,
                    },
                ))
            };
            sizes.into_iter().filter_map(view).collect()
        })
    }

    /// The SMB server, while the node serves clients.
    pub fn server(&self) -> Option<Arc<smb_server::Server>> {
        self.current.read().clone()
    }

    /// What the node tells of itself.
    pub async fn condition(&self) -> NodeCondition {
        let shares = self.space().await.into_values().collect();
        let server = self.server();
        let estimate = self.slow_files.of(server.clone()).await;
        let slow_files = estimate.slow_files.clone();
        let (store, config) = (&self.store, &self.config);
        let mut machine = machine::facts(store, config, server.as_deref(), shares, slow_files);
        machine.storage = self.storage_facts(&estimate).await;
        let certificate = self.store.certificate().ok();
        let rates = self.load.rates();
        let waits = server
            .as_ref()
            .map_or_else(Vec::new, |server| server.waits.list());
        let (shares, waits) = self.store.with_state(|records| {
            let rate = |(share, rate): (ShareId, ShareRate)| ShareRate {
                share: name_of(records, share),
                ..rate
            };
            let shares: Vec<ShareRate> = rates.into_iter().map(rate).collect();
            let waits = waits.iter().take(WAITS_MAX);
            let waits: Vec<WaitView> = waits.map(|wait| self.wait_view(records, wait)).collect();
            (shares, waits)
        });
        let status = self.store.status();
        NodeCondition {
            serving: self.store.lease_valid(),
            readiness: Some(readiness::facts(
                store,
                &self.fencer,
                &self.witness,
                server.as_deref(),
            )),
            leader: status.raft.leader.map(|leader| leader.node_id),
            term: status.raft.term,
            live_nodes: self.store.with_state(|records| {
                let live = records.nodes().filter(|node| node.is_live());
                live.map(|node| node.id.0).collect()
            }),
            level: status.level,
            program: env!("CARGO_PKG_VERSION").to_owned(),
            node: self.store.node().0,
            error: None,
            applied: status.raft.applied,
            disk_free_bytes: holdfast_base::data::identity::room(&self.config.data_dir)
                .ok()
                .map(|(free, _)| free),
            certificate_days: certificate.map(|report| {
                let left_s = report.certificate.left_s(SystemTime::now());
                left_s.div_euclid(24 * 3600)
            }),
            connections: server.map_or(0, |server| server.connections().len()),
            registrations: self.witness.registration_count(),
            shares,
            waits,
            machine: Some(machine),
        }
    }

    fn wait_view(&self, records: &Records, wait: &Wait) -> WaitView {
        let session = wait.session.and_then(|session| records.session(session));
        let file = records.file(&wait.file);
        let first = file.and_then(|file| records.open(*file.opens.iter().next()?));
        WaitView {
            node: self.store.node().0,
            client: session.map_or_else(String::new, |session| session.client_address.to_string()),
            user: session.map_or_else(String::new, |session| session.user_name.to_string()),
            command: wait.command.to_owned(),
            share: file.map_or_else(String::new, |file| name_of(records, file.share)),
            path: first.map_or_else(String::new, |open| open.path.to_string()),
            waits_s: Instant::now()
                .saturating_duration_since(wait.since)
                .as_secs(),
            holders: holders(records, wait.file, wait.session),
        }
    }
}

fn name_of(records: &Records, share: ShareId) -> String {
    records
        .share(share)
        .map_or_else(String::new, |share| share.name.clone())
}

/// Who is in the way of a request: clients that were told to give up a lease or an oplock and have
/// not answered; without one, those that hold byte-range locks; else all that have the file open.
fn holders(records: &Records, file: FileKey, but: Option<SessionId>) -> Vec<HolderView> {
    let Some(state) = records.file(&file) else {
        return Vec::new();
    };
    let others = || {
        let opens = state.opens.iter().filter_map(|open| records.open(*open));
        opens.filter(|open| but.is_none() || open.owner.map(|owner| owner.session) != but)
    };
    let is_breaking = |open: &&Open| {
        let lease = open.lease.and_then(|lease| state.leases.get(&lease));
        open.oplock.breaking || lease.is_some_and(|lease| lease.breaking)
    };
    let mut found: Vec<&Open> = others().filter(is_breaking).take(HOLDERS_MAX).collect();
    if found.is_empty() {
        let has_locks = |open: &&Open| !open.locks.is_empty();
        found = others().filter(has_locks).take(HOLDERS_MAX).collect();
    }
    if found.is_empty() {
        found = others().take(HOLDERS_MAX).collect();
    }
    let view = |open: &Open| {
        let (client, user) = client_of(records, open);
        HolderView {
            client: client.to_owned(),
            user: user.to_owned(),
            handle: format!("{:#x}", open.id.0),
        }
    };
    let views: BTreeSet<HolderView> = found.into_iter().map(view).collect();
    views.into_iter().collect()
}

/// Address and user of an open's client, also of one that is away.
pub fn client_of<'a>(records: &'a Records, open: &'a Open) -> (&'a str, &'a str) {
    let session = open.owner.and_then(|owner| records.session(owner.session));
    match (session, &open.away) {
        (Some(session), _) => (&session.client_address, &session.user_name),
        (None, Some(away)) => (&away.client_address, &away.user_name),
        (None, None) => ("", ""),
    }
}
