//! What can go wrong between a caller and the records.

use persistence_model::Outcome;
use raftstore::{MembershipError, ProposeError, ReadError, StartError};

/// Why a store could not be opened.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum OpenError {
    /// The replication did not start.
    #[error(transparent)]
    Start(#[from] StartError),
    /// A setting makes no sense.
    #[error("invalid configuration: {0}")]
    Config(String),
    /// The watchdog device cannot be used.
    #[error(
        "the watchdog {device} cannot be opened: {source}; specify a device that this user may \
         write to, or choose another fence"
    )]
    Watchdog {
        /// The device.
        device: std::path::PathBuf,
        /// What the system said.
        #[source]
        source: std::io::Error,
    },
}

/// Why a command has no outcome, or a read no answer.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum StoreError {
    /// There is no leader, or it cannot be reached. Nothing was done.
    #[error("no leader is known, so nothing was changed: check `holdfast status`")]
    NoLeader,
    /// There is no majority to decide, for this reason. Nothing was done.
    #[error("{0}")]
    NoMajority(String),
    /// The timeout expired before the command could be taken. Nothing was done.
    #[error("the command was not applied: {0}")]
    NotApplied(String),
    /// The command may have been applied, or may still be; or it was, and a node that it concerns
    /// is neither answering nor dead.
    #[error(
        "the command was not confirmed (timeout or leader change), so its outcome is unknown: \
        check whether it took effect before you retry"
    )]
    Unknown,
    /// The command is too long. Nothing was done.
    #[error("the command has {bytes} bytes, at most {max} are allowed")]
    TooLarge {
        /// Its length.
        bytes: usize,
        /// The limit.
        max: usize,
    },
    /// This node is stopping.
    #[error("the node is stopping")]
    Stopping,
    /// The change was not made.
    #[error("{0}")]
    Refused(String),
}

impl StoreError {
    /// Whether the same command may succeed later.
    #[must_use]
    pub const fn is_transient(&self) -> bool {
        match self {
            Self::NoLeader | Self::NoMajority(_) | Self::NotApplied(_) | Self::Unknown => true,
            Self::TooLarge { .. } | Self::Stopping | Self::Refused(_) => false,
        }
    }

    /// The answer to a command whose only good outcome is another one.
    pub(crate) fn rejected(outcome: &Outcome) -> Self {
        Self::Refused(match outcome {
            Outcome::Rejected(rejection) => rejection.to_string(),
            other => format!("unexpected response from the cluster: {other:?}"),
        })
    }
}

impl From<ProposeError> for StoreError {
    fn from(error: ProposeError) -> Self {
        match error {
            ProposeError::Unknown => Self::Unknown,
            ProposeError::NoLeader => Self::NoLeader,
            ProposeError::TooLarge { bytes, max } => Self::TooLarge { bytes, max },
            ProposeError::ShuttingDown => Self::Stopping,
            ProposeError::NotApplied(because) => Self::NotApplied(because),
            other => Self::NotApplied(other.to_string()),
        }
    }
}

impl From<ReadError> for StoreError {
    fn from(error: ReadError) -> Self {
        match error {
            ReadError::ShuttingDown => Self::Stopping,
            _ => Self::NoLeader,
        }
    }
}

impl From<MembershipError> for StoreError {
    fn from(error: MembershipError) -> Self {
        match error {
            MembershipError::NoLeader => Self::NoLeader,
            MembershipError::Unknown => Self::Unknown,
            MembershipError::ShuttingDown => Self::Stopping,
            other => Self::Refused(other.to_string()),
        }
    }
}
