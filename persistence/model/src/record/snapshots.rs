//! The snapshots of a share, and the rule by which they are made and kept.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};
use smb_types::Guid;

use crate::id::{Incarnation, NodeId, ShareId};

const HOUR_S: u64 = 3600;
const DAY_S: u64 = 24 * HOUR_S;
/// Snapshots of one share on CephFS that a schedule leaves. Ceph takes 100 of one directory
/// (`mds_max_snaps_per_dir`); the rest is for the next one and for backups.
pub const CEPHFS_SNAPSHOTS_KEPT: usize = 90;
/// 1970 began on a Thursday; weeks begin on Monday.
const SINCE_MONDAY_S: u64 = 3 * DAY_S;
/// A scheduled snapshot is tried again so long after a failure.
const RETRY_S: u64 = 600;

/// All about the snapshots of one share.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct ShareSnapshots {
    /// The share.
    pub share: ShareId,
    /// For new ones; None: the best that the file system has.
    pub method: Option<SnapshotMethod>,
    /// The schedule.
    pub keep: Retention,
    /// By their time, in seconds since 1970.
    pub snapshots: BTreeMap<u64, Snapshot>,
    /// Time of the last one that failed, and why; until the next one is made.
    pub failure: Option<(u64, String)>,
}

/// How a snapshot is made.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum SnapshotMethod {
    /// By btrfs.
    Btrfs,
    /// By ZFS.
    Zfs,
    /// By CephFS.
    Cephfs,
    /// File by file.
    Copies,
    /// By the program in the nodes' configuration.
    Program,
}

/// For how many periods, in UTC, the first scheduled snapshot is kept. All 0: no schedule.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct Retention {
    /// Hours.
    pub hourly: u16,
    /// Days.
    pub daily: u16,
    /// Weeks.
    pub weekly: u16,
}

/// One snapshot.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Snapshot {
    /// Random: the volume in the keys of its files.
    pub volume: u64,
    /// Why it exists.
    pub origin: SnapshotOrigin,
    /// None: another program has made it, and it is never removed from its disk.
    pub method: Option<SnapshotMethod>,
    /// How far it is.
    pub state: SnapshotState,
}

/// Why a snapshot exists.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum SnapshotOrigin {
    /// An operator wants it.
    Operator,
    /// The schedule.
    Schedule,
    /// A shadow copy set, with which it ends.
    Backup(Guid),
}

/// How far a snapshot is.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum SnapshotState {
    /// By this incarnation of a node alone.
    Making(NodeId, Incarnation),
    /// Clients see it.
    Ready(SnapshotContent),
    /// Parts of it may be on disk yet.
    Removing,
}

/// A snapshot on disk.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct SnapshotContent {
    /// Its directory: below the share's root, or absolute.
    pub location: String,
    /// New room that it took, where that is known.
    pub bytes: Option<u64>,
    /// Caches that were not written, and files that are missing or torn.
    pub flaws: Vec<String>,
}

impl Snapshot {
    /// None unless clients see it.
    #[must_use]
    pub const fn content(&self) -> Option<&SnapshotContent> {
        match &self.state {
            SnapshotState::Ready(content) => Some(content),
            SnapshotState::Making(..) | SnapshotState::Removing => None,
        }
    }
}

impl Retention {
    /// Most snapshots that it keeps.
    #[must_use]
    pub fn total(self) -> usize {
        self.periods().map(|(_, count)| count).sum()
    }

    /// Lengths and counts, the shortest first.
    fn periods(self) -> impl Iterator<Item = (u64, usize)> {
        let all = [
            (HOUR_S, self.hourly.into()),
            (DAY_S, self.daily.into()),
            (7 * DAY_S, self.weekly.into()),
        ];
        all.into_iter().filter(|(_, count)| *count > 0)
    }
}

const fn period(time_s: u64, length_s: u64) -> u64 {
    time_s.saturating_add(SINCE_MONDAY_S) / length_s
}

impl ShareSnapshots {
    fn scheduled(&self) -> impl DoubleEndedIterator<Item = (u64, &Snapshot)> + Clone {
        let all = self
            .snapshots
            .iter()
            .map(|(time_s, snapshot)| (*time_s, snapshot));
        all.filter(|(_, snapshot)| snapshot.origin == SnapshotOrigin::Schedule)
    }

    /// Tells whether the schedule wants a snapshot now.
    #[must_use]
    pub fn is_due(&self, now_s: u64) -> bool {
        let Some((length_s, _)) = self.keep.periods().next() else {
            return false;
        };
        let is_in_the_way = |(time_s, snapshot): (u64, &Snapshot)| match snapshot.state {
            SnapshotState::Making(..) => true,
            SnapshotState::Ready(_) => period(time_s, length_s) == period(now_s, length_s),
            SnapshotState::Removing => false,
        };
        let has_just_failed = self
            .failure
            .as_ref()
            .is_some_and(|(at_s, _)| now_s.abs_diff(*at_s) < RETRY_S);
        !has_just_failed && !self.scheduled().any(is_in_the_way)
    }

    /// The oldest scheduled snapshots that have to go so that CephFS takes further ones. The newest
    /// one always stays.
    #[must_use]
    pub fn over_cephfs_limit(&self) -> Vec<u64> {
        let counts = |snapshot: &Snapshot| {
            snapshot.method == Some(SnapshotMethod::Cephfs) && snapshot.content().is_some()
        };
        let all = self.snapshots.values().filter(|one| counts(one)).count();
        let scheduled = self.scheduled().filter(|(_, snapshot)| counts(snapshot));
        let mut oldest: Vec<u64> = scheduled.map(|(time_s, _)| time_s).collect();
        oldest.pop();
        oldest.truncate(all.saturating_sub(CEPHFS_SNAPSHOTS_KEPT));
        oldest
    }

    /// Scheduled snapshots that no period keeps. Only periods with a snapshot count: neither an
    /// outage nor a wrong clock removes them all. Snapshots after `now_s` stay and do not count:
    /// they would take the place of every new one.
    pub(crate) fn surplus(&self, now_s: u64) -> Vec<u64> {
        let ready = self
            .scheduled()
            .filter(|(time_s, _)| *time_s <= now_s)
            .filter_map(|(time_s, snapshot)| snapshot.content().map(|_| time_s));
        let mut kept = BTreeSet::new();
        for (length_s, count) in self.keep.periods() {
            let mut firsts: Vec<u64> = ready.clone().collect();
            firsts.dedup_by_key(|time_s| period(*time_s, length_s));
            kept.extend(firsts.into_iter().rev().take(count));
        }
        ready
            .filter(|time_s| !kept.is_empty() && !kept.contains(time_s))
            .collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn snapshots_dated_in_the_future_do_not_displace_new_ones() {
        let snapshot = Snapshot {
            volume: 0,
            origin: SnapshotOrigin::Schedule,
            method: None,
            state: SnapshotState::Ready(SnapshotContent::default()),
        };
        let all = ShareSnapshots {
            keep: Retention {
                hourly: 2,
                ..Retention::default()
            },
            snapshots: [1, 2, 3, 700, 701]
                .map(|hour| (hour * HOUR_S, snapshot.clone()))
                .into(),
            ..ShareSnapshots::default()
        };
        assert_eq!(all.surplus(3 * HOUR_S), [HOUR_S]);
    }

    #[test]
    fn the_oldest_scheduled_snapshots_make_way_on_cephfs() {
        let with = |count: u64, method| {
            let snapshot = |time_s| Snapshot {
                volume: time_s,
                origin: if time_s < 3 {
                    SnapshotOrigin::Operator
                } else {
                    SnapshotOrigin::Schedule
                },
                method: Some(method),
                state: SnapshotState::Ready(SnapshotContent::default()),
            };
            ShareSnapshots {
                snapshots: (0..count)
                    .map(|time_s| (time_s, snapshot(time_s)))
                    .collect(),
                ..ShareSnapshots::default()
            }
        };
        assert_eq!(with(90, SnapshotMethod::Cephfs).over_cephfs_limit(), [0; 0]);
        assert_eq!(with(92, SnapshotMethod::Cephfs).over_cephfs_limit(), [3, 4]);
        assert_eq!(with(200, SnapshotMethod::Btrfs).over_cephfs_limit(), [0; 0]);
    }
}
