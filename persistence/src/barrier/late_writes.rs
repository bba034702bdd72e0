//! Keeps this node's `LateWriter` records true: the files that it may change although no recorded
//! open shows it. They are blocked if the node ends without a fence.
//!
//! The node announces a file before it opens that file for changes without the log. It removes a
//! record when the file is no longer in such use, and its earlier I/O has returned.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use persistence_model::{
    Command, FenceCommand, FileKey, Incarnation, LATE_WRITERS_AT_ONCE, LateWriter, LocalChange,
    OpenRequest, Outcome, RequestedDurability, ShareId, State, WithLocks,
};
use tokio::sync::Notify;
use tokio::time::{Instant, sleep, timeout_at};

use super::propose::Proposer;
use crate::error::StoreError;
use crate::replica::local_node::LocalNode;
use crate::replica::log_entry::Entry;

/// Pause between two rounds, while there is work.
const PAUSE: Duration = Duration::from_millis(100);
/// An announced file that is not opened for so long is given up.
const IDLE: Duration = Duration::from_secs(2);
/// A file is announced after so many opens for changes, each within [`IDLE`] of the last.
const OPENS_MIN: u32 = 2;
/// Files whose opens are counted, and files that are announced.
const FILES_MAX: usize = 4096;
/// Longest wait for one command.
const PROPOSE_MAX: Duration = Duration::from_secs(5);

/// The files that this node opens for changes again and again.
#[derive(Default)]
pub(crate) struct ChangedFiles {
    files: Mutex<Files>,
    /// Ends the pause between two rounds.
    is_wanted: Notify,
}

#[derive(Default)]
struct Files {
    /// How often the log has opened each, and when last.
    counted: BTreeMap<FileKey, (u32, Instant)>,
    wanted: BTreeMap<FileKey, (ShareId, String)>,
    /// When each was last used.
    announced: BTreeMap<FileKey, Instant>,
}

/// Tells whether this node's files will never be blocked for its silence, or never be used by
/// another node meanwhile.
fn needs_no_record(node: &LocalNode, state: &State) -> bool {
    let has_program =
        |levels: &[String]| levels.iter().any(|it| it != persistence_model::CEPH_FENCE);
    !node.config.fence.blocks_files()
        || state
            .fence_settings()
            .is_some_and(|it| has_program(&it.levels))
        || (state.nodes()).all(|other| other.id == node.id || other.is_voter_only())
}

impl ChangedFiles {
    /// Tells whether this node may begin a change without the log.
    pub(super) fn permit(&self, node: &LocalNode, state: &State, change: LocalChange) -> bool {
        if needs_no_record(node, state) {
            return true;
        }
        let LocalChange::File(file) = change else {
            return false;
        };
        let mut files = self.files.lock();
        let used = files.announced.get_mut(&file);
        // The records end with their incarnation.
        let used = used.filter(|_| state.is_late_writer(node.id, file));
        used.map(|used| *used = Instant::now()).is_some()
    }

    /// Counts an open that goes through the log.
    pub(super) fn count(&self, node: &LocalNode, request: &OpenRequest) {
        let Some(file) = request.file.filter(|_| request.may_change()) else {
            return;
        };
        // The log decides every persistent open.
        let is_persistent = matches!(request.durability, RequestedDurability::Persistent { .. });
        let (is_useful, is_own) = node.with_state(|state| {
            let is_own = (state.holder_of(file)).is_some_and(|(_, it)| it.node == node.id);
            (
                state.blocks_files() && !needs_no_record(node, state),
                is_own,
            )
        });
        if is_persistent || !is_useful {
            return;
        }
        let (file, now, mut files) = (file.unnamed(), Instant::now(), self.files.lock());
        if files.counted.len() >= FILES_MAX {
            files.counted.clear();
        }
        let (opens, last) = files.counted.entry(file).or_insert((0, now));
        *opens = if now - *last < IDLE { *opens + 1 } else { 1 };
        *last = now;
        let is_frequent = *opens >= OPENS_MIN;
        let has_room = files.announced.len() + files.wanted.len() < FILES_MAX;
        if is_frequent && is_own && has_room && !files.announced.contains_key(&file) {
            files.counted.remove(&file);
            (files.wanted).insert(file, (request.share, request.path.clone()));
            node.replica.has_late_writers.notify_one();
            self.is_wanted.notify_one();
        }
    }

    /// Stops using the files that are idle, and returns the others.
    fn in_use(&self) -> BTreeSet<FileKey> {
        let mut files = self.files.lock();
        files.announced.retain(|_, used| used.elapsed() < IDLE);
        files.announced.keys().copied().collect()
    }
}

/// Costs nothing while this node has no such records.
pub(crate) async fn run(proposer: Arc<Proposer>) {
    let node = &proposer.node;
    // A node whose files are never blocked only has to keep its records few.
    let at_least = match node.config.fence.blocks_files() {
        true => 1,
        false => LATE_WRITERS_AT_ONCE,
    };
    let has_records = |state: &State| state.late_writers_of(node.id).nth(at_least - 1).is_some();
    loop {
        node.replica.has_late_writers.notified().await;
        while let Some(by) = node.live_incarnation(node.id) {
            let is_wanted = !proposer.changed_files.files.lock().wanted.is_empty();
            if !is_wanted && !node.with_state(has_records) {
                break;
            }
            if let Err(error) = round(&proposer, by).await {
                tracing::debug!(%error, "the files that this node may change are not updated yet");
                sleep(PAUSE).await;
            }
        }
    }
}

/// Announces files as soon as they are wanted, and settles the idle ones after a pause. Both never
/// overlap: a file that was just announced would look idle.
async fn round(proposer: &Arc<Proposer>, by: Incarnation) -> Result<(), StoreError> {
    let (end, is_wanted) = (Instant::now() + PAUSE, &proposer.changed_files.is_wanted);
    announce(proposer, by).await?;
    while Instant::now() < end && timeout_at(end, is_wanted.notified()).await.is_ok() {
        announce(proposer, by).await?;
    }
    settle(proposer, by).await
}

async fn announce(proposer: &Proposer, by: Incarnation) -> Result<(), StoreError> {
    let wanted = std::mem::take(&mut proposer.changed_files.files.lock().wanted);
    let wanted = wanted.into_iter().take(LATE_WRITERS_AT_ONCE);
    let files: Vec<_> = wanted.map(|(file, it)| (file, it.0, it.1)).collect();
    if files.is_empty() {
        return Ok(());
    }
    let keys: Vec<FileKey> = files.iter().map(|it| it.0).collect();
    let node = proposer.node.id;
    if propose(proposer, FenceCommand::MayChange { node, by, files }).await? == Outcome::Done {
        let used = keys.into_iter().map(|file| (file, Instant::now()));
        proposer.changed_files.files.lock().announced.extend(used);
    }
    Ok(())
}

async fn settle(proposer: &Arc<Proposer>, by: Incarnation) -> Result<(), StoreError> {
    let (node, in_use) = (&proposer.node, proposer.changed_files.in_use());
    let mut writers: Vec<LateWriter> = node.with_state(|state| {
        let unused = (state.late_writers_of(node.id)).filter(|it| !in_use.contains(&it.file));
        unused.cloned().collect()
    });
    if writers.is_empty() {
        return Ok(());
    }
    // From here on a local open is recorded or closed, and an open that was taken admits no I/O.
    let files = |_: &State| writers.iter().map(|it| it.file).collect();
    (proposer.flush(WithLocks::No, files, Instant::now() + PROPOSE_MAX)).await?;
    node.raft.read_barrier(PROPOSE_MAX).await?;
    let inflight = &node.replica.inflight;
    let earlier = inflight.accesses();
    if !earlier.is_empty() {
        sleep(PAUSE).await;
    }
    let hanging = inflight.accesses();
    let hanging = hanging.intersection(&earlier);
    let hanging: BTreeSet<FileKey> = hanging.flat_map(|it| [it.0, it.0.unnamed()]).collect();
    // This process knows nothing of the I/O of an earlier one.
    writers.retain(|it| !hanging.contains(&it.file) && !inflight.is_incomplete());
    for writers in writers.chunks(LATE_WRITERS_AT_ONCE).map(<[_]>::to_vec) {
        let node = node.id;
        propose(proposer, FenceCommand::Settled { node, by, writers }).await?;
    }
    Ok(())
}

async fn propose(proposer: &Proposer, command: FenceCommand) -> Result<Outcome, StoreError> {
    let entry = Entry::Plain(Command::Fence(command));
    proposer.propose(entry, PROPOSE_MAX).await
}
