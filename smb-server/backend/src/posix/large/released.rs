//! Annexes that their files have given up. A local copy may still point to one, so only a check
//! removes it. The list of them decides when such a check is due, and nothing else.

use std::{
    collections::BTreeSet,
    os::fd::OwnedFd,
    path::Path,
    time::{Duration, UNIX_EPOCH},
};

use rustix::{
    fs::{self, AtFlags, OFlags},
    io::{Errno, Result},
};

use super::super::{marker, own, tree};
use super::{ANNEXES, LargeStore, STORE};
use crate::own_file::OwnFile;

/// In a store: an empty file for each such annex.
const RELEASED: &str = "released";
/// The disk space that an annex takes besides its values, roughly.
const ANNEX_BYTES: u64 = 16 << 10;

impl LargeStore {
    /// Enters an annex in the list of its store.
    pub(in crate::posix) fn release(&self, name: &str) {
        let release_in = |root: &OwnedFd| {
            let store = match own::directory(root, OwnFile::LargeValues).map_err(Errno::from) {
                Err(Errno::NOENT | own::REFUSED) => return None,
                store => store,
            };
            ANNEXES.open(root, name).map(|_| {
                let list = tree::own_directory(store?, RELEASED)?;
                tree::open(list, name, OFlags::WRONLY | OFlags::CREATE).map(drop)
            })
        };
        // A writable snapshot releases nothing of its share.
        let elsewhere = || (self.supplement.is_none()).then(|| self.in_other_stores(release_in))?;
        if let Some(Err(errno)) = release_in(&self.root).or_else(elsewhere) {
            tracing::warn!(%errno, "unused large values will not be freed automatically: run \
                `holdfast share check --repair`");
        }
    }

    pub(super) fn unlist_released(&self, name: &str) -> Result<()> {
        tree::found(fs::unlinkat(self.part(RELEASED)?, name, AtFlags::empty())).map(drop)
    }
}

/// The list of the store below a root.
pub(super) fn released_in(root: &OwnedFd) -> Result<BTreeSet<String>> {
    let names = tree::directory(root, format!("{STORE}/{RELEASED}")).and_then(tree::names);
    let names = tree::found(names)?.unwrap_or_default().into_iter();
    Ok(names.filter_map(|name| name.into_string().ok()).collect())
}

/// Tells whether replaced or deleted large values have waited for so long, or take so much space.
#[must_use]
pub fn has_released_values(share: &Path, age: Duration, bytes: u64) -> bool {
    let Ok(root) = marker::open(share) else {
        return false;
    };
    let is_old = |name: &str| {
        let entry = tree::open(&root, format!("{STORE}/{RELEASED}/{name}"), OFlags::PATH);
        entry.and_then(fs::fstat).is_ok_and(|stat| {
            let made = UNIX_EPOCH + Duration::from_secs(stat.st_ctime.try_into().unwrap_or(0));
            made.elapsed().is_ok_and(|since| since >= age)
        })
    };
    let mut taken = 0_u64;
    released_in(&root).unwrap_or_default().iter().any(|name| {
        let values = ANNEXES.open(&root, name).and_then(|it| bytes_of(&it.ok()?));
        taken = taken.saturating_add(ANNEX_BYTES + values.unwrap_or(0));
        taken >= bytes || is_old(name)
    })
}

/// The part of an annex in the disk space of its values.
fn bytes_of(annex: &OwnedFd) -> Option<u64> {
    let part = |name| {
        let stat = fs::statx(annex, name, AtFlags::SYMLINK_NOFOLLOW, super::super::STATX).ok()?;
        Some(stat.stx_blocks.saturating_mul(512) / u64::from(stat.stx_nlink.max(1)))
    };
    Some(tree::names(annex).ok()?.into_iter().filter_map(part).sum())
}
