//! Why Ceph has not answered a question, or has not carried a command out.

use std::time::Duration;

use holdfast_base::{
    exit::{Failure, UNAVAILABLE},
    programs::ProgramError,
    remote_error::RemoteError,
};

/// Why a command to the monitors or to an MDS has failed. Its effect is unknown.
#[derive(Debug, thiserror::Error)]
pub enum CephError {
    /// No answer has come within this limit.
    #[error("Ceph did not answer within {} s", .0.as_secs())]
    TimedOut(Duration),
    /// The `ceph` program has failed.
    #[error("ceph {0}")]
    Program(#[source] ProgramError),
    /// The monitors have answered with an error.
    #[error(transparent)]
    Refused(RemoteError),
    /// The answer cannot be decoded.
    #[error("unexpected output of `ceph {command}`: {source}")]
    Unreadable {
        /// The words after `ceph`.
        command: String,
        /// What is wrong with the answer.
        source: serde_json::Error,
    },
    /// A mount belongs to another Ceph cluster than the monitors.
    #[error("the share is on Ceph cluster {of_mount}, but the fence reaches {of_monitors}")]
    OtherCluster {
        /// The fsid of the mount.
        of_mount: String,
        /// The fsid of the monitors.
        of_monitors: String,
    },
    /// The sessions of a rank cannot be listed.
    #[error("rank {rank} of {file_system} has no active MDS")]
    InactiveRank {
        /// The number of the rank.
        rank: i64,
        /// The name of its file system.
        file_system: String,
    },
    /// The mount with this client id has no session.
    #[error("no MDS lists client.{0}: that mount was evicted or unmounted")]
    NoSession(u64),
    /// A mount cannot be evicted without its address.
    #[error("the address of a mount is not known: {0}")]
    NoAddress(#[source] Box<Self>),
    /// The monitors have accepted an entry for this address, and do not list it.
    #[error("{0} is not blocklisted for ten years: it is missing from `ceph osd blocklist ls`")]
    EntryMissing(String),
    /// The monitors keep an entry that is too short for a fence.
    #[error("{address} is not blocklisted for ten years: its entry expires on {until}")]
    EntryExpires {
        /// The address of the mount.
        address: String,
        /// The date, as Ceph prints it.
        until: String,
    },
}

impl From<CephError> for Failure {
    fn from(error: CephError) -> Self {
        Self::new(UNAVAILABLE, error.to_string())
    }
}
