//! Which transfers a file system does better asynchronously, and how.

use std::os::fd::{AsFd as _, OwnedFd};
use std::sync::OnceLock;

use rustix::fs::OFlags;

use super::super::{CephClient, page_cache::device_of, tree};
use super::kernel::{self, ALIGNMENT};
use crate::name::MARKER;
use crate::{Stability, Transfer};

/// How a transfer is done.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Method {
    /// Through a descriptor with O_DIRECT.
    Direct,
    /// Into the cache, and then a sync that other writes share.
    SharedSync,
}

/// File systems that behave alike. On any other, a direct write may wait inside its submission, and
/// threads do better.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Kind {
    /// Buffered write-through writes run in parallel already, and fill a cache that readers use.
    Cached,
    /// The kernel's CephFS client: a write-through write bypasses the cache, under the file's lock.
    Ceph,
    /// The same, if its daemon takes asynchronous requests.
    Gluster,
    CephFuse,
    /// Nothing says that its daemon honours O_DIRECT, or the O_DSYNC of a single write.
    OtherFuse,
    Other,
}

/// The file system at the root of a share.
#[derive(Debug)]
pub(in crate::posix) struct FileSystem {
    kind: Kind,
    device: Option<(u32, u32)>,
    /// Of FUSE; found out at the first transfer that depends on it.
    is_asynchronous: OnceLock<bool>,
}

impl FileSystem {
    /// `kind`: as in the mount table.
    pub(in crate::posix) fn new(kind: &str, root: &OwnedFd) -> Self {
        let kind = match (kind, CephClient::of(kind)) {
            (_, Some(CephClient::Fuse)) => Kind::CephFuse,
            (_, Some(_)) => Kind::Ceph,
            ("xfs" | "ext4" | "nfs" | "nfs4", _) => Kind::Cached,
            ("fuse.glusterfs", _) => Kind::Gluster,
            _ if kind.starts_with("fuse") => Kind::OtherFuse,
            _ => Kind::Other,
        };
        Self {
            kind,
            device: device_of(root),
            is_asynchronous: OnceLock::new(),
        }
    }

    /// The same file system, for files that get blocking calls only.
    pub(in crate::posix) fn blocking_only(&self) -> Self {
        Self {
            kind: self.kind,
            device: None,
            is_asynchronous: OnceLock::new(),
        }
    }

    /// Tells whether a file on this device gets any asynchronous transfer.
    pub(super) fn has(&self, device: (u32, u32)) -> bool {
        self.kind != Kind::Other && self.device == Some(device)
    }

    /// Tells whether a write is stable only after a sync of its own. FUSE sends none for RWF_DSYNC
    /// where the daemon has switched the page cache off, and `ceph-fuse` ignores that flag.
    pub(in crate::posix) const fn ignores_stable_flag(&self) -> bool {
        matches!(self.kind, Kind::CephFuse | Kind::OtherFuse)
    }

    /// Tells whether the kernel reports each failed write-back to every descriptor of a file.
    pub(in crate::posix) fn has_page_cache_errors(&self, device: (u32, u32)) -> bool {
        matches!(self.kind, Kind::Cached | Kind::Ceph) && self.has(device)
    }

    /// CephFS counts them up, and GlusterFS derives them from a UUID.
    pub(in crate::posix) const fn reuses_inode_numbers(&self) -> bool {
        !matches!(self.kind, Kind::Ceph | Kind::CephFuse | Kind::Gluster)
    }

    /// Tells whether kernel file handles mean the same to every mount. Those of FUSE hold the
    /// daemon's node id: the inode number in `ceph-fuse`, a memory address in GlusterFS.
    pub(in crate::posix) const fn has_portable_handles(&self) -> bool {
        !matches!(self.kind, Kind::Gluster | Kind::OtherFuse)
    }

    /// Tells whether the kernel file handle of this inode is portable. In `ceph-fuse`, the upper 16
    /// bits of an inode number are the mount's own number for a snapshot.
    pub(in crate::posix) fn has_portable_handle(&self, inode: u64) -> bool {
        self.has_portable_handles() && (self.kind != Kind::CephFuse || inode >> 48 == 0)
    }

    pub(super) fn method(&self, root: &OwnedFd, transfer: Transfer) -> Option<Method> {
        let probe = || *(self.is_asynchronous).get_or_init(|| is_asynchronous(root));
        self.kind.method(transfer, probe)
    }
}

impl Kind {
    fn method(self, transfer: Transfer, is_asynchronous: impl Fn() -> bool) -> Option<Method> {
        let is_stable = transfer.write == Some(Stability::Stable);
        let is_aligned =
            (transfer.range.offset | transfer.range.length).is_multiple_of(alignment());
        let is_direct = match self {
            Self::Cached => is_aligned && transfer.is_unbuffered,
            Self::Ceph => is_aligned && (transfer.is_unbuffered || is_stable),
            Self::Gluster => {
                is_aligned && (transfer.is_unbuffered || is_stable) && is_asynchronous()
            }
            Self::CephFuse => transfer.is_unbuffered && is_asynchronous(),
            Self::OtherFuse | Self::Other => false,
        };
        let shares_sync = is_stable && matches!(self, Self::CephFuse | Self::OtherFuse);
        (is_direct.then_some(Method::Direct)).or(shares_sync.then_some(Method::SharedSync))
    }
}

/// Whole pages: the kernel cannot drop a part of one from its cache.
fn alignment() -> u64 {
    rustix::param::page_size().max(ALIGNMENT) as u64
}

/// Tells whether the FUSE daemon under a share takes asynchronous requests. Reads its marker.
pub(super) fn is_asynchronous(root: &OwnedFd) -> bool {
    let marker = tree::open(root, MARKER, OFlags::RDONLY | OFlags::DIRECT);
    marker.is_ok_and(|marker| kernel::is_asynchronous(marker.as_fd()))
}

#[cfg(test)]
mod tests {
    use super::{Kind::*, Method::*, *};
    use crate::Range;

    #[test]
    fn each_file_system_gets_the_method_that_is_safe_there() {
        let range = |offset| Range {
            offset,
            length: 64 << 10,
        };
        let write = |offset, is_unbuffered| {
            Transfer::write(range(offset), Stability::Stable, is_unbuffered)
        };
        let read = Transfer::unbuffered_read(range(0));
        let transfers = [read, write(0, true), write(512, true), write(0, false)];
        let (direct, shared) = (Some(Direct), Some(SharedSync));
        for (kind, is_asynchronous, expected) in [
            (Cached, true, [direct, direct, None, None]),
            (Ceph, true, [direct, direct, None, direct]),
            (Gluster, true, [direct, direct, None, direct]),
            (Gluster, false, [None; 4]),
            (CephFuse, true, [direct, direct, direct, shared]),
            (CephFuse, false, [None, shared, shared, shared]),
            (OtherFuse, true, [None, shared, shared, shared]),
            (Other, true, [None; 4]),
        ] {
            let methods = transfers.map(|transfer| kind.method(transfer, || is_asynchronous));
            assert_eq!(methods, expected, "{kind:?}");
        }
    }
}
