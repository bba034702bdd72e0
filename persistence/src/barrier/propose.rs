//! The way of a command: into the log, applied here, and then everywhere where it takes something
//! away.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use futures::future::join_all;
use persistence_model::{
    Applied, Class, Command, NodeId, OpenId, Outcome, Rejection, Releases, codec::PAYLOAD_BYTES_MAX,
};
use raftstore::{CallError, Passed, Point};
use smb_types::durations::Durations;
use tokio::sync::mpsc;
use tokio::time::Instant;

use crate::barrier::folders::Folders;
use crate::barrier::late_writes::ChangedFiles;
use crate::barrier::local_decisions::LocalDecisions;
use crate::error::StoreError;
use crate::replica::local_node::LocalNode;
use crate::replica::log_entry::{Entry, EntryOutcome};

/// One try to have another node's replica confirmed.
const CONFIRM_TRY: Duration = Duration::from_millis(1000);
/// Pause after a node could not be asked.
const CONFIRM_PAUSE: Duration = Duration::from_millis(10);

/// Takes commands to the log and their outcomes back.
pub(crate) struct Proposer {
    pub(crate) node: Arc<LocalNode>,
    /// Decisions made without the log.
    pub(crate) local: LocalDecisions,
    pub(super) changed_files: ChangedFiles,
    pub(super) folders: Folders,
    /// Nodes that a barrier could not ask, for the failure detector.
    suspicions: mpsc::UnboundedSender<NodeId>,
    /// How often another node was asked how far it is.
    pub(crate) barriers_asked: AtomicU64,
    /// How often a command needed a stronger class than it was proposed with.
    pub(crate) synced_afterwards: AtomicU64,
    /// From the proposal of a command until this node had applied it.
    pub(crate) commit_times: Durations,
}

impl Proposer {
    /// The receiver gets every node that should be probed now.
    pub(crate) fn new(node: Arc<LocalNode>) -> (Self, mpsc::UnboundedReceiver<NodeId>) {
        let (suspicions, suspected) = mpsc::unbounded_channel();
        let proposer = Self {
            local: LocalDecisions::new(Arc::clone(&node.replica.has_delegations)),
            node,
            folders: Folders::default(),
            changed_files: ChangedFiles::default(),
            suspicions,
            barriers_asked: AtomicU64::new(0),
            synced_afterwards: AtomicU64::new(0),
            commit_times: Durations::default(),
        };
        (proposer, suspected)
    }

    /// Has the failure detector probe a node now.
    pub(crate) fn suspect(&self, node: NodeId) {
        // The receiver is gone when the store stops.
        let _ = self.suspicions.send(node);
    }

    /// Proposes an entry that holds a command. A condition that does not hold is
    /// `StaleIncarnation`: the proposer's incarnation has ended.
    pub(crate) async fn propose(
        &self,
        entry: Entry,
        timeout: Duration,
    ) -> Result<Outcome, StoreError> {
        self.propose_entry(&entry, timeout).await
    }

    /// The same for a caller that may have to say it again.
    pub(super) async fn propose_entry(
        &self,
        entry: &Entry,
        timeout: Duration,
    ) -> Result<Outcome, StoreError> {
        let bytes = encode_checked(entry, self.node.replica.level())?;
        let deadline = Instant::now() + timeout;
        let class = match entry {
            Entry::Plain(command) | Entry::Guarded { command, .. } => {
                self.node.with_state(|state| command.class(state))
            }
            Entry::TakeAuthority { .. } | Entry::ClusterConfig(_) => Class::Persistent,
        };
        if let Entry::Plain(command) = entry {
            self.drain_released_opens(command, deadline).await?;
        }
        let begun = Instant::now();
        let left = deadline.saturating_duration_since(begun);
        let applied = self
            .node
            .raft
            .propose(bytes, raft_class(class), left)
            .await?;
        self.commit_times.record(begun.elapsed());
        match EntryOutcome::decode(&applied.outcome) {
            Ok(EntryOutcome::Applied {
                applied: inner,
                class: needed,
                news,
            }) => {
                let Applied {
                    outcome,
                    interested,
                    ..
                } = *inner;
                if news {
                    self.node.raft.tell_now(applied.index);
                }
                if needed == Class::Persistent && class != Class::Persistent {
                    // What got into the log before it has changed whose promise it touches.
                    self.made_stable(deadline).await?;
                }
                self.barrier(&applied, interested, deadline).await?;
                Ok(outcome)
            }
            Ok(EntryOutcome::Void) => Ok(Outcome::Rejected(Rejection::StaleIncarnation)),
            Ok(EntryOutcome::Taken) => Ok(Outcome::Done),
            Ok(EntryOutcome::Nonsense) => {
                Err(StoreError::NotApplied("the command is invalid".to_owned()))
            }
            Err(error) => panic!("this process cannot read what it wrote a moment ago: {error}"),
        }
    }

    async fn made_stable(&self, deadline: Instant) -> Result<(), StoreError> {
        self.synced_afterwards.fetch_add(1, Ordering::Relaxed);
        let left = deadline.saturating_duration_since(Instant::now());
        self.node
            .raft
            .make_stable(left)
            .await
            .map_err(|error| match StoreError::from(error) {
                StoreError::Stopping => StoreError::Stopping,
                // The command itself was applied.
                _ => StoreError::Unknown,
            })
    }

    /// Takes authority and returns the index under which it is known.
    pub(crate) async fn take_authority(&self, timeout: Duration) -> Result<u64, StoreError> {
        let entry = Entry::TakeAuthority { node: self.node.id };
        Ok(self
            .node
            .raft
            .propose(
                encode_checked(&entry, self.node.replica.level())?,
                raftstore::Class::Persistent,
                timeout,
            )
            .await?
            .index)
    }

    /// Drains I/O through the opens that a command gives up: later barriers do not ask this node
    /// about them.
    pub(super) async fn drain_released_opens(
        &self,
        command: &Command,
        deadline: Instant,
    ) -> Result<(), StoreError> {
        let given_up: Vec<OpenId> = match command.footprint().releases {
            Releases::Nothing => return Ok(()),
            Releases::Opens(opens) => opens.to_vec(),
            // A session of another node finds no I/O here: the barrier waits for that node.
            Releases::Session(session) => self.node.with_state(|state| {
                state
                    .opens_of_session(session)
                    .map(|open| open.id)
                    .collect()
            }),
        };
        let drained = self
            .node
            .replica
            .inflight
            .drained_through(|open| given_up.contains(&open));
        tokio::time::timeout_at(deadline, drained)
            .await
            .map_err(|_| {
                StoreError::NotApplied("I/O on the handle did not finish in time".to_owned())
            })
    }

    /// Waits until each of these nodes has applied the entry, or is dead, and what clients were
    /// doing to the entry's files is done.
    async fn barrier(
        &self,
        applied: &raftstore::Applied,
        interested: Vec<NodeId>,
        deadline: Instant,
    ) -> Result<(), StoreError> {
        let own = self.node.id;
        let others: Vec<NodeId> = interested.into_iter().filter(|node| *node != own).collect();
        let faults = &self.node.config.faults;
        if !others.is_empty() && faults.reach(own.0, Point::BarrierBeforeWait).await == Passed::Lost
        {
            return Ok(());
        }
        let drained = self.node.replica.inflight.drained(applied.index);
        let all = futures::future::join(
            drained,
            join_all(
                others
                    .into_iter()
                    .map(|node| self.applied_or_dead(node, applied)),
            ),
        );
        tokio::select! {
            waited = tokio::time::timeout_at(deadline, all) => waited.map(drop).map_err(|_| StoreError::Unknown),
            () = self.node.stop.cancelled() => Err(StoreError::Unknown),
        }
    }

    async fn applied_or_dead(&self, node: NodeId, applied: &raftstore::Applied) {
        self.barriers_asked.fetch_add(1, Ordering::Relaxed);
        let began = Instant::now();
        let mut incarnations = self.node.replica.watch_incarnations();
        let Some(asked) = self.node.live_incarnation(node) else {
            return;
        };
        loop {
            incarnations.mark_unchanged();
            if self.node.live_incarnation(node) != Some(asked) {
                return;
            }
            let confirmed = tokio::select! {
                confirmed = self.node.raft.wait_applied_on(node.0, applied, CONFIRM_TRY) => confirmed,
                _ = incarnations.changed() => continue,
            };
            match confirmed {
                Ok(settled) => {
                    metrics::histogram!("holdfast_barrier_seconds").record(began.elapsed());
                    return self.node.replica.confirmed(node, settled);
                }
                Err(CallError::Refused { .. } | CallError::Lost { .. }) => self.suspect(node),
                Err(_) => {}
            }
            drop(tokio::time::timeout(CONFIRM_PAUSE, incarnations.changed()).await);
        }
    }
}

/// An entry that a member cannot decode would stop that node.
fn encode_checked(entry: &Entry, level: u16) -> Result<Vec<u8>, StoreError> {
    let bytes = entry.encode_at(level);
    let bytes = bytes.map_err(|error| StoreError::Refused(error.to_string()))?;
    match Entry::decode(&bytes) {
        // The Raft log refuses a longer entry with its limit.
        Err(error) if bytes.len() <= PAYLOAD_BYTES_MAX => Err(StoreError::Refused(format!(
            "the command is invalid: {error}"
        ))),
        _ => Ok(bytes),
    }
}

fn raft_class(class: Class) -> raftstore::Class {
    match class {
        Class::Volatile => raftstore::Class::Volatile,
        Class::Durable => raftstore::Class::Durable,
        Class::Persistent => raftstore::Class::Persistent,
    }
}
