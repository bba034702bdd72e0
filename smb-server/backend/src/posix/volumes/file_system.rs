//! The file system of a share's root: which other directories are on it, and which volume id it
//! has in this process. Decides nothing about which id is right.

use std::collections::BTreeMap;
use std::path::{Component, Path, PathBuf};

use rustix::fs::{self, AtFlags, Statx, StatxFlags};

use super::{Device, KNOWN, Known, SUBVOLUME};
use crate::posix::mounts::{self, Mount};

/// Linux follows no more symbolic links in one path (path_resolution(7)).
const LINKS_MAX: usize = 40;
/// File systems that wait for no other machine or process when a link is read.
const LOCAL_KINDS: [&str; 9] = [
    "ext2", "ext3", "ext4", "xfs", "btrfs", "zfs", "tmpfs", "overlay", "rootfs",
];

/// A file system or subvolume, as one mount of this machine shows it.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub struct FileSystem {
    pub(super) device: Device,
    pub(super) mount: u64,
}

impl FileSystem {
    pub(in crate::posix) fn of(stat: &Statx) -> Self {
        Self {
            device: Device::of(stat),
            mount: stat.stx_mnt_id,
        }
    }

    /// Whether both are the same file system and subvolume, through whichever mounts.
    #[must_use]
    pub fn is_same(self, other: Self) -> bool {
        self.device == other.device
    }

    /// The volume id in the keys of its files. May wait for the file system.
    #[must_use]
    pub fn id(self) -> u64 {
        super::of_file_system(self).id
    }

    /// The volume id from the last call of [`Self::assign`].
    #[must_use]
    pub fn assigned(self) -> Option<u64> {
        let all = KNOWN.read();
        let known = all.get(&self.device).filter(|known| known.is_assigned);
        known.map(|known| known.volume.id)
    }

    /// Gives its files this volume id from now on. No share with another id opens on it.
    pub fn assign(self, id: u64) {
        let new = Known::new(&mounts::read(), self, id);
        let mut all = KNOWN.write();
        let known = all.entry(self.device).or_insert(new);
        (known.volume.id, known.is_assigned) = (id, true);
    }

    /// Withdraws the assignment. Its files keep their keys until the next one.
    pub fn unassign(self) {
        if let Some(known) = KNOWN.write().get_mut(&self.device) {
            known.is_assigned = false;
        }
    }

    /// Returns a test for whether a path leads to this file system. The test asks no other network
    /// or FUSE file system, which may hang, so it does not follow the symbolic links on those.
    pub fn path_test(self) -> impl Fn(&Path) -> bool {
        let mounts = mounts::read();
        let own = mounts.iter().find(|mount| mount.id == self.mount);
        // Kernels before 5.8 report no mount id.
        let number = || {
            format!(
                "{}:{}",
                self.device.number >> 32,
                self.device.number & 0xffff_ffff
            )
        };
        let mounted = own.map_or_else(number, |mount| mount.device.clone());
        // Of two mounts on one mount point the later one is visible.
        let points = mounts
            .into_iter()
            .map(|it| (it.point.clone(), it))
            .collect();
        move |path| {
            let stat = || fs::statx(fs::CWD, path, AtFlags::empty(), StatxFlags::INO | SUBVOLUME);
            leads_to(&points, path, &mounted)
                && stat().is_ok_and(|stat| Device::of(&stat) == self.device)
        }
    }
}

/// Whether a path ends on a mount of the device `mounted`.
fn leads_to(points: &BTreeMap<PathBuf, Mount>, path: &Path, mounted: &str) -> bool {
    let mount_of = |path: &Path| path.ancestors().find_map(|above| points.get(above));
    let may_ask = |mount: &Mount| mount.device == mounted || LOCAL_KINDS.contains(&&*mount.kind);
    let mut path = path.to_owned();
    'links: for _ in 0..=LINKS_MAX {
        let (mut walked, mut rest) = (PathBuf::new(), path.components());
        while let Some(component) = rest.next() {
            if component == Component::ParentDir {
                walked.pop();
                continue;
            }
            walked.push(component);
            if mount_of(&walked).is_some_and(may_ask)
                && let Ok(target) = std::fs::read_link(&walked)
            {
                walked.pop();
                path = walked.join(target).join(rest);
                continue 'links;
            }
        }
        return mount_of(&walked).is_some_and(|mount| mount.device == mounted);
    }
    false
}
