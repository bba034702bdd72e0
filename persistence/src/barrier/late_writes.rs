//! Keeps this node's `LateWriter` records true: the files that it may change although no recorded
//! open shows it. They are blocked if the node ends without a fence.
//!
//! The node announces a file, or its folder, before it changes that file without the log. It removes
//! a record when it is no longer in such use, and its earlier I/O has returned.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use persistence_model::{
    Command, FenceCommand, FileKey, Grip, Holder, Incarnation, LATE_WRITERS_AT_ONCE, LateWriter,
    LocalChange, Outcome, RequestedDurability, ShareId, State, WithLocks,
};
use raftstore::Point;
use tokio::time::{Instant, sleep};

use super::propose::Proposer;
use crate::error::StoreError;
use crate::replica::local_node::LocalNode;
use crate::replica::log_entry::Entry;

/// Pause between two rounds, while there is work.
const PAUSE: Duration = Duration::from_millis(100);
/// An announcement that is not used for so long is given up.
const IDLE: Duration = Duration::from_secs(2);
/// Folders are announced from so many changes of different files on, each within [`IDLE`] of the
/// last. A single save then blocks no folder.
const SERIES_MIN: u32 = 8;
/// The most announcements of a node.
const ANNOUNCED_MAX: usize = 4096;
/// Longest wait for one command.
const PROPOSE_MAX: Duration = Duration::from_secs(5);

/// The files and folders that this node changes without the log.
#[derive(Default)]
pub(crate) struct ChangedFiles(Mutex<Announcements>);

#[derive(Default)]
struct Announcements {
    by_key: BTreeMap<FileKey, Announcement>,
    series: Option<Series>,
}

/// It is listed before it is proposed, so that its record never looks unused.
struct Announcement {
    used: Instant,
    is_recorded: bool,
}

/// Changes that have followed each other closely.
#[derive(Clone, Copy)]
struct Series {
    files: u32,
    last: LocalChange,
    at: Instant,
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

/// The keys of the file's own record and of its folder's. Either would show a change.
fn keys_of(state: &State, change: LocalChange, folder: Option<FileKey>) -> [Option<FileKey>; 2] {
    let file = match change {
        LocalChange::File(file) => Some(file),
        LocalChange::Name => None,
    };
    let folder = folder.and_then(|folder| state.folder_that_shows(change, folder));
    [file, folder]
}

/// The share and path of a command that this node could decide. None: the log decides it anyway.
fn place_of<'a>(state: &State, command: &'a Command) -> Option<(ShareId, &'a str)> {
    match command {
        Command::OpenFile(r) | Command::ReserveOpen(r) => {
            let is_persistent = matches!(r.durability, RequestedDurability::Persistent { .. });
            (!is_persistent && !r.replay).then_some((r.share, &r.path))
        }
        Command::RenameIntent { open, new_path, .. } => {
            let open = state.open(*open).filter(|open| state.is_local(open.id))?;
            Some((open.share, new_path))
        }
        _ => None,
    }
}

impl Announcements {
    /// Counts a change that no record shows, and chooses what to announce for it.
    fn choose(&mut self, change: LocalChange, keys: [Option<FileKey>; 2]) -> Option<FileKey> {
        let ([file, folder], now) = (keys, Instant::now());
        let series = self.series.filter(|it| now - it.at < IDLE);
        let is_repeated = file.is_some() && series.is_some_and(|it| it.last == change);
        let files = series.map_or(1, |it| it.files.saturating_add(u32::from(!is_repeated)));
        self.series = Some(Series {
            files,
            last: change,
            at: now,
        });
        let key = match files >= SERIES_MIN {
            true => folder.or(file)?,
            false => file.filter(|_| is_repeated)?,
        };
        if self.by_key.len() >= ANNOUNCED_MAX {
            self.by_key.retain(|_, it| now - it.used < IDLE);
        }
        let is_recent = |key| self.by_key.get(key).is_some_and(|it| now - it.used < IDLE);
        let is_listed = keys.iter().flatten().any(is_recent);
        (!is_listed && self.by_key.len() < ANNOUNCED_MAX).then_some(key)
    }
}

impl ChangedFiles {
    /// Tells whether this node may begin a change without the log.
    pub(super) fn permit(
        &self,
        node: &LocalNode,
        state: &State,
        (change, folder): (LocalChange, Option<FileKey>),
    ) -> bool {
        if needs_no_record(node, state) {
            return true;
        }
        let Announcements { by_key, series } = &mut *self.0.lock();
        let mut keys = keys_of(state, change, folder).into_iter().flatten();
        keys.any(|key| {
            // The records end with their incarnation.
            let usable = by_key.get_mut(&key);
            let usable = usable.filter(|it| it.is_recorded && state.is_late_writer(node.id, key));
            let Some(announcement) = usable else {
                return false;
            };
            announcement.used = Instant::now();
            if let Some(series) = series.as_mut().filter(|_| key.is_contents()) {
                series.at = announcement.used;
            }
            true
        })
    }

    /// The announcement with which this node could decide a command, if one is worthwhile.
    fn wanted(
        &self,
        node: &LocalNode,
        state: &State,
        (command, folder): (&Command, Option<FileKey>),
    ) -> Option<(FileKey, ShareId, String)> {
        let (change, (share, path)) = (command.local_change()?, place_of(state, command)?);
        let own = |(grip, holder): (Grip, Holder)| (holder.node == node.id).then_some(grip);
        let of_names = state.holder_of_names(folder).and_then(own);
        let grip = match change {
            LocalChange::File(file) => state.holder_of(file).and_then(own),
            LocalChange::Name => of_names,
        };
        let is_held = grip.is_some_and(|grip| !grip.is_range() || of_names.is_some());
        if !is_held || !state.blocks_files() || needs_no_record(node, state) {
            return None;
        }
        // Clients of other nodes may work in the folder of a single delegated file.
        let keys = keys_of(state, change, folder.filter(|_| of_names.is_some()));
        let key = self.0.lock().choose(change, keys)?;
        let path = match key.is_contents() {
            true => format!("{}*", path.trim_end_matches(|letter| letter != '\\')),
            false => path.to_owned(),
        };
        Some((key, share, path))
    }

    /// Ends the announcements that are idle, and returns the records that no other one needs.
    fn unused(&self, node: &LocalNode, state: &State) -> Vec<LateWriter> {
        let by_key = &mut self.0.lock().by_key;
        by_key.retain(|_, it| it.used.elapsed() < IDLE);
        let unused = (state.late_writers_of(node.id)).filter(|it| !by_key.contains_key(&it.file));
        unused.cloned().collect()
    }
}

/// Announces the file or folder of a command that could not be decided here. True: try it again.
pub(super) async fn announce(
    proposer: &Proposer,
    command: &Command,
    folder: Option<FileKey>,
) -> bool {
    let (node, changed) = (&proposer.node, &proposer.changed_files);
    let wanted = node.with_state(|state| changed.wanted(node, state, (command, folder)));
    let (Some(file), Some(by)) = (wanted, node.live_incarnation(node.id)) else {
        return false;
    };
    let (key, used) = (file.0, Instant::now());
    let is_recorded = false;
    (changed.0.lock().by_key).insert(key, Announcement { used, is_recorded });
    let (node, files) = (node.id, vec![file]);
    let outcome = Box::pin(propose(
        proposer,
        FenceCommand::MayChange { node, by, files },
    ))
    .await;
    let by_key = &mut changed.0.lock().by_key;
    // After a long wait it counts as idle, and its record may be about to go.
    match by_key.get_mut(&key).filter(|it| it.used == used) {
        Some(announcement) if outcome == Ok(Outcome::Done) => announcement.is_recorded = true,
        Some(_) => drop(by_key.remove(&key)),
        None => {}
    }
    by_key.get(&key).is_some_and(|it| it.is_recorded)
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
            if !node.with_state(has_records) {
                break;
            }
            sleep(PAUSE).await;
            if let Err(error) = settle(&proposer, by).await {
                tracing::debug!(%error, "the files that this node may change are not updated yet");
            }
        }
    }
}

/// Removes the unused records. One that is announced again meanwhile has changed, and so stays.
async fn settle(proposer: &Arc<Proposer>, by: Incarnation) -> Result<(), StoreError> {
    let node = &proposer.node;
    let mut writers = node.with_state(|state| proposer.changed_files.unused(node, state));
    if writers.is_empty() {
        return Ok(());
    }
    // From here on a local open is recorded or closed, and an open that was taken admits no I/O.
    let files = |state: &State| match writers.iter().any(|it| it.file.is_contents()) {
        true => state.local_files().into_iter().map(|it| it.0).collect(),
        false => writers.iter().map(|it| it.file).collect(),
    };
    let until = Instant::now() + PROPOSE_MAX;
    (proposer.flush(Point::FlushForAge, WithLocks::No, files, until)).await?;
    node.raft.read_barrier(PROPOSE_MAX).await?;
    let inflight = &node.replica.inflight;
    let earlier = inflight.accesses();
    if !earlier.is_empty() {
        sleep(PAUSE).await;
    }
    let hanging = inflight.accesses();
    let hanging = hanging.intersection(&earlier);
    let hanging: BTreeSet<FileKey> = hanging.flat_map(|it| [it.0, it.0.unnamed()]).collect();
    let may_hang = |key: FileKey| match key.is_contents() {
        true => hanging.iter().any(|file| file.volume == key.volume),
        false => hanging.contains(&key),
    };
    // This process knows nothing of the I/O of an earlier one.
    writers.retain(|it| !may_hang(it.file) && !inflight.is_incomplete());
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
