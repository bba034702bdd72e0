//! Options of a share that came after the format of its own record was released.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

use crate::id::ShareId;

/// An option that is on. New ones are added at the end: the position is part of the format.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug, Serialize, Deserialize)]
pub enum ShareOption {
    /// TRIM frees disk space in files that are not sparse, too.
    TrimAll,
    /// The permission bits of new files in directories without a stored descriptor.
    FileMode(u16),
    /// The same for new directories.
    DirectoryMode(u16),
    /// Access to files is checked as the share's `force_user`.
    ForceIdentity,
    /// Clients without a password may connect.
    Guest,
    /// The share is left out of share listings.
    Hidden,
    /// Each user connects to a folder of their own below the share's directory.
    HomeFolders,
    /// Names that match one of these patterns have the HIDDEN attribute.
    HideFiles(Vec<String>),
    /// Names that match one of these patterns are neither listed nor opened.
    VetoFiles(Vec<String>),
    /// Deleted files move to the recycle bin.
    Recycle,
    /// Files expire from the recycle bin after so many days.
    RecycleDays(u32),
    /// Names that match one of these patterns are deleted at once.
    RecycleExclude(Vec<String>),
    /// What Windows clients keep for offline use, other than the files that their users choose.
    OfflineCaching(OfflineCaching),
    /// Bytes a second that all nodes together read and write.
    BytesPerSecond(u64),
    /// Requests a second that all nodes together serve.
    OperationsPerSecond(u32),
    /// The share is a DFS root.
    DfsRoot,
    /// The targets (`server\share`, perhaps with a path) of each DFS link, by the link's path.
    DfsLinks(BTreeMap<String, Vec<String>>),
    /// The kinds of access that go to the file audit log.
    Audit(BTreeSet<Audited>),
    /// Apple's SMB extensions are offered.
    Apple,
    /// The share is announced as a Time Machine destination.
    TimeMachine,
    /// The size in bytes that Time Machine sees.
    TimeMachineSize(u64),
    /// SMB3 POSIX extensions are offered.
    Posix,
    /// Local programs and NFS servers use the same files.
    SharedUse,
    /// Clients are asked to compress their reads and writes.
    Compress,
    /// A file that is not sparse has disk space for all of its size.
    ThickProvisioning,
    /// After a failover, clients wait while CephFS recovers their files. From level 8.
    NoFailoverJournal,
    /// The server follows symbolic links and junctions that lead to a directory. From level 9.
    FollowFolderLinks,
    /// Byte-range locks exclude only the locks of other opens. From level 9.
    AdvisoryLocks,
}

/// A mode of Windows' offline files.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Serialize, Deserialize)]
pub enum OfflineCaching {
    /// Every file that a user opens.
    Documents,
    /// The same, and programs run from the cache.
    Programs,
    /// No file.
    Disabled,
}

/// A kind of access that can be audited. New ones are added at the end.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Serialize, Deserialize)]
pub enum Audited {
    /// Opening a file or directory.
    Open,
    /// Reading data.
    Read,
    /// Creating or changing.
    Write,
    /// Renaming or linking.
    Rename,
    /// Deleting.
    Delete,
    /// Changing the owner or the permissions.
    Permissions,
    /// Every refused access.
    Denied,
    /// Whatever the SACL of the file asks for.
    Sacl,
}

/// The options of one share; there is no record for a share without any.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct ShareOptions {
    /// The share.
    pub share: ShareId,
    /// The options that are on.
    pub on: BTreeSet<ShareOption>,
}
