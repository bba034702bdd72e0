//! Keeps file data out of a page cache that is not coherent between machines.
//!
//! On `ceph-fuse`, reads bypass the kernel's page cache. While two machines have a file open, that
//! cache returns old data: `ceph-fuse` cannot switch it off for one file.
//!
//! O_DIRECT is set after the open, so only the kernel sees it. `ceph-fuse` goes on using its own
//! cache, which the MDS keeps coherent, and FUSE needs no aligned requests.
//!
//! On NFS, reads and writes both bypass that cache. Whatever the mount options, Linux keeps the
//! pages and extended attributes of a file that is open for buffered writing when another machine
//! changes it (`nfs_update_inode`). NFS needs no alignment either.

use std::os::fd::{AsFd, OwnedFd};

use rustix::{
    fs::{self, AtFlags, FileType, OFlags, Statx, StatxFlags},
    io::Errno,
};

use super::{
    mount_rules::{Reads, Rules},
    mounts,
    stat::{cached_stat, device, device_of},
};

/// How the files of one mount must be read.
#[derive(Clone, Copy, Debug)]
pub(super) struct PageCache {
    /// The device of a `ceph-fuse` mount, whose page cache is not coherent.
    pub(super) fuse: Option<(u32, u32)>,
    /// The device of an NFS mount.
    pub(super) nfs: Option<(u32, u32)>,
    is_ceph_kernel: bool,
}

impl PageCache {
    pub(super) const fn is_ceph_fuse(self) -> bool {
        self.fuse.is_some()
    }

    pub(super) const fn is_ceph_kernel(self) -> bool {
        self.is_ceph_kernel
    }

    pub(super) const fn is_ceph(self) -> bool {
        self.is_ceph_fuse() || self.is_ceph_kernel
    }

    /// On the kernel's CephFS client, the size that it last knew of a file. Does not ask the MDS.
    pub(super) fn known_size(self, file: impl AsFd) -> Option<u64> {
        let stat = self.is_ceph_kernel.then(|| cached_stat(file))??;
        Some(stat.stx_size)
    }

    /// Tells whether a file is on the `ceph-fuse` mount, and not on one inside it.
    pub(super) fn is_on(self, file: impl AsFd) -> bool {
        self.is_ceph_fuse() && self.fuse == device_of(file)
    }

    pub(super) const fn new(reads: Reads, device: Option<(u32, u32)>) -> Self {
        let (fuse, nfs, is_ceph_kernel) = match reads {
            Reads::Plain => (None, None, false),
            Reads::DirectMode => (None, device, false),
            Reads::BypassCache => (device, None, false),
            Reads::CheckSize => (None, None, true),
        };
        Self {
            fuse,
            nfs,
            is_ceph_kernel,
        }
    }

    /// The rules for the files in a directory that belongs to no open share.
    pub(super) fn below(root: &OwnedFd) -> Self {
        let kind = mounts::of(root).map(|mount| mount.kind).unwrap_or_default();
        Self::new(Rules::of(&kind).reads, device_of(root))
    }

    /// Call it for each descriptor that reads data which another node may change.
    pub(super) fn prepare_reading(self, file: OwnedFd) -> Result<OwnedFd, Errno> {
        self.wait_for_size_recovery(&file)?;
        bypass(self.fuse.or(self.nfs), &file)?;
        Ok(file)
    }

    /// After an eviction, the MDS lets the kernel's client open a file while it still recovers its
    /// size, and lets it cache the size from before the last writes (Ceph 16). A request for the
    /// size waits for the recovery. `ceph-fuse` makes one with the lookup before each open.
    pub(super) fn wait_for_size_recovery(self, file: impl AsFd) -> Result<(), Errno> {
        if self.is_ceph_kernel && cached_stat(&file).is_some_and(|stat| is_regular(&stat)) {
            let flags = AtFlags::EMPTY_PATH | AtFlags::STATX_FORCE_SYNC;
            fs::statx(file, "", flags, StatxFlags::SIZE)?;
        }
        Ok(())
    }

    /// Tells whether this is a regular file on the `ceph-fuse` mount.
    pub(super) fn is_ceph_fuse_file(self, file: impl AsFd) -> bool {
        is_file_on(self.fuse, file)
    }

    /// Tells whether this is a regular file on the NFS mount.
    pub(super) fn is_nfs_file(self, file: impl AsFd) -> bool {
        is_file_on(self.nfs, file)
    }
}

fn is_regular(stat: &Statx) -> bool {
    FileType::from_raw_mode(stat.stx_mode.into()) == FileType::RegularFile
}

fn is_file_on(mount: Option<(u32, u32)>, file: impl AsFd) -> bool {
    mount.is_some()
        && cached_stat(file).is_some_and(|stat| mount == Some(device(&stat)) && is_regular(&stat))
}

/// Sets O_DIRECT on a regular file of this device.
pub(super) fn bypass(mount: Option<(u32, u32)>, file: impl AsFd) -> Result<(), Errno> {
    // Another file system may be mounted inside, and need aligned requests.
    if is_file_on(mount, &file)
        && let Err(error) = fs::fcntl_setfl(&file, OFlags::DIRECT | OFlags::NONBLOCK)
    {
        tracing::error!(%error, "O_DIRECT is refused, so a file is not opened: its reads could return stale data");
        return Err(error);
    }
    Ok(())
}
