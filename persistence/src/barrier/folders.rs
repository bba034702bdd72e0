//! How this node gets the delegations of the folders and inode ranges in which its clients work, and
//! for how long they stay with the log when several nodes want them.
//!
//! A command that lacks only free delegations waits for them. That costs one log entry, and saves at
//! least two.

use std::collections::BTreeMap;
use std::time::Duration;

use parking_lot::Mutex;
use persistence_model::{Command, FileKey, Grip, State};
use tokio::time::{Instant, timeout_at};

use super::delegations::may_hold_all;
use super::propose::Proposer;
use crate::replica::local_node::LocalNode;
use crate::replica::log_entry::Entry;

/// Requests for different ranges seldom wait for each other.
const TURNS: u64 = 16;
/// The log decides for so long after the second conflict in a series. Each further one doubles it.
const SHARED_MIN: Duration = Duration::from_secs(1);
/// A delegation that has lasted so long was worth its entries, and ends a series of conflicts.
const WORTHWHILE_MS: u64 = 10_000;
/// Delegations whose conflicts are counted.
const CONFLICTS_MAX: usize = 4096;

/// What this node knows about them beside the records.
#[derive(Default)]
pub(crate) struct Folders {
    /// Held during a request, so that simultaneous commands need only one.
    turns: [tokio::sync::Mutex<()>; TURNS as usize],
    conflicts: Mutex<Conflicts>,
}

/// By delegation: the grant that this node has last asked back, and the conflicts before that one.
#[derive(Default)]
struct Conflicts(BTreeMap<FileKey, (u64, u32)>);

impl Conflicts {
    /// Counts a conflict, once for each grant, and tells how long the log should decide.
    fn count(&mut self, key: FileKey, grant: u64, was_worthwhile: bool) -> Duration {
        if self.0.len() >= CONFLICTS_MAX {
            self.0.clear();
        }
        let (last, earlier) = self.0.entry(key).or_insert((grant, 0));
        if *last != grant {
            *earlier = if was_worthwhile {
                0
            } else {
                earlier.saturating_add(1)
            };
            *last = grant;
        }
        // After the first one, the work has most likely moved to this node.
        let doublings = earlier.checked_sub(1);
        doublings.map_or(Duration::ZERO, |it| SHARED_MIN * 2u32.saturating_pow(it))
    }
}

impl Folders {
    /// For how long the log decides after a holder's consent.
    pub(super) fn shared_for(&self, node: &LocalNode, grip: Grip) -> Duration {
        let longest = node.config.shared_for;
        let Some(key) = grip.file.filter(|key| key.is_group()) else {
            return longest;
        };
        let (now, since) = (
            node.replica.log_time(),
            node.with_state(|it| it.granted_at(grip)),
        );
        let was_worthwhile = since.is_some_and(|since| since.plus(WORTHWHILE_MS) <= now);
        longest.min(self.conflicts.lock().count(key, grip.grant, was_worthwhile))
    }
}

/// Asks for the delegations that a command lacks. True: try to decide it here again.
pub(super) async fn acquire(
    proposer: &Proposer,
    command: (&Command, Option<FileKey>),
    deadline: Instant,
) -> bool {
    let node = &proposer.node;
    let lacking = || {
        let now = node.replica.log_time();
        let gets_all =
            |state: &State| state.may_be_delegated(now, None, node.id) && may_hold_all(node, state);
        node.with_state(|state| {
            let keys = state.delegations_for(command, node.id, now);
            (!keys.is_empty() && !gets_all(state)).then_some(keys)
        })
    };
    let Some(key) = lacking().and_then(|mut keys| keys.pop()) else {
        return false;
    };
    let ask = async {
        let turn = key.inode / FileKey::RANGE_INODES % TURNS;
        let _turn = proposer.folders.turns[turn as usize].lock().await;
        let (Some(keys), Some(incarnation)) = (lacking(), node.live_incarnation(node.id)) else {
            return true;
        };
        let ask = Command::Delegate {
            node: node.id,
            incarnation,
            files: keys.into_iter().map(Some).collect(),
        };
        let left = deadline.saturating_duration_since(Instant::now());
        proposer.propose(Entry::Plain(ask), left).await.is_ok()
    };
    // Boxed, so that no caller's future contains those of Raft.
    timeout_at(deadline, Box::pin(ask)).await.unwrap_or(false)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_series_of_conflicts_doubles_the_time_in_the_log() {
        let (mut conflicts, key) = (Conflicts::default(), FileKey::default().contents());
        let mut seconds =
            |grant, was_worthwhile| conflicts.count(key, grant, was_worthwhile).as_secs();
        assert_eq!(
            [1, 1, 2, 3, 3, 4].map(|it| seconds(it, false)),
            [0, 0, 1, 2, 2, 4]
        );
        assert!((5..100).all(|grant| seconds(grant, false) >= 8));
        assert_eq!([seconds(100, true), seconds(101, false)], [0, 1]);
    }
}
