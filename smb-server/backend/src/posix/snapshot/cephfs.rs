//! Snapshots of CephFS: a directory in `.snap`.
//!
//! Below a subvolume Ceph takes snapshots of the subvolume's root only. Every directory below shows
//! such a snapshot as `.snap/_NAME_INODE`, with the inode number of that root.

use std::io;
use std::os::fd::OwnedFd;

use rustix::fs::{self, AtFlags, Mode};
use rustix::io::Errno;

use super::super::{ceph::upwards, tree};

/// In every directory of CephFS.
const SNAP: &str = ".snap";

/// Takes a snapshot; returns where the share's root shows it.
pub(super) fn make(root: &OwnedFd, name: &str) -> io::Result<String> {
    let mut failure = Errno::NOENT;
    for (depth, directory) in upwards(root).enumerate() {
        match tree::directory(&directory, SNAP).and_then(|all| fs::mkdirat(all, name, Mode::RWXU)) {
            Ok(()) if depth == 0 => return Ok(format!("{SNAP}/{name}")),
            Ok(()) => return Ok(location_of(root, name)?),
            Err(errno) => failure = errno,
        }
        if failure != Errno::PERM {
            break;
        }
    }
    let remedy = match failure {
        Errno::MLINK => {
            "Ceph's limit of snapshots in one directory is reached (mds_max_snaps_per_dir, 100 by default): remove some"
        }
        Errno::PERM | Errno::ACCESS => {
            "the CephFS key needs the flag `s`, and the file system `allow_new_snaps`. Below a subvolume, mount the subvolume's own directory, not the UUID directory in it"
        }
        _ => "the share must be on CephFS",
    };
    Err(io::Error::other(format!(
        "mkdir {SNAP}/{name}: {failure}: {remedy}"
    )))
}

/// The directory in which a share shows the CephFS snapshot of this name. Blocks.
#[must_use]
pub fn ceph_snapshot_directory(share: &std::path::Path, name: &str) -> Option<std::path::PathBuf> {
    let root = crate::posix::marker::open(share).ok()?;
    Some(share.join(location_of(&root, name).ok()?))
}

/// The name is read, not computed: `ceph-fuse` gives the root of its mount the inode number 1.
fn location_of(root: &OwnedFd, name: &str) -> Result<String, Errno> {
    let inherited = format!("_{name}_");
    let all = tree::names(tree::directory(root, SNAP)?)?;
    let found = all
        .iter()
        .filter_map(|it| it.to_str().ok())
        .find(|it| *it == name || it.starts_with(&inherited));
    found.map(|it| format!("{SNAP}/{it}")).ok_or(Errno::NOENT)
}

/// Removes a snapshot from the directory that it was taken of.
pub(super) fn remove(root: &OwnedFd, name: &str) -> Result<(), Errno> {
    for directory in upwards(root) {
        let all = tree::directory(&directory, SNAP)?;
        if tree::found(fs::statat(&all, name, AtFlags::SYMLINK_NOFOLLOW))?.is_some() {
            return fs::unlinkat(all, name, AtFlags::REMOVEDIR);
        }
    }
    Err(Errno::NOENT)
}
