//! The identity of a share's root directory on this machine.

use std::os::fd::OwnedFd;

use rustix::fs::{self, AtFlags, StatxFlags};

use super::{errno::error, volumes::UNIQUE_MOUNT};
use crate::Result;

/// Identity of a directory on this machine; changes with every remount.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct RootId {
    pub(super) device: (u32, u32),
    pub(super) mount: u64,
    pub(super) inode: u64,
}

impl RootId {
    pub(super) fn of(root: &OwnedFd) -> Result<Self> {
        // Kernels before 6.8 return the reusable mount id instead.
        let stat = fs::statx(
            root,
            "",
            AtFlags::EMPTY_PATH,
            StatxFlags::INO | StatxFlags::MNT_ID | UNIQUE_MOUNT,
        );
        let stat = stat.map_err(|e| error("statx", "", e))?;
        Ok(Self {
            device: (stat.stx_dev_major, stat.stx_dev_minor),
            mount: stat.stx_mnt_id,
            inode: stat.stx_ino,
        })
    }
}
