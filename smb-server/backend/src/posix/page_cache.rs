//! Keeps reads on `ceph-fuse` out of the kernel's page cache. While two machines have a file open,
//! that cache returns old data: `ceph-fuse` cannot switch it off for one file.
//!
//! O_DIRECT is set after the open, so only the kernel sees it. `ceph-fuse` goes on using its own
//! cache, which the MDS keeps coherent, and FUSE needs no aligned requests.

use std::os::fd::{AsFd, OwnedFd};

use rustix::fs::{self, AtFlags, FileType, OFlags, Statx, StatxFlags};

use super::{CephClient, mounts};

/// The device below a root whose page cache is not coherent, if there is one.
#[derive(Clone, Copy, Debug)]
pub(super) struct PageCache(Option<(u32, u32)>);

/// Asks no file system.
fn cached_stat(fd: impl AsFd) -> Option<Statx> {
    let flags = AtFlags::EMPTY_PATH | AtFlags::STATX_DONT_SYNC;
    fs::statx(fd, "", flags, StatxFlags::TYPE).ok()
}

const fn device(stat: &Statx) -> (u32, u32) {
    (stat.stx_dev_major, stat.stx_dev_minor)
}

pub(super) fn device_of(fd: impl AsFd) -> Option<(u32, u32)> {
    cached_stat(fd).as_ref().map(device)
}

impl PageCache {
    pub(super) const fn is_ceph_fuse(self) -> bool {
        self.0.is_some()
    }

    /// Tells whether a file is on the `ceph-fuse` mount, and not on one inside it.
    pub(super) fn is_on(self, file: impl AsFd) -> bool {
        self.is_ceph_fuse() && self.0 == device_of(file)
    }

    pub(super) fn below(root: &OwnedFd) -> Self {
        let client = mounts::of(root).and_then(|mount| CephClient::of(&mount.kind));
        let stat = cached_stat(root).filter(|_| client == Some(CephClient::Fuse));
        Self(stat.as_ref().map(device))
    }

    /// Call it for each descriptor that reads data which another node may change.
    pub(super) fn bypass_if_needed(self, file: impl AsFd) {
        // Another file system may be mounted inside, and need aligned requests.
        let is_affected = |stat: Statx| {
            self.0 == Some(device(&stat))
                && FileType::from_raw_mode(stat.stx_mode.into()) == FileType::RegularFile
        };
        if self.0.is_some()
            && cached_stat(&file).is_some_and(is_affected)
            && let Err(error) = fs::fcntl_setfl(&file, OFlags::DIRECT | OFlags::NONBLOCK)
        {
            tracing::error!(%error, "a read may return old data: mount ceph-fuse with fuse_disable_pagecache=true");
        }
    }
}
