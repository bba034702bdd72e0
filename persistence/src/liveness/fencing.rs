//! From the verdict on a silent node to its declared death: runs the fence while the verdict
//! stands, records a fence that fails, and takes an operator's word in its place.
//!
//! Knows nothing of how a node was found to be silent, nor of what a fence does.

use std::collections::BTreeMap;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use parking_lot::Mutex;
use persistence_model::{
    Command, FENCE_REASON_BYTES_MAX, FenceCommand, Incarnation, Node, NodeId, Outcome, State,
};
use tokio::time::{Instant, sleep};

use crate::barrier::propose::Proposer;
use crate::config::Fence;
use crate::error::StoreError;
use crate::liveness::evidence::Evidence;
use crate::liveness::fence::FenceAgent;
use crate::liveness::lease_grantor::LeaseGrantor;
use crate::liveness::lease_table::Verdict;
use crate::liveness::node_end::{first_part, first_part_unfenced};
use crate::liveness::one_per_node::OnePerNode;
use crate::peer::rpc::{Answer, Call};
use crate::replica::local_node::LocalNode;
use crate::replica::log_entry::Entry;

/// Longest wait for one command.
const PROPOSE_MAX: Duration = Duration::from_secs(5);
/// Pause before something that failed is tried again, and between two checks of a verdict.
const RETRY_PAUSE: Duration = Duration::from_millis(25);
/// Pause before a fence that failed is tried again.
const FENCE_PAUSE: Duration = Duration::from_secs(2);
/// A machine that has stopped reporting I/O for so many leases is unresponsive like any other.
const IO_REPORT_LEASES: u32 = 10;
/// Why the handles of a node stay blocked although no fence has failed.
const IO_IN_PROGRESS: &str = "it has stopped with I/O in progress, and no fence covers its storage";
const NOT_UPGRADED: &str =
    "no fence covers its storage, and the cluster's upgrade has not finished";

/// Carries out verdicts.
pub(crate) struct Fencing {
    proposer: Arc<Proposer>,
    grantor: Arc<LeaseGrantor>,
    /// Used in the place of the configured fence.
    agent: OnceLock<Arc<dyn FenceAgent>>,
    clearing: OnePerNode,
    releasing: OnePerNode,
    /// When nodes last reported I/O in progress.
    io_reports: Mutex<BTreeMap<NodeId, (Incarnation, Instant)>>,
}

impl Fencing {
    pub(crate) fn new(proposer: Arc<Proposer>, grantor: Arc<LeaseGrantor>) -> Self {
        Self {
            proposer,
            grantor,
            agent: OnceLock::new(),
            clearing: OnePerNode::default(),
            releasing: OnePerNode::default(),
            io_reports: Mutex::default(),
        }
    }

    fn node(&self) -> &LocalNode {
        &self.proposer.node
    }

    /// Only the first call counts.
    pub(crate) fn use_agent(&self, agent: Arc<dyn FenceAgent>) {
        self.agent.get_or_init(|| agent);
    }

    fn agent(&self) -> &dyn FenceAgent {
        match self.agent.get() {
            Some(agent) => &**agent,
            None => &self.node().config.fence,
        }
    }

    /// A node is late with its renewal.
    pub(crate) fn prepare(&self, node: NodeId) {
        self.agent().prepare(node);
    }

    /// Fences a silent node and declares it dead. A fence that is running when the verdict is
    /// withdrawn is stopped.
    pub(crate) async fn carry_out(self: Arc<Self>, verdict: Verdict) {
        let withdrawn = async {
            while self.grantor.stands(verdict) {
                sleep(RETRY_PAUSE).await;
            }
        };
        let evidence = tokio::select! {
            biased;
            () = withdrawn => None,
            evidence = self.fence(verdict) => evidence,
        };
        let (node, incarnation) = (verdict.node, verdict.incarnation);
        if let Some(evidence) = evidence
            && self.grantor.carry_out(verdict)
        {
            self.declare(verdict.authority, node, incarnation, evidence)
                .await;
        } else {
            tracing::info!(
                node = node.0,
                "fencing cancelled: the node answers again or is known to be dead, or the quorum was lost"
            );
        }
    }

    /// Runs the fence until it succeeds. `None`: the verdict does not stand any more.
    async fn fence(&self, verdict: Verdict) -> Option<Evidence> {
        loop {
            if super::unreachable_leader::hand_over(self.node()).await {
                sleep(self.node().config.lease).await;
                continue;
            }
            // A former leader believes every other node silent, and must not fence any.
            if !self.grantor.confirm(verdict.authority).await {
                sleep(RETRY_PAUSE).await;
                continue;
            }
            let record: Option<Node> = self
                .node()
                .with_state(|state| state.node(verdict.node).cloned());
            let record = record.filter(|_| self.grantor.stands(verdict))?;
            let is_covered = self.agent().covers(verdict.node);
            let error = match self.agent().fence(&record).await {
                Ok(()) if is_covered => return Some(Evidence::Fenced),
                Ok(()) if self.blocks_files() => {
                    match self.node().with_state(State::blocks_files) {
                        true => return Some(Evidence::LeaseExpired),
                        false => NOT_UPGRADED.to_owned(),
                    }
                }
                Ok(()) if self.reports_io(verdict) => IO_IN_PROGRESS.to_owned(),
                Ok(()) => return Some(Evidence::LeaseExpired),
                Err(error) => error,
            };
            let node = verdict.node;
            tracing::error!(
                node = node.0,
                error,
                "fencing failed: the handles and floating IPs of the unresponsive node stay \
                 blocked; repair the fence, or make sure that the machine is off and run `holdfast \
                 node confirm-dead {node}`"
            );
            let reason = &error[..error.floor_char_boundary(FENCE_REASON_BYTES_MAX)];
            self.record(node, verdict.incarnation, Some(reason)).await;
            sleep(FENCE_PAUSE).await;
        }
    }

    /// Tells whether the files of a node that no fence covers are blocked.
    fn blocks_files(&self) -> bool {
        self.node().config.fence != Fence::UnsafeAssumeDead
    }

    fn reports_io(&self, verdict: Verdict) -> bool {
        let report = self.io_reports.lock().get(&verdict.node).copied();
        report.is_some_and(|(incarnation, received)| {
            incarnation == verdict.incarnation
                && received.elapsed() < IO_REPORT_LEASES * self.node().config.lease
        })
    }

    /// Notes that a node which serves no more has I/O in progress. This node may lead later.
    pub(crate) fn answer_may_write(&self, node: NodeId, incarnation: Incarnation) -> Answer {
        if self.node().has_ended(node, incarnation) {
            return Answer::Over;
        }
        let report = (incarnation, Instant::now());
        self.io_reports.lock().insert(node, report);
        Answer::Done
    }

    /// Records why a fence fails, so that every node can show it.
    async fn record(&self, node: NodeId, incarnation: Incarnation, reason: Option<&str>) {
        let is_recorded = self
            .node()
            .with_state(|state| state.fence_failure(node) == reason);
        if is_recorded {
            return;
        }
        let failure = Command::Fence(FenceCommand::Failure {
            node,
            incarnation,
            reason: reason.map(str::to_owned),
        });
        // Tried again after the next failure, or the next review.
        let recorded = self.proposer.propose(Entry::Plain(failure), PROPOSE_MAX);
        if let Err(error) = recorded.await {
            tracing::debug!(node = node.0, %error, "the state of a fence was not recorded");
        }
    }

    /// Clears the failed fences of nodes that answer again.
    pub(crate) fn clear_failures(self: &Arc<Self>, authority: u64) {
        let mut failed = self.node().live_nodes();
        self.node()
            .with_state(|state| failed.retain(|(node, _)| state.fence_failure(*node).is_some()));
        failed.retain(|(node, _)| self.grantor.is_well(authority, *node));
        for (node, incarnation) in failed {
            let own = self.clone();
            self.node().spawn(async move {
                if let Some(_running) = own.clearing.try_start(node) {
                    own.record(node, incarnation, None).await;
                }
            });
        }
    }

    /// Declares a condemned incarnation dead, under the authority that condemned it.
    pub(crate) async fn declare(
        &self,
        authority: u64,
        node: NodeId,
        incarnation: Incarnation,
        evidence: Evidence,
    ) {
        while self.grantor.own_authority() == Some(authority)
            && self.node().live_incarnation(node) == Some(incarnation)
        {
            let command = if evidence == Evidence::LeaseExpired && self.blocks_files() {
                first_part_unfenced(node, incarnation, self.agent().covered_volumes(node))
            } else {
                first_part(node, incarnation, evidence)
            };
            let entry = Entry::Guarded { authority, command };
            match self.proposer.propose(entry, PROPOSE_MAX).await {
                Ok(Outcome::Done) if self.is_unfenced(node, incarnation) => {
                    return tracing::error!(
                        node = node.0,
                        incarnation = incarnation.0,
                        "node declared dead without a fence: the files that it could write stay \
                         blocked until it returns; if its machine is off, run `holdfast node \
                         confirm-dead {node}`"
                    );
                }
                Ok(Outcome::Done) => {
                    tracing::warn!(
                        node = node.0,
                        incarnation = incarnation.0,
                        ?evidence,
                        "node declared dead: its persistent handles can be reclaimed on other nodes"
                    );
                    return;
                }
                Ok(outcome) => {
                    tracing::debug!(node = node.0, ?outcome, "a declaration of death was void");
                    return;
                }
                Err(error) => {
                    tracing::debug!(node = node.0, %error, "a declaration of death has to be repeated");
                    sleep(RETRY_PAUSE).await;
                }
            }
        }
    }

    fn is_unfenced(&self, node: NodeId, incarnation: Incarnation) -> bool {
        (self.node()).with_state(|state| state.unfenced_incarnation(node) == Some(incarnation))
    }

    /// Frees the blocked files of an incarnation. Any node may, because no lease depends on it.
    async fn release(
        &self,
        node: NodeId,
        incarnation: Incarnation,
        evidence: Evidence,
    ) -> Result<(), StoreError> {
        let release = Command::Fence(FenceCommand::Release { node, incarnation });
        if self
            .proposer
            .propose(Entry::Plain(release), PROPOSE_MAX)
            .await?
            == Outcome::Done
        {
            tracing::warn!(
                node = node.0,
                ?evidence,
                "the blocked files of a node are released"
            );
        }
        Ok(())
    }

    /// Takes evidence about an incarnation that has ended without. Its sender repeats it.
    pub(crate) fn take_late_evidence(
        self: &Arc<Self>,
        node: NodeId,
        incarnation: Incarnation,
        evidence: Evidence,
    ) {
        if !self.is_unfenced(node, incarnation) {
            return;
        }
        let own = self.clone();
        self.node().spawn(async move {
            if let Some(_running) = own.releasing.try_start(node)
                && let Err(error) = own.release(node, incarnation, evidence).await
            {
                tracing::debug!(node = node.0, %error, "blocked files are not released yet");
            }
        });
    }

    /// Has the leader declare a silent node dead without its fence, and waits for that.
    pub(crate) async fn confirm_dead(&self, node: NodeId) -> Result<(), StoreError> {
        let own = self.node();
        own.raft.read_barrier(PROPOSE_MAX).await?;
        let Some(incarnation) = own.writing_incarnation(node) else {
            return match own.with_state(|state| state.node(node).is_some()) {
                true => Ok(()),
                false => Err(StoreError::Refused(format!("there is no node {node}"))),
            };
        };
        // A new leader waits for one lease before silence counts.
        let deadline = Instant::now() + 2 * (own.config.lease + own.config.margin);
        let call = Call::ConfirmDead { node, incarnation };
        while own.live_incarnation(node) == Some(incarnation) {
            let leader = own.raft.leader().map(|leader| NodeId(leader.node_id));
            let answer = match leader {
                Some(leader) => own.call(leader, &call, PROPOSE_MAX).await.ok(),
                None => None,
            };
            let is_late = Instant::now() >= deadline;
            match answer {
                _ if own.live_incarnation(node) != Some(incarnation) => {}
                Some(Answer::Refused(because)) if is_late => {
                    return Err(StoreError::Refused(because));
                }
                Some(Answer::Done) => _ = own.raft.read_barrier(PROPOSE_MAX).await?,
                _ if is_late => return Err(StoreError::NoLeader),
                _ => sleep(4 * RETRY_PAUSE).await,
            }
        }
        if self.is_unfenced(node, incarnation) {
            self.release(node, incarnation, Evidence::Confirmed).await?;
        }
        Ok(())
    }

    /// A node has stopped serving by itself. That ends any verdict on it at once, however long the
    /// log needs for its end.
    pub(crate) fn answer_stopped(
        self: &Arc<Self>,
        node: NodeId,
        incarnation: Incarnation,
    ) -> Answer {
        let Some(authority) = self.grantor.own_authority() else {
            return Answer::NotMine;
        };
        self.take_late_evidence(node, incarnation, Evidence::Drained);
        if self.grantor.condemn(authority, node, incarnation) {
            let own = self.clone();
            self.node().spawn(async move {
                own.declare(authority, node, incarnation, Evidence::Drained)
                    .await
            });
        }
        Answer::Done
    }

    /// An operator vouches that a node's machine is off. That replaces the fence, not the verdict:
    /// a node that may still hold its lease is never declared dead.
    pub(crate) async fn answer_confirmation(
        &self,
        node: NodeId,
        incarnation: Incarnation,
    ) -> Answer {
        let Some(authority) = self.grantor.own_authority() else {
            return Answer::NotMine;
        };
        let verdict = self.grantor.verdict_on(node);
        let verdict = verdict.filter(|verdict| verdict.incarnation == incarnation);
        if !verdict.is_some_and(|verdict| self.grantor.carry_out(verdict)) {
            return Answer::Refused(format!(
                "node {node} is alive: it renews its node lease. Nothing was changed"
            ));
        }
        tracing::warn!(
            node = node.0,
            "an operator has confirmed that the node is dead"
        );
        self.declare(authority, node, incarnation, Evidence::Confirmed)
            .await;
        Answer::Done
    }
}
