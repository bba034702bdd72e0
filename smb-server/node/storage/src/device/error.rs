//! Why a device cannot be used.

use std::{io, path::Path};

use holdfast_base::{may_hang::NoResult, remote_error::RemoteError};
use persistence::StoreError;

/// The cause and the remedy.
#[derive(Debug, thiserror::Error)]
pub enum DeviceError {
    /// A system call has failed.
    #[error("cannot {action} {path}: {source}")]
    Io {
        /// What was tried.
        action: &'static str,
        /// On what.
        path: String,
        /// The cause.
        source: io::Error,
    },
    /// A program has failed: its command line, and its last words.
    #[error("`{0}` failed: {1}")]
    Program(String, String),
    /// No disk has this id.
    #[error("no disk has the id {0}: connect this machine to the LUN")]
    NoDisk(String),
    /// The disk with this id has several paths.
    #[error("the LUN {0} has several paths here, and no multipath device: set up multipath")]
    SeveralPaths(String),
    /// This path names a partition, or no block device.
    #[error("{0} is not a whole disk: a reservation covers a whole LUN, so name that")]
    NotADisk(String),
    /// This device has no file system that can be used.
    #[error("{0} holds neither XFS nor ext4 with a journal: add `--format xfs` if it is blank")]
    NoFileSystem(String),
    /// This device has this signature.
    #[error("{0} is not blank, it holds {1}: omit --format, or erase it with wipefs")]
    NotBlank(String, String),
    /// The device has another UUID than the recorded one.
    #[error("the device holds another file system than the storage's")]
    OtherFileSystem,
    /// Another mount or a program has claimed this device.
    #[error("{0} is in use outside Holdfast: unmount it, and remove it from /etc/fstab")]
    InUse(String),
    /// Files are open below this mount point.
    #[error("files in {0} are still open: `fuser -vm {0}` lists the programs")]
    Busy(String),
    /// This mount point cannot be used.
    #[error("{0} has files, another mount or a symbolic link: choose another mount point")]
    MountPoint(String),
    /// The device has answered RESERVATION CONFLICT.
    #[error("the LUN is reserved by another cluster: stop that one, and add --take-over")]
    Conflict,
    /// A command about reservations has failed for this reason.
    #[error(
        "the device takes no persistent reservation ({0}): enable them at the target, or set a fence that powers machines off and add --power-fence"
    )]
    NoReservations(String),
    /// A write of a preempted machine has succeeded.
    #[error(
        "the LUN takes this machine's writes after a preemption: give each machine an initiator name of its own, and check the target"
    )]
    NotFenced,
    /// DRBD is not set up as it must be.
    #[error("{0}: see the resource file in docs/operations/failover-storage.md")]
    Drbd(String),
    /// The step of an earlier process, or a check, is in progress.
    #[error("an earlier operation on the device has not ended")]
    Locked,
    /// The request does not fit the records.
    #[error("{0}")]
    Refused(String),
    /// At the node of this name.
    #[error("at node {0}: {1}")]
    At(String, RemoteError),
    /// A call was not made, or has not returned.
    #[error(transparent)]
    NoResult(#[from] NoResult),
    /// The cluster has not decided.
    #[error(transparent)]
    Store(#[from] StoreError),
}

/// Names the call that has failed.
pub(super) fn failed<E: Into<io::Error>>(
    action: &'static str,
    path: impl AsRef<Path>,
) -> impl FnOnce(E) -> DeviceError {
    move |source| DeviceError::Io {
        action,
        path: path.as_ref().display().to_string(),
        source: source.into(),
    }
}
