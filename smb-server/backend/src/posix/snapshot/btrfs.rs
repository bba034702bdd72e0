//! Snapshots of a subvolume, by the calls of btrfs-ioctl(2).

#![allow(
    unsafe_code,
    reason = "ioctls; the program `btrfs` would follow paths that users can change"
)]

use std::io;
use std::os::fd::{AsRawFd, OwnedFd};

use rustix::fs::{self, AtFlags};
use rustix::io::Errno;
use rustix::ioctl::{Opcode, Setter, Updater, ioctl, opcode};

/// All argument structures have this size.
type Arguments = [u8; 4096];

const SNAP_CREATE_V2: Opcode = opcode::write::<Arguments>(0x94, 23);
const SNAP_DESTROY: Opcode = opcode::write::<Arguments>(0x94, 15);
const GET_SUBVOL_ROOTREF: Opcode = opcode::read_write::<Arguments>(0x94, 61);
const INO_LOOKUP_USER: Opcode = opcode::read_write::<Arguments>(0x94, 62);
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

/// The paths of the subvolumes that are nested in one. Its snapshots have empty directories there.
pub(super) fn nested(root: &OwnedFd) -> Result<Vec<String>, Errno> {
    // btrfs_ioctl_get_subvol_rootref_args: first id, 255 pairs of id and directory, their count.
    let (mut list, mut paths): (Arguments, _) = ([0; 4096], Vec::new());
    loop {
        let listed = ask::<GET_SUBVOL_ROOTREF>(root, &mut list);
        if listed != Err(Errno::OVERFLOW) {
            listed?;
        }
        let (pairs, _) = list[8..].as_chunks::<16>();
        for pair in pairs.iter().take(list[4088].into()) {
            // btrfs_ioctl_ino_lookup_user_args: directory, id, name of 256 bytes, path.
            let mut place: Arguments = [0; 4096];
            place[..8].copy_from_slice(&pair[8..]);
            place[8..16].copy_from_slice(&pair[..8]);
            match ask::<INO_LOOKUP_USER>(root, &mut place) {
                Ok(()) => paths.push(text(&place[272..]) + &text(&place[16..272])),
                // It was deleted meanwhile.
                Err(Errno::NOENT) => {}
                Err(errno) => return Err(errno),
            }
        }
        if listed.is_ok() {
            return Ok(paths);
        }
    }
}

fn text(bytes: &[u8]) -> String {
    let end = bytes.iter().position(|byte| *byte == 0);
    String::from_utf8_lossy(&bytes[..end.unwrap_or(bytes.len())]).into_owned()
}

fn ask<const CODE: Opcode>(root: &OwnedFd, arguments: &mut Arguments) -> Result<(), Errno> {
    // SAFETY: both calls read and write a structure of this size, which holds no pointer.
    unsafe { ioctl(root, Updater::<CODE, Arguments>::new(arguments)) }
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
