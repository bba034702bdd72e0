//! Why a fence has failed, or would fail.

use std::path::PathBuf;

use holdfast_base::{may_hang::NoResult, programs::ProgramError};
use holdfast_ceph::{CephError, EvictionError};

/// Why a level of the fence does not work.
#[derive(Debug, thiserror::Error)]
pub enum FenceError {
    /// This node does not have the program.
    #[error("{} does not exist, or is not executable", .0.display())]
    NoProgram(PathBuf),
    /// A program has failed.
    #[error("{} {source}", .path.display())]
    Program {
        /// The program.
        path: PathBuf,
        /// Its failure, without the values of its arguments.
        source: ProgramError,
    },
    /// The check of this program has timed out.
    #[error("{} does not answer", .0.display())]
    CheckTimedOut(PathBuf),
    /// The CephFS sessions cannot be passed to a program.
    #[error(transparent)]
    EncodeSessions(serde_json::Error),
    /// An eviction has failed.
    #[error(transparent)]
    Eviction(EvictionError),
    /// The check of an eviction has failed.
    #[error(transparent)]
    CephCheck(CephError),
    /// The mounts of the shares cannot be listed.
    #[error(transparent)]
    Mounts(NoResult),
    /// The mount of this share cannot be evicted.
    #[error(
        "the CephFS client under {0} does not report ceph.client_id: that needs Linux 5.12 or ceph-fuse 16"
    )]
    NoSession(String),
    /// No level is a program.
    #[error(
        "no fence can power node {0} off: switch its machine off, and run `holdfast node confirm-dead {0}`"
    )]
    NoPowerFence(persistence_model::NodeId),
    /// The failures of all levels, in their order.
    #[error("{}", Vec::from_iter(.0.iter().map(Self::to_string)).join("; "))]
    Levels(Vec<Self>),
}
