//! Which CephFS client serves a mount.

use std::path::Path;

use super::mounts;

/// The program behind a CephFS mount.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum CephClient {
    /// The kernel's client.
    Kernel,
    /// ceph-fuse.
    Fuse,
}

impl CephClient {
    /// The client behind a file system type. None: that is not CephFS.
    #[must_use]
    pub fn of(kind: &str) -> Option<Self> {
        match kind {
            "ceph" => Some(Self::Kernel),
            "fuse.ceph-fuse" => Some(Self::Fuse),
            _ => None,
        }
    }

    /// The client that is mounted on exactly this path. Asks no file system.
    #[must_use]
    pub fn mounted_on(mount_point: &Path) -> Option<Self> {
        let mount = mounts::containing(mount_point).filter(|mount| mount.point == mount_point)?;
        Self::of(&mount.kind)
    }
}
