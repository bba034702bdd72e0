//! Changes of the membership: asked for on any node, made by the leader.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use openraft::ChangeMembers;
use openraft::async_runtime::watch::WatchReceiver;
use openraft::errors::{ChangeMembershipError, ClientWriteError, RaftError};
use tokio::time::Instant;

use super::{Core, RaftStore};
use crate::error::MembershipError;
use crate::faults::{Passed, Point};
use crate::status::Reach;
use crate::transport::peers::Lane;
use crate::types::{Node, StoredMembership};
use crate::wire::{MembershipChange, Request, Response};

/// Longest wait for a change, catching up included.
const CHANGE_MAX: Duration = Duration::from_secs(60);
/// Longest wait of one try at the leader.
const TRY_MAX: Duration = Duration::from_secs(10);
/// Pause before the next try.
const RETRY_PAUSE: Duration = Duration::from_millis(20);
/// Pause before the members are told a new address again.
const ANNOUNCE_PAUSE: Duration = Duration::from_millis(200);
/// Longest wait for a member that a change depends on.
const ANSWER_MAX: Duration = Duration::from_secs(4);
/// Longest wait of the asked node for its own view of a change that was made.
const KNOWN_MAX: Duration = Duration::from_secs(5);
/// A learner this close to the leader's log has caught up.
const LAG_MAX: u64 = 1000;

/// What the leader does for a change.
enum Next {
    /// Nothing has to be changed, or must be.
    Answer(Response),
    HandOver(u64),
    /// The leader itself is to go: another has to make the change.
    StepBack,
    Commit(ChangeMembers<u64, Node>),
}

impl RaftStore {
    /// Adds a node that receives the log and does not vote. It may start later.
    pub async fn add_learner(
        &self,
        node_id: u64,
        address: impl Into<String>,
    ) -> Result<(), MembershipError> {
        self.change(MembershipChange::AddLearner {
            node_id,
            address: address.into(),
        })
        .await
    }

    /// Waits until a learner has caught up and makes it a voter.
    pub async fn promote(&self, node_id: u64) -> Result<(), MembershipError> {
        self.change(MembershipChange::Promote { node_id }).await
    }

    /// Removes a node, voter or learner. A leader that removes itself hands over first.
    pub async fn remove(&self, node_id: u64) -> Result<(), MembershipError> {
        self.change(MembershipChange::Remove { node_id }).await
    }

    /// Tells all nodes where a member is reached from now on.
    pub async fn change_address(
        &self,
        node_id: u64,
        address: impl Into<String>,
    ) -> Result<(), MembershipError> {
        self.change(MembershipChange::ChangeAddress {
            node_id,
            address: address.into(),
        })
        .await
    }

    /// Makes another voter the leader, without an election timeout.
    pub async fn transfer_leader(&self, node_id: u64) -> Result<(), MembershipError> {
        self.change(MembershipChange::TransferLeader { node_id })
            .await
    }

    async fn change(&self, change: MembershipChange) -> Result<(), MembershipError> {
        let term = self.status().term;
        self.core
            .change_membership(&change, Instant::now() + CHANGE_MAX)
            .await?;
        self.core.wait_known(&change, term).await;
        Ok(())
    }
}

impl Core {
    /// Has the leader make a change, until it is made, refused, or the timeout expires. Every
    /// change can be repeated.
    pub(crate) async fn change_membership(
        &self,
        change: &MembershipChange,
        deadline: Instant,
    ) -> Result<(), MembershipError> {
        let mut tried = false;
        loop {
            if self.halted.is_cancelled() {
                return Err(MembershipError::ShuttingDown);
            }
            if Instant::now() >= deadline {
                return Err(if tried {
                    MembershipError::Unknown
                } else {
                    MembershipError::NoLeader
                });
            }
            if let Some(leader) = self.current_leader() {
                tried = true;
                let response = if leader.node_id == self.node_id {
                    self.change_as_leader(change).await
                } else {
                    let request = Request::Membership(change.clone());
                    let answered = self
                        .peers
                        .request(
                            leader.node_id,
                            Lane::Requests,
                            &request,
                            TRY_MAX + RETRY_PAUSE,
                        )
                        .await;
                    answered.unwrap_or(Response::NotLeader)
                };
                match response {
                    Response::Done => return Ok(()),
                    Response::Refused(because) => return Err(MembershipError::Refused(because)),
                    _ => {}
                }
            }
            tokio::select! {
                () = tokio::time::sleep(RETRY_PAUSE) => {}
                () = self.halted.cancelled() => {}
            }
        }
    }

    /// Waits until this node's status shows a change that the leader has made: the caller that
    /// asked for it looks here next.
    async fn wait_known(&self, change: &MembershipChange, term: u64) {
        let shown = async {
            let (mut metrics, mut leaders) = (self.raft.metrics(), self.public_leader.subscribe());
            while !self.shows(change, term) {
                tokio::select! {
                    changed = metrics.changed() => if changed.is_err() { return },
                    _ = leaders.changed() => {}
                }
            }
        };
        if tokio::time::timeout(KNOWN_MAX, shown).await.is_err() {
            tracing::debug!(
                ?change,
                "a change of the membership is made, and this node does not know it yet"
            );
        }
    }

    /// `term`: that of before the change.
    fn shows(&self, change: &MembershipChange, term: u64) -> bool {
        let status = self.status();
        let member = |id: &u64| status.members.get(id);
        match change {
            MembershipChange::AddLearner { node_id, address }
            | MembershipChange::ChangeAddress { node_id, address } => {
                member(node_id).is_some_and(|member| member.address == *address)
            }
            MembershipChange::Promote { node_id } => {
                member(node_id).is_some_and(|member| member.voter)
            }
            // A removed node hears of nothing any more.
            MembershipChange::Remove { node_id } => {
                *node_id == self.node_id || member(node_id).is_none()
            }
            // It may have handed the lead on since.
            MembershipChange::TransferLeader { node_id } => status
                .leader
                .is_some_and(|leader| leader.node_id == *node_id || leader.term > term),
        }
    }

    /// Makes a change, if this node leads. `NotLeader` means: try again, here or elsewhere.
    pub(crate) async fn change_as_leader(&self, change: &MembershipChange) -> Response {
        tokio::time::timeout(TRY_MAX, self.make_change(change))
            .await
            .unwrap_or(Response::NotLeader)
    }

    async fn make_change(&self, change: &MembershipChange) -> Response {
        if !self
            .current_leader()
            .is_some_and(|leader| self.leads(leader))
        {
            return Response::NotLeader;
        }
        if matches!(
            self.reach(Point::MembershipChange).await,
            Passed::Lost | Passed::Failed
        ) {
            return Response::NotLeader;
        }
        if let MembershipChange::Promote { node_id } = change {
            let Some(membership) = self.members_now().await else {
                return Response::NotLeader;
            };
            if membership.nodes().any(|(id, _)| id == node_id)
                && !membership.voter_ids().any(|voter| voter == *node_id)
            {
                self.wait_caught_up(*node_id).await;
                self.wait_voting(*node_id).await;
            }
        }
        // Two changes are judged one after the other, the second by what the first has left.
        let _turn = self.members_turn.lock().await;
        let Some(membership) = self.members_now().await else {
            return Response::NotLeader;
        };
        if let Some(refused) = self.check_reach(&membership, change).await {
            return refused;
        }
        match self.judge(&membership, change) {
            // Others may lead by now and have changed the members.
            Next::Answer(answer) if self.is_committed(&membership).await => answer,
            Next::Answer(_) => Response::NotLeader,
            Next::HandOver(to) => self.hand_over(to).await,
            Next::StepBack => {
                // The next leader makes the change: no caller waits for an election meanwhile.
                if let Some(successor) = self.successor().await {
                    self.hand_over(successor).await;
                }
                Response::NotLeader
            }
            Next::Commit(members) => self.commit_members(members).await,
        }
    }

    /// The members by the end of this node's log.
    async fn members_now(&self) -> Option<StoredMembership> {
        self.raft
            .with_raft_state(|state| (**state.membership_state.effective()).clone())
            .await
            .ok()
    }

    /// Refuses a change that depends on a member which does not answer. Committed all the same, it
    /// would leave a cluster without majority.
    async fn check_reach(
        &self,
        membership: &StoredMembership,
        change: &MembershipChange,
    ) -> Option<Response> {
        let mut voters: BTreeSet<u64> = membership.voter_ids().collect();
        match change {
            MembershipChange::Promote { node_id } if voters.insert(*node_id) => {}
            MembershipChange::Remove { node_id }
                if voters.remove(node_id) && !voters.is_empty() => {}
            MembershipChange::ChangeAddress { node_id, address } => {
                let is_new = membership
                    .nodes()
                    .any(|(id, node)| id == node_id && node.addr != *address);
                let tried = if is_new {
                    self.peers.try_address(*node_id, address, ANSWER_MAX).await
                } else {
                    Ok(())
                };
                return tried.err().map(|err| {
                    Response::Refused(format!(
                        "node {node_id} does not answer at {address}: {err}"
                    ))
                });
            }
            MembershipChange::TransferLeader { node_id } if voters.contains(node_id) => {
                return match self.reach_member(*node_id, ANSWER_MAX).await {
                    Reach::Answers { in_doubt: false } => None,
                    Reach::Answers { in_doubt: true } => Some(Response::Refused(format!(
                        "node {node_id} may have lost something with its power and has not caught up yet"
                    ))),
                    _ => Some(Response::Refused(format!("node {node_id} does not answer"))),
                };
            }
            _ => return None,
        }
        let answering = self.majority_answers(&voters, ANSWER_MAX).await.err()?;
        let because = format!(
            "there would be {} voters, and only {answering} of them answer",
            voters.len()
        );
        tracing::warn!(?change, because, "membership change refused or postponed");
        // A node that joins may take its time; the caller waits.
        Some(if matches!(change, MembershipChange::Promote { .. }) {
            Response::NotLeader
        } else {
            Response::Refused(because)
        })
    }

    /// What a change needs, by the members that this leader knows.
    fn judge(&self, membership: &StoredMembership, change: &MembershipChange) -> Next {
        let member = |id: u64| {
            membership
                .nodes()
                .find(|(known, _)| **known == id)
                .map(|(_, node)| node.addr.clone())
        };
        let voter = |id: u64| membership.voter_ids().any(|voter| voter == id);
        let refused = |because: String| Next::Answer(Response::Refused(because));
        let unknown = |id: u64| refused(format!("node {id} is not a member"));
        let at = |id: u64, address: &str| BTreeMap::from([(id, Node::new(address))]);
        let holder = |id: u64, address: &str| {
            membership
                .nodes()
                .find(|(other, node)| **other != id && node.addr == address)
                .map(|(id, _)| *id)
        };
        match change {
            MembershipChange::AddLearner { node_id, address } => {
                match (member(*node_id), holder(*node_id, address)) {
                    (_, Some(other)) => {
                        refused(format!("{address} is the address of node {other}"))
                    }
                    (Some(known), None) if known == *address => Next::Answer(Response::Done),
                    (Some(_), None) => Next::Commit(ChangeMembers::SetNodes(at(*node_id, address))),
                    (None, None) => Next::Commit(ChangeMembers::AddNodes(at(*node_id, address))),
                }
            }
            MembershipChange::Promote { node_id } if member(*node_id).is_none() => {
                unknown(*node_id)
            }
            MembershipChange::Promote { node_id }
                if voter(*node_id) && !is_half_changed(membership) =>
            {
                Next::Answer(Response::Done)
            }
            MembershipChange::Promote { node_id } => {
                Next::Commit(ChangeMembers::AddVoterIds(BTreeSet::from([*node_id])))
            }
            MembershipChange::Remove { node_id } if member(*node_id).is_none() => {
                Next::Answer(Response::Done)
            }
            MembershipChange::Remove { node_id } if voter(*node_id) => {
                if membership.voter_ids().count() == 1 {
                    refused(format!("node {node_id} is the only voter"))
                } else if *node_id == self.node_id {
                    Next::StepBack
                } else {
                    Next::Commit(ChangeMembers::RemoveVoters(BTreeSet::from([*node_id])))
                }
            }
            MembershipChange::Remove { node_id } => {
                Next::Commit(ChangeMembers::RemoveNodes(BTreeSet::from([*node_id])))
            }
            MembershipChange::ChangeAddress { node_id, address } => match member(*node_id) {
                Some(known) if known == *address => Next::Answer(Response::Done),
                Some(_) => Next::Commit(ChangeMembers::SetNodes(at(*node_id, address))),
                None => unknown(*node_id),
            },
            MembershipChange::TransferLeader { node_id } if !voter(*node_id) => {
                refused(format!("node {node_id} is not a voter"))
            }
            MembershipChange::TransferLeader { node_id } => Next::HandOver(*node_id),
        }
    }

    /// Whether these were the members when a quorum confirmed, after the call, that this node
    /// leads.
    async fn is_committed(&self, membership: &StoredMembership) -> bool {
        self.read_index().await.is_some_and(|index| {
            membership
                .log_id()
                .is_none_or(|log_id| log_id.index <= index)
        })
    }

    async fn commit_members(&self, members: ChangeMembers<u64, Node>) -> Response {
        match self.raft.change_membership(members, false).await {
            Ok(_) => Response::Done,
            Err(RaftError::Fatal(_)) => Response::NotLeader,
            Err(RaftError::APIError(ClientWriteError::ChangeMembershipError(err))) => match err {
                ChangeMembershipError::InProgress(_)
                | ChangeMembershipError::UncommittedLeaderLog(_) => Response::NotLeader,
                err => Response::Refused(err.to_string()),
            },
            Err(RaftError::APIError(_)) => Response::NotLeader,
        }
    }

    /// Makes the second half of a change of the voters whose leader did not come to it. Until then
    /// the loss of a majority of the old voters would stop the cluster.
    pub(super) async fn finish_changes(self: Arc<Self>) {
        let mut metrics = self.raft.server_metrics();
        loop {
            let unfinished = {
                let now = metrics.borrow_watched();
                let newest = now.membership_config.membership().get_joint_config().last();
                let leads = now.current_leader == Some(self.node_id);
                newest
                    .filter(|_| leads && is_half_changed(&now.membership_config))
                    .and_then(|voters| voters.first().copied())
            };
            if let Some(node_id) = unfinished {
                // Asking once more for any of the new voters writes the second half.
                self.change_as_leader(&MembershipChange::Promote { node_id })
                    .await;
            }
            tokio::select! {
                changed = metrics.changed() => if changed.is_err() { return },
                () = tokio::time::sleep(RETRY_PAUSE), if unfinished.is_some() => {}
                () = self.halted.cancelled() => return,
            }
        }
    }

    /// The voter that holds most of the log and answers, beside this node.
    async fn successor(&self) -> Option<u64> {
        let members = self.status().members;
        let mut others: Vec<_> = members
            .into_iter()
            .filter(|(id, member)| *id != self.node_id && member.voter)
            .collect();
        others.sort_by_key(|(id, member)| (std::cmp::Reverse(member.matched), *id));
        for (id, _) in others {
            if self.reach_member(id, ANSWER_MAX).await == (Reach::Answers { in_doubt: false }) {
                return Some(id);
            }
        }
        None
    }

    /// Waits until a learner is close to the end of the log. The caller limits the time.
    async fn wait_caught_up(&self, node_id: u64) {
        let mut metrics = self.raft.metrics();
        loop {
            {
                let now = metrics.borrow_watched();
                let Some(replication) = &now.replication else {
                    return;
                };
                let matched = replication.get(&node_id).and_then(|log_id| *log_id);
                if matched
                    .is_some_and(|log_id| log_id.index + LAG_MAX >= now.last_log_index.unwrap_or(0))
                {
                    return;
                }
            }
            if metrics.changed().await.is_err() {
                return;
            }
        }
    }

    /// Waits until a learner would vote: the cluster must not count on the vote of one that gives
    /// none. The caller limits the time.
    async fn wait_voting(&self, node_id: u64) {
        while !matches!(
            self.peers
                .request(node_id, Lane::Requests, &Request::Standing, TRY_MAX)
                .await,
            Ok(Response::Standing { votes: true, .. })
        ) {
            tokio::time::sleep(RETRY_PAUSE).await;
        }
    }

    async fn hand_over(&self, node_id: u64) -> Response {
        if node_id == self.node_id {
            return Response::Done;
        }
        if matches!(
            self.reach(Point::LeaderTransfer).await,
            Passed::Lost | Passed::Failed
        ) {
            return Response::NotLeader;
        }
        let mut leaders = self.leader.subscribe();
        if self.raft.trigger().transfer_leader(node_id).await.is_err() {
            return Response::NotLeader;
        }
        let own = self.node_id;
        match leaders
            .wait_for(|leader| leader.is_some_and(|leader| leader.node_id != own))
            .await
        {
            Ok(leader) if leader.is_some_and(|leader| leader.node_id == node_id) => Response::Done,
            _ => Response::NotLeader,
        }
    }

    /// Tells the cluster when this node is no longer reached where the membership says.
    pub(crate) async fn announce_address(self: Arc<Self>) {
        let (node_id, address) = (self.node_id, self.advertised());
        let members = self.state.members();
        if members.get(&node_id).is_none_or(|known| *known == address) {
            return;
        }
        let change = MembershipChange::ChangeAddress {
            node_id,
            address: address.clone(),
        };
        let request = Request::Membership(change.clone());
        let mut refused = String::new();
        // The leader cannot reach this node, so this node does not know who leads: it asks
        // everybody.
        while !self.halted.is_cancelled() {
            for &peer in members.keys().filter(|&&peer| peer != node_id) {
                match self
                    .peers
                    .request(peer, Lane::Requests, &request, TRY_MAX + RETRY_PAUSE)
                    .await
                {
                    Ok(Response::Done) => return,
                    Ok(Response::Refused(because)) if because != refused => {
                        tracing::warn!(
                            because,
                            address,
                            "the new address of this node was refused; retrying until it is accepted"
                        );
                        refused = because;
                    }
                    Ok(_) | Err(_) => {}
                }
            }
            if let Some(leader) = self.current_leader()
                && leader.node_id == node_id
                && self
                    .change_membership(&change, Instant::now() + CHANGE_MAX)
                    .await
                    .is_ok()
            {
                return;
            }
            tokio::select! {
                () = tokio::time::sleep(ANNOUNCE_PAUSE) => {}
                () = self.halted.cancelled() => {}
            }
        }
    }
}

fn is_half_changed(membership: &StoredMembership) -> bool {
    membership.membership().get_joint_config().len() > 1
}
