//! Reads the status and the extended attributes of a file.

use std::os::fd::AsFd;

use rustix::{
    fs::{self, AtFlags, FileType, Statx, StatxFlags},
    io::Errno,
};
use smb_types::FileTime;

use super::volumes::{self, SUBVOLUME};
use crate::{FileKey, FileKind, Result, xname::VALUE_BYTES_MAX};

/// What statx is asked for.
pub(super) const STATX: StatxFlags = StatxFlags::BASIC_STATS
    .union(StatxFlags::BTIME)
    .union(StatxFlags::MNT_ID)
    .union(SUBVOLUME);

/// The key of what statx saw.
pub(super) fn key_of(stat: &Statx) -> FileKey {
    let volume = volumes::of(stat);
    let generation = if stat.stx_mask & StatxFlags::BTIME.bits() == 0 || !volume.has_stable_births {
        0
    } else {
        let seconds = u64::try_from(stat.stx_btime.tv_sec).unwrap_or(0);
        seconds
            .wrapping_mul(1_000_000_000)
            .wrapping_add(u64::from(stat.stx_btime.tv_nsec))
    };
    FileKey::new(volume.id, stat.stx_ino, generation)
}

/// File or directory.
pub(super) fn kind_of(stat: &Statx) -> FileKind {
    match FileType::from_raw_mode(stat.stx_mode.into()) {
        FileType::Directory => FileKind::Directory,
        _ => FileKind::File,
    }
}

/// When a file was made, as far as the file system knows.
pub(super) fn creation_of(stat: &Statx) -> FileTime {
    let time = if stat.stx_mask & StatxFlags::BTIME.bits() == 0 {
        stat.stx_mtime
    } else {
        stat.stx_btime
    };
    FileTime::from_unix(time.tv_sec, time.tv_nsec)
}

/// Calls with a small buffer first and a larger one while the kernel says that it does not fit.
pub(super) fn read_growing(
    mut read: impl FnMut(&mut [u8]) -> Result<usize, Errno>,
) -> Result<Vec<u8>, Errno> {
    let mut size = FIRST_BUFFER_BYTES;
    loop {
        let mut buffer = vec![0; size];
        match read(&mut buffer) {
            Ok(n) => {
                buffer.truncate(n);
                return Ok(buffer);
            }
            // In steps: the allocator clears a buffer of 64 KiB by giving its pages back.
            Err(Errno::RANGE) if size < VALUE_BYTES_MAX => size = VALUE_BYTES_MAX.min(8 * size),
            Err(e) => return Err(e),
        }
    }
}

/// Holds the descriptor of a directory, which has 268 bytes and more.
pub(super) const FIRST_BUFFER_BYTES: usize = 1024;

pub(super) fn is_symlink(stat: &Statx) -> bool {
    FileType::from_raw_mode(stat.stx_mode.into()) == FileType::Symlink
}

/// The attributes that the kernel has cached. Asks no other machine.
pub(super) fn cached_statx(fd: impl AsFd) -> Result<Statx, Errno> {
    fs::statx(
        fd,
        "",
        AtFlags::EMPTY_PATH | AtFlags::STATX_DONT_SYNC,
        STATX,
    )
}

/// Asks no file system.
pub(super) fn cached_stat(fd: impl AsFd) -> Option<Statx> {
    let flags = AtFlags::EMPTY_PATH | AtFlags::STATX_DONT_SYNC;
    fs::statx(fd, "", flags, StatxFlags::TYPE | StatxFlags::SIZE).ok()
}

pub(super) const fn device(stat: &Statx) -> (u32, u32) {
    (stat.stx_dev_major, stat.stx_dev_minor)
}

pub(super) fn device_of(fd: impl AsFd) -> Option<(u32, u32)> {
    cached_stat(fd).as_ref().map(device)
}
