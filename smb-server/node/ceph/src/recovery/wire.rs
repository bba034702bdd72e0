//! The messages between a node and its `ceph-recovery` process.
//!
//! The node sends lines of JSON: a [`Logon`], and then pairs of a number and a [`Call`]. Each answer
//! has three numbers of 64 bits (the call's number, 1 for an error, a length) and that many bytes.

use std::path::PathBuf;

use serde::{Deserialize, Serialize};

/// The name of the hidden command.
pub(super) const COMMAND: &str = "ceph-recovery";

/// How to reach one file system.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(super) struct Logon {
    pub(super) conf: PathBuf,
    pub(super) file_system: String,
    /// The user that may read its objects, and the one that may ask its metadata servers.
    pub(super) data_user: String,
    pub(super) mds_user: String,
}

/// The objects of a file without striping.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Objects {
    pub(super) pool: i64,
    pub(super) namespace: String,
    pub(super) inode: u64,
    pub(super) object_bytes: u64,
}

#[derive(Debug, Serialize, Deserialize)]
pub(super) enum Call {
    /// The output of `dump inode` at the responsible MDS. Empty: it is not cached there.
    Inode(u64),
    /// Waits for the newest OSD map, and finds the end of the data between two offsets. Answers
    /// with that end and the largest file size, as JSON.
    Size(Objects, u64, u64),
    /// So many bytes from an offset.
    Read(Objects, u64, usize),
}
