//! What identifies a CephFS mount to its metadata servers. Runs no program.

use std::{
    os::fd::OwnedFd,
    path::{Path, PathBuf},
};

use rustix::{fs, io::Errno};

use super::{ceph_client::CephClient, errno::error, marker, mounts, stat::read_growing};
use crate::{Result, key::fnv1a};

/// A mount of CephFS, by the kernel's client or by ceph-fuse.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct CephMount {
    /// Where it is mounted.
    pub mount_point: PathBuf,
    /// The fsid of its cluster and its client id; None where the client does not report them
    /// (Linux before 5.12).
    pub session: Option<(String, u64)>,
}

pub(super) fn is_cephfs(kind: &str) -> bool {
    CephClient::of(kind).is_some()
}

impl CephMount {
    /// The mount that a directory is on, if that is CephFS.
    #[must_use]
    pub fn at(directory: &Path) -> Option<Self> {
        Self::of(&marker::open(directory).ok()?)
    }

    /// The CephFS mounts below a directory.
    #[must_use]
    pub fn inside(directory: &Path) -> Vec<Self> {
        let below = marker::open(directory)
            .map(mounts::below)
            .unwrap_or_default();
        let ceph = below.iter().filter(|mount| is_cephfs(&mount.kind));
        ceph.filter_map(|mount| Self::at(&mount.point)).collect()
    }

    pub(super) fn of(root: &OwnedFd) -> Option<Self> {
        let mount = mounts::of(root).filter(|mount| is_cephfs(&mount.kind))?;
        let text = |name| text(root, name);
        let client = text("ceph.client_id").and_then(|id| id.strip_prefix("client")?.parse().ok());
        Some(Self {
            mount_point: mount.point,
            session: text("ceph.cluster_fsid").zip(client),
        })
    }
}

/// Tells whether a path is on a CephFS mount that has lost its session. ceph-fuse then reports
/// every name as missing, its own mount point included.
pub(super) fn is_evicted(path: &Path) -> bool {
    mounts::containing(path)
        .is_some_and(|mount| is_cephfs(&mount.kind) && fs::stat(&mount.point).is_err())
}

/// The share's root and the directories above it on the same mount.
pub(super) fn upwards(root: &OwnedFd) -> impl Iterator<Item = OwnedFd> {
    let open = |below: &OwnedFd, name: &str| {
        let flags = fs::OFlags::RDONLY | fs::OFlags::DIRECTORY | fs::OFlags::CLOEXEC;
        let directory = fs::openat(below, name, flags, fs::Mode::empty()).ok()?;
        let stat = fs::fstat(&directory).ok()?;
        Some((directory, stat))
    };
    let above = move |(below, was): &(OwnedFd, fs::Stat)| {
        open(below, "..").filter(|(_, is)| is.st_dev == was.st_dev && is.st_ino != was.st_ino)
    };
    std::iter::successors(open(root, "."), above).map(|(directory, _)| directory)
}

/// A hash of the Ceph cluster and the data pool of an open file. A pool belongs to one file system.
pub(super) fn file_system_id(file: &OwnedFd, path: &str) -> Result<u64> {
    let mut names = Vec::new();
    for name in ["ceph.cluster_fsid", "ceph.file.layout.pool"] {
        match read_growing(|buffer| fs::fgetxattr(file, name, buffer)) {
            Ok(value) => names.extend(value.into_iter().filter(|byte| *byte != 0)),
            Err(Errno::NODATA | Errno::NOTSUP) => return Ok(0),
            Err(errno) => return Err(error("getxattr", path, errno)),
        }
    }
    Ok(fnv1a(names))
}

/// A virtual attribute.
pub(super) fn text(file: impl std::os::fd::AsFd, name: &str) -> Option<String> {
    let value = read_growing(|buffer| fs::fgetxattr(&file, name, buffer)).ok()?;
    let value = String::from_utf8(value).ok()?;
    Some(value.trim_end_matches('\0').to_owned())
}
