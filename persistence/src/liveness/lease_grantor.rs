//! Grants node leases while this node has authority.
//!
//! The leader takes authority with an entry of the log. A renewal is answered only after a
//! linearizable read has shown that the authority still stands, so no lease is granted after
//! another node took it; the node that takes it outwaits those leases before silence counts as
//! death. An authority lasts for one term: a leader that is elected again takes a new one, and so
//! carries out nothing that it decided while it had no quorum.

use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use persistence_model::{Incarnation, NodeId};
use raftstore::{Leader, Passed, Point};

use crate::barrier::propose::Proposer;
use crate::liveness::earlier_leases::{Survey, survey};
use crate::liveness::lease_table::{LeaseTable, Position, Renewal, Verdict};
use crate::liveness::stalled_nodes::StalledNodes;
use crate::peer::rpc::Answer;

/// Longest wait for the entry that takes authority.
const TAKE_MAX: Duration = Duration::from_secs(2);

fn ms(duration: Duration) -> u64 {
    u64::try_from(duration.as_millis()).unwrap_or(u64::MAX)
}

/// The leases that this process has granted.
pub(crate) struct LeaseGrantor {
    proposer: Arc<Proposer>,
    /// `None` while this process has taken no authority.
    table: Mutex<Option<LeaseTable>>,
    /// The leadership in which the table's authority was taken.
    leadership: Mutex<Option<Leader>>,
    stalled: Arc<StalledNodes>,
}

/// What the leases say at one moment.
pub(crate) struct Review {
    /// New verdicts: silent for longer than their lease.
    pub(crate) silent: Vec<Verdict>,
    /// No renewal has asked a quorum lately.
    pub(crate) needs_confirmation: bool,
    /// Late with their renewal.
    pub(crate) overdue: Vec<NodeId>,
    /// Until then nothing has to be done.
    pub(crate) pause: Duration,
}

impl LeaseGrantor {
    pub(crate) fn new(proposer: Arc<Proposer>) -> Self {
        Self {
            stalled: Arc::new(StalledNodes::new(proposer.node.clone())),
            proposer,
            table: Mutex::default(),
            leadership: Mutex::default(),
        }
    }

    /// The authority that this process has taken in the present term, if it is the present one as
    /// far as this replica knows.
    pub(crate) fn own_authority(&self) -> Option<u64> {
        let node = &self.proposer.node;
        let present = node.replica.authority()?;
        let taken = self.table.lock().as_ref().map(LeaseTable::authority)?;
        let leadership = *self.leadership.lock();
        (present.index == taken && present.node == node.id && node.raft.leader() == leadership)
            .then_some(taken)
    }

    /// Takes authority if this node leads and does not have it. `false`: to be tried again.
    pub(crate) async fn claim(&self) -> bool {
        let node = &self.proposer.node;
        let leadership = node.raft.leader();
        let leads = leadership.is_some_and(|leader| leader.node_id == node.id.0);
        if !leads || self.own_authority().is_some() {
            return true;
        }
        match self.proposer.take_authority(TAKE_MAX).await {
            Ok(index) => {
                tracing::info!(
                    node = node.id.0,
                    index,
                    "this node now grants the node leases"
                );
                let (lease_ms, margin_ms) = (ms(node.config.lease), ms(node.config.margin));
                let table = LeaseTable::new(index, lease_ms, margin_ms, node.now_ms());
                *self.table.lock() = Some(table);
                *self.leadership.lock() = leadership;
                self.own_authority().is_some()
            }
            Err(error) => {
                tracing::debug!(%error, "authority was not taken");
                false
            }
        }
    }

    /// Counts the silence of the nodes that do not answer a new authority from the last moment at
    /// which an earlier one can have renewed them. They first get a quarter of a lease to answer.
    pub(crate) async fn backdate_leases(&self, authority: u64) {
        let node = &self.proposer.node;
        let step = node.config.lease / 8;
        tokio::time::sleep(step).await;
        if self.under(authority, |table, _| table.has_inherited()) != Some(true) {
            return;
        }
        let found = async { Some((survey(node, step).await?, node.now_ms())) };
        if let (Some((Survey { answered, silence }, at_ms)), ()) =
            tokio::join!(found, tokio::time::sleep(step))
        {
            let is_silent = |id: NodeId| !answered.contains(&id.0);
            self.under(authority, |table, _| {
                table.backdate(is_silent, ms(silence), at_ms)
            });
        }
    }

    /// Forgets the leases of a former authority.
    pub(crate) fn resign(&self) {
        self.table.lock().take();
    }

    /// Finds the silent nodes. `None` when this process has no authority.
    pub(crate) fn review(&self) -> Option<Review> {
        let node = &self.proposer.node;
        let now_ms = node.now_ms();
        let mut table = self.table.lock();
        let table = table.as_mut()?;
        table.follow(now_ms, node.live_nodes());
        let silent = table.find_silent(node.id, now_ms);
        let next_ms = table.next_look_ms(node.id, now_ms);
        Some(Review {
            silent,
            needs_confirmation: table.needs_confirmation(node.id, now_ms),
            overdue: table.overdue(node.id, now_ms),
            pause: Duration::from_millis(next_ms.saturating_sub(now_ms)),
        })
    }

    /// Uses the table and the time, if this authority still stands.
    fn under<R>(&self, authority: u64, work: impl FnOnce(&mut LeaseTable, u64) -> R) -> Option<R> {
        if self.own_authority() != Some(authority) {
            return None;
        }
        let node = &self.proposer.node;
        let mut table = self.table.lock();
        let table = table
            .as_mut()
            .filter(|table| table.authority() == authority)?;
        let now_ms = node.now_ms();
        table.follow(now_ms, node.live_nodes());
        Some(work(table, now_ms))
    }

    /// Asks a quorum whether this authority still stands.
    pub(crate) async fn confirm(&self, authority: u64) -> bool {
        let node = &self.proposer.node;
        node.raft.read_barrier(node.config.lease / 2).await.is_ok()
            && self.under(authority, LeaseTable::confirm).is_some()
    }

    /// Decides the death of an incarnation, under the authority that has seen it: from now on it
    /// gets no lease. `false` when that is decided already, or the authority has ended.
    pub(crate) fn condemn(&self, authority: u64, node: NodeId, incarnation: Incarnation) -> bool {
        self.under(authority, |table, _| table.condemn(node, incarnation)) == Some(true)
    }

    /// The verdict on a node that is waiting for its fence.
    pub(crate) fn verdict_on(&self, node: NodeId) -> Option<Verdict> {
        self.under(self.own_authority()?, |table, _| table.verdict_on(node))?
    }

    /// Tells whether a verdict may be acted on: its term and quorum last, and the node is silent.
    pub(crate) fn stands(&self, verdict: Verdict) -> bool {
        self.under(verdict.authority, |table, now| table.stands(verdict, now)) == Some(true)
    }

    /// Makes a verdict final, if it stands: the node gets no lease any more.
    pub(crate) fn carry_out(&self, verdict: Verdict) -> bool {
        self.under(verdict.authority, |table, now| {
            table.carry_out(verdict, now)
        }) == Some(true)
    }

    /// Tells whether a node renews its lease under this authority.
    pub(crate) fn is_well(&self, authority: u64, node: NodeId) -> bool {
        self.under(authority, |table, _| table.is_well(node)) == Some(true)
    }

    /// Answers a node that asks for its lease, and says up to where it has applied the log; `None`
    /// from the node that has authority.
    pub(crate) async fn renew(
        &self,
        from: NodeId,
        incarnation: Incarnation,
        applied: Option<u64>,
    ) -> Answer {
        let renewal = self.renewal(from, incarnation, applied).await;
        let node = &self.proposer.node;
        if matches!(
            node.config
                .faults
                .reach(node.id.0, Point::RenewBeforeAnswer)
                .await,
            Passed::Lost | Passed::Failed
        ) {
            return Answer::NotMine;
        }
        match renewal {
            Some(Renewal::Granted) => {
                self.stalled.goes_on(from);
                Answer::Renewed {
                    lease_ms: ms(node.config.lease),
                }
            }
            Some(Renewal::Stalled) => {
                Answer::Stalled(self.stalled.stalls(from).unwrap_or_default())
            }
            Some(Renewal::Over) => Answer::Over,
            None => Answer::NotMine,
        }
    }

    /// Answers a node that serves no client before it has caught up.
    pub(crate) fn answer_catching_up(&self, from: NodeId, applied: u64) -> Answer {
        if self.own_authority().is_none() {
            return Answer::NotMine;
        }
        match self.stalled.catches_up(from, applied) {
            Some(because) => Answer::Stalled(because),
            None => Answer::Done,
        }
    }

    /// The nodes that apply nothing, and why; `None` when another node knows.
    pub(crate) fn stalled_nodes(&self) -> Option<Vec<(NodeId, String)>> {
        self.own_authority().map(|_| self.stalled.all())
    }

    /// What the table says to a renewal; `None` when this node has no authority to say anything.
    async fn renewal(
        &self,
        from: NodeId,
        incarnation: Incarnation,
        applied: Option<u64>,
    ) -> Option<Renewal> {
        let node = &self.proposer.node;
        let index = self.own_authority()?;
        self.under(index, |table, now| table.heard(from, incarnation, now))?;
        // After this, the replica shows every authority that was taken before the question came in.
        let log = node.raft.read_barrier(node.config.lease / 4).await.ok()?;
        let position = applied.map(|applied| Position { applied, log });
        self.under(index, |table, now| {
            table.renew(from, incarnation, position, now)
        })
    }
}
