//! Takes local opens and locks into the records: when they have lasted a while, when a command is
//! about to meet them, and when another node wants their file.

use std::sync::Arc;
use std::time::Duration;

use persistence_model::{FileKey, Outcome, Rejection, State, WithLocks};
use raftstore::{Passed, Point};
use tokio::time::Instant;

use super::propose::Proposer;
use crate::error::StoreError;
use crate::replica::log_entry::Entry;

/// One try of a flush, and the pause before the next one.
const FLUSH_TRY: Duration = Duration::from_secs(5);
const FLUSH_PAUSE: Duration = Duration::from_millis(50);

impl Proposer {
    /// Flushes the local opens of some files. A flush that has begun continues after `deadline`.
    /// `reason` is the point at which tests can disturb it.
    pub(super) async fn flush(
        self: &Arc<Self>,
        reason: Point,
        with_locks: WithLocks,
        which: impl Fn(&State) -> Vec<FileKey>,
        deadline: Instant,
    ) -> Result<(), StoreError> {
        let in_use = |state: &State| {
            let mut files = if state.has_local_records() {
                which(state)
            } else {
                Vec::new()
            };
            files.retain(|file| {
                state.is_open_here(*file)
                    || (with_locks == WithLocks::Yes && state.is_locked_here(*file))
            });
            files.sort_unstable();
            files.dedup();
            files
        };
        if self.node.with_state(in_use).is_empty()
            || self.node.config.faults.reach(self.node.id.0, reason).await == Passed::Lost
        {
            return Ok(());
        }
        let turn = self.local.turn.clone().lock_owned();
        let turn = tokio::time::timeout_at(deadline, turn)
            .await
            .map_err(|_| StoreError::NoLeader)?;
        let files = {
            let mut books = self.local.books.lock();
            let files = self.node.with_state(in_use);
            books.frozen = files.iter().copied().collect();
            files
        };
        let proposer = self.clone();
        let flushed = self.node.tasks.spawn(async move {
            let flushed = proposer.flush_frozen(files, with_locks).await;
            proposer.local.books.lock().frozen.clear();
            drop(turn);
            flushed
        });
        match tokio::time::timeout_at(deadline, flushed).await {
            Ok(flushed) => flushed.unwrap_or(Err(StoreError::Stopping)),
            Err(_) => Err(StoreError::NoLeader),
        }
    }

    async fn flush_frozen(
        &self,
        mut files: Vec<FileKey>,
        with_locks: WithLocks,
    ) -> Result<(), StoreError> {
        let node = &self.node;
        // The local layer ends with its incarnation.
        let Some(incarnation) = node.live_incarnation(node.id) else {
            return Ok(());
        };
        let by = (node.id, incarnation);
        while let Some(flush) = node
            .replica
            .decide(|state| state.next_flush(by, &mut files, with_locks))
        {
            let error = match self.propose_until_applied(&Entry::Plain(flush)).await {
                Ok(Outcome::Done) => continue,
                Ok(Outcome::Rejected(Rejection::StaleIncarnation)) => break,
                Err(StoreError::Stopping) => return Err(StoreError::Stopping),
                Ok(outcome) => StoreError::rejected(&outcome),
                Err(error) => error,
            };
            // No other node could ever open these files. The end of this incarnation frees them.
            panic!("opens that this node has granted cannot be recorded: {error}");
        }
        Ok(())
    }

    /// Only for a command that may be applied twice.
    async fn propose_until_applied(&self, entry: &Entry) -> Result<Outcome, StoreError> {
        loop {
            match self.propose_entry(entry, FLUSH_TRY).await {
                Err(error) if error.is_transient() => {
                    tracing::debug!(%error, "local opens are not in the records yet");
                    tokio::time::sleep(FLUSH_PAUSE).await;
                }
                result => return result,
            }
        }
    }
}
