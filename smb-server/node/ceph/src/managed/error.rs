//! Why a storage cannot be added, mounted or unmounted.

use std::{io, path::PathBuf, process::ExitStatus};

use holdfast_base::may_hang::NoResult;

use crate::CephError;

const REMEDY: &str = "check that this node reaches the monitors, and compare the keys with `holdfast storage add --print-commands`";

/// Why a node could not use a new storage. Each message has its remedy.
#[derive(Debug, thiserror::Error)]
pub enum StorageCheckError {
    /// This mount point has a mount of the kernel instead of `ceph-fuse`, or the reverse.
    #[error(
        "{0} is mounted with the other CephFS client, which identifies files differently: choose that client with --client"
    )]
    OtherClient(String),
    /// The temporary files for the keys were not written.
    #[error("the keys cannot be checked: {0}")]
    Files(#[source] io::Error),
    /// The key of the fence cannot change the blocklist.
    #[error("the key of the fence does not work: {0}; {REMEDY}")]
    FenceKey(#[source] CephError),
    /// The key of the mounts cannot list the file systems.
    #[error("the key of the mounts does not work: {0}; {REMEDY}")]
    MountKey(#[source] CephError),
    /// The key of the mounts does not see this file system.
    #[error("the key of the mounts has no access to the file system {0}; {REMEDY}")]
    NoFileSystem(String),
    /// Ceph's libraries have failed, and the key has a type that they may not know.
    #[error("the keys do not work, probably because {0}")]
    KeyType(&'static str),
    /// The check as a whole has timed out.
    #[error("{0}; {REMEDY}")]
    Unanswered(#[from] CephError),
}

/// Why CephFS was not mounted or unmounted.
#[derive(Debug, thiserror::Error)]
pub(crate) enum MountError {
    #[error("it is not in /etc/fstab: mount it again by hand")]
    NotInFstab,
    #[error("{} cannot be written: {source}", .dir.display())]
    WriteFiles { dir: PathBuf, source: io::Error },
    #[error(transparent)]
    RemoveFiles(io::Error),
    #[error("{point} cannot be a mount point: {source}")]
    MountPoint { point: String, source: io::Error },
    #[error(transparent)]
    Hangs(#[from] NoResult),
    #[error("{program} cannot be run: {source}; install it")]
    NotRun { program: String, source: io::Error },
    #[error("{program} failed with {status}: {last_line}")]
    Failed {
        program: String,
        status: ExitStatus,
        last_line: String,
    },
    #[error(
        "{program} did not finish in time: check that Ceph's monitors and an MDS are reachable"
    )]
    TimedOut { program: String },
    #[error("nothing was mounted: {last_line}")]
    NothingMounted { last_line: String },
    #[error("the new mount does not report its session: it needs Linux 5.12 or ceph-fuse 16")]
    NoSession,
}
