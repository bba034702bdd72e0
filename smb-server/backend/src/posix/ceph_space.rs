//! The disk space of a directory on CephFS. `statfs` knows only the quota of the mount's root, and
//! reports the raw size of the whole Ceph cluster if the file system has several data pools.

use std::collections::BTreeMap;
use std::os::fd::{AsFd, OwnedFd};
use std::path::Path;
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use rustix::fs::OFlags;

use super::ceph::{text, upwards};
use super::{CephMount, ShareMount, marker, tree};
use crate::{Result, name::MARKER};

const FILE_POOL: &str = "ceph.file.layout.pool";
/// Ceph itself updates the usage of a directory about this often.
const CACHE_AGE_MAX: Duration = Duration::from_secs(5);

/// `statfs` is a round trip to a monitor, whose numbers are several seconds old anyway.
const FREE_AGE_MAX: Duration = Duration::from_secs(1);

static POOLS: Mutex<BTreeMap<String, CephPool>> = Mutex::new(BTreeMap::new());

/// A data pool, as Ceph's monitors report it.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
#[non_exhaustive]
pub struct CephPool {
    /// The data in it, without replicas.
    pub used_bytes: u64,
    /// The data that it can still take.
    pub available_bytes: u64,
    /// The `max_file_size` of its file system.
    pub file_bytes_max: u64,
}

impl CephPool {
    /// Replaces what this process knows about the pools, by name.
    pub fn set_all(pools: BTreeMap<String, Self>) {
        *POOLS.lock() = pools;
    }
}

/// What limits the files in a directory.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
#[non_exhaustive]
pub struct CephSpace {
    /// The sizes of all its files, holes included.
    pub file_bytes: u64,
    /// The name and state of the pool of its new files, if they are known.
    pub pool: Option<(String, CephPool)>,
    /// Size and rest of each quota on it or above it.
    quotas: Vec<(u64, u64)>,
}

impl CephSpace {
    /// Measures a share's directory, if it is on CephFS. Blocks.
    #[must_use]
    pub fn at(directory: &Path) -> Option<Self> {
        let root = marker::open(directory).ok()?;
        CephMount::of(&root).map(|_| Self {
            file_bytes: number(&root, "ceph.dir.rbytes").unwrap_or(0),
            ..Self::of(&root)
        })
    }

    fn of(root: &OwnedFd) -> Self {
        let (mut space, mut pool) = (Self::default(), None);
        for directory in upwards(root) {
            let used = || number(&directory, "ceph.dir.rbytes").unwrap_or(0);

            if let Some(quota @ 1..) = number(&directory, "ceph.quota.max_bytes") {
                space.quotas.push((quota, quota.saturating_sub(used())));
            }
            pool = pool.or_else(|| text(&directory, "ceph.dir.layout.pool"));
        }
        // Only a file shows a pool that is inherited from above the mount.
        let pool = pool.or_else(|| text(tree::open(root, MARKER, OFlags::RDONLY).ok()?, FILE_POOL));
        space.pool =
            pool.and_then(|name| POOLS.lock().get(&name).map(|pool| (name.clone(), *pool)));
        space
    }

    /// The size and the available bytes of the limit that is reached first, given those of `statfs`.
    #[must_use]
    pub fn limit(&self, of_mount: (u64, u64)) -> (u64, u64) {
        let pool = self.pool.iter().map(|(_, it)| {
            (
                it.used_bytes.saturating_add(it.available_bytes),
                it.available_bytes,
            )
        });
        let limits = pool.chain(self.quotas.iter().copied()).chain([of_mount]);
        limits
            .min_by_key(|(_, available)| *available)
            .unwrap_or(of_mount)
    }
}

fn number(directory: &OwnedFd, name: &str) -> Option<u64> {
    text(directory, name)?.parse().ok()
}

/// The last measurement of a share's root.
#[derive(Debug, Default)]
pub(super) struct SpaceCache(Mutex<Option<(Instant, CephSpace)>>, RecentlyFree);

/// The time of the last `statfs`, and its free bytes less what files have grown by since.
#[derive(Debug, Default)]
struct RecentlyFree(Mutex<Option<(Instant, u64)>>);

impl RecentlyFree {
    /// Only a new measurement refuses.
    fn lacks(
        &self,
        bytes: u64,
        now: Instant,
        measure: impl FnOnce() -> Result<u64>,
    ) -> Result<bool> {
        if let Some((at, free)) = &mut *self.0.lock()
            && now < *at + FREE_AGE_MAX
            && let Some(rest) = free.checked_sub(bytes)
        {
            *free = rest;
            return Ok(false);
        }
        let rest = measure()?.checked_sub(bytes);
        *self.0.lock() = rest.map(|rest| (now, rest));
        Ok(rest.is_none())
    }
}

impl ShareMount {
    /// Tells whether the file system has less free space, which `measure` gives.
    pub(super) fn lacks(&self, bytes: u64, measure: impl FnOnce() -> Result<u64>) -> Result<bool> {
        match self.page_cache.is_ceph() {
            true => self.space.1.lacks(bytes, Instant::now(), measure),
            false => Ok(measure()? < bytes),
        }
    }

    /// [`CephSpace::limit`] for the share's root, on any file system.
    pub(super) fn limit_space(&self, root: &OwnedFd, of_mount: (u64, u64)) -> (u64, u64) {
        if !self.page_cache.is_ceph() {
            return of_mount;
        }
        if let Some((at, space)) = &mut *self.space.0.lock() {
            if at.elapsed() < CACHE_AGE_MAX {
                return space.limit(of_mount);
            }
            // Other requests use the old values meanwhile.
            *at = Instant::now();
        }
        let space = CephSpace::of(root);
        self.space
            .0
            .lock()
            .insert((Instant::now(), space))
            .1
            .limit(of_mount)
    }

    /// Tells whether a file's data pool has less space. Asks Ceph only if some pool has less.
    pub(super) fn pool_lacks(&self, file: impl AsFd, bytes: u64) -> bool {
        let lacks = |pool: &CephPool| pool.available_bytes < bytes;
        let may_lack = self.page_cache.is_ceph() && POOLS.lock().values().any(lacks);
        may_lack
            && text(file, FILE_POOL).is_some_and(|name| POOLS.lock().get(&name).is_some_and(lacks))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn free_space_is_measured_again_when_it_is_old_or_used_up() {
        let (recent, now) = (RecentlyFree::default(), Instant::now());
        let lacks = |bytes, at, free| recent.lacks(bytes, at, || Ok(free)).unwrap();
        assert!(!lacks(40, now, 100));
        assert!(!lacks(40, now, 0), "not measured");
        assert!(lacks(40, now, 20), "used up");
        assert!(!lacks(40, now, 100), "a refusal is not kept");
        assert!(lacks(1, now + FREE_AGE_MAX, 0), "old");
    }
}
