//! The rules for each kind of mount that cannot be probed (docs/design/files.md, Rules of a mount).
//!
//! Knows only the type in the mount table, and makes no system call.

use super::CephClient;
use crate::name::{is_alike, loose_chars};

/// File system clients that need the same rules.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Client {
    Xfs,
    Ext4,
    Ext3,
    Btrfs,
    Zfs,
    OtherLocal,
    /// GFS2 and OCFS2.
    SharedDisk,
    Gpfs,
    Lustre,
    Nfs,
    CephKernel,
    CephFuse,
    Gluster,
    OtherFuse,
    Unknown,
}

/// Which machines see the files.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Reach {
    Local,
    Shared,
    Unknown,
}

/// How data must be read so that the changes of other machines show (`page_cache`).
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Reads {
    Plain,
    /// Reads and writes have O_DIRECT, and appends go to the current size.
    DirectMode,
    /// Reads bypass the page cache and stop at the size. Appends go to the current size.
    BypassCache,
    /// Opens wait for the recovery of the size, and reads stop at the size.
    CheckSize,
}

/// Which transfers use asynchronous direct I/O. A FUSE daemon must also take such requests.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Direct {
    /// A direct write may wait inside its submission, or the daemon may not honour O_DIRECT.
    Never,
    /// Aligned unbuffered transfers. Buffered write-through writes run in parallel already.
    Aligned,
    /// Aligned write-through writes, too: as blocking calls they hold the file's lock.
    AlsoStable,
    /// All unbuffered transfers, and write-through writes that overwrite a file at random.
    Unaligned,
}

/// How a write becomes stable, and how its failure is reported (`sync_errors`).
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Stable {
    /// By RWF_DSYNC. The page cache reports a failed write-back to every descriptor.
    Monitored,
    /// By RWF_DSYNC. Only a sync reports a failure.
    ByFlag,
    /// By a separate sync. FUSE sends none for RWF_DSYNC where the daemon has switched the page
    /// cache off, and `ceph-fuse` ignores that flag.
    BySync,
}

/// What stops the writes of a failed node.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Fence {
    Machine,
    /// The eviction of its CephFS session, which must be recorded before the mount is used.
    Eviction,
}

/// Whether kernel file handles mean the same to every mount. Those of FUSE hold the daemon's node
/// id, which is a memory address in GlusterFS.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Handles {
    Portable,
    /// In `ceph-fuse`, the upper 16 bits of an inode number are the mount's number for a snapshot.
    NotSnapshots,
    Private,
}

/// How to find out whether a directory takes more names for equal than Windows does.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Folding {
    Never,
    /// By the directory's casefold flag.
    ByFlag,
    /// By an extended attribute of the directory.
    ByCharmap,
    /// It depends on the dataset, or on the server behind the mount.
    Unknown,
}

impl Folding {
    pub(super) fn of(kind: &str) -> Self {
        use Client as C;
        match Client::of(kind) {
            C::Xfs | C::Ext3 | C::Btrfs | C::SharedDisk => Self::Never,
            C::Ext4 | C::OtherLocal => Self::ByFlag,
            C::CephKernel | C::CephFuse => Self::ByCharmap,
            C::Zfs | C::Gpfs | C::Lustre | C::Nfs | C::Gluster | C::OtherFuse | C::Unknown => {
                Self::Unknown
            }
        }
    }
}

/// A row of the table. It has no default on purpose.
#[derive(Clone, Copy, Debug)]
pub(super) struct Rules {
    pub(super) reach: Reach,
    pub(super) reads: Reads,
    pub(super) direct: Direct,
    pub(super) stable: Stable,
    pub(super) fence: Fence,
    pub(super) handles: Handles,
    pub(super) is_fuse: bool,
    /// CephFS counts inode numbers up, and GlusterFS derives them from a UUID.
    pub(super) reuses_inodes: bool,
    /// A close writes nothing, and reports no error.
    pub(super) silent_close: bool,
    /// NFS and most FUSE daemons report success for the sync of a directory, and sync nothing.
    pub(super) directory_sync: bool,
    /// FUSE keeps `flock` of a directory to one mount, and NFS refuses it.
    pub(super) directory_locks: bool,
    /// A killed thread may return while its change is still on the way to the storage.
    pub(super) abandons_changes: bool,
    /// A sync may succeed although its journal commit has failed (`journal_check`).
    pub(super) hides_journal_abort: bool,
    /// Names that lead to snapshots or internal data. For NFS, those of the usual servers.
    pub(super) reserved: &'static [&'static str],
}

impl Client {
    fn of(kind: &str) -> Self {
        match (kind, CephClient::of(kind)) {
            (_, Some(CephClient::Kernel)) => Self::CephKernel,
            (_, Some(CephClient::Fuse)) => Self::CephFuse,
            ("xfs", _) => Self::Xfs,
            ("ext4", _) => Self::Ext4,
            ("ext3", _) => Self::Ext3,
            ("btrfs", _) => Self::Btrfs,
            ("zfs", _) => Self::Zfs,
            ("bcachefs" | "ext2" | "f2fs" | "tmpfs", _) => Self::OtherLocal,
            ("gfs2" | "ocfs2", _) => Self::SharedDisk,
            ("gpfs", _) => Self::Gpfs,
            ("lustre", _) => Self::Lustre,
            ("nfs" | "nfs4", _) => Self::Nfs,
            ("fuse.glusterfs", _) => Self::Gluster,
            _ if kind.starts_with("fuse") => Self::OtherFuse,
            _ => Self::Unknown,
        }
    }
}

impl Rules {
    /// The table, by the type in `/proc/self/mountinfo`. It has no `_` arm on purpose.
    #[rustfmt::skip]
    pub(super) fn of(kind: &str) -> Self {
        use {Client as C, Direct::*, Fence::*, Handles::*, Reach::*, Reads::*, Stable::*};
        let (yes, no, none): (_, _, &[&str]) = (true, false, &[]);
        let (reach, reads, direct, stable, fence, handles, is_fuse, reuses_inodes, silent_close, directory_sync, directory_locks, abandons_changes, hides_journal_abort, reserved) = match Client::of(kind) {
            C::Xfs        => (Local,   Plain,       Aligned,    Monitored, Machine,  Portable,     no,  yes, yes, yes, yes, no,  no,  none),
            C::Ext4       => (Local,   Plain,       Aligned,    Monitored, Machine,  Portable,     no,  yes, yes, yes, yes, no,  yes, none),
            C::Ext3       => (Local,   Plain,       Never,      ByFlag,    Machine,  Portable,     no,  yes, yes, yes, yes, no,  yes, none),
            C::Btrfs      => (Local,   Plain,       Never,      Monitored, Machine,  Portable,     no,  yes, yes, yes, yes, no,  no,  none),
            C::Zfs        => (Local,   Plain,       Never,      ByFlag,    Machine,  Portable,     no,  yes, yes, yes, yes, no,  no,  &[".zfs"][..]),
            C::OtherLocal => (Local,   Plain,       Never,      ByFlag,    Machine,  Portable,     no,  yes, yes, yes, yes, no,  no,  none),
            C::SharedDisk => (Shared,  Plain,       Never,      ByFlag,    Machine,  Portable,     no,  yes, yes, yes, yes, no,  no,  none),
            C::Gpfs       => (Shared,  Plain,       Never,      ByFlag,    Machine,  Portable,     no,  yes, no,  yes, yes, yes, no,  &[".snapshots"][..]),
            C::Lustre     => (Shared,  Plain,       Never,      ByFlag,    Machine,  Portable,     no,  yes, no,  yes, yes, yes, no,  &[".lustre"][..]),
            C::Nfs        => (Shared,  DirectMode,  Aligned,    Monitored, Machine,  Portable,     no,  yes, no,  no,  no,  yes, no,  &[".snap", ".snapshot", ".zfs"][..]),
            C::CephKernel => (Shared,  CheckSize,   AlsoStable, Monitored, Eviction, Portable,     no,  no,  no,  yes, yes, yes, no,  &[".snap"][..]),
            C::CephFuse   => (Shared,  BypassCache, Unaligned,  BySync,    Eviction, NotSnapshots, yes, no,  no,  yes, no,  no,  no,  &[".snap"][..]),
            C::Gluster    => (Shared,  Plain,       AlsoStable, ByFlag,    Machine,  Private,      yes, no,  no,  no,  no,  no,  no,  &[".snaps", ".meta", ".gfid", ".glusterfs"][..]),
            C::OtherFuse  => (Shared,  Plain,       Never,      BySync,    Machine,  Private,      yes, yes, no,  no,  no,  yes, no,  none),
            C::Unknown    => (Unknown, Plain,       Never,      ByFlag,    Machine,  Portable,     no,  yes, no,  yes, yes, yes, no,  none),
        };
        Self { reach, reads, direct, stable, fence, handles, is_fuse, reuses_inodes, silent_close, directory_sync, directory_locks, abandons_changes, hides_journal_abort, reserved }
    }

    /// Tells whether a kind of mount can keep stale names and attributes until a timeout.
    pub(super) fn has_timed_caches(kind: &str) -> bool {
        matches!(
            Client::of(kind),
            Client::Nfs | Client::Gluster | Client::OtherFuse
        )
    }

    /// Tells whether a kind of mount may accept a write, and report its failure at the next close.
    /// NFS would, but its writes are direct.
    pub(super) fn defers_write_errors(kind: &str) -> bool {
        matches!(Client::of(kind), Client::Gluster | Client::OtherFuse)
    }

    /// Tells whether another node can open this inode by its kernel file handle.
    pub(super) const fn has_portable_handle(&self, inode: u64) -> bool {
        match self.handles {
            Handles::Portable => true,
            Handles::NotSnapshots => inode >> 48 == 0,
            Handles::Private => false,
        }
    }

    /// Tells whether the file system reserves a name, in any spelling.
    pub(super) fn reserves(&self, name: &str) -> bool {
        self.reserved.iter().any(|it| is_alike(name, it))
    }

    /// Tells whether any file system reserves a name.
    pub(super) fn may_be_reserved(name: &str) -> bool {
        let kinds = ["zfs", "gpfs", "lustre", "nfs", "ceph", "fuse.glusterfs"];
        let first = name.chars().next();
        let has_dot = first == Some('.')
            || (first.is_some_and(|c| !c.is_ascii()) && loose_chars(name).next() == Some('.'));
        has_dot && kinds.iter().any(|kind| Self::of(kind).reserves(name))
    }
}
