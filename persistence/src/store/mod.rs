//! A running store: makes the parts, starts them, and answers what callers ask.
//!
//! Methods that reach Raft return boxed futures, which their callers need not compile again.
//!
//! Each part owns its state and borrows those below it:
//!
//! ```text
//! Admissions ─ Membership ─ Certificates        cluster/    who belongs to it
//!      FailureDetector ─ LeaseRenewal           liveness/   who may serve
//!           Fencing ─ LeaseGrantor ─ NodeEnd
//!                Proposer                       barrier/    commands and their outcomes
//!                LocalNode                      replica/    the records and the replication
//! ```

mod accesses;
mod fencing;
mod holders;
mod members;
mod peer_calls;

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use futures::FutureExt;
use futures::future::BoxFuture;
use persistence_model::{
    Command, Event, Incarnation, LogTime, NodeAddresses, NodeId, Open, OpenId, Outcome, State,
};
use raftstore::{Leader, RaftStore, Status, Traffic};
use serde::Serialize;
use smb_types::durations::DurationCounts;
use tokio::sync::watch;

use crate::barrier::delegations;
use crate::barrier::propose::Proposer;
use crate::cluster::admission::Admissions;
use crate::cluster::certificates::Certificates;
use crate::cluster::membership::Membership;
use crate::cluster::{dates, drain, format_level, share_placement};
use crate::config::StoreConfig;
use crate::error::{OpenError, StoreError};
use crate::events::history::{EventPosition, Scope};
use crate::events::watch::EventStream;
use crate::liveness::exclusive::Exclusive;
use crate::liveness::expiry;
use crate::liveness::failure_detector::{Death, FailureDetector};
use crate::liveness::fence::Watchdog;
use crate::liveness::fencing::Fencing;
use crate::liveness::lease_clock::LeaseClock;
use crate::liveness::lease_grantor::LeaseGrantor;
use crate::liveness::lease_renewal::LeaseRenewal;
use crate::liveness::node_end::NodeEnd;
use crate::liveness::node_lease::{NodeLease, ServiceState};
use crate::liveness::quorum::QuorumProbe;
use crate::peer::app_message::{AppMessages, ProgramHandler};
use crate::replica::local_node::LocalNode;
use crate::replica::state_machine::StateMachine;
use crate::store::peer_calls::Entrance;

/// Timeout for committing our own NodeEnd at shutdown.
const NODE_END_MAX: Duration = Duration::from_millis(1000);
/// Longest wait for a linearizable read.
const READ_MAX: Duration = Duration::from_secs(5);
/// Opens that are looked at while nothing is applied.
const OPENS_AT_ONCE: usize = 1000;
/// The shortest lease: below, ordinary delays of scheduling and disks would look like deaths.
const LEASE_MIN: Duration = Duration::from_millis(200);

/// One node's handle on the replicated records. Clones are handles of the same node.
#[derive(Clone)]
pub struct Store {
    parts: Arc<Parts>,
}

/// The parts of a node's store that callers and other nodes reach.
struct Parts {
    node: Arc<LocalNode>,
    lease: Arc<NodeLease>,
    proposer: Arc<Proposer>,
    grantor: Arc<LeaseGrantor>,
    detector: Arc<FailureDetector>,
    fencing: Arc<Fencing>,
    renewal: Arc<LeaseRenewal>,
    quorum: Arc<QuorumProbe>,
    certificates: Arc<Certificates>,
    membership: Arc<Membership>,
    admissions: Admissions,
    messages: AppMessages,
    services: AppMessages,
}

/// What a node tells about itself. For display; it proves nothing.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct StoreStatus {
    /// The replication.
    pub raft: Status,
    /// This node's present incarnation.
    pub incarnation: Option<Incarnation>,
    /// Whether it may answer clients now.
    pub lease_valid: bool,
    /// The node that gives leases.
    pub authority: Option<NodeId>,
    /// The format level that the cluster has agreed on: all members know it.
    pub level: u16,
    /// The newest level that this node's program knows.
    pub newest_level: u16,
    /// The members that turned this node away, and why.
    pub refusals: std::collections::BTreeMap<u64, String>,
    /// Why this node applies nothing of what the others decide, and so serves no client, if that
    /// is so.
    pub stalled: Option<String>,
    /// Why this node does not serve yet, if an operator has to do something about it.
    pub hindrance: Option<String>,
}

impl Store {
    /// Opens the data directory and takes part in the replication. The node serves no client before
    /// [`Store::serve`].
    pub async fn open(config: StoreConfig) -> Result<Self, OpenError> {
        if config.lease < LEASE_MIN {
            return Err(OpenError::Config(format!(
                "the node lease must be at least {} ms",
                LEASE_MIN.as_millis()
            )));
        }
        let boot_id = match &config.boot_id {
            Some(boot_id) => boot_id.clone(),
            None => std::fs::read_to_string("/proc/sys/kernel/random/boot_id")
                .unwrap_or_default()
                .trim()
                .to_owned(),
        };
        let watchdog = Watchdog::of(&config.fence)?;
        let own = NodeId(config.identity.node_id);
        let clock = config.environment.clock.clone();
        let lease = Arc::new(NodeLease::new(LeaseClock::of(&config.environment)));
        let replica = Arc::new(StateMachine::new(own, config.versions.newest, clock));
        // The first observer: this node stops answering before any other one acts on its end.
        let own_lease = lease.clone();
        replica.observe(Box::new(move |event| match event {
            Event::NodeDown { node, incarnation } if *node == own => own_lease.revoke(*incarnation),
            _ => {}
        }));
        (replica.inflight).set_incomplete(!config.environment.refusal_proves_exit);
        let entrance = Arc::new(Entrance::default());
        let raft = RaftStore::start(raft_config(&config, &entrance), replica.clone()).await?;
        let node = Arc::new(LocalNode::new(config, replica, raft));
        let parts = Parts::start(node, lease, boot_id, watchdog);
        entrance.open_to(Arc::downgrade(&parts));
        Ok(Self { parts })
    }

    /// Begins to serve: registers an incarnation of this node and keeps its lease. A node that is
    /// declared dead begins a new one by itself.
    ///
    /// `raft` in the addresses is replaced by where this node listens, if it is unspecified.
    pub fn serve(&self, mut addresses: NodeAddresses) {
        if addresses.raft.port() == 0 {
            addresses.raft = self.parts.node.raft.local_addr();
        }
        self.parts.renewal.serve(addresses);
    }

    /// Waits until this node may serve.
    pub async fn wait_serving(&self, timeout: Duration) -> Result<Incarnation, StoreError> {
        let mut service = self.parts.lease.watch();
        tokio::select! {
            waited = tokio::time::timeout(timeout, service.wait_for(|service| service.serving)) => match waited {
                Ok(Ok(service)) => service.incarnation.ok_or(StoreError::Stopping),
                Ok(Err(_)) => Err(StoreError::Stopping),
                Err(_) => Err(StoreError::NoLeader),
            },
            () = self.parts.node.stop.cancelled() => Err(StoreError::Stopping),
        }
    }

    /// Tells whether this node may answer clients now. One clock read and one atomic load.
    #[must_use]
    pub fn lease_valid(&self) -> bool {
        self.parts.lease.valid()
    }

    /// When the lease of this node ends, unless it is renewed; `None`: it may not serve.
    #[must_use]
    pub fn lease_end(&self) -> Option<tokio::time::Instant> {
        self.parts.lease.end_at()
    }

    /// How long the lease of this node lasts, unless it is renewed.
    #[must_use]
    pub fn lease_left(&self) -> Duration {
        self.parts.lease.left()
    }

    /// Takes note of something that this node alone may have, and that another one gets when this
    /// incarnation ends. The caller gives it up when the incarnation has ended or its lease has
    /// expired, and drops the result after that.
    #[must_use]
    pub fn begin_exclusive(&self) -> Exclusive {
        self.parts.renewal.begin_exclusive()
    }

    /// This node.
    #[must_use]
    pub fn node(&self) -> NodeId {
        self.parts.node.id
    }

    /// Log time now, as far as this node can tell. What date that is: [`State::dates`].
    #[must_use]
    pub fn log_time(&self) -> LogTime {
        self.parts.node.replica.log_time()
    }

    /// The id of the cluster, which no other one has. Its name can be given to several.
    #[must_use]
    pub fn cluster_id(&self) -> String {
        self.parts.node.config.identity.cluster.to_string()
    }

    /// This node's present incarnation; `None` before the first and between two.
    #[must_use]
    pub fn incarnation(&self) -> Option<Incarnation> {
        self.parts.lease.incarnation()
    }

    /// Follows this node's incarnations.
    #[must_use]
    pub fn watch_service(&self) -> watch::Receiver<ServiceState> {
        self.parts.lease.watch()
    }

    /// Shows the local replica. The closure must be quick: it holds up the apply task. It takes no
    /// other lock: its holder may be waiting for the replica, behind the apply task, which waits
    /// for this closure.
    pub fn with_state<R>(&self, look: impl FnOnce(&State) -> R) -> R {
        self.parts.node.replica.with_state(look)
    }

    /// Shows every open and reservation of the local replica, ascending by id; some at a time, so
    /// that no command waits for it however many there are. Of what comes, goes or changes
    /// meanwhile either may be seen.
    pub async fn look_at_opens<R>(&self, look: impl Fn(&State, &Open) -> R) -> Vec<R> {
        let mut ids = self.with_state(State::open_ids);
        ids.sort_unstable();
        let mut seen = Vec::with_capacity(ids.len());
        for some in ids.chunks(OPENS_AT_ONCE) {
            self.with_state(|state| {
                seen.extend(
                    some.iter()
                        .filter_map(|id| state.open(*id))
                        .map(|open| look(state, open)),
                )
            });
            tokio::task::yield_now().await;
        }
        seen
    }

    /// After this, the local replica holds everything that was acknowledged anywhere before the
    /// call.
    pub fn read_barrier(&self) -> BoxFuture<'_, Result<(), StoreError>> {
        Box::pin(async move {
            self.parts.node.raft.read_barrier(READ_MAX).await?;
            Ok(())
        })
    }

    /// Proposes a command. Its outcome comes back when it is committed in its class, applied here,
    /// and, if it took rights from opens on other nodes, applied on each of them that is alive. A
    /// node that does not answer is waited for until it is declared dead.
    pub async fn propose(&self, command: Command) -> Result<Outcome, StoreError> {
        self.propose_within(command, self.parts.node.config.proposal_timeout)
            .await
    }

    /// As [`Store::propose`], with a limit of one's own.
    pub async fn propose_within(
        &self,
        command: Command,
        timeout: Duration,
    ) -> Result<Outcome, StoreError> {
        (self.parts.proposer)
            .decide((command, None), self.lease_valid(), timeout)
            .await
    }

    /// As [`Store::propose`], with the directory of [`Command::InFolder`].
    pub async fn propose_in(
        &self,
        folder: Option<persistence_model::FileKey>,
        command: Command,
    ) -> Result<Outcome, StoreError> {
        let timeout = self.parts.node.config.proposal_timeout;
        (self.parts.proposer)
            .decide((command, folder), self.lease_valid(), timeout)
            .await
    }

    /// The events behind a position: at once those that this node remembers, then each as it is
    /// applied here.
    ///
    /// A position that this node has not reached yet is waited for: it was got from a node that was
    /// ahead.
    #[must_use]
    pub fn watch(&self, from: EventPosition, scope: Scope) -> EventStream {
        self.parts.node.watch_from(from, scope)
    }

    /// The events that are applied here from now on.
    #[must_use]
    pub fn watch_new(&self, scope: Scope) -> EventStream {
        self.parts.node.watch(scope)
    }

    /// Shows the local replica together with the position up to which it holds what the events
    /// tell: a watch from there continues it.
    ///
    /// The closure must be quick: it holds up the apply task.
    pub fn with_state_at<R>(&self, look: impl FnOnce(&State, EventPosition) -> R) -> R {
        self.parts.node.replica.with_state_at(look)
    }

    /// Behind everything that was applied here: a watch from there gets what happens from now on.
    #[must_use]
    pub fn events_end(&self) -> EventPosition {
        self.parts.node.replica.history.until()
    }

    /// The oldest position that can be watched from here without a gap.
    #[must_use]
    pub fn oldest_event(&self, scope: Scope) -> EventPosition {
        self.parts.node.replica.history.oldest(scope)
    }

    /// Has every event shown to `observer` before its command counts as applied here: no other
    /// node's barrier passes before it returns.
    ///
    /// It runs in the apply task, after the state has changed: it must be quick and must not wait.
    /// It may look at the state.
    pub fn observe(&self, observer: impl Fn(&Event) + Send + Sync + 'static) {
        self.parts.node.replica.observe(Box::new(observer));
    }

    /// Has the port of a node probed now: a client came here with a handle that it owns. Its death
    /// is then told by events.
    pub fn suspect(&self, node: NodeId) {
        self.parts.proposer.suspect(node);
    }

    /// Names the handler of other nodes' questions to this program. Only the first call counts.
    pub fn answer_programs(&self, handler: ProgramHandler) {
        self.parts.messages.handle_with(handler);
    }

    /// The leader that this node knows. It may have been replaced.
    #[must_use]
    pub fn leader(&self) -> Option<NodeId> {
        self.parts
            .node
            .raft
            .leader()
            .map(|leader| NodeId(leader.node_id))
    }

    /// Tells whether a leader is known, so that a proposal has a chance.
    #[must_use]
    pub fn has_leader(&self) -> bool {
        self.leader().is_some()
    }

    /// Follows the leader that this node knows.
    #[must_use]
    pub fn watch_leader(&self) -> watch::Receiver<Option<Leader>> {
        self.parts.node.raft.watch_leader()
    }

    /// What this node knows of itself and the cluster.
    #[must_use]
    pub fn status(&self) -> StoreStatus {
        StoreStatus {
            raft: self.parts.node.raft.status(),
            incarnation: self.incarnation(),
            lease_valid: self.lease_valid(),
            authority: self
                .parts
                .node
                .replica
                .authority()
                .map(|authority| authority.node),
            level: self.parts.node.replica.cluster_config().level,
            newest_level: self.parts.node.config.versions.newest,
            refusals: self.parts.node.raft.refusals(),
            stalled: self.parts.renewal.stalled(),
            hindrance: self.parts.renewal.hindrance(),
        }
    }

    /// The replication under the store.
    pub(crate) fn raft(&self) -> &RaftStore {
        &self.parts.node.raft
    }

    /// What this node has sent to others since it started.
    #[must_use]
    pub fn traffic(&self) -> Traffic {
        self.parts.node.raft.traffic()
    }

    /// How long commands have taken since this node was opened: from the proposal until they were
    /// applied here.
    #[must_use]
    pub fn commit_times(&self) -> DurationCounts {
        self.parts.proposer.commit_times.counts()
    }

    /// The last deaths of other nodes that this one has found, oldest first.
    #[must_use]
    pub fn deaths(&self) -> Vec<Death> {
        self.parts.detector.deaths()
    }

    /// Has this node make a snapshot now and forget the log before it, as it does by itself every
    /// so many entries.
    pub fn snapshot(&self) -> BoxFuture<'_, Result<(), StoreError>> {
        Box::pin(async move { Ok(self.parts.node.raft.snapshot().await?) })
    }

    /// How often a command had to wait for another node since this one was opened: once for each
    /// node that was waited for.
    #[must_use]
    pub fn barriers_asked(&self) -> u64 {
        self.parts.proposer.barriers_asked.load(Ordering::Relaxed)
    }

    /// The file of an open that was to delete it, and that this node alone knows of
    /// (`State::is_local`), is gone: its close deletes nothing. False: others have heard of the
    /// open meanwhile, and its close is decided by all.
    #[must_use]
    pub fn note_removed(&self, open: OpenId) -> bool {
        self.parts.proposer.note_removed(open)
    }

    /// How many opens this node has decided by itself since this one was opened.
    #[must_use]
    pub fn opened_locally(&self) -> u64 {
        self.parts.proposer.local.opened()
    }

    /// How often a command turned out, at its place in the log, to need the disks of a majority
    /// though it was proposed without.
    #[must_use]
    pub fn synced_afterwards(&self) -> u64 {
        self.parts
            .proposer
            .synced_afterwards
            .load(Ordering::Relaxed)
    }

    /// Where other nodes reach this one.
    #[must_use]
    pub fn raft_addr(&self) -> std::net::SocketAddr {
        self.parts.node.raft.local_addr()
    }

    /// Waits until the store has stopped, and says why: after a shutdown, or because its disk
    /// failed. The program must end then.
    pub async fn stopped(&self) -> String {
        self.parts.node.raft.stopped().await
    }

    /// Stops cleanly: stops serving, waits for its I/O or its fence, has that declared, then ends.
    pub fn shutdown(&self) -> BoxFuture<'_, ()> {
        Box::pin(async move {
            self.parts.renewal.leave(NODE_END_MAX).await;
            self.kill().await;
        })
    }

    /// Ends without a word, as if the process had died: its port refuses connections when this
    /// returns.
    pub fn kill(&self) -> BoxFuture<'_, ()> {
        Box::pin(async move {
            let node = &self.parts.node;
            // In this order: an observer that sees the end of this incarnation must also see that no
            // other follows.
            node.stop.cancel();
            self.parts.lease.end();
            // Before the rest, which may take longer than the device waits.
            self.parts.renewal.release_watchdog().await;
            node.raft.shutdown().await;
            node.tasks.close();
            node.tasks.wait().await;
        })
    }
}

impl Parts {
    /// Makes the parts from the bottom up and starts their tasks.
    fn start(
        node: Arc<LocalNode>,
        lease: Arc<NodeLease>,
        boot_id: String,
        watchdog: Option<Watchdog>,
    ) -> Arc<Self> {
        let (proposer, suspected) = Proposer::new(node.clone());
        let proposer = Arc::new(proposer);
        let grantor = Arc::new(LeaseGrantor::new(proposer.clone()));
        let node_end = Arc::new(NodeEnd::new(proposer.clone()));
        let fencing = Arc::new(Fencing::new(proposer.clone(), grantor.clone()));
        let detector = Arc::new(FailureDetector::new(
            proposer.clone(),
            grantor.clone(),
            node_end.clone(),
            fencing.clone(),
        ));
        let renewal = Arc::new(LeaseRenewal::new(
            proposer.clone(),
            grantor.clone(),
            node_end,
            lease.clone(),
            boot_id,
            watchdog,
        ));
        let quorum = Arc::new(QuorumProbe::new(node.clone(), lease.clone()));
        let certificates = Arc::new(Certificates::new(node.clone()));
        let membership = Arc::new(Membership::new(
            proposer.clone(),
            certificates.clone(),
            quorum.clone(),
            renewal.clone(),
        ));

        format_level::apply_cluster_config(&node, &node.replica.cluster_config());
        node.spawn(renewal.clone().run());
        node.spawn(detector.clone().run());
        node.spawn(detector.clone().take_suspicions(suspected));
        node.spawn(expiry::run(proposer.clone()));
        node.spawn(delegations::run(proposer.clone()));
        node.spawn(crate::barrier::late_writes::run(proposer.clone()));
        node.spawn(format_level::run(proposer.clone()));
        node.spawn(dates::run(proposer.clone()));
        node.spawn(certificates.clone().run());
        node.spawn(drain::run(node.clone()));
        node.spawn(share_placement::run(proposer.clone(), grantor.clone()));
        node.spawn(quorum.clone().ask_whether_removed());
        node.spawn(stop_serving_when_failed(node.clone(), renewal.clone()));
        Arc::new(Self {
            admissions: Admissions::new(proposer.clone(), certificates.clone(), membership.clone()),
            messages: AppMessages::of_programs(node.clone()),
            services: AppMessages::of_services(node.clone()),
            node,
            lease,
            proposer,
            grantor,
            detector,
            fencing,
            renewal,
            quorum,
            certificates,
            membership,
        })
    }
}

/// A node whose replication has failed serves no client.
async fn stop_serving_when_failed(node: Arc<LocalNode>, renewal: Arc<LeaseRenewal>) {
    let why = node.raft.stopped().await;
    if !node.stop.is_cancelled() {
        tracing::error!(
            node = node.id.0,
            why,
            "replication failed: this node serves no client until it is restarted"
        );
        renewal.stop_serving().await;
    }
}

fn raft_config(config: &StoreConfig, entrance: &Arc<Entrance>) -> raftstore::Config {
    let mut raft = raftstore::Config::new(config.identity.clone(), &config.data_dir, config.listen);
    raft.refill = config.refill;
    raft.moved.clone_from(&config.moved);
    raft.advertise.clone_from(&config.advertise);
    raft.boot_id.clone_from(&config.boot_id);
    raft.timing = config.timing;
    raft.limits = config.limits;
    raft.faults = config.faults.clone();
    raft.environment = config.environment.clone();
    raft.versions = config.versions;
    raft.admission = Some(entrance.clone());
    let entrance = entrance.clone();
    raft.call_handler = Some(Arc::new(move |from, call| {
        let entrance = entrance.clone();
        async move { entrance.answer(NodeId(from), call).await }.boxed()
    }));
    raft
}
