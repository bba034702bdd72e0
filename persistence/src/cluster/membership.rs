//! Changes of the membership by the operator: each is judged by everything that is known at this
//! moment, then carried out.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use futures::future::join_all;
use persistence_model::{Command, Node, NodeId, Outcome, Rejection};
use raftstore::Reach;
use tokio::sync::watch;
use tokio::time::Instant;

use crate::barrier::propose::Proposer;
use crate::cluster::certificates::Certificates;
use crate::cluster::config_record::ConfigChange;
use crate::cluster::format_level::propose_change;
use crate::cluster::member_rules::{
    Entry as RosterEntry, Liveness, MembershipChange, Roster, Seat,
};
use crate::error::StoreError;
use crate::liveness::lease_renewal::LeaseRenewal;
use crate::liveness::quorum::QuorumProbe;
use crate::peer::rpc::Call;
use crate::replica::log_entry::Entry;

/// Longest wait for a node to stop serving before it is removed.
const LEAVE_MAX: Duration = Duration::from_secs(15);
/// One try to tell it, and the longest wait for its end to be declared.
const LEAVE_TRY: Duration = Duration::from_secs(2);
/// Pause between two tries.
const LEAVE_PAUSE: Duration = Duration::from_millis(500);
/// Longest wait for a member's answer before a change.
const REACH_MAX: Duration = Duration::from_secs(3);
/// Longest wait for a linearizable read before a change.
const READ_MAX: Duration = Duration::from_secs(5);

/// The cluster's members, and changes to them.
pub(crate) struct Membership {
    proposer: Arc<Proposer>,
    certificates: Arc<Certificates>,
    quorum: Arc<QuorumProbe>,
    renewal: Arc<LeaseRenewal>,
    /// This node was told that it is being removed.
    leaving: watch::Sender<bool>,
}

impl Membership {
    pub(crate) fn new(
        proposer: Arc<Proposer>,
        certificates: Arc<Certificates>,
        quorum: Arc<QuorumProbe>,
        renewal: Arc<LeaseRenewal>,
    ) -> Self {
        Self {
            proposer,
            certificates,
            quorum,
            renewal,
            leaving: watch::Sender::new(false),
        }
    }

    /// Refuses a change of the membership by everything that is known at this moment.
    pub(crate) async fn judge(&self, request: MembershipChange<'_>) -> Result<(), StoreError> {
        let roster = self.present_roster().await?;
        roster.judge(request).map_err(StoreError::Refused)
    }

    /// Refuses a node that wants to join, or says whose place it takes: that of the member that it
    /// names, or its own, when it has joined before and did not keep what it was given.
    pub(crate) async fn judge_newcomer(
        &self,
        seat: &Seat,
        instead_of: Option<NodeId>,
    ) -> Result<Option<NodeId>, StoreError> {
        let roster = self.present_roster().await?;
        let instead_of = instead_of.or_else(|| roster.former_attempt(seat));
        let joining = MembershipChange::Join { seat, instead_of };
        roster.judge(joining).map_err(StoreError::Refused)?;
        Ok(instead_of)
    }

    async fn present_roster(&self) -> Result<Roster, StoreError> {
        self.quorum.check_majority().await?;
        self.proposer.node.raft.read_barrier(READ_MAX).await?;
        Ok(self.roster().await)
    }

    /// Asks all members how they are, and puts that beside what the records say.
    async fn roster(&self) -> Roster {
        let own = &self.proposer.node;
        let (members, cluster_config) = (own.raft.status().members, own.replica.cluster_config());
        let asked = members
            .keys()
            .map(|id| async move { (NodeId(*id), own.raft.reach(*id, REACH_MAX).await) });
        let (reached, reports) = tokio::join!(join_all(asked), self.certificates.reports());
        let keys = reports.into_iter().filter(|(_, report)| {
            report
                .as_ref()
                .is_ok_and(|report| report.holds_authority(cluster_config.active))
        });
        let (mut reached, keys): (BTreeMap<_, _>, BTreeSet<_>) = (
            reached.into_iter().collect(),
            keys.map(|(node, _)| node).collect(),
        );
        let mut seats: BTreeMap<NodeId, Seat> =
            own.replica.seats(&cluster_config).into_iter().collect();
        for (id, member) in &members {
            seats
                .entry(NodeId(*id))
                .or_default()
                .raft
                .clone_from(&member.address);
        }
        let mut entry = |node: NodeId, seat| {
            let liveness = own.with_state(|state| match state.node(node).map(Node::is_live) {
                Some(true) => Liveness::Live,
                Some(false) => Liveness::Down,
                None => Liveness::Expected,
            });
            let reach = reached.remove(&node).unwrap_or(Reach::Silent);
            RosterEntry {
                seat,
                liveness,
                votes: members.get(&node.0).map(|member| member.voter),
                reach,
                holds_key: keys.contains(&node),
            }
        };
        Roster {
            own: own.id,
            nodes: seats
                .into_iter()
                .map(|(node, seat)| (node, entry(node, seat)))
                .collect(),
        }
    }

    /// Removes a node of which that was judged.
    pub(crate) async fn dismiss(&self, node: NodeId) -> Result<(), StoreError> {
        self.have_leave(node).await?;
        let own = &self.proposer.node;
        let remove = Entry::Plain(Command::NodeRemove { node });
        match self
            .proposer
            .propose(remove, own.config.proposal_timeout)
            .await?
        {
            Outcome::Done | Outcome::Rejected(Rejection::NoSuchNode) => {}
            outcome => return Err(StoreError::rejected(&outcome)),
        }
        own.raft.remove(node.0).await?;
        propose_change(&self.proposer, ConfigChange::Remove { node }).await
    }

    /// Has a node stop serving.
    async fn have_leave(&self, node: NodeId) -> Result<(), StoreError> {
        let own = &self.proposer.node;
        let mut incarnations = own.replica.watch_incarnations();
        let deadline = Instant::now() + LEAVE_MAX;
        while own.live_incarnation(node).is_some() {
            incarnations.mark_unchanged();
            if let Err(error) = own.call(node, &Call::Leave, LEAVE_TRY).await {
                tracing::debug!(node = node.0, %error, "a node could not be told that it is being removed");
            }
            if Instant::now() >= deadline {
                let because = format!(
                    "node {node} does not stop serving: stop it, wait until it is declared dead, and try again. If its fence fails, make sure that its machine is off and run `holdfast node confirm-dead {node}`"
                );
                return Err(StoreError::Refused(because));
            }
            // An answer means that its end was declared, which arrives here with the log.
            drop(tokio::time::timeout(LEAVE_PAUSE, incarnations.changed()).await);
        }
        Ok(())
    }

    /// This node is being removed: it stops serving and has that declared.
    pub(crate) async fn leave(&self) {
        self.leaving.send_replace(true);
        self.renewal.leave(LEAVE_TRY).await;
    }

    /// Follows whether this node was told that it is being removed.
    pub(crate) fn watch_leaving(&self) -> watch::Receiver<bool> {
        self.leaving.subscribe()
    }
}
