//! How files come to be delegated to this node, and how another node gets them.
//!
//! A node asks for all files while it is the only one with clients and no fence could hold up its
//! end, else for those that it opens again and again, and for [folders](super::folders). A node that wants a file of another one's
//! asks for its consent, which goes into the log with the command. From its consent on the other
//! node uses the delegation no more, also when the log never gets the command.

use std::sync::Arc;
use std::time::Duration;

use futures::future::join_all;
use persistence_model::{
    Command, Durability, FileKey, Grip, Incarnation, LogTime, Node, NodeId, OpenId, Outcome, State,
    WithLocks,
};
use raftstore::{Passed, Point};
use tokio::time::Instant;

use super::{folders, late_writes, propose::Proposer};
use crate::config::Fence;
use crate::error::StoreError;
use crate::peer::rpc::{Answer, Call};
use crate::replica::local_node::LocalNode;
use crate::replica::log_entry::Entry;

/// Pause between two looks at what is to be done, as long as there is something.
const LOOK_PAUSE: Duration = Duration::from_millis(25);
/// An open that has lasted so long goes into the records: then it outlives this node if that was
/// promised, and operators see it everywhere.
const LOCAL_MS: u64 = 50;
/// The same for locks, which operators look for when a client holds them for long.
const LOCKED_MS: u64 = 1000;
/// A delegation that was given up for another node, and that no node has taken, is given back.
const UNUSED_MAX: Duration = Duration::from_secs(2);
/// Delegations that one command asks for or gives back: at most 48 KiB.
const DELEGATIONS_AT_ONCE: usize = 1024;
/// A holder that has not consented for half this time is reported, until this long after the last
/// request.
const REFUSAL_REPORTED: Duration = Duration::from_secs(10);
/// Longest wait for a command of this part's own.
const OWN_MAX: Duration = Duration::from_secs(5);
/// One try to get another node's answer, and the pause before the next one.
const ASK_TRY: Duration = Duration::from_secs(1);
const ASK_PAUSE: Duration = Duration::from_millis(10);
/// How often the move of a directory is announced anew because something was opened beneath it.
const MOVES_MAX: u32 = 5;

/// Looks after the delegations and local opens of this node. Costs nothing while there are none.
pub(crate) async fn run(proposer: Arc<Proposer>) {
    let period = proposer.node.config.delegated_for / 4;
    let mut next_review = Instant::now() + period;
    // There is nothing to review before the first delegation or doubt.
    let mut is_idle = true;
    loop {
        let woken = proposer.local.wake.notified();
        if is_idle {
            woken.await;
        } else {
            drop(tokio::time::timeout_at(next_review, woken).await);
        }
        loop {
            // Most opens end before that.
            tokio::time::sleep(LOOK_PAUSE).await;
            let has_more = tend(&proposer).await;
            is_idle = false;
            if Instant::now() >= next_review {
                is_idle = !review(&proposer).await;
                next_review = Instant::now() + period;
            }
            if !has_more {
                break;
            }
        }
    }
}

/// Gives old delegations back: their files may have been deleted, and a file in use is asked for
/// again. Tells whether there is anything to review later.
async fn review(proposer: &Arc<Proposer>) -> bool {
    let node = &proposer.node;
    let has_doubts = proposer.local.expire_doubts();
    let held: Vec<(Grip, LogTime)> = match node.live_incarnation(node.id) {
        Some(own) => node.with_state(|state| state.delegations_of(own).collect()),
        None => Vec::new(),
    };
    let age = u64::try_from(node.config.delegated_for.as_millis()).unwrap_or(u64::MAX);
    let now = node.replica.log_time();
    let old = held.iter().filter(|(_, since)| since.plus(age) <= now);
    let (of_all, may_keep) = node.with_state(|state| {
        let own = state
            .holder_of_names(None)
            .filter(|(_, h)| h.node == node.id);
        (own.map(|(grip, _)| grip), may_hold_all(node, state))
    });
    let back = old.map(|(grip, _)| *grip);
    let back: Vec<Grip> = back.chain(of_all.filter(|_| !may_keep)).collect();
    give_back(proposer, &back).await;
    has_doubts || !held.is_empty() || of_all.is_some()
}

/// Every open at another node waits for the holder of all files. With a fence that can fail, that
/// wait has no limit: the holder may have any file open, and is not declared dead.
pub(super) fn may_hold_all(node: &LocalNode, state: &State) -> bool {
    let has_fence = matches!(node.config.fence, Fence::Command { .. })
        || state.fence_settings().is_some_and(|s| !s.levels.is_empty());
    !has_fence || (state.nodes()).all(|other| other.id == node.id || other.is_voter_only())
}

/// One round. Says whether there is more to do, now or later.
async fn tend(proposer: &Arc<Proposer>) -> bool {
    let node = &proposer.node;
    let now = node.replica.log_time();
    let lasting = |state: &State| {
        let files = state.local_files().into_iter();
        let lasting = files.filter(|(_, since)| since.plus(LOCAL_MS) <= now);
        lasting.map(|(file, _)| file).collect()
    };
    if let Err(error) = proposer
        .flush(
            Point::FlushForAge,
            WithLocks::No,
            lasting,
            Instant::now() + OWN_MAX,
        )
        .await
    {
        tracing::debug!(%error, "opens that last are known to this node alone");
    }
    node.replica.decide(State::prune_local_locks);
    let locked = |state: &State| {
        let until = now.0.saturating_sub(LOCKED_MS);
        state.locked_files(LogTime(until))
    };
    if let Err(error) = proposer
        .flush(
            Point::FlushForAge,
            WithLocks::Yes,
            locked,
            Instant::now() + OWN_MAX,
        )
        .await
    {
        tracing::debug!(%error, "locks that last are known to this node alone");
    }
    ask_for_more(proposer).await;
    let given_up = proposer.local.given_up(node);
    let unused = given_up
        .iter()
        .filter(|(_, since)| since.elapsed() >= UNUSED_MAX);
    give_back(proposer, &unused.map(|(grip, _)| *grip).collect::<Vec<_>>()).await;
    !given_up.is_empty() || node.with_state(State::has_local_records)
}

async fn ask_for_more(proposer: &Proposer) {
    let node = &proposer.node;
    let now = node.replica.log_time();
    let wanted = proposer.local.take_wanted();
    let (files, incarnation) = node.with_state(|state| {
        let incarnation = state.node(node.id).filter(|n| Node::is_live(n));
        let is_free = |file: &Option<FileKey>| {
            state.delegates() && state.may_be_delegated(now, *file, node.id)
        };
        // A node also wakes up when it has loaded its state. Without a client, it would only keep
        // all files from the node that gets the first one.
        let has_client = state.sessions_of_node(node.id).next().is_some();
        let wants_all = has_client && is_free(&None) && may_hold_all(node, state);
        let files: Vec<Option<FileKey>> = if wants_all {
            vec![None]
        } else {
            wanted
                .into_iter()
                .map(Some)
                .filter(is_free)
                .take(DELEGATIONS_AT_ONCE)
                .collect()
        };
        (files, incarnation.map(|n| n.incarnation))
    });
    let Some(incarnation) = incarnation.filter(|_| !files.is_empty()) else {
        return;
    };
    let ask = Command::Delegate {
        node: node.id,
        incarnation,
        files,
    };
    if let Err(error) = proposer.propose(Entry::Plain(ask), OWN_MAX).await {
        tracing::debug!(%error, "no file is delegated to this node yet");
    }
}

async fn give_back(proposer: &Arc<Proposer>, grips: &[Grip]) {
    let node = &proposer.node;
    let Some(incarnation) = node.live_incarnation(node.id) else {
        return;
    };
    for back in grips.chunks(DELEGATIONS_AT_ONCE) {
        proposer.local.give_up(back);
        let covered = |state: &State| state.local_files_under(back);
        let command = Command::BringOpens {
            node: node.id,
            incarnation,
            opens: Vec::new(),
            files: Vec::new(),
            back: back.to_vec(),
        };
        let given_back = async {
            proposer
                .flush(
                    Point::FlushForReturn,
                    WithLocks::Yes,
                    covered,
                    Instant::now() + OWN_MAX,
                )
                .await?;
            proposer.propose(Entry::Plain(command), OWN_MAX).await
        };
        if let Err(error) = given_back.await {
            return tracing::debug!(%error, "delegations are not given back yet");
        }
    }
}

impl Proposer {
    /// Has a command of a client decided: here if that is possible and `may_answer` allows it, else
    /// by the log.
    pub(crate) async fn decide(
        self: &Arc<Self>,
        (command, folder): (Command, Option<FileKey>),
        may_answer: bool,
        timeout: Duration,
    ) -> Result<Outcome, StoreError> {
        let deadline = Instant::now() + timeout;
        if may_answer {
            let here = || self.answer_here(&command, folder, deadline);
            if let Some(outcome) = here().await? {
                return Ok(outcome);
            }
            if folders::acquire(self, (&command, folder), deadline).await
                && let Some(outcome) = here().await?
            {
                return Ok(outcome);
            }
            if late_writes::announce(self, &command, folder).await
                && let Some(outcome) = here().await?
            {
                return Ok(outcome);
            }
        }
        self.flush_and_decide(command, folder, deadline).await
    }

    /// Boxed, so that no caller's future contains those of Raft.
    fn flush_and_decide(
        self: &Arc<Self>,
        command: Command,
        folder: Option<FileKey>,
        deadline: Instant,
    ) -> futures::future::BoxFuture<'_, Result<Outcome, StoreError>> {
        Box::pin(async move {
            let files = self.node.with_state(|state| state.files_met_by(&command));
            let mut on_its_way = self.local.enter_log(files);
            let locks = if command.weighs_locks() {
                WithLocks::Yes
            } else {
                WithLocks::No
            };
            let met = |state: &State| state.local_files_met_by(&command);
            self.flush(Point::FlushForCommand, locks, met, deadline)
                .await?;
            let moved = match &command {
                Command::RenameIntent { open, by, .. } => Some((*open, *by)),
                _ => None,
            };
            if let Command::Lock { open, .. } = command {
                self.note_locked(open);
            }
            let command = match folder.filter(|_| self.node.with_state(State::blocks_files)) {
                Some(folder) => Command::InFolder(folder, Box::new(command)),
                None => command,
            };
            let outcome = match moved.filter(|(open, _)| self.is_directory(*open)) {
                Some(directory) => self.move_directory(directory, command, deadline).await,
                None => self.decide_by_log(command, deadline).await,
            };
            on_its_way.has_ended = outcome != Err(StoreError::Unknown);
            outcome
        })
    }

    /// Proposes a command, with the consent of the node that decides about its file.
    async fn decide_by_log(
        self: &Arc<Self>,
        command: Command,
        deadline: Instant,
    ) -> Result<Outcome, StoreError> {
        let holder = |state: &State| match &command {
            Command::InFolder(folder, command) => state.stands_in_the_way(command, Some(*folder)),
            command => state.stands_in_the_way(command, None),
        };
        let mut in_the_way = self
            .node
            .with_state(holder)
            .map(|(grip, holder)| (grip, holder.node));
        let mut entry = Entry::Plain(command);
        loop {
            if let Some((grip, node)) = in_the_way {
                self.ask_consent(grip, node, deadline).await?;
                entry = entry.with_consent(grip, self.folders.shared_for(&self.node, grip));
            }
            let left = deadline.saturating_duration_since(Instant::now());
            match self.propose_entry(&entry, left).await? {
                Outcome::Delegated { grip, node } => in_the_way = Some((grip, node)),
                outcome => {
                    self.note_opened(&outcome);
                    return Ok(outcome);
                }
            }
        }
    }

    /// A file that the log opens here again and again may be decided about here.
    fn note_opened(&self, outcome: &Outcome) {
        let Outcome::Opened(grant) = outcome else {
            return;
        };
        let is_persistent = grant
            .durable
            .is_some_and(|durable| durable.kind == Durability::Persistent);
        let (has_holder, all_are_free) = self.node.with_state(|state| {
            let now = self.node.replica.log_time();
            let has_holder = !state.delegates() || state.holder_of(grant.file).is_some();
            let all_are_free = !has_holder
                && state.may_be_delegated(now, None, self.node.id)
                && may_hold_all(&self.node, state);
            (has_holder, all_are_free)
        });
        if !has_holder && !is_persistent && (self.local.saw(grant.file) || all_are_free) {
            self.local.wake.notify_one();
        }
    }

    /// So may a file that is locked here again and again, and is open at no other node.
    fn note_locked(&self, open: OpenId) {
        let file = self.node.with_state(|state| {
            let open = state.open(open).filter(|open| !open.is_persistent())?;
            let file =
                (open.file).filter(|file| state.delegates() && state.holder_of(*file).is_none())?;
            let mut owners = state.profiles(file).map(|it| it.owner);
            (owners.all(|it| it.is_some_and(|(node, _)| node == self.node.id))).then_some(file)
        });
        if file.is_some_and(|file| self.local.saw(file)) {
            self.local.wake.notify_one();
        }
    }

    /// Another node wants files that are delegated to this one.
    pub(crate) async fn consent(self: &Arc<Self>, grip: Grip) -> Answer {
        let faults = &self.node.config.faults;
        if faults
            .reach(self.node.id.0, Point::DelegationBeforeEnd)
            .await
            == Passed::Lost
        {
            return Answer::Done;
        }
        self.local.give_up(&[grip]);
        self.local.wake.notify_one();
        self.answer_when_brought(|state| state.local_files_under(&[grip]))
            .await
    }

    /// Another node moves a directory, and has to know what is open beneath it.
    pub(crate) async fn bring_all(self: &Arc<Self>) -> Answer {
        let all = |state: &State| state.local_files().into_iter().map(|(f, _)| f).collect();
        self.answer_when_brought(all).await
    }

    async fn answer_when_brought(
        self: &Arc<Self>,
        which: impl Fn(&State) -> Vec<FileKey>,
    ) -> Answer {
        match self
            .flush(
                Point::FlushForConsent,
                WithLocks::Yes,
                which,
                Instant::now() + ASK_TRY,
            )
            .await
        {
            Ok(()) => Answer::Done,
            Err(error) => Answer::Refused(error.to_string()),
        }
    }

    async fn ask_consent(
        self: &Arc<Self>,
        grip: Grip,
        holder: NodeId,
        deadline: Instant,
    ) -> Result<(), StoreError> {
        let is_over = || !self.node.with_state(|state| state.is_in_force(grip));
        if holder != self.node.id {
            return self
                .ask(holder, &Call::Consent { grip }, is_over, deadline)
                .await;
        }
        match self.consent(grip).await {
            Answer::Done => Ok(()),
            _ => Err(StoreError::NoLeader),
        }
    }

    /// Asks a node until it has done it, or `is_over` says that there is no need any more.
    async fn ask(
        &self,
        node: NodeId,
        call: &Call,
        is_over: impl Fn() -> bool,
        deadline: Instant,
    ) -> Result<(), StoreError> {
        let mut incarnations = self.node.replica.watch_incarnations();
        loop {
            incarnations.mark_unchanged();
            let answer = tokio::select! {
                answer = self.node.call(node, call, ASK_TRY) => answer,
                _ = incarnations.changed() => {
                    if is_over() {
                        return Ok(());
                    }
                    continue;
                }
            };
            match answer {
                Ok(Answer::Done) => {
                    self.local.refusals.lock().remove(&node);
                    return Ok(());
                }
                Ok(_) => {}
                Err(_) => self.suspect(node),
            }
            self.note_refusal(node);
            if is_over() {
                return Ok(());
            }
            if Instant::now() >= deadline {
                return Err(StoreError::NotApplied(format!(
                    "node {node} holds the file's delegation and does not answer"
                )));
            }
            drop(tokio::time::timeout(ASK_PAUSE, incarnations.changed()).await);
        }
    }

    fn note_refusal(&self, holder: NodeId) {
        let (now, mut refusals) = (Instant::now(), self.local.refusals.lock());
        let (since, last) = refusals.entry(holder).or_insert((now, now));
        if now - *last > REFUSAL_REPORTED {
            *since = now;
        }
        *last = now;
    }

    /// The live nodes that clients of this node have been waiting for in vain.
    pub(crate) fn unresponsive_holders(&self) -> Vec<NodeId> {
        let refusals = self.local.refusals.lock().clone();
        let lasting = refusals.into_iter().filter(|(node, (since, last))| {
            *last - *since >= REFUSAL_REPORTED / 2
                && last.elapsed() <= REFUSAL_REPORTED
                && self.node.live_incarnation(*node).is_some()
        });
        lasting.map(|(node, _)| node).collect()
    }

    fn is_directory(&self, open: OpenId) -> bool {
        self.node
            .with_state(|state| state.open(open).is_some_and(|open| open.is_directory))
    }

    /// Announces the move of a directory. From its announcement on no node opens anything in the
    /// share by itself; opens made just before come into the records before it moves.
    async fn move_directory(
        self: &Arc<Self>,
        (directory, by): (OpenId, Incarnation),
        intent: Command,
        deadline: Instant,
    ) -> Result<Outcome, StoreError> {
        for _ in 0..MOVES_MAX {
            let outcome = self.decide_by_log(intent.clone(), deadline).await?;
            if outcome != Outcome::Done {
                return Ok(outcome);
            }
            self.bring_everywhere(deadline).await?;
            let is_open_beneath = |state: &State| state.is_open_beneath(directory);
            if !self.node.with_state(is_open_beneath) {
                return Ok(outcome);
            }
            let stay = Command::RenameDone {
                open: directory,
                done: false,
                by,
            };
            self.decide_by_log(stay, deadline).await?;
        }
        self.decide_by_log(intent, deadline).await
    }

    /// Returns when the local opens of every node are in this node's records.
    async fn bring_everywhere(self: &Arc<Self>, deadline: Instant) -> Result<(), StoreError> {
        let all = |state: &State| state.local_files().into_iter().map(|(f, _)| f).collect();
        self.flush(Point::FlushForCommand, WithLocks::No, all, deadline)
            .await?;
        let others = self
            .node
            .with_state(|state| state.other_holders(self.node.id));
        if others.is_empty() {
            return Ok(());
        }
        let asked = others.into_iter().map(|node| async move {
            let is_over = || self.node.live_incarnation(node).is_none();
            self.ask(node, &Call::BringOpens, is_over, deadline).await
        });
        join_all(asked)
            .await
            .into_iter()
            .collect::<Result<(), _>>()?;
        // Their answers may have overtaken their entries.
        let left = deadline.saturating_duration_since(Instant::now());
        self.node.raft.read_barrier(left).await?;
        Ok(())
    }
}
