//! A node that may have lost what it acknowledged from memory: it does not vote before it has
//! caught up.
//!
//! A node in doubt gives no vote and wants none, until it holds everything that a leader's log held
//! after it came back: by then it holds again whatever any node may have counted on. If so many
//! voters are in doubt that the others cannot elect a leader, a majority lost power together; they
//! wait for each other, and the longest log among those who answer wins. Proof and limits:
//! docs/design/power-loss.md, Rules D1 to D7.
//!
//! The same room notices the other side of it: a node whose applied entries the others went on
//! without.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::sync::Arc;
use std::time::Duration;

use openraft::async_runtime::watch::WatchReceiver;
use openraft::raft::{AppendEntriesRequest, VoteResponse};
use tokio::time::Instant;

use super::Core;
use crate::config::Timing;
use crate::error::{MembershipError, StartError};
use crate::storage::shutdown_marker::{Doubt, Mark};
use crate::transport::network::VOTE_MAX;
use crate::transport::peers::Lane;
use crate::types::{LogId, SnapshotMeta, TypeConfig, Vote};
use crate::wire::{Request, Response, VoteRequest};

/// Pause between two looks at who is there.
const LOOK_PAUSE: Duration = Duration::from_millis(50);
/// Longest wait for one answer.
const ASK_MAX: Duration = Duration::from_millis(500);
/// How long a leader that is known may fail to answer before it is no leader.
const LEADER_PATIENCE: Duration = Duration::from_secs(1);
/// How long those who are in doubt together wait for members that do not answer.
const TOGETHER_PATIENCE: Duration = Duration::from_secs(2);
/// How long there must have been no leader before a voter in doubt takes part for the longest log
/// of all, though others might elect without it.
const STUCK_PATIENCE: Duration = Duration::from_secs(5);

/// What a node says that starts over.
const SUPERSEDED: &str = "the cluster continued without entries that this node had applied: a majority lost power while it was down; start the node again to resynchronize it";

impl Timing {
    /// How long a vote may count that its node has forgotten: until its candidate has given up, and
    /// until every leader that it would have ended has either heard from others or stepped down.
    /// Twice that, because clocks differ. Other nodes may have the default timing.
    pub(crate) fn old_votes_max(self) -> Duration {
        self.quorum_silence_max()
            .max(Self::default().quorum_silence_max())
            * 2
            + VOTE_MAX
    }
}

/// What a node may do in elections.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Standing {
    /// Everything.
    Sound,
    /// Nothing.
    InDoubt(Doubt),
    /// There is no leader without those that lost power: it may vote for a log that is no shorter
    /// than the longest it has heard of.
    Together {
        because: Doubt,
        longest: Option<LogId>,
    },
}

impl Standing {
    /// After the last run of this node.
    pub(crate) fn after(doubt: Option<Doubt>) -> Self {
        doubt.map_or(Self::Sound, Self::InDoubt)
    }

    /// Why it is in doubt.
    pub(crate) fn doubt(self) -> Option<Doubt> {
        match self {
            Self::Sound => None,
            Self::InDoubt(because) | Self::Together { because, .. } => Some(because),
        }
    }

    /// Whether it may have voted and does not know for whom.
    pub(crate) fn has_forgotten_votes(self) -> bool {
        matches!(self.doubt(), Some(Doubt::Repaired | Doubt::Copied))
    }

    /// Whether it may vote for a log that ends here.
    fn may_vote_for(self, last: Option<LogId>) -> bool {
        match self {
            Self::Sound => true,
            Self::InDoubt(_) => false,
            Self::Together { longest, .. } => last >= longest,
        }
    }
}

/// What a voter in doubt hears from another one.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Report {
    /// It is in doubt and remembers its vote.
    pub(crate) in_doubt: bool,
    pub(crate) last: Option<LogId>,
}

/// Whether the voters that are not in doubt are too few to elect a leader. A voter that does not
/// answer counts as one of them.
fn majority_in_doubt(configs: &[BTreeSet<u64>], reports: &BTreeMap<u64, Report>) -> bool {
    configs.iter().any(|voters| {
        let doubtful = voters
            .iter()
            .filter(|voter| reports.get(voter).is_some_and(|report| report.in_doubt))
            .count();
        voters.len() - doubtful < voters.len() / 2 + 1
    })
}

/// Whether a voter in doubt may take part in an election for the longest log that it has heard of.
///
/// When a majority was in doubt, after some patience with those who are silent. And when every
/// voter has answered and there is still no leader: nothing that any voter has kept is behind the
/// longest log of all, whichever voters are in doubt. That helps where the sound ones would be
/// enough by what this node knows, and are not by a change of the membership that it has not heard
/// of.
fn may_take_part(
    configs: &[BTreeSet<u64>],
    reports: &BTreeMap<u64, Report>,
    leaderless: Duration,
) -> bool {
    let complete = have_all_answered(configs, reports);
    let majority =
        majority_in_doubt(configs, reports) && (complete || leaderless >= TOGETHER_PATIENCE);
    majority || is_stuck(configs, reports, leaderless)
}

/// Whether every voter has answered, and there is still no leader.
fn is_stuck(
    configs: &[BTreeSet<u64>],
    reports: &BTreeMap<u64, Report>,
    leaderless: Duration,
) -> bool {
    have_all_answered(configs, reports) && leaderless >= STUCK_PATIENCE
}

fn have_all_answered(configs: &[BTreeSet<u64>], reports: &BTreeMap<u64, Report>) -> bool {
    let mut voters = configs.iter().flatten();
    voters.all(|voter| reports.contains_key(voter))
}

/// How far what a leader says of its commits counts here: up to the last entry that its request
/// shows this log to hold. The rest it says again with the entries. A commit that this node only
/// heard of may be lost with those who had it, and would count for other entries at its place as
/// soon as this node led (D7).
pub(crate) fn commit_shown(request: &AppendEntriesRequest<TypeConfig>) -> Option<LogId> {
    let shown = request
        .entries
        .last()
        .map(|entry| entry.log_id)
        .or(request.prev_log_id)?;
    request.leader_commit.map(|committed| {
        if committed.index > shown.index {
            shown
        } else {
            committed
        }
    })
}

impl Core {
    /// Works on this node's doubt until it is resolved.
    pub(crate) async fn resolve_doubt(self: Arc<Self>) {
        let Some(because) = self.standing.borrow().doubt() else {
            return;
        };
        let mut waiting_since = None;
        while !self.halted.is_cancelled() && *self.standing.borrow() != Standing::Sound {
            if let Some(point) = self.point_to_reach().await {
                waiting_since = None;
                if self.has_reached(point) {
                    self.doubt_is_over().await;
                    return;
                }
            } else {
                // After a start, the leader of before is still remembered. One that does not answer
                // is none.
                let since = *waiting_since.get_or_insert_with(Instant::now);
                if self.current_leader().is_none() || since.elapsed() >= LEADER_PATIENCE {
                    self.look_for_company(because, since).await;
                }
            }
            tokio::select! {
                () = tokio::time::sleep(LOOK_PAUSE) => {}
                () = self.halted.cancelled() => {}
            }
        }
    }

    /// The end of the log of a leader that a quorum has confirmed since this node came back.
    /// `Some(None)`: an empty log.
    async fn point_to_reach(&self) -> Option<Option<LogId>> {
        let leader = self.current_leader()?;
        if leader.node_id == self.node_id {
            return tokio::time::timeout(ASK_MAX, self.log_end_as_leader())
                .await
                .ok()
                .flatten();
        }
        match self
            .peers
            .request(leader.node_id, Lane::Requests, &Request::LogEnd, ASK_MAX)
            .await
        {
            Ok(Response::LogEnd(last)) => Some(last),
            Ok(_) | Err(_) => None,
        }
    }

    /// The end of this leader's log, when a quorum says that it leads. Everything that it ever
    /// counted as acknowledged is before it.
    pub(crate) async fn log_end_as_leader(&self) -> Option<Option<LogId>> {
        self.read_index().await?;
        Some(self.log.lock().as_ref()?.bounds().0)
    }

    /// Whether the log has this entry, and with it everything before it.
    fn has_reached(&self, point: Option<LogId>) -> bool {
        let Some(point) = point else { return true };
        let log = self.log.lock();
        let Some(log) = log.as_ref() else {
            return false;
        };
        log.log_id_at(point.index) == Some(point) || log.bounds().1 >= Some(point)
    }

    async fn doubt_is_over(&self) {
        match self.vote_from_now_on().await {
            Ok(()) => tracing::info!(
                node = self.node_id,
                "this node has caught up and votes again"
            ),
            Err(_) if self.halted.is_cancelled() => {}
            Err(err) => self.fail(format!("the start marker cannot be written: {err}")),
        }
    }

    async fn vote_from_now_on(&self) -> io::Result<()> {
        // The entries that resolve the doubt must survive this process, as the marker will.
        self.backlog().wait_written().await?;
        let _turn = self.marker_turn.lock().await;
        if self.halted.is_cancelled() {
            return Err(io::Error::other("this node is stopping"));
        }
        let boot_id = self.state.database().boot_id().to_owned();
        self.write_marker(Mark::Running { boot_id }).await?;
        self.standing.send_replace(Standing::Sound);
        self.raft.runtime_config().elect(true);
        Ok(())
    }

    /// Has a node that holds nothing vote, because it is to be the first of a cluster. One that is
    /// a member of a cluster stays as it is.
    pub(crate) async fn begin_alone(&self) -> Result<(), MembershipError> {
        if self
            .raft
            .is_initialized()
            .await
            .map_err(|_| MembershipError::ShuttingDown)?
        {
            return Ok(());
        }
        let because = self.standing.borrow().doubt();
        match because {
            None => Ok(()),
            // Before it is the first: a cluster of one that does not vote would never do anything.
            Some(Doubt::New) => self
                .vote_from_now_on()
                .await
                .map_err(|err| MembershipError::Refused(err.to_string())),
            Some(_) => Err(MembershipError::Refused(
                "this node was a cluster member and has lost its database: it resynchronizes from \
                 the other nodes and cannot create a cluster"
                    .to_owned(),
            )),
        }
    }

    /// Whether this node hears no leader yet, because it may have forgotten that it voted for
    /// another one.
    pub(crate) fn is_deaf(&self) -> bool {
        self.deaf_until.is_some_and(|until| Instant::now() < until)
    }

    /// Asks the other voters whether they are in doubt too.
    async fn look_for_company(&self, because: Doubt, since: Instant) {
        // A node that has forgotten its vote could give it twice: it waits for a leader, however
        // long. A copy cannot, because all nodes may be copies.
        if !matches!(because, Doubt::PowerLost | Doubt::Copied) {
            return;
        }
        let own = self.report();
        let membership = self
            .raft
            .server_metrics()
            .borrow_watched()
            .membership_config
            .clone();
        let configs = membership.membership().get_joint_config().clone();
        let others: BTreeSet<u64> = configs
            .iter()
            .flatten()
            .copied()
            .filter(|&voter| voter != self.node_id)
            .collect();
        let asked = futures::future::join_all(others.iter().map(|&voter| async move {
            match self
                .peers
                .request(voter, Lane::Requests, &Request::Standing, ASK_MAX)
                .await
            {
                Ok(Response::Standing { in_doubt, last, .. }) => {
                    Some((voter, Report { in_doubt, last }))
                }
                Ok(_) | Err(_) => None,
            }
        }));
        let mut reports: BTreeMap<u64, Report> = asked.await.into_iter().flatten().collect();
        reports.insert(self.node_id, own);
        let may = match because {
            // A silent voter may be the only one with what the original acknowledged.
            Doubt::Copied => is_stuck(&configs, &reports, since.elapsed()),
            _ => may_take_part(&configs, &reports, since.elapsed()),
        };
        if !may {
            return;
        }
        let longest = reports.values().map(|report| report.last).max().flatten();
        if !matches!(*self.standing.borrow(), Standing::Together { .. }) {
            tracing::warn!(node = self.node_id, voters = ?reports.keys(), ?longest, "no leader can be elected without the nodes in doubt: continuing with the longest Raft log");
        }
        self.standing
            .send_replace(Standing::Together { because, longest });
        self.raft.runtime_config().elect(own.last >= longest);
    }

    /// What this node tells others about itself.
    pub(crate) fn report(&self) -> Report {
        let in_doubt = self.standing.borrow().doubt() == Some(Doubt::PowerLost);
        let last = self.log.lock().as_ref().and_then(|log| log.bounds().0);
        Report { in_doubt, last }
    }

    /// Whether this node may take part in this election.
    pub(crate) fn may_vote(&self, request: &VoteRequest) -> bool {
        self.standing.borrow().may_vote_for(request.last_log_id)
    }

    /// The answer of a node that may not vote.
    pub(crate) fn no_vote(&self) -> VoteResponse<TypeConfig> {
        let vote = self.raft.server_metrics().borrow_watched().vote;
        VoteResponse::new(vote, self.report().last, false)
    }

    /// Whether this node has heard of another leader since this one was elected.
    pub(crate) fn is_former(&self, vote: Vote) -> bool {
        vote < self.raft.server_metrics().borrow_watched().vote
    }

    /// Whether a leader goes on without entries that this node knows to be committed.
    pub(crate) fn is_superseded_by(&self, request: &AppendEntriesRequest<TypeConfig>) -> bool {
        let ids = request
            .prev_log_id
            .into_iter()
            .chain(request.entries.iter().map(|entry| entry.log_id));
        self.is_superseded(request.vote, ids, |own, theirs, purged| match own {
            Some(own) => own != theirs,
            // Log ids are in order: a smaller index under a later leader was never before the
            // purged one.
            None => purged >= Some(theirs.index) && purged.is_some(),
        })
    }

    /// As [`Core::is_superseded_by`], for a snapshot.
    pub(crate) fn is_superseded_by_snapshot(&self, vote: Vote, meta: &SnapshotMeta) -> bool {
        let Some(last) = meta.last_log_id else {
            return false;
        };
        let committed = self.raft.metrics().borrow_watched().local_committed;
        vote >= self.raft.server_metrics().borrow_watched().vote
            && committed.is_some_and(|committed| last > committed && last.index <= committed.index)
    }

    fn is_superseded(
        &self,
        vote: Vote,
        ids: impl Iterator<Item = LogId>,
        differs: impl Fn(Option<LogId>, LogId, Option<u64>) -> bool,
    ) -> bool {
        let Some(committed) = self.raft.metrics().borrow_watched().local_committed else {
            return false;
        };
        let mut below = ids
            .take_while(|theirs| theirs.index <= committed.index)
            .peekable();
        if below.peek().is_none() || vote < self.raft.server_metrics().borrow_watched().vote {
            return false;
        }
        let log = self.log.lock();
        let Some(log) = log.as_ref() else {
            return false;
        };
        let purged = log.bounds().1;
        below.any(|theirs| {
            let own = log.log_id_at(theirs.index);
            differs(
                own,
                theirs,
                purged
                    .filter(|purged| theirs > *purged)
                    .map(|purged| purged.index),
            )
        })
    }

    /// Decides about a leader that goes on without entries that this node knows to be committed,
    /// and says why it is not followed.
    ///
    /// What only lay in the memory of a majority may be lost with its power: then this node ends
    /// and starts over. What was on the disks of a majority cannot, unless nodes have lost their
    /// records: then this node may be the only one that has it, and throws nothing away.
    pub(crate) async fn refuse_leader(
        &self,
        vote: Vote,
        holds_stable_part: Option<bool>,
    ) -> String {
        let leader = vote.leader_id.node_id;
        if self.is_former(vote) {
            return format!("node {leader} has led before, and another one leads now");
        }
        match holds_stable_part {
            Some(true) => {
                self.end_with(Doubt::Superseded, SUPERSEDED.to_owned())
                    .await
            }
            Some(false) => {
                let (path, node) = (self.state.database().dir().to_owned(), self.node_id);
                self.end_with(
                    Doubt::HoldsMore,
                    StartError::HoldsMore { path, node }.to_string(),
                )
                .await
            }
            None => {
                let because = format!(
                    "node {leader} leads without entries that this node had applied, and cannot be asked whether it holds the others; \
                     nothing is thrown away before it answers"
                );
                if self.peer_admission.has_refused(leader, &because) {
                    tracing::warn!(node = self.node_id, because);
                }
                because
            }
        }
    }

    /// Whether a leader holds everything that this node has applied and that was on the disks of a
    /// majority. `None`: it does not say.
    pub(crate) async fn is_stable_part_held_by(&self, leader: u64) -> Option<bool> {
        let Some(stable) = self.state.stable() else {
            return Some(true);
        };
        match self
            .peers
            .request(leader, Lane::Requests, &Request::Holds(stable), ASK_MAX)
            .await
        {
            Ok(Response::Holds(holds)) => Some(holds),
            Ok(_) | Err(_) => None,
        }
    }

    /// Whether this very entry is in the log, or was before the log was purged. What was purged so
    /// long ago that its leadership is forgotten is taken for held: nodes that lost their records
    /// remember all of the few leaderships since. `None`: this node is stopping.
    pub(crate) fn holds(&self, entry: LogId) -> Option<bool> {
        let (in_log, last) = {
            let log = self.log.lock();
            let log = log.as_ref()?;
            (log.log_id_at(entry.index), log.bounds().0)
        };
        if in_log.is_some() || last.is_none_or(|last| last.index < entry.index) {
            return Some(in_log == Some(entry));
        }
        Some(
            self.state
                .leader_at(entry.index)
                .is_none_or(|leader| leader == entry.leader_id),
        )
    }

    /// Ends this node, and has its next start know why.
    async fn end_with(&self, because: Doubt, text: String) -> String {
        let _turn = self.marker_turn.lock().await;
        if self.halted.is_cancelled() {
            return text;
        }
        let boot_id = self.state.database().boot_id().to_owned();
        if let Err(err) = self.write_marker(Mark::InDoubt { boot_id, because }).await {
            tracing::error!(%err, "start marker not written: check the disk of the data directory");
        }
        self.fail(text.clone());
        text
    }
}

#[cfg(test)]
mod tests {
    use openraft::EntryPayload;
    use openraft::entry::{RaftEntry, RaftPayload};

    use super::*;
    use crate::types::Entry;

    fn report(in_doubt: bool) -> Report {
        Report {
            in_doubt,
            last: None,
        }
    }

    #[test]
    fn silent_voters_count_as_sound() {
        let three = [BTreeSet::from([1, 2, 3])];
        assert!(!majority_in_doubt(
            &three,
            &BTreeMap::from([(1, report(true))])
        ));
        assert!(!majority_in_doubt(
            &three,
            &BTreeMap::from([(1, report(true)), (2, report(false))])
        ));
        assert!(majority_in_doubt(
            &three,
            &BTreeMap::from([(1, report(true)), (2, report(true))])
        ));
        // A learner in doubt counts for no majority.
        assert!(!majority_in_doubt(
            &three,
            &BTreeMap::from([(1, report(true)), (9, report(true))])
        ));
        let five = [BTreeSet::from([1, 2, 3, 4, 5])];
        assert!(!majority_in_doubt(
            &five,
            &BTreeMap::from([(1, report(true)), (2, report(true))])
        ));
        assert!(majority_in_doubt(
            &five,
            &BTreeMap::from([(1, report(true)), (2, report(true)), (5, report(true))])
        ));
        // One of the two configurations of a change cannot elect: no leader can be elected.
        let joint = [BTreeSet::from([1, 2, 3]), BTreeSet::from([3, 4, 5])];
        assert!(majority_in_doubt(
            &joint,
            &BTreeMap::from([(4, report(true)), (5, report(true))])
        ));
        assert!(majority_in_doubt(
            &[BTreeSet::from([1])],
            &BTreeMap::from([(1, report(true))])
        ));
    }

    #[test]
    fn a_voter_in_doubt_takes_part_when_a_majority_is_or_when_all_have_answered() {
        let five = [BTreeSet::from([1, 2, 3, 4, 5])];
        let reports = |doubtful: &[u64], answering: &[u64]| -> BTreeMap<u64, Report> {
            answering
                .iter()
                .map(|node| (*node, report(doubtful.contains(node))))
                .collect()
        };
        let all = [1, 2, 3, 4, 5];
        assert!(may_take_part(
            &five,
            &reports(&[1, 2, 3], &all),
            Duration::ZERO
        ));
        assert!(!may_take_part(
            &five,
            &reports(&[1, 2, 3], &[1, 2, 3]),
            Duration::ZERO
        ));
        assert!(may_take_part(
            &five,
            &reports(&[1, 2, 3], &[1, 2, 3]),
            TOGETHER_PATIENCE
        ));
        assert!(!may_take_part(
            &five,
            &reports(&[4, 5], &all),
            TOGETHER_PATIENCE
        ));
        assert!(may_take_part(
            &five,
            &reports(&[4, 5], &all),
            STUCK_PATIENCE
        ));
        assert!(
            !may_take_part(
                &five,
                &reports(&[4, 5], &[1, 2, 4, 5]),
                STUCK_PATIENCE * 100
            ),
            "the silent one may hold more"
        );
    }

    #[test]
    fn a_commit_counts_up_to_the_entries_that_come_with_it() {
        let log_id = |term, index| LogId {
            leader_id: crate::types::LeaderId { term, node_id: 1 },
            index,
        };
        let request = |prev, last: Option<u64>, committed| AppendEntriesRequest {
            vote: Vote {
                leader_id: log_id(3, 0).leader_id,
                committed: true,
            },
            prev_log_id: prev,
            entries: last
                .into_iter()
                .map(|index| Entry::new(log_id(3, index), EntryPayload::blank()))
                .collect(),
            leader_commit: committed,
        };
        let commit = Some(log_id(3, 137));
        assert_eq!(
            commit_shown(&request(Some(log_id(3, 133)), Some(134), commit)),
            Some(log_id(3, 134)),
            "it lacks 135 to 137"
        );
        assert_eq!(
            commit_shown(&request(Some(log_id(3, 137)), Some(138), commit)),
            commit
        );
        assert_eq!(
            commit_shown(&request(commit, None, commit)),
            commit,
            "news by itself"
        );
        assert_eq!(
            commit_shown(&request(Some(log_id(2, 130)), None, commit)),
            Some(log_id(2, 130))
        );
        assert_eq!(
            commit_shown(&request(None, None, commit)),
            None,
            "a heartbeat shows nothing"
        );
        assert_eq!(
            commit_shown(&request(Some(log_id(3, 137)), Some(138), None)),
            None
        );
    }

    #[test]
    fn together_only_for_the_longest() {
        let log_id = |term, index| {
            Some(LogId {
                leader_id: crate::types::LeaderId { term, node_id: 1 },
                index,
            })
        };
        let together = Standing::Together {
            because: Doubt::PowerLost,
            longest: log_id(2, 7),
        };
        assert!(together.may_vote_for(log_id(2, 7)) && together.may_vote_for(log_id(3, 1)));
        assert!(!together.may_vote_for(log_id(2, 6)) && !together.may_vote_for(None));
        assert!(!Standing::InDoubt(Doubt::PowerLost).may_vote_for(log_id(9, 9)));
        assert!(Standing::Sound.may_vote_for(None));
    }
}
