//! Snapshots of shares: the previous versions of their files.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// The ways to make one; `auto` is the best that the file system has.
pub const METHODS: [&str; 6] = ["auto", "btrfs", "zfs", "cephfs", "copies", "program"];

/// The snapshots of a share.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct ShareSnapshotsView {
    /// The share.
    pub share: String,
    /// One of [`METHODS`].
    pub method: String,
    /// Hours for which a scheduled one is kept.
    pub hourly: u16,
    /// Days.
    pub daily: u16,
    /// Weeks.
    pub weekly: u16,
    /// Free bytes of the share's file system, if it tells in time.
    pub free_bytes: Option<u64>,
    /// The oldest first.
    pub snapshots: Vec<SnapshotView>,
    /// The last one that failed, and why; until the next one is made.
    pub failure: Option<String>,
}

impl ShareSnapshotsView {
    /// A snapshot that was begun: ready, or being made.
    ///
    /// # Errors
    /// Why it was not made.
    pub fn outcome_of(self, name: &str) -> Result<SnapshotView, NotCreated> {
        let failure = self.failure.filter(|failure| failure.starts_with(name));
        let found = self
            .snapshots
            .into_iter()
            .find(|one| one.name == name && one.state != "removing");
        found.ok_or_else(|| failure.map_or(NotCreated::Gone, NotCreated::Failed))
    }
}

/// One snapshot.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct SnapshotView {
    /// As clients name it: `@GMT-2026.12.24-18.00.00`.
    pub name: String,
    /// The same in seconds since 1970.
    pub unix_s: u64,
    /// `making`, `ready` or `removing`.
    pub state: String,
    /// `operator`, `schedule` or `backup`.
    pub origin: String,
    /// How it was made; none: by another program.
    pub method: Option<String>,
    /// Its directory, once it is ready.
    pub path: Option<String>,
    /// New room that it took; none where the file system does not tell.
    pub bytes: Option<u64>,
    /// Bytes that it alone holds now; only when `room` is asked for, on btrfs and ZFS.
    pub held_bytes: Option<u64>,
    /// Files so far, at the node that is making it.
    pub files: Option<u64>,
    /// Caches that were not written, and files that are missing or torn; ten at most.
    pub flaws: Vec<String>,
}

/// Limits a list.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct OfSnapshots {
    /// To this share.
    #[serde(default)]
    pub share: Option<String>,
    /// Measure `held_bytes`, which may take minutes.
    #[serde(default)]
    pub room: bool,
}

/// Begins a snapshot.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct SnapshotCreate {
    /// The share.
    pub share: String,
    /// Seconds that clients have for writing what they cache: 10, and 30 at most.
    #[serde(default)]
    pub wait_s: Option<u64>,
}

/// Shows a snapshot that another program has made.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct SnapshotAdd {
    /// The share.
    pub share: String,
    /// Its name, or its time in UTC.
    pub snapshot: String,
    /// The share's root in it.
    pub path: String,
}

/// Removes a snapshot.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct SnapshotRemove {
    /// The share.
    pub share: String,
    /// Its name, or its time in UTC.
    pub snapshot: String,
}

/// Changes method and schedule; a field that is left out stays.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct SnapshotSchedule {
    /// The share.
    pub share: String,
    /// One of [`METHODS`].
    #[serde(default)]
    pub method: Option<String>,
    /// Hours for which one is kept.
    #[serde(default)]
    pub hourly: Option<u16>,
    /// Days.
    #[serde(default)]
    pub daily: Option<u16>,
    /// Weeks.
    #[serde(default)]
    pub weekly: Option<u16>,
}

/// Why a snapshot that was ordered does not exist.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum NotCreated {
    /// Its node has recorded this failure.
    #[error("not created: {0}")]
    Failed(String),
    /// No failure is recorded.
    #[error("not created: it was removed, or its node has failed")]
    Gone,
}
