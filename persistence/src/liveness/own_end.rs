//! Obtains the evidence that this node's own earlier incarnation cannot write any more: before the
//! node stops, leaves service, or begins another incarnation.
//!
//! No wait here has a time limit. Each ends with the evidence, or when the leader has ended the
//! incarnation on evidence of its own. Knows nothing of why the incarnation ends.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use futures::future::join_all;
use parking_lot::Mutex;
use persistence_model::{Incarnation, NodeId};
use tokio::time::sleep;

use crate::liveness::evidence::Evidence;
use crate::liveness::lease_grantor::LeaseGrantor;
use crate::peer::rpc::{Answer, Call};
use crate::replica::local_node::LocalNode;

/// What this process knows of the I/O of its node's incarnations.
pub(crate) struct OwnEnd {
    node: Arc<LocalNode>,
    grantor: Arc<LeaseGrantor>,
    pub(super) boot_id: String,
    /// The last incarnation that this process has begun.
    served: Mutex<Option<Incarnation>>,
    /// The previous process has abandoned a change, and its incarnation may still be live.
    has_abandoned_change: AtomicBool,
}

impl OwnEnd {
    pub(crate) fn new(node: Arc<LocalNode>, grantor: Arc<LeaseGrantor>, boot_id: String) -> Self {
        Self {
            node,
            grantor,
            boot_id,
            served: Mutex::default(),
            has_abandoned_change: AtomicBool::new(false),
        }
    }

    pub(crate) fn begin(&self, incarnation: Incarnation) {
        *self.served.lock() = Some(incarnation);
    }

    /// The last incarnation that this process has begun.
    pub(crate) fn served(&self) -> Option<Incarnation> {
        *self.served.lock()
    }

    pub(crate) fn note_abandoned_change(&self) {
        self.has_abandoned_change.store(true, Ordering::Relaxed);
    }

    pub(crate) fn has_abandoned_change(&self) -> bool {
        self.has_abandoned_change.load(Ordering::Relaxed)
    }

    /// Tells whether the start of this process proves that the recorded incarnation cannot write.
    pub(crate) fn restart_is_evidence(&self) -> bool {
        let has_rebooted = self.node.with_state(|state| {
            (state.node(self.node.id)).is_some_and(|own| own.boot_id != self.boot_id)
        });
        has_rebooted || !self.has_abandoned_change()
    }

    /// Waits until a new incarnation may replace the recorded one. `None`: no incarnation may
    /// write. The replica must have caught up.
    pub(crate) async fn of_former(&self) -> Option<Evidence> {
        let evidence = match self.node.writing_incarnation(self.node.id) {
            None => None,
            Some(former) if Some(former) == self.served() => self.drain(former).await,
            Some(_) if self.restart_is_evidence() => Some(Evidence::Restarted),
            Some(former) => self.wait_for_fence(former).await,
        };
        self.has_abandoned_change.store(false, Ordering::Relaxed);
        self.node.replica.inflight.set_incomplete(false);
        evidence
    }

    /// Waits for the I/O of an incarnation whose lease this node has given up. `None`: the leader
    /// has ended the incarnation.
    pub(crate) async fn drain(&self, incarnation: Incarnation) -> Option<Evidence> {
        let complain = async {
            sleep(self.node.config.lease).await;
            tracing::error!(
                "this node has stopped serving, but I/O hangs in its storage: its handles stay \
                 blocked until the storage responds or the node is fenced"
            );
            loop {
                self.hand_over_leadership().await;
                sleep(self.node.config.lease).await;
            }
        };
        tokio::select! {
            biased;
            () = self.ended(incarnation) => None,
            () = self.node.replica.inflight.drained_through(|_| true) => Some(Evidence::Drained),
            () = self.report_io(incarnation) => None,
            never = complain => never,
        }
    }

    /// Keeps telling all members, of which any may lead next, that I/O is in progress. Returns when
    /// a member answers that the incarnation has ended: the log may not reach this node.
    async fn report_io(&self, incarnation: Incarnation) {
        let (node, period) = (&self.node, self.node.config.lease / 4);
        let report = |member: u64| async move {
            let (member, call) = (NodeId(member), Call::MayWrite { incarnation });
            node.call(member, &call, period).await
        };
        loop {
            let reports = join_all(node.other_members().into_keys().map(report));
            let (answers, ()) = tokio::join!(reports, sleep(period));
            if answers.contains(&Ok(Answer::Over)) {
                return;
            }
        }
    }

    /// Nothing on this machine shows when an abandoned change ends, so the leader has to treat its
    /// incarnation as unresponsive.
    async fn wait_for_fence(&self, former: Incarnation) -> Option<Evidence> {
        tracing::warn!(
            "the previous process died while it changed a file on network storage: this node \
             serves no client until that process is fenced or confirmed dead, or the machine reboots"
        );
        let node = &self.node;
        let is_only_voter = async {
            loop {
                // All nodes may be in this state, and a new leader needs a lease for its verdicts.
                let leadership = node.raft.leader();
                sleep(3 * node.config.lease).await;
                let members = node.raft.status().members;
                if (members.iter()).all(|(id, member)| *id == node.id.0 || !member.voter) {
                    return;
                }
                if node.raft.leader() == leadership {
                    self.hand_over_leadership().await;
                }
            }
        };
        tokio::select! {
            biased;
            () = self.ended(former) => None,
            // No other node can lead, so none can fence this one.
            () = is_only_voter => Some(Evidence::LeaseExpired),
        }
    }

    /// A leader makes no verdict on itself. Its verdicts on other nodes would end with its term.
    async fn hand_over_leadership(&self) {
        let node = &self.node;
        let has_verdict = |(other, _): &(NodeId, _)| self.grantor.verdict_on(*other).is_some();
        if node.leads()
            && node.live_incarnation(node.id).is_some()
            && !node.live_nodes().iter().any(has_verdict)
            && let Some(successor) = node.successor(node.id)
            && let Err(error) = node.raft.transfer_leader(successor.0).await
        {
            tracing::debug!(%error, "leadership transfer failed");
        }
    }

    async fn ended(&self, incarnation: Incarnation) {
        let mut incarnations = self.node.replica.watch_incarnations();
        while !self.node.has_ended(self.node.id, incarnation) {
            let changed = incarnations.changed().await;
            changed.expect("the replica has the sender");
        }
    }
}
