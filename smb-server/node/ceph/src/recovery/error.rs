//! Why a blocked file gets no failover journal.

use holdfast_base::remote_error::RemoteError;

/// Why a file that CephFS recovers cannot be described or read.
#[derive(Debug, thiserror::Error)]
pub enum RecoveryError {
    /// This node has no keys for the file's objects.
    #[error("its storage is not managed")]
    NotManaged,
    /// The call has timed out, or its process has ended.
    #[error("Ceph does not answer")]
    Unanswered,
    /// The call has failed in the `ceph-recovery` process.
    #[error(transparent)]
    Failed(RemoteError),
    /// The MDS's description of the file cannot be decoded.
    #[error("unexpected output of `dump inode`: {0}")]
    UnreadableInode(#[source] serde_json::Error),
    /// The answer about its size cannot be decoded.
    #[error(transparent)]
    UnreadableSize(serde_json::Error),
    /// One of its times has an unknown format.
    #[error("its times are unreadable")]
    UnreadableTimes,
    /// The file can be opened in the usual way.
    #[error("it is not being recovered")]
    NotBlocked,
    /// Its objects may have data beyond its end.
    #[error("it is being truncated")]
    Truncating,
    /// Its data could still change.
    #[error("another mount has it open for writing")]
    OtherWriter,
    /// The dump does not show all its users.
    #[error("it is open through another MDS")]
    OtherMds,
    /// It is striped, or its namespace is not ASCII.
    #[error("its layout is not supported")]
    Layout,
    /// It does not have exactly one name.
    #[error("it is deleted, or has hard links")]
    Links,
    /// It was renamed, or is encrypted.
    #[error("the MDS has another path for it")]
    OtherPath,
    /// Finding its size would take too long.
    #[error("it may have grown by too many objects")]
    TooManyObjects,
}
