//! A running store: starts everything, and answers what callers ask.
//!
//! [`propose`] carries commands to the leader and brings their outcomes home, [`service`] answers
//! other nodes, [`members`] changes the membership, [`failover`] notices a dead leader,
//! [`check_quorum`] ends a leadership that no majority answers, [`snapshots`] decides when one is
//! made, [`pending_proposals`] connects proposals with their apply.

mod backup;
mod check_quorum;
mod core;
mod election_pace;
mod fast_election;
mod members;
mod open;
mod peer_service;
pub(crate) mod pending_proposals;
mod power_loss_recovery;
mod propose;
mod reach;
mod silences;
mod snapshots;
mod stalled_disk;
mod standstill;

use self::core::{Core, set_if_changed};

pub use backup::Origin;
pub use silences::Silences;

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::sync::atomic::AtomicU64;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use openraft::errors::{InitializeError, RaftError};
use parking_lot::Mutex;
use tokio::sync::{Semaphore, mpsc, watch};
use tokio_util::sync::CancellationToken;

use self::election_pace::ElectionPace;
use self::open::{listen, open, raft_config, refuse_twin};
use self::power_loss_recovery::Standing;
use crate::clock::LogClock;
use crate::config::{Config, Versions};
use crate::environment::Environment;
use crate::error::{CallError, MembershipError, ReadError, StartError};
use crate::machine::{Applied, Machine};
use crate::pki::{NodeIdentity, PkiError};
use crate::status::{Leader, Probe, Status};
use crate::storage::state::StateStore;
use crate::transport::admission::PeerAdmission;
use crate::transport::commit_notice::CommitNotices;
use crate::transport::moved::MovedPeers;
use crate::transport::network::{DeadLeader, Network};
use crate::transport::peers::{Lane, Peers};
use crate::transport::tls::Credentials;
use crate::transport::traffic::Traffic;
use crate::types::{LogId, Node, TypeConfig};
use crate::wire::{Request, Response};

pub(crate) type Raft = openraft::Raft<TypeConfig, StateStore>;

/// Ended connections that wait to be looked at; more are forgotten, because one is enough.
const CLOSED_QUEUE_MAX: usize = 64;
/// Pause between two syncs of what need not be synced.
const SYNC_PAUSE: Duration = Duration::from_secs(1);
/// Longer than the largest frame of any network card that is in use (jumbo frames: 9000 bytes).
const LONG_BYTES: usize = 16 << 10;
/// Longest wait for the log's thread at a shutdown.
const LOG_END_MAX: Duration = Duration::from_secs(3);
/// What another node may take longer than it was asked to wait.
const ANSWER_GRACE: Duration = Duration::from_millis(200);

/// A node of a replicated state machine. Clones are handles of the same node; it runs until
/// [`RaftStore::shutdown`].
#[derive(Clone)]
pub struct RaftStore {
    core: Arc<Core>,
}

impl RaftStore {
    /// Opens the data directory, listens, and takes part in the cluster as far as it is a member.
    pub async fn start(mut config: Config, machine: Arc<dyn Machine>) -> Result<Self, StartError> {
        let node_id = config.identity.node_id;
        config.environment.watch(config.faults.clone(), node_id);
        let mut raft_config = raft_config(&config)?;
        let (listener, local_addr) = listen(&config).await?;
        let clock = Arc::new(LogClock::new());
        let pending_proposals = Arc::new(pending_proposals::PendingProposals::default());
        let (log, log_ended, state) =
            open(&config, machine, clock.clone(), pending_proposals.clone()).await?;
        let standing = Standing::after(state.database().doubt());
        raft_config.enable_elect = standing == Standing::Sound;
        let stop = CancellationToken::new();
        let environment = config.environment.clone();
        let is_trusted = environment.network.is_trusted();
        let credentials = Credentials::new(config.identity.clone(), is_trusted)?;
        let peer_admission = Arc::new(PeerAdmission::new(config.versions));
        let peers = Peers::new(
            (node_id, config.identity.cluster),
            environment.network.clone(),
            (credentials.clone(), peer_admission.clone()),
            config.faults.clone(),
            MovedPeers::new(&config.moved),
            config.limits.frame_bytes_max,
            stop.child_token(),
        );
        refuse_twin(&config, &state, &peers, local_addr).await?;
        let dead_leader = Arc::new(DeadLeader::default());
        let commit_notices = Arc::new(CommitNotices::default());
        let network = Network {
            own_id: node_id,
            cluster: config.identity.cluster.as_u128(),
            peers: peers.clone(),
            dead_leader: dead_leader.clone(),
            commit_notices: commit_notices.clone(),
            answer_times: Arc::default(),
            append_window: Arc::default(),
            snapshot_ids: Arc::new(AtomicU64::new(snapshot_id(&environment))),
            environment,
        };
        let (raft_config, storage) = (Arc::new(raft_config), (log.clone(), state.clone()));
        let raft = Raft::new(node_id, raft_config, network, storage.0, storage.1)
            .await
            .map_err(|err| StartError::Core(err.to_string()))?;
        let (closed, closed_queue) = mpsc::channel(CLOSED_QUEUE_MAX);
        let core = Arc::new(Core {
            node_id,
            local_addr,
            raft,
            peers,
            credentials,
            peer_admission,
            state,
            clock,
            pending_proposals,
            leader: watch::Sender::new(None),
            public_leader: watch::Sender::new(None),
            applied_leader: watch::Sender::new(None),
            dead_leader,
            outlasted: watch::Sender::new(0),
            commit_notices,
            seen: propose::Seen::default(),
            places: Semaphore::new(config.limits.proposals_max),
            incoming: Mutex::default(),
            closed,
            log: Mutex::new(Some(log)),
            log_ended: tokio::sync::Mutex::new(log_ended),
            unsaved_leader: Mutex::default(),
            marker_turn: tokio::sync::Mutex::default(),
            members_turn: tokio::sync::Mutex::default(),
            standing: watch::Sender::new(standing),
            pace: Mutex::new(ElectionPace::new(config.timing)),
            last_heard: silences::LastHeard::new(),
            deaf_until: standing
                .has_forgotten_votes()
                .then(|| tokio::time::Instant::now() + config.timing.old_votes_max()),
            failed: OnceLock::new(),
            halted: stop.child_token(),
            stop,
            config,
        });
        core.start_tasks(closed_queue);
        core.serve_peers(listener);
        Ok(Self { core })
    }

    /// Makes this node a cluster of one. Does nothing when it is a member of a cluster already.
    pub async fn bootstrap(&self) -> Result<(), MembershipError> {
        self.core.begin_alone().await?;
        let members = BTreeMap::from([(self.core.node_id, Node::new(self.core.advertised()))]);
        match self.core.raft.initialize(members).await {
            Ok(()) | Err(RaftError::APIError(InitializeError::NotAllowed(_))) => Ok(()),
            Err(RaftError::APIError(err)) => Err(MembershipError::Refused(err.to_string())),
            Err(RaftError::Fatal(_)) => Err(MembershipError::ShuttingDown),
        }
    }

    /// Waits until this node has applied `index`.
    pub async fn wait_applied(&self, index: u64, timeout: Duration) -> Result<(), ReadError> {
        let deadline = tokio::time::Instant::now() + timeout;
        self.core.wait_applied(index, deadline).await
    }

    /// Waits until another node has applied what was applied here, and what its machine holds that
    /// entry's answer up for has ended. Returns up to which entry nothing goes on there any more
    /// that should have stopped ([`Machine::settled_up_to`]).
    ///
    /// # Errors
    /// It has not in time, or cannot be asked. [`CallError::Timeout`] comes early from a node that
    /// has applied another entry at this index, one that the cluster went on without after a
    /// majority lost power: it starts over, and may be asked again.
    pub async fn wait_applied_on(
        &self,
        node: u64,
        applied: &Applied,
        timeout: Duration,
    ) -> Result<u64, CallError> {
        let index = applied.index;
        if node == self.core.node_id {
            return self
                .wait_applied(index, timeout)
                .await
                .map(|()| index)
                .map_err(|_| CallError::Timeout { node });
        }
        self.core.commit_notices.notify(index);
        let request = Request::WaitEntry {
            entry: LogId {
                leader_id: applied.leader.into(),
                index,
            },
            timeout,
        };
        match self
            .core
            .peers
            .request(node, Lane::Requests, &request, timeout + ANSWER_GRACE)
            .await?
        {
            Response::Done => Ok(index),
            Response::Index(settled) => Ok(settled.min(index)),
            Response::Refused(_) => Err(CallError::Timeout { node }),
            _ => Err(CallError::Remote {
                node,
                because: "an unexpected response".to_owned(),
            }),
        }
    }

    /// Has the other nodes told at once that this entry is committed, if this node leads: otherwise
    /// they hear of it with the next entries, or a few milliseconds later.
    pub fn tell_now(&self, index: u64) {
        self.core.commit_notices.notify(index);
    }

    /// Calls the application on another node, whose handler answers. A call to this node itself
    /// goes to its own handler.
    pub async fn call(
        &self,
        node: u64,
        payload: Vec<u8>,
        timeout: Duration,
    ) -> Result<Vec<u8>, CallError> {
        let max = self.core.config.limits.call_bytes_max;
        if payload.len() > max {
            return Err(CallError::TooLarge {
                bytes: payload.len(),
                max,
            });
        }
        if node == self.core.node_id {
            let Some(handler) = &self.core.config.call_handler else {
                return Err(CallError::Remote {
                    node,
                    because: "no handler".to_owned(),
                });
            };
            return tokio::time::timeout(timeout, handler(node, payload))
                .await
                .map_err(|_| CallError::Timeout { node });
        }
        self.core.peers.call(node, payload, timeout).await
    }

    /// Says whether a long message reaches another node, which must answer short ones: a port on
    /// the way whose MTU is too small lets only those pass. Its application is called with
    /// nonsense.
    pub async fn takes_long_messages(&self, node: u64, timeout: Duration) -> bool {
        // Beside the entries: a connection that has lost a long message hangs for some seconds.
        let long = Request::Call(vec![u8::MAX; LONG_BYTES].into());
        (self.core.peers.request(node, Lane::Bulk, &long, timeout))
            .await
            .is_ok()
    }

    /// Looks whether the port of another node's process accepts connections.
    pub async fn probe(&self, node: u64) -> Probe {
        if node == self.core.node_id {
            Probe::Alive
        } else {
            self.core.peers.probe(node).await
        }
    }

    /// This node.
    pub fn node_id(&self) -> u64 {
        self.core.node_id
    }

    /// Where this node listens.
    pub fn local_addr(&self) -> SocketAddr {
        self.core.local_addr
    }

    /// The last index that this node has applied.
    pub fn applied(&self) -> u64 {
        self.core.state.watch_applied().borrow().index()
    }

    /// Log time of the last entry that this node has applied.
    pub fn time_ms(&self) -> u64 {
        self.core.state.watch_applied().borrow().time_ms
    }

    /// Log time at which this node last began to lead, and how long ago that was. Log time stood
    /// still before it.
    pub fn leadership(&self) -> Option<(u64, Duration)> {
        let now = self.core.config.environment.clock.now();
        self.core.clock.leadership(now)
    }

    /// The leader that this node knows. It may have been replaced.
    pub fn leader(&self) -> Option<Leader> {
        *self.core.public_leader.borrow()
    }

    /// Follows the leader that this node knows.
    pub fn watch_leader(&self) -> watch::Receiver<Option<Leader>> {
        self.core.public_leader.subscribe()
    }

    /// What this node knows of itself and the cluster.
    pub fn status(&self) -> Status {
        self.core.status()
    }

    /// What this node has sent to others since it started.
    pub fn traffic(&self) -> Traffic {
        self.core.peers.counters.traffic()
    }

    /// Makes a snapshot now, and forgets the log before it as far as the limits allow.
    pub async fn snapshot(&self) -> Result<(), ReadError> {
        self.core
            .raft
            .trigger()
            .snapshot()
            .await
            .map_err(|_| ReadError::ShuttingDown)
    }

    /// Waits until the node has stopped, and says why: after [`RaftStore::shutdown`], or because
    /// its disk or its machine failed.
    ///
    /// A node that failed answers nothing any more, but its port stays open. The program must stop
    /// serving and end.
    pub async fn stopped(&self) -> String {
        self.core.halted.cancelled().await;
        match self.core.failure() {
            Some(because) if !self.core.stop.is_cancelled() => because,
            _ => "shut down".to_owned(),
        }
    }

    /// This node's present identity, and its proof.
    pub fn identity(&self) -> NodeIdentity {
        self.core.credentials.identity()
    }

    /// Shows another certificate, and trusts other authorities, on connections made from now on.
    /// Keep it on disk before.
    pub fn use_identity(&self, identity: NodeIdentity) -> Result<(), PkiError> {
        self.core.credentials.replace(identity)
    }

    /// The versions that this node says it knows.
    pub fn versions(&self) -> Versions {
        self.core.config.versions
    }

    /// The members that turned this node away, and why.
    pub fn refusals(&self) -> BTreeMap<u64, String> {
        self.core.peer_admission.refusals()
    }

    /// The cluster has agreed on a level: members that do not know it are turned away from now on.
    pub fn require_version(&self, level: u16) {
        self.core.peer_admission.require(level);
    }

    /// Turns these nodes away from now on: they were removed, though their certificates are good.
    pub fn turn_away(&self, removed: BTreeSet<u64>) {
        self.core.peer_admission.turn_away(removed);
    }

    /// Follows which member, if any, has said that this node was removed from the cluster. That is
    /// final.
    pub fn watch_removed_by(&self) -> watch::Receiver<Option<u64>> {
        self.core.peer_admission.watch_removed_by()
    }

    /// The cluster.
    pub fn cluster(&self) -> uuid::Uuid {
        self.core.config.identity.cluster
    }

    /// Stops the node. Its port refuses connections from now on, which tells others that this
    /// process serves nothing any more: stop serving first. The data directory is free when all
    /// handles are dropped.
    pub async fn shutdown(&self) {
        self.core.stop.cancel();
        self.core.peers.close();
        if let Err(err) = self.core.raft.try_shutdown().await {
            tracing::warn!(%err, "replication not stopped cleanly: the next start recovers from the log");
        }
        self.core.mark_clean().await;
        // No thread may touch the database when the program ends.
        let mut log_ended = self.core.log_ended.lock().await;
        if !log_ended.is_terminated()
            && tokio::time::timeout(LOG_END_MAX, &mut *log_ended)
                .await
                .is_err()
        {
            tracing::warn!(
                "log thread still running at shutdown: the next start recovers from the log"
            );
        }
        if let Err(err) = self.core.state.wait_written().await {
            tracing::warn!(%err, "state not written completely: the next start recovers it from the log");
        }
        let database = self.core.state.database().clone();
        self.core
            .config
            .environment
            .block(move || database.rest())
            .await;
    }
}

/// Snapshot transfers of two runs of a node must not be mixed up.
fn snapshot_id(environment: &Environment) -> u64 {
    u64::try_from(environment.unique() & u128::from(u64::MAX >> 16)).unwrap_or(0) << 16
}
