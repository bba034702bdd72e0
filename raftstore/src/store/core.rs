//! What the parts of a running store share, and how it notices that it must stop.

use std::collections::BTreeMap;
use std::io;
use std::net::SocketAddr;
use std::sync::{Arc, OnceLock};

use openraft::ServerState;
use openraft::async_runtime::watch::WatchReceiver;
use parking_lot::Mutex;
use tokio::sync::{Semaphore, mpsc, oneshot, watch};
use tokio_util::sync::CancellationToken;

use super::election_pace::ElectionPace;
use super::power_loss_recovery::Standing;
use super::{Raft, SYNC_PAUSE, pending_proposals, propose};
use crate::clock::LogClock;
use crate::config::Config;
use crate::environment::net::Listener;
use crate::error::ReadError;
use crate::faults::{Passed, Point};
use crate::status::{Leader, Member, Role, Status};
use crate::storage::log::LogStore;
use crate::storage::shutdown_marker::Mark;
use crate::storage::snapshot::Incoming;
use crate::storage::state::{AppliedMark, StateStore};
use crate::transport::admission::PeerAdmission;
use crate::transport::commit_notice::CommitNotices;
use crate::transport::network::DeadLeader;
use crate::transport::peers::Peers;
use crate::transport::server::Server;
use crate::transport::tls::Credentials;
use crate::types::{LeaderId, Vote};

/// What all parts of a node share.
pub(crate) struct Core {
    pub(super) config: Config,
    pub(super) node_id: u64,
    pub(super) local_addr: SocketAddr,
    pub(super) raft: Raft,
    pub(super) peers: Arc<Peers>,
    pub(super) credentials: Arc<Credentials>,
    pub(super) peer_admission: Arc<PeerAdmission>,
    pub(super) state: StateStore,
    pub(super) clock: Arc<LogClock>,
    pub(super) pending_proposals: Arc<pending_proposals::PendingProposals>,
    /// The leader that the cluster has agreed on, as far as this node knows.
    pub(super) leader: watch::Sender<Option<LeaderId>>,
    pub(super) public_leader: watch::Sender<Option<Leader>>,
    /// The vote of a leader that was elected while this node's disk was stalled.
    pub(super) unsaved_leader: Mutex<Option<Vote>>,
    /// The leadership of the newest entry that this node has applied.
    pub(super) applied_leader: watch::Sender<Option<LeaderId>>,
    pub(super) dead_leader: Arc<DeadLeader>,
    /// The newest term for which a node with a shorter log asked for this node's vote.
    pub(super) outlasted: watch::Sender<u64>,
    /// Up to where others wait for the news of commits.
    pub(super) commit_notices: Arc<CommitNotices>,
    pub(super) seen: propose::Seen,
    pub(super) places: Semaphore,
    pub(super) incoming: Mutex<BTreeMap<(u64, u64), Incoming>>,
    pub(super) closed: mpsc::Sender<u64>,
    /// This node's log, until the node stops.
    pub(super) log: Mutex<Option<LogStore>>,
    pub(super) log_ended: tokio::sync::Mutex<oneshot::Receiver<()>>,
    /// Held while this leader judges and commits a change of the membership.
    pub(super) members_turn: tokio::sync::Mutex<()>,
    /// Held while the run marker is written, and until the reason for it has taken effect.
    pub(super) marker_turn: tokio::sync::Mutex<()>,
    pub(super) standing: watch::Sender<Standing>,
    /// When this node may want an election.
    pub(super) pace: Mutex<ElectionPace>,
    pub(super) last_heard: super::silences::LastHeard,
    /// Until then it listens to no leader: it may have forgotten that it voted for another one.
    pub(super) deaf_until: Option<tokio::time::Instant>,
    /// Why this node ended by its own decision.
    pub(super) failed: OnceLock<String>,
    /// The node shuts down: everything ends, the port is closed.
    pub(super) stop: CancellationToken,
    /// The core has ended, by shutdown or by a failure. The port stays open until `stop`: a refused
    /// connection would say that the whole process is dead.
    pub(super) halted: CancellationToken,
}

impl Core {
    /// Starts what goes on for as long as the node runs.
    pub(super) fn start_tasks(self: &Arc<Self>, closed: mpsc::Receiver<u64>) {
        // Raft tells its members a little later.
        for (id, address) in self.state.members() {
            self.peers.set_address(id, &address);
        }
        let core = || Arc::clone(self);
        tokio::spawn(core().follow_metrics());
        tokio::spawn(core().follow_leaderships());
        tokio::spawn(core().watch_for_death(closed));
        tokio::spawn(core().check_quorum());
        tokio::spawn(core().finish_changes());
        tokio::spawn(core().announce_address());
        tokio::spawn(core().resolve_doubt());
        tokio::spawn(core().sync_now_and_then());
        tokio::spawn(core().make_snapshots());
    }

    /// The address that other nodes are told.
    /// Answers the other nodes for as long as this one runs.
    pub(super) fn serve_peers(self: &Arc<Self>, listener: Box<dyn Listener>) {
        let server = Server {
            own_id: self.node_id,
            cluster: self.config.identity.cluster,
            security: self.credentials.clone(),
            peer_admission: self.peer_admission.clone(),
            limits: self.config.limits,
            faults: self.config.faults.clone(),
            counters: self.peers.counters.clone(),
            service: Arc::clone(self),
            stop: self.stop.clone(),
        };
        tokio::spawn(server.run(listener));
    }

    pub(crate) fn advertised(&self) -> String {
        self.config
            .advertise
            .clone()
            .unwrap_or_else(|| self.local_addr.to_string())
    }

    /// Passes a point, and waits there if a fault says so.
    pub(crate) async fn reach(&self, point: Point) -> Passed {
        self.config.faults.reach(self.node_id, point).await
    }

    pub(crate) fn current_leader(&self) -> Option<LeaderId> {
        *self.leader.borrow()
    }

    /// The last vote that this node has saved.
    pub(super) fn vote(&self) -> Vote {
        self.raft.server_metrics().borrow_watched().vote
    }

    /// Whether this node leads, as far as it knows; only a quorum can confirm it.
    pub(crate) fn leads(&self, leader: LeaderId) -> bool {
        leader.node_id == self.node_id && self.current_leader() == Some(leader)
    }

    pub(crate) async fn wait_applied(
        &self,
        index: u64,
        deadline: tokio::time::Instant,
    ) -> Result<(), ReadError> {
        let mut applied = self.state.watch_applied();
        let reached = |mark: &AppliedMark| mark.index() >= index;
        tokio::select! {
            waited = tokio::time::timeout_at(deadline, applied.wait_for(reached)) => match waited {
                Ok(Ok(_)) => Ok(()),
                Ok(Err(_)) => Err(ReadError::ShuttingDown),
                Err(_) => Err(ReadError::Timeout),
            },
            () = self.halted.cancelled() => Err(ReadError::ShuttingDown),
        }
    }

    /// Whether what this node has applied up to an index is what this leader wrote there and
    /// before; false also while the store ends.
    pub(crate) fn agrees_with(&self, leader: LeaderId, index: u64) -> bool {
        self.log
            .lock()
            .as_ref()
            .is_some_and(|log| log.agrees_with(leader, index))
    }

    /// As `wait_applied`, and until what the machine holds up the entry's answer for has ended.
    /// Returns up to which entry nothing goes on any more that should have stopped.
    pub(crate) async fn wait_settled(
        &self,
        index: u64,
        deadline: tokio::time::Instant,
    ) -> Result<u64, ReadError> {
        self.wait_applied(index, deadline).await?;
        let machine = self.state.machine();
        if let Some(settled) = machine.settled(index) {
            tokio::select! {
                waited = tokio::time::timeout_at(deadline, settled) => waited.map_err(|_| ReadError::Timeout)?,
                () = self.halted.cancelled() => return Err(ReadError::ShuttingDown),
            }
        }
        Ok(machine.settled_up_to(index))
    }

    /// Passes on what Raft says about leader and members.
    pub(super) async fn follow_metrics(self: Arc<Self>) {
        let mut metrics = self.raft.server_metrics();
        let mut noted = None;
        loop {
            // The metrics also change with every message of the leader.
            let current = {
                let now = metrics.borrow_watched();
                (now.vote, now.current_leader, now.membership_config.clone())
            };
            if noted.as_ref() != Some(&current) {
                noted = Some(current);
                self.take_note();
            }
            tokio::select! {
                changed = metrics.changed() => if changed.is_err() { break },
                () = self.halted.cancelled() => break,
            }
            if self.failure().is_some() {
                break;
            }
        }
        if !self.stop.is_cancelled() {
            tracing::error!(
                because = self.failure(),
                "replication stopped: this node serves no client until it is restarted"
            );
        }
        set_if_changed(&self.leader, None);
        set_if_changed(&self.public_leader, None);
        self.halted.cancel();
    }

    /// Replaces the run marker. One without a doubt also makes the directory the original. The
    /// caller holds `marker_turn`.
    pub(super) async fn write_marker(&self, mark: Mark) -> io::Result<()> {
        let database = self.state.database().clone();
        let write = move || {
            database.mark(&mark)?;
            match mark {
                Mark::InDoubt { .. } => Ok(()),
                Mark::Running { .. } | Mark::Clean { .. } => database.become_original(),
            }
        };
        self.config.environment.block(write).await
    }

    /// Leaves a mark that nothing of this run can be missing, if that is so.
    pub(super) async fn mark_clean(&self) {
        let _turn = self.marker_turn.lock().await;
        let Some(log) = self.log.lock().take() else {
            return;
        };
        if *self.standing.borrow() != Standing::Sound || self.failed.get().is_some() {
            return;
        }
        let marked = match log.sync_for_shutdown().await {
            Ok(end) => self.write_marker(Mark::Clean { end: end.0 }).await,
            Err(err) => Err(err),
        };
        if let Err(err) = marked {
            tracing::warn!(%err, "this node did not stop cleanly: if the machine loses power \
                before the next start, the node must catch up before it votes");
        }
    }

    /// What need not survive a loss of power does so after a moment all the same.
    pub(super) async fn sync_now_and_then(self: Arc<Self>) {
        loop {
            tokio::select! {
                () = tokio::time::sleep(SYNC_PAUSE) => {}
                () = self.halted.cancelled() => return,
            }
            let log = self.log.lock().clone();
            let Some(log) = log.filter(LogStore::is_dirty) else {
                continue;
            };
            if let Err(err) = log.sync().await {
                return self.fail(err.to_string());
            }
        }
    }

    /// Ends this node for good, for this reason.
    pub(super) fn fail(&self, because: String) {
        tracing::error!(
            because,
            "node stopping after a failure: restart it after you have fixed the cause"
        );
        if self.failed.set(because).is_ok() {
            self.halted.cancel();
        }
    }

    /// Why the core has ended, if it has.
    pub(super) fn failure(&self) -> Option<String> {
        if let Some(because) = self.failed.get() {
            return Some(because.clone());
        }
        self.raft
            .metrics()
            .borrow_watched()
            .running_state
            .as_ref()
            .err()
            .map(ToString::to_string)
    }

    pub(super) fn take_note(&self) {
        // Held to the end, so that an older view never replaces a newer one.
        let unsaved = self.unsaved_leader.lock();
        let metrics = self.raft.server_metrics().borrow_watched().clone();
        for (&id, node) in metrics.membership_config.nodes() {
            self.peers.set_address(id, &node.addr);
        }
        let vote = metrics.vote;
        let leader = (vote.committed && metrics.current_leader == Some(vote.leader_id.node_id))
            .then_some(vote.leader_id);
        let newer = unsaved.filter(|unsaved| *unsaved > vote);
        let leader = newer.map(|vote| vote.leader_id).or(leader);
        if let Some(leader) = leader {
            self.dead_leader.superseded_by(leader);
            if leader.node_id == self.node_id {
                self.clock.lead(leader, self.config.environment.clock.now());
            }
        }
        set_if_changed(&self.leader, leader);
        set_if_changed(&self.public_leader, leader.map(Leader::from));
    }

    pub(super) fn status(&self) -> Status {
        let metrics = self.raft.metrics().borrow_watched().clone();
        let matched = |id: &u64| {
            metrics
                .replication
                .as_ref()
                .and_then(|all| all.get(id))
                .and_then(|log_id| log_id.map(|id| id.index))
        };
        let configs = metrics.membership_config.membership().get_joint_config();
        let newest = |id: u64| {
            if id == self.node_id {
                Some(self.config.versions.newest)
            } else {
                self.peer_admission.heard(id)
            }
        };
        let members = metrics.membership_config.nodes().map(|(id, node)| {
            let (address, voter) = (
                node.addr.clone(),
                configs.iter().all(|voters| voters.contains(id)),
            );
            (
                *id,
                Member {
                    address,
                    voter,
                    matched: matched(id),
                    newest_version: newest(*id),
                },
            )
        });
        let applied = *self.state.watch_applied().borrow();
        Status {
            node_id: self.node_id,
            role: match metrics.state {
                ServerState::Learner => Role::Learner,
                ServerState::Follower => Role::Follower,
                ServerState::Candidate => Role::Candidate,
                ServerState::Leader => Role::Leader,
                ServerState::Shutdown => Role::Stopped,
            },
            term: metrics.current_term,
            leader: *self.public_leader.borrow(),
            last_log: metrics.last_log_index.unwrap_or(0),
            committed: metrics.local_committed.map_or(0, |log_id| log_id.index),
            applied: applied.index(),
            snapshot: metrics.snapshot.map_or(0, |log_id| log_id.index),
            purged: metrics.purged.map_or(0, |log_id| log_id.index),
            time_ms: applied.time_ms,
            members: members.collect(),
            half_changed: configs.len() > 1,
            in_doubt: *self.standing.borrow() != Standing::Sound,
            stopped: self.failure(),
        }
    }
}

pub(super) fn set_if_changed<T: PartialEq>(sender: &watch::Sender<T>, value: T) {
    sender.send_if_modified(|old| {
        let changed = *old != value;
        *old = value;
        changed
    });
}
