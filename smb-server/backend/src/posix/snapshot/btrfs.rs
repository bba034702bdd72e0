//! Snapshots of a subvolume, by the calls of btrfs-ioctl(2).

#![allow(
    unsafe_code,
    reason = "two ioctls; the program `btrfs` would follow paths that users can change"
)]

use std::io;
use std::os::fd::{AsRawFd, OwnedFd};

use rustix::fs::{self, AtFlags};
use rustix::io::Errno;
use rustix::ioctl::{Opcode, Setter, ioctl, opcode};

/// Both argument structures have this size.
type Arguments = [u8; 4096];

const SNAP_CREATE_V2: Opcode = opcode::write::<Arguments>(0x94, 23);
const SNAP_DESTROY: Opcode = opcode::write::<Arguments>(0x94, 15);
const SUBVOL_RDONLY: u64 = 2;
/// Of the root of every subvolume.
const ROOT_INODE: u64 = 256;

pub(super) fn is_subvolume(directory: &OwnedFd) -> bool {
    fs::fstat(directory).is_ok_and(|stat| stat.st_ino == ROOT_INODE)
}

pub(super) fn make(
    source: &OwnedFd,
    below: &OwnedFd,
    name: &str,
    writable: bool,
) -> io::Result<()> {
    let (source, flags) = (
        source.as_raw_fd().unsigned_abs().into(),
        if writable { 0 } else { SUBVOL_RDONLY },
    );
    call::<SNAP_CREATE_V2>(below, &[source, 0, flags, 0, 0, 0, 0], name).map_err(|error| {
        io::Error::other(format!(
            "{error}: the share must be the root of a btrfs subvolume"
        ))
    })
}

pub(super) fn remove(below: &OwnedFd, name: &str) -> Result<(), Errno> {
    fs::statat(below, name, AtFlags::SYMLINK_NOFOLLOW)?;
    call::<SNAP_DESTROY>(below, &[0], name)
}

fn call<const CODE: Opcode>(below: &OwnedFd, numbers: &[u64], name: &str) -> Result<(), Errno> {
    let mut bytes = numbers
        .iter()
        .flat_map(|number| number.to_ne_bytes())
        .chain(name.bytes());
    let arguments: Arguments = std::array::from_fn(|_| bytes.next().unwrap_or_default());
    // SAFETY: both calls only read their arguments, which hold no pointer with these flags.
    unsafe { ioctl(below, Setter::<CODE, Arguments>::new(arguments)) }
}
