//! Volume ids: the part of a file key that names the file system, equal on every node although
//! device numbers are local to a machine.
//!
//! The file system of a share has the id from the share's record, whichever share reaches a file.
//! A file system mounted inside a share, or a snapshot there, has an id derived from its mount
//! point and subvolume; mount points must be equal on all nodes, as the paths of shares are.

mod file_system;

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU64, Ordering::SeqCst};

use parking_lot::RwLock;
use rustix::fs::{Statx, StatxFlags};

pub use self::file_system::FileSystem;
use super::mounts::{self, Mount};
use crate::key::fnv1a;

/// STATX_MNT_ID_UNIQUE (since Linux 6.8): a mount id that is never reused.
pub(super) const UNIQUE_MOUNT: StatxFlags = StatxFlags::from_bits_retain(0x4000);
/// STATX_SUBVOL (since Linux 6.10).
pub(super) const SUBVOLUME: StatxFlags = StatxFlags::from_bits_retain(0x8000);

/// A file system or subvolume, as named by this machine's kernel.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
struct Device {
    number: u64,
    /// 0 without subvolumes, or on kernels that do not report them.
    subvolume: u64,
}

/// Identity of a volume.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) struct Volume {
    /// Volume id in file keys.
    pub(super) id: u64,
    /// Birth times are stable. On overlayfs the copy-up of a file changes its birth time.
    pub(super) has_stable_births: bool,
}

#[derive(Clone, Debug)]
struct Known {
    volume: Volume,
    /// Open share roots on this device.
    claims: usize,
    /// The id is from [`FileSystem::assign`].
    is_assigned: bool,
    /// Device number in mountinfo; btrfs reports another one in statx.
    mounted: String,
}

/// Paths of all shares with their volume ids.
static SHARES: RwLock<Vec<(PathBuf, u64)>> = RwLock::new(Vec::new());

/// Paths and volume ids of former shares, the latest first.
static FORMER: RwLock<Vec<(PathBuf, u64)>> = RwLock::new(Vec::new());

/// Counts the changes of [`SHARES`].
static SHARES_VERSION: AtomicU64 = AtomicU64::new(0);

/// Shares that this process has seen removed, and whether [`take_removed`] has returned each.
static REMOVED: RwLock<BTreeMap<(PathBuf, u64), bool>> = RwLock::new(BTreeMap::new());

static KNOWN: RwLock<BTreeMap<Device, Known>> = RwLock::new(BTreeMap::new());

impl Device {
    fn of(stat: &Statx) -> Self {
        let subvolume = if stat.stx_mask & SUBVOLUME.bits() == 0 {
            0
        } else {
            stat.stx_subvol
        };
        Self {
            number: u64::from(stat.stx_dev_major) << 32 | u64::from(stat.stx_dev_minor),
            subvolume,
        }
    }
}

/// The volume of a file.
pub(super) fn of(stat: &Statx) -> Volume {
    of_file_system(FileSystem::of(stat))
}

fn of_file_system(file_system: FileSystem) -> Volume {
    let device = file_system.device;
    if let Some(known) = KNOWN.read().get(&device) {
        return known.volume;
    }
    let found = find(file_system);
    KNOWN.write().entry(device).or_insert(found).volume
}

/// The volume id of a file, if this process has assigned one to its device before.
pub(super) fn known(stat: &Statx) -> Option<u64> {
    KNOWN
        .read()
        .get(&Device::of(stat))
        .map(|known| known.volume.id)
}

/// Whether two files are on the same file system and subvolume.
pub(super) fn is_same(a: &Statx, b: &Statx) -> bool {
    Device::of(a) == Device::of(b)
}

/// Sets paths and volume ids of all shares, so that files of a share that are reached through an
/// outer share get the same key even before the inner share is opened.
pub fn set_share_roots(shares: Vec<(PathBuf, u64)>) {
    let (mut all, mut removed) = (SHARES.write(), REMOVED.write());
    SHARES_VERSION.fetch_add(u64::from(*all != shares), SeqCst);
    removed.extend(all.drain(..).map(|share| (share, false)));
    for share in &shares {
        removed.remove(share);
    }
    *all = shares;
}

/// Sets paths and volume ids of former shares, the latest first. A file system without a share
/// keeps the id that it had with one.
pub fn set_former_share_roots(former: Vec<(PathBuf, u64)>) {
    *FORMER.write() = former;
}

/// A number that changes when a share is added or removed.
pub(super) fn version_of_shares() -> u64 {
    SHARES_VERSION.load(SeqCst)
}

/// Paths of the shares on a volume that were removed while this process ran.
pub(super) fn removed_roots(volume: u64) -> Vec<PathBuf> {
    let removed = REMOVED.read();
    let on_volume = removed.keys().filter(|(_, id)| *id == volume);
    on_volume.map(|(path, _)| path.clone()).collect()
}

/// The shares that were removed since the last call.
pub(super) fn take_removed() -> Vec<(PathBuf, u64)> {
    let mut new = Vec::new();
    for (share, is_taken) in REMOVED.write().iter_mut() {
        if !std::mem::replace(is_taken, true) {
            new.push(share.clone());
        }
    }
    new
}

/// Paths of the shares on a volume.
pub(super) fn share_roots(volume: u64) -> Vec<PathBuf> {
    let shares = SHARES.read();
    shares
        .iter()
        .filter(|(_, id)| *id == volume)
        .map(|(path, _)| path.clone())
        .collect()
}

/// Drops devices that are no longer mounted: the kernel reuses their numbers. Call after each
/// change of the mount table.
pub fn forget_unmounted() {
    forget_all_but(&mounts::read());
}

pub(super) fn forget_all_but(mounts: &[Mount]) {
    let mounted: BTreeSet<&str> = mounts.iter().map(|mount| mount.device.as_str()).collect();
    KNOWN
        .write()
        .retain(|_, known| known.claims > 0 || mounted.contains(known.mounted.as_str()));
}

/// Binds the volume id of a share to the device of its root while the share is open.
#[derive(Debug)]
pub(super) struct Claim {
    device: Device,
}

impl Claim {
    /// `stat` is that of the root. None: the file system is in use with another id.
    pub(super) fn new(stat: &Statx, id: u64) -> Option<Self> {
        let device = Device::of(stat);
        let new = || Known::new(&mounts::read(), FileSystem::of(stat), id);
        let mut all = KNOWN.write();
        let known = all.entry(device).or_insert_with(new);
        if known.volume.id != id && (known.claims > 0 || known.is_assigned) {
            return None;
        }
        known.volume.id = id;
        known.claims += 1;
        Some(Self { device })
    }
}

impl Drop for Claim {
    fn drop(&mut self) {
        if let Some(known) = KNOWN.write().get_mut(&self.device) {
            known.claims = known.claims.saturating_sub(1);
        }
    }
}

impl Known {
    fn new(mounts: &[Mount], file_system: FileSystem, id: u64) -> Self {
        let own = mounts.iter().find(|mount| mount.id == file_system.mount);
        Self {
            volume: Volume {
                id,
                has_stable_births: own.is_none_or(|mount| mount.kind != "overlay"),
            },
            claims: 0,
            is_assigned: false,
            mounted: own.map(|mount| mount.device.clone()).unwrap_or_default(),
        }
    }
}

/// The volume id of a share whose root is on this file system, or else of a former share.
fn of_share(file_system: FileSystem) -> Option<u64> {
    let is_on_it = file_system.path_test();
    let (shares, former) = (SHARES.read().clone(), FORMER.read().clone());
    let own = shares.iter().find(|(path, _)| is_on_it(path));
    // The directory of a former share may have been deleted.
    let was_on_it = |path: &Path| {
        let point = mounts::containing(path).map(|mount| mount.point);
        let point = point.unwrap_or_default();
        let mut on_mount = path.ancestors().take_while(|it| it.starts_with(&point));
        on_mount.any(&is_on_it)
    };
    let own = own.or_else(|| former.iter().find(|(path, _)| was_on_it(path)));
    own.map(|(_, id)| *id)
}

fn find(file_system: FileSystem) -> Known {
    let (mounts, device) = (mounts::read(), file_system.device);
    let mut known = Known::new(&mounts, file_system, 0);
    // A file system with several mount points gets one id, whichever of them leads to the file.
    let point = mounts
        .iter()
        .filter(|mount| mount.device == known.mounted)
        .map(|mount| &mount.written_point)
        .min();
    let name = point.map_or_else(|| device.number.to_string().into_bytes(), Vec::clone);
    let derived = || {
        fnv1a(
            name.iter()
                .copied()
                .chain([0])
                .chain(device.subvolume.to_le_bytes()),
        )
        .max(1)
    };
    known.volume.id = of_share(file_system).unwrap_or_else(derived);
    known
}
