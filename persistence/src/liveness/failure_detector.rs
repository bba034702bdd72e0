//! Finds out which nodes are dead, and has that declared, while this node has authority.
//!
//! The report of a process's exit needs no waiting (`exit_report.rs`). Silence counts when the
//! node's lease has certainly ended, and only after its fence has closed (`fencing.rs`). A refused
//! connection counts as silence, except in an environment where it proves an exit.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use persistence_model::{Incarnation, NodeId};
use raftstore::{CallError, Probe};
use tokio::sync::{Notify, mpsc};
use tokio::time::{Instant, sleep};
use tokio_util::sync::{CancellationToken, DropGuard};

use crate::barrier::propose::Proposer;
use crate::liveness::evidence::Evidence;
use crate::liveness::fencing::Fencing;
use crate::liveness::lease_grantor::{LeaseGrantor, Review};
use crate::liveness::node_end::NodeEnd;
use crate::liveness::one_per_node::OnePerNode;
use crate::peer::rpc::{Answer, Call};
use crate::replica::local_node::LocalNode;

/// Pause before something that failed is tried again.
const RETRY_PAUSE: Duration = Duration::from_millis(25);
/// Pause while another node has authority: its end wakes the detector.
const IDLE_PAUSE: Duration = Duration::from_secs(3600);
/// Longest wait for the answer to an attending call, which the other node gives after
/// [`ATTEND`].
const ATTEND_MAX: Duration = Duration::from_secs(10);
/// An attending call is answered after this time, and made again.
pub(crate) const ATTEND: Duration = Duration::from_secs(8);
/// Probes of a port whose node's connection has just ended: a dying process closes its sockets one
/// after the other.
const PROBES_AFTER_LOSS: u32 = 12;
/// Probes of a port for any other reason.
const PROBES_ON_SUSPICION: u32 = 4;
/// First and longest pause between two probes.
const PROBE_PAUSE: Duration = Duration::from_millis(1);
const PROBE_PAUSE_MAX: Duration = Duration::from_millis(100);
/// A suspicion that no node takes is dropped after this time.
const REPORT_MAX: Duration = Duration::from_secs(2);
/// One try to report a suspicion.
const REPORT_TRY: Duration = Duration::from_millis(500);

/// Deaths that are remembered.
const DEATHS_MAX: usize = 32;

/// How this node, while it had authority, found out that another one was dead. For display.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Death {
    /// The dead node.
    pub node: NodeId,
    /// Its incarnation.
    pub incarnation: Incarnation,
    /// Its process was gone; if not, it was silent.
    pub is_process_gone: bool,
    /// The last that was known of it: the end of its connection, or its last renewal.
    pub last_seen: Instant,
    /// It was found to be dead.
    pub found: Instant,
}

/// Connections that are kept to notice a death by their end.
type Attended = BTreeMap<(NodeId, Incarnation), DropGuard>;

/// One node's part in finding out who is dead.
pub(crate) struct FailureDetector {
    proposer: Arc<Proposer>,
    grantor: Arc<LeaseGrantor>,
    node_end: Arc<NodeEnd>,
    fencing: Arc<Fencing>,
    confirmations: OnePerNode,
    probes: OnePerNode,
    reports: OnePerNode,
    /// When the connections of nodes ended.
    lost: Mutex<BTreeMap<NodeId, (Incarnation, Instant)>>,
    deaths: Mutex<VecDeque<Death>>,
}

impl FailureDetector {
    pub(crate) fn new(
        proposer: Arc<Proposer>,
        grantor: Arc<LeaseGrantor>,
        node_end: Arc<NodeEnd>,
        fencing: Arc<Fencing>,
    ) -> Self {
        Self {
            proposer,
            grantor,
            node_end,
            fencing,
            confirmations: OnePerNode::default(),
            probes: OnePerNode::default(),
            reports: OnePerNode::default(),
            lost: Mutex::default(),
            deaths: Mutex::default(),
        }
    }

    /// The last deaths that this node has found, oldest first.
    pub(crate) fn deaths(&self) -> Vec<Death> {
        self.deaths.lock().iter().copied().collect()
    }

    fn remember(&self, death: Death) {
        let mut deaths = self.deaths.lock();
        // An earlier verdict on this incarnation was withdrawn.
        deaths.retain(|known| (known.node, known.incarnation) != (death.node, death.incarnation));
        if deaths.len() == DEATHS_MAX {
            deaths.pop_front();
        }
        deaths.push_back(death);
    }

    fn node(&self) -> &Arc<LocalNode> {
        &self.proposer.node
    }

    /// Takes authority when this node leads, and does its duty while it has it.
    pub(crate) async fn run(self: Arc<Self>) {
        let mut leader = self.node().raft.watch_leader();
        let (mut authority, mut incarnations) = (
            self.node().replica.watch_authority(),
            self.node().replica.watch_incarnations(),
        );
        let (mut attended, mut surveyed) = (Attended::new(), None);
        let backdated = Arc::new(Notify::new());
        loop {
            leader.mark_unchanged();
            authority.mark_unchanged();
            incarnations.mark_unchanged();
            let is_settled = self.grantor.claim().await;
            let pause = match self.grantor.own_authority() {
                Some(index) => {
                    if surveyed.replace(index) != Some(index) {
                        let (grantor, backdated) = (self.grantor.clone(), backdated.clone());
                        self.node().spawn(async move {
                            grantor.backdate_leases(index).await;
                            backdated.notify_one();
                        });
                    }
                    self.review(index, &mut attended)
                }
                None => {
                    attended.clear();
                    self.grantor.resign();
                    if is_settled { IDLE_PAUSE } else { RETRY_PAUSE }
                }
            };
            tokio::select! {
                () = sleep(pause) => {}
                changed = leader.changed() => if changed.is_err() { return },
                _ = authority.changed() => {}
                _ = incarnations.changed() => {}
                () = backdated.notified() => {}
            }
        }
    }

    /// Probes every node that the barrier or a client gives reason to suspect.
    pub(crate) async fn take_suspicions(
        self: Arc<Self>,
        mut suspected: mpsc::UnboundedReceiver<NodeId>,
    ) {
        while let Some(node) = suspected.recv().await {
            let own = self.clone();
            self.node().spawn(async move { own.report(node).await });
        }
    }

    /// Follows the records, condemns the silent, probes the late. Returns how long nothing has to
    /// be done.
    fn review(self: &Arc<Self>, authority: u64, attended: &mut Attended) -> Duration {
        let Some(Review {
            silent,
            needs_confirmation,
            overdue,
            pause,
        }) = self.grantor.review()
        else {
            return RETRY_PAUSE;
        };
        if needs_confirmation {
            let own = self.clone();
            self.node().spawn(async move {
                if let Some(_running) = own.confirmations.try_start(own.node().id) {
                    own.grantor.confirm(authority).await;
                }
            });
        }
        for verdict in silent {
            let (node, incarnation) = (verdict.node, verdict.incarnation);
            tracing::warn!(
                node = node.0,
                incarnation = incarnation.0,
                "node unresponsive for longer than its node lease: it will be fenced and declared \
                 dead"
            );
            let found = Instant::now();
            let lease = self.node().config.lease;
            self.remember(Death {
                node,
                incarnation,
                is_process_gone: false,
                last_seen: found.checked_sub(lease).unwrap_or(found),
                found,
            });
            self.node().spawn(self.fencing.clone().carry_out(verdict));
        }
        self.fencing.clear_failures(authority);
        for node in overdue {
            self.fencing.prepare(node);
            let own = self.clone();
            self.node().spawn(async move { own.probe(node, 1).await });
        }
        self.attend_all(attended);
        let grantor = self.grantor.clone();
        self.node_end
            .resume(move || grantor.own_authority() == Some(authority));
        pause
    }

    fn attend_all(self: &Arc<Self>, attended: &mut Attended) {
        let live = self.node().live_nodes();
        attended.retain(|incarnation, _| live.contains(incarnation));
        for (node, incarnation) in live {
            if node != self.node().id && !attended.contains_key(&(node, incarnation)) {
                let (own, over) = (self.clone(), CancellationToken::new());
                attended.insert((node, incarnation), over.clone().drop_guard());
                self.node().spawn(async move {
                    over.run_until_cancelled(own.attend(node, incarnation))
                        .await;
                });
            }
        }
    }

    /// Keeps a call waiting at a node: it ends with the node's process.
    async fn attend(self: &Arc<Self>, node: NodeId, incarnation: Incarnation) {
        loop {
            match self.node().call(node, &Call::Attend, ATTEND_MAX).await {
                Ok(_) | Err(CallError::Timeout { .. }) => sleep(PROBE_PAUSE).await,
                Err(error) => {
                    tracing::debug!(node = node.0, %error, "a node's connection ended");
                    self.lost.lock().insert(node, (incarnation, Instant::now()));
                    self.probe(node, PROBES_AFTER_LOSS).await;
                    sleep(PROBE_PAUSE_MAX).await;
                    self.lost.lock().remove(&node);
                }
            }
        }
    }

    /// Probes a node's port, a few times. Refused twice in a row, its process is dead, and that is
    /// declared.
    async fn probe(self: &Arc<Self>, node: NodeId, probes: u32) {
        if !self.node().config.environment.refusal_proves_exit {
            return;
        }
        let Some(_running) = self.probes.try_start(node) else {
            return;
        };
        let Some(authority) = self.grantor.own_authority() else {
            return;
        };
        // The incarnation is known before the probe: whatever refuses afterwards, that one does not
        // run.
        let Some(incarnation) = self
            .node()
            .live_incarnation(node)
            .filter(|_| node != self.node().id)
        else {
            return;
        };
        let begun = Instant::now();
        if self.is_refused(node, probes).await {
            self.declare_exit(authority, node, incarnation, begun);
        }
    }

    /// Takes the report that a node's process has exited. It is repeated until the answer is `Over`.
    pub(crate) fn answer_exited(&self, node: NodeId, incarnation: Incarnation) -> Answer {
        if self.node().has_ended(node, incarnation) {
            return Answer::Over;
        }
        let Some(authority) = self.grantor.own_authority() else {
            return Answer::NotMine;
        };
        (self.fencing).take_late_evidence(node, incarnation, Evidence::ProcessExited);
        self.declare_exit(authority, node, incarnation, Instant::now());
        Answer::Done
    }

    fn declare_exit(&self, authority: u64, node: NodeId, incarnation: Incarnation, begun: Instant) {
        if self.grantor.condemn(authority, node, incarnation) {
            let lost = self.lost.lock().remove(&node);
            let lost = lost.filter(|(of, _)| *of == incarnation);
            self.remember(Death {
                node,
                incarnation,
                is_process_gone: true,
                last_seen: lost.map_or(begun, |(_, lost)| lost.min(begun)),
                found: Instant::now(),
            });
            tracing::warn!(
                node = node.0,
                incarnation = incarnation.0,
                "node process dead: declaring it dead"
            );
            let (fencing, evidence) = (self.fencing.clone(), Evidence::ProcessExited);
            self.node().spawn(async move {
                fencing
                    .declare(authority, node, incarnation, evidence)
                    .await
            });
        }
    }

    /// Whether a node's port refuses twice in a row, before it has answered `probes` times.
    async fn is_refused(&self, node: NodeId, mut probes: u32) -> bool {
        let (mut refused, mut pause) = (0, PROBE_PAUSE);
        while refused < 2 {
            match self.node().raft.probe(node.0).await {
                Probe::Refused => refused += 1,
                Probe::Silent => return false,
                Probe::Alive => {
                    refused = 0;
                    probes -= 1;
                    if probes == 0 {
                        return false;
                    }
                }
            }
            sleep(pause).await;
            pause = (pause * 2).min(PROBE_PAUSE_MAX);
        }
        true
    }

    /// Brings a suspicion to the node that has authority.
    async fn report(self: &Arc<Self>, node: NodeId) {
        let Some(_running) = self.reports.try_start(node) else {
            return;
        };
        let own = self.node();
        let deadline = Instant::now() + REPORT_MAX;
        while Instant::now() < deadline && node != own.id && own.live_incarnation(node).is_some() {
            if self.grantor.own_authority().is_some() {
                return self.probe(node, PROBES_ON_SUSPICION).await;
            }
            if let Some(leader) = own
                .raft
                .leader()
                .filter(|leader| leader.node_id != own.id.0)
            {
                let (leader, call) = (NodeId(leader.node_id), Call::Suspect { node });
                if own.call(leader, &call, REPORT_TRY).await == Ok(Answer::Done) {
                    return;
                }
            }
            sleep(RETRY_PAUSE).await;
        }
    }
}
