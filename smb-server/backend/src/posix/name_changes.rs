//! The changes that this process has lately made to directories, for the other nodes: with
//! them a node need not read a directory again that only Holdfast has changed.

use std::collections::VecDeque;
use std::time::{Duration, Instant};

use parking_lot::{Mutex, RecursiveRwLock, RecursiveRwLockReadGuard};

use super::name_cache::Identity;

/// Changes that are kept, of all directories together.
const KEPT_MAX: usize = 8192;
/// Changes in one answer.
const TOLD_MAX: usize = 512;
/// How long an answer waits for a change that is under way.
const UNDER_WAY_MAX: Duration = Duration::from_millis(50);
const STRIPES: usize = 64;

static KEPT: Mutex<VecDeque<(Instant, Identity, NameChange)>> = Mutex::new(VecDeque::new());
static UNDER_WAY: [RecursiveRwLock<()>; STRIPES] = [const { RecursiveRwLock::new(()) }; STRIPES];

/// One name added to a directory or removed from it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct NameChange {
    /// Hash of the directory's times before the change.
    pub before: u64,
    /// The same after it.
    pub after: u64,
    /// Hash of the new name, folded.
    pub added: Option<u64>,
}

/// The other nodes of a cluster.
pub trait NamePeers: std::fmt::Debug + Send + Sync {
    /// What [`recent_name_changes`] gives at all of them, for a time that began `within` before
    /// this call. None if one of them does not say. Blocks.
    fn changes(&self, inode: u64, within: Duration) -> Option<Vec<NameChange>>;
}

fn stripe(inode: u64) -> &'static RecursiveRwLock<()> {
    &UNDER_WAY[usize::try_from(inode % STRIPES as u64).expect("less than STRIPES")]
}

/// Held from before a change until it is recorded.
pub(super) fn begin(inode: u64) -> RecursiveRwLockReadGuard<'static, ()> {
    stripe(inode).read()
}

pub(super) fn record(directory: Identity, change: NameChange) {
    let mut kept = KEPT.lock();
    if kept.len() == KEPT_MAX {
        kept.pop_front();
    }
    kept.push_back((Instant::now(), directory, change));
}

/// The changes to directories with this inode number, oldest first; None if there were too many.
/// Those of another file system do no harm: their times fit nothing. Blocks for a moment.
#[must_use]
pub fn recent_name_changes(inode: u64, within: Duration) -> Option<Vec<NameChange>> {
    let asked = Instant::now();
    drop(stripe(inode).try_write_for(UNDER_WAY_MAX));
    recorded(inode, within + asked.elapsed(), None)
}

/// The same without those that are under way, and without the names that the backend `asker` has
/// added itself.
pub(super) fn recorded(
    inode: u64,
    within: Duration,
    asker: Option<u64>,
) -> Option<Vec<NameChange>> {
    let (kept, now) = (KEPT.lock(), Instant::now());
    let older = kept.partition_point(|(at, ..)| now.saturating_duration_since(*at) > within);
    let is_complete = older > 0 || kept.len() < KEPT_MAX;
    let of_directory = kept.range(older..).filter(|(_, of, _)| of.inode == inode);
    let changes: Vec<_> = of_directory
        .map(|(_, of, change)| NameChange {
            added: change.added.filter(|_| Some(of.backend) != asker),
            ..*change
        })
        .collect();
    (is_complete && changes.len() <= TOLD_MAX).then_some(changes)
}
