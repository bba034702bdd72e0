//! The order for a snapshot, its progress and its result.

use std::{
    io,
    path::{Path, PathBuf},
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicU64},
    },
    time::Duration,
};

use super::zfs;
use crate::{own_file::OwnFile, posix::program};

/// In the root of a share: its copies, or btrfs snapshots.
pub(in crate::posix) const SNAPSHOTS: &str = OwnFile::Snapshots.name();

/// A way to make snapshots.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum SnapshotTool {
    /// Of the subvolume that the share is.
    Btrfs,
    /// Of the dataset that holds the share.
    Zfs,
    /// Of a directory of CephFS.
    Ceph,
    /// File by file.
    Copies,
    /// By a program of the operator's.
    Program(PathBuf),
}

impl SnapshotTool {
    /// The bytes that only the snapshot at this path holds now; None where that cannot be asked.
    ///
    /// # Errors
    /// The file system's program is missing, fails, or takes longer than `limit`.
    pub fn held_bytes(&self, path: &str, limit: Duration) -> io::Result<Option<u64>> {
        let said = match self {
            Self::Btrfs => program::run(
                Path::new("btrfs"),
                &["filesystem", "du", "-s", "--raw", path],
                limit,
            )?,
            Self::Zfs if path.starts_with('/') => zfs::sizes(path, limit)?,
            _ => return Ok(None),
        };
        // Both end with a line of all its bytes and its own.
        let own = said
            .lines()
            .last()
            .and_then(|line| line.split_whitespace().nth(1)?.parse().ok());
        own.map(Some)
            .ok_or_else(|| io::Error::other(format!("no size in {said:?}")))
    }
}

/// One snapshot.
#[derive(Clone, Debug)]
pub struct SnapshotJob {
    /// How it is made.
    pub tool: SnapshotTool,
    /// The path of the share's root.
    pub directory: String,
    /// Unique on the file system: letters, digits, dots and dashes.
    pub name: String,
    /// Location of an earlier copy, with which unchanged files are shared.
    pub previous: Option<String>,
    /// A file that has not changed for so long has no write under way.
    pub quiet_after: Duration,
    /// A backup program is going to change it.
    pub writable: bool,
    /// The clients that change the share while it is copied. None: there are none.
    pub writers: Option<Arc<dyn ShareWriters>>,
}

/// The SMB clients of a share, at all nodes. All calls block.
pub trait ShareWriters: Send + Sync + std::fmt::Debug {
    /// Waits until the changes that are in progress now have ended.
    ///
    /// # Errors
    /// A node does not confirm that.
    fn drain(&self) -> io::Result<()>;

    /// Makes new changes wait until [`Self::release`], and for [`Self::hold_max`] at most.
    fn hold(&self);

    /// Lets the changes continue.
    fn release(&self);

    /// The longest hold.
    fn hold_max(&self) -> Duration;
}

/// How far a copy has come.
#[derive(Debug, Default)]
pub struct SnapshotProgress {
    /// Files and directories.
    pub files: AtomicU64,
    /// New room.
    pub bytes: AtomicU64,
    /// Set to end it.
    pub is_cancelled: AtomicBool,
}

/// A snapshot that is on disk.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct SnapshotMade {
    /// For [`crate::Backend::snapshot`].
    pub location: String,
    /// New room that it took; None where it takes room only as the share changes.
    pub bytes: Option<u64>,
    /// The first files that it lacks, or that may be torn.
    pub flaws: Vec<String>,
}

/// A program is killed after this time.
pub(super) const PROGRAM_MAX: Duration = Duration::from_mins(10);
