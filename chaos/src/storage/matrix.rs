//! The rows of the judge, and which combinations of them exist. Runs nothing.

use clap::ValueEnum;
use serde::{Deserialize, Serialize};

/// What the share is on.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub(super) enum FileSystem {
    /// FUSE with a mount and a cache for each node; only a sync makes a write stable
    Fuse,
    /// FUSE with GlusterFS's type: takes asynchronous direct writes, and honours O_DSYNC
    FuseDirect,
    /// XFS on a faulty device, with one mount for all nodes
    Xfs,
    /// ext4 on a faulty device, with one mount for all nodes
    Ext4,
}

impl FileSystem {
    pub(super) const fn is_on_device(self) -> bool {
        matches!(self, Self::Xfs | Self::Ext4)
    }
}

/// How a client changes data.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Operation {
    /// Unbuffered, aligned writes that the node submits as direct I/O
    Aio,
    /// The same beyond the end of the file, which the node extends first
    Extend,
    /// Unbuffered writes that share one sync
    SharedSync,
    /// Buffered writes; on FUSE the node submits concurrent ones asynchronously
    Blocking,
    /// Unbuffered writes of 512 bytes
    Unaligned,
    /// Writes at the end of the file
    Append,
    /// Writes to a stream that fits an extended attribute
    Stream,
    /// Writes to a stream that has a file of its own
    LargeStream,
    /// Writes to a writable shadow copy; needs rpcclient
    Layer,
    /// Server-side copies
    Copy,
    /// Block clones
    Clone,
    /// FSCTL_SET_ZERO_DATA
    Zero,
    /// Truncations
    Size,
    /// Cached writes, then FLUSH through their handle
    Flush,
    /// Cached writes, then FLUSH through a write-through handle at the same node
    FlushOtherHandle,
    /// Cached writes, then FLUSH through a handle at another node
    FlushOtherNode,
    /// Writes to the failover journal of a file that the storage blocks
    Journal,
    /// The merge of such a journal, and writes during it
    Merge,
}

impl Operation {
    /// Tells whether the response to a FLUSH is the acknowledgement.
    pub(super) const fn is_cached(self) -> bool {
        matches!(
            self,
            Self::Flush | Self::FlushOtherHandle | Self::FlushOtherNode
        )
    }

    /// Tells whether the handle is reclaimed through a failover journal before the fault.
    pub(super) const fn is_journaled(self) -> bool {
        matches!(self, Self::Journal | Self::Merge)
    }

    /// Tells whether the file system writes no file data for the operation.
    const fn is_metadata(self) -> bool {
        matches!(self, Self::Stream | Self::Clone | Self::Zero | Self::Size)
    }

    fn exists_on(self, on: FileSystem) -> bool {
        match self {
            Self::Aio => on != FileSystem::Fuse,
            Self::Extend => on == FileSystem::FuseDirect,
            Self::SharedSync | Self::Layer => on == FileSystem::Fuse,
            Self::Journal | Self::Merge => !on.is_on_device(),
            Self::Clone => on == FileSystem::Xfs,
            Self::Blocking
            | Self::Unaligned
            | Self::Append
            | Self::Stream
            | Self::LargeStream
            | Self::Copy
            | Self::Zero
            | Self::Size
            | Self::Flush
            | Self::FlushOtherHandle
            | Self::FlushOtherNode => true,
        }
    }
}

/// How the storage answers.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub(super) enum Answer {
    /// One change of each file is held, and lands later
    Late,
    /// A held change lets its process exit, and lands afterwards, as on NFS
    AfterExit,
    /// About half of the changes fail with EIO
    Eio,
    /// About half of the changes fail with ENOSPC
    Enospc,
    /// About half of the writes take only a part of their data
    Short,
    /// Write-back drops the data, and each file descriptor learns that once
    WriteBack,
    /// Everything that was not synced is forgotten
    LostCache,
}

impl Answer {
    pub(super) const fn holds(self) -> bool {
        matches!(self, Self::Late | Self::AfterExit)
    }
}

/// How the handle leaves its node.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Departure {
    /// The handle stays until all nodes and the storage lose power
    PowerLoss,
    /// SIGKILL
    Kill,
    /// SIGKILL, and a new process as soon as the old one has exited
    Restart,
    /// An orderly stop
    Sigterm,
    /// The abort with which a panic ends
    Panic,
    /// `holdfast node drain`
    Drain,
    /// The node is cut off from the other nodes
    LostLease,
    /// The node is cut off and its fence hangs; an operator fences it and confirms its death
    ConfirmDead,
    /// A firewall rejects connections to the node's Raft port; needs iptables
    Firewall,
    /// The share's mount disappears at the node
    FailingShare,
    /// The client logs on at another node, and leaves its old connection open
    Move,
    /// Another client opens the file with the same AppInstanceId
    AppInstance,
    /// `holdfast handle close`, and another client opens the file
    Close,
    /// `holdfast user disable` and `user enable`, and another client opens the file
    DisableUser,
    /// The client sends CLOSE behind its changes, and another client opens the file
    ClientClose,
}

/// Which calls a fault strikes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum Target {
    /// Changes of the writers' files through one node's mount.
    Files,
    /// Writes to the device that carry the writers' data.
    DeviceData,
    /// All writes to the device, and so the journal.
    WholeDevice,
}

/// What one writer does to its file.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Load {
    pub(super) write: Operation,
    pub(super) depth: u16,
}

/// What happens to one cluster. Together with a [`Load`] it names a cell.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Scenario {
    pub(super) on: FileSystem,
    pub(super) answer: Answer,
    pub(super) leave: Departure,
}

impl Scenario {
    /// Returns where the fault strikes this operation, or None if the combination does not exist.
    pub(super) fn target(self, write: Operation) -> Option<Target> {
        use Departure::{Kill, Panic, PowerLoss, Restart, Sigterm};
        let target = match (self.on.is_on_device(), write.is_metadata()) {
            (false, _) => Target::Files,
            (true, false) => Target::DeviceData,
            (true, true) => Target::WholeDevice,
        };
        let exists = match self.answer {
            Answer::Late | Answer::LostCache => true,
            // The kernel lets no process exit before its direct I/O has ended.
            Answer::AfterExit => {
                self.on == FileSystem::Fuse
                    && matches!(self.leave, Kill | Restart | Sigterm | Panic)
            }
            // Only a file system's write call returns a count.
            Answer::Short => target == Target::Files && !write.is_metadata(),
            // A failed journal stops the file system for all nodes, so no handle can move.
            Answer::Eio | Answer::Enospc | Answer::WriteBack => {
                target != Target::WholeDevice || self.leave == PowerLoss
            }
        };
        (exists && write.exists_on(self.on)).then_some(target)
    }
}

/// The cells that share one cluster.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) struct Run {
    pub(super) scenario: Scenario,
    pub(super) target: Target,
    pub(super) loads: Vec<Load>,
}

/// The name of a row on the command line.
pub(super) fn name(row: &impl ValueEnum) -> String {
    let value = row.to_possible_value().expect("no row is skipped");
    value.get_name().to_owned()
}
