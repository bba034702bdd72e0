//! quotactl_fd(2), since Linux 5.14.

#![allow(unsafe_code, reason = "neither rustix nor nix has quotactl_fd")]

use std::os::fd::{AsRawFd, OwnedFd};
use std::sync::Arc;

use rustix::io::Errno;

use super::super::errno::error;
use crate::{BackendError, Quota, Quotas, Result};

const GET: u32 = 0x80_0007;
const SET: u32 = 0x80_0008;
const GET_NEXT: u32 = 0x80_0009;
/// The unit of limits.
const BLOCK_BYTES: u64 = 1024;

/// `struct if_nextdqblk`; `struct if_dqblk` has padding in the place of `id`.
#[repr(C)]
#[derive(Default)]
struct Block {
    hard: u64,
    soft: u64,
    used_bytes: u64,
    inodes_and_times: [u64; 5],
    valid: u32,
    id: u32,
}

/// The file system of a directory.
#[derive(Debug)]
pub(super) struct Kernel(pub(super) Arc<OwnedFd>);

impl Kernel {
    fn call(&self, command: u32, uid: u32, mut block: Block) -> Result<Quota> {
        // SAFETY: the descriptor is open, and these commands read or write one `Block`. The low
        // byte of the command is the kind of quota, 0 for users.
        let done = unsafe {
            libc::syscall(
                libc::SYS_quotactl_fd,
                self.0.as_raw_fd(),
                command << 8,
                uid,
                &raw mut block,
            )
        };
        if done != 0 {
            return Err(error(
                "quotactl",
                "",
                Errno::from_raw_os_error(nix::errno::Errno::last_raw()),
            ));
        }
        let bytes = |blocks: u64| (blocks > 0).then(|| blocks.saturating_mul(BLOCK_BYTES));
        let uid = if command == GET_NEXT { block.id } else { uid };
        Ok(Quota {
            uid,
            used: block.used_bytes,
            soft: bytes(block.soft),
            hard: bytes(block.hard),
        })
    }
}

impl Quotas for Kernel {
    fn of(&self, uid: u32) -> Result<Quota> {
        match self.call(GET, uid, Block::default()) {
            // XFS, of a user without files and limits.
            Err(BackendError::NotFound { .. }) => Ok(Quota {
                uid,
                ..Quota::default()
            }),
            found => found,
        }
    }

    fn next(&self, uid: u32) -> Result<Option<Quota>> {
        match self.call(GET_NEXT, uid, Block::default()) {
            Err(BackendError::NotFound { .. }) => Ok(None),
            found => found.map(Some),
        }
    }

    fn set(&self, uid: u32, soft: Option<u64>, hard: Option<u64>) -> Result<()> {
        let blocks =
            |bytes: Option<u64>| bytes.map_or(0, |bytes| bytes.div_ceil(BLOCK_BYTES).max(1));
        let block = Block {
            hard: blocks(hard),
            soft: blocks(soft),
            valid: libc::QIF_BLIMITS,
            ..Block::default()
        };
        self.call(SET, uid, block).map(drop)
    }
}
