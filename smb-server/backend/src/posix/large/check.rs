//! Compares the stores of large values with the files of their shares, while those are in use.
//!
//! A walk may miss a file that is being moved. So an annex without a file is retired first, where
//! it can still be used, and removed when a later walk finds no file either.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use rustix::fs::{self, AtFlags, FileType, Mode, OFlags, Statx};

use super::super::{
    PosixBackend, errno::error, mapped_names::shown, marker, node::Node, shared::Shared, tree,
};
use super::{LIVE, POINTER, RETIRED, STORE, owner_prefix};
use crate::name::{MARKER, SET_ASIDE};
use crate::{BackendError, Result, StoredDescriptor};

/// Most damaged files that are named.
const NAMED_MAX: usize = 100;

/// The findings of a check.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct LargeValues {
    /// Files and directories that point to large values.
    pub owners: u64,
    /// Copies that use the values of their original. A repair gives them their own.
    pub copies: u64,
    /// Files that have lost the pointer to their values. A repair gives it back.
    pub found_again: u64,
    /// Annexes without a file. A repair retires them.
    pub orphans: u64,
    /// Retired annexes without a file. A repair removes them.
    pub deleted: u64,
    /// Files with lost values or a damaged descriptor.
    pub damaged: u64,
    /// The first of these.
    pub damaged_paths: Vec<String>,
}

struct Check<'a> {
    repair: bool,
    files: &'a AtomicU64,
    /// By name, as they were before the walk: share and part of its store.
    annexes: BTreeMap<String, Vec<(&'a Shared, &'static str)>>,
    used: BTreeSet<String>,
    found: LargeValues,
}

/// Checks all shares of one file system: files move between them. Counts in `files` as it goes.
///
/// # Errors
/// A part of a share cannot be read; nothing is removed then.
pub fn check_large_values(
    shares: &[PosixBackend],
    repair: bool,
    files: &AtomicU64,
) -> Result<LargeValues> {
    let failed = |errno| error("a call in the store of large values", STORE, errno);
    let mut check = Check {
        repair,
        files,
        annexes: BTreeMap::new(),
        used: BTreeSet::new(),
        found: LargeValues::default(),
    };
    for (share, part) in shares
        .iter()
        .flat_map(|share| [(&*share.shared, LIVE), (&*share.shared, RETIRED)])
    {
        let names = tree::directory(&share.root, format!("{STORE}/{part}")).and_then(tree::names);
        for name in tree::found(names).map_err(failed)?.unwrap_or_default() {
            check
                .annexes
                .entry(name.to_string_lossy().into_owned())
                .or_default()
                .push((share, part));
        }
    }
    for share in shares {
        let root = share.shared.root_node(true);
        let path = std::fs::read_link(root.proc_path())
            .unwrap_or_default()
            .display()
            .to_string();
        check.visit(&share.shared, &Node { path, ..root }, 0)?;
    }
    for (name, places) in &check.annexes {
        for &(share, part) in places {
            let (store, is_used) = (&share.home.large, check.used.contains(name));
            check.found.orphans += u64::from(!is_used && part == LIVE);
            check.found.deleted += u64::from(!is_used && part == RETIRED);
            let done = match (repair, is_used, part) {
                (true, true, RETIRED) => store.shift(name, RETIRED, LIVE),
                (true, false, LIVE) => store.shift(name, LIVE, RETIRED),
                (true, false, _) => store.part(RETIRED).and_then(|all| tree::remove(&all, name)),
                _ => Ok(()),
            };
            done.map_err(failed)?;
        }
    }
    Ok(check.found)
}

impl Check<'_> {
    fn visit(&mut self, share: &Shared, node: &Node, depth: usize) -> Result<()> {
        let stat = node.statx()?;
        let kind = FileType::from_raw_mode(stat.stx_mode.into());
        if matches!(kind, FileType::RegularFile | FileType::Directory) {
            self.files.fetch_add(1, Ordering::Relaxed);
            self.examine(share, node, &stat)?;
        }
        if kind != FileType::Directory {
            return Ok(());
        }
        if depth == tree::DEPTH_MAX {
            return Err(BackendError::TooLarge {
                path: node.path.clone(),
                what: "the depth",
            });
        }
        let names =
            tree::names(node.reopen(OFlags::RDONLY)?).map_err(|e| node.error("getdents", e))?;
        for raw in names {
            let name = shown(raw.as_bytes());
            if name.starts_with(MARKER) && name != SET_ASIDE {
                continue;
            }
            let opened = fs::openat(
                &node.fd,
                &raw,
                OFlags::PATH | OFlags::NOFOLLOW | OFlags::CLOEXEC,
                Mode::empty(),
            );
            let entry =
                opened.map(|fd| share.node(fd, &format!("{}/{name}", node.path), false, false));
            match entry
                .map_err(|e| node.error("open", e))
                .and_then(|entry| self.visit(share, &entry, depth + 1))
            {
                Err(error) if error.is_stale() => {}
                done => done?,
            }
        }
        Ok(())
    }

    fn examine(&mut self, share: &Shared, node: &Node, stat: &Statx) -> Result<()> {
        let prefix = owner_prefix(stat);
        let mut is_damaged =
            node.security(share.descriptors.xattr())?.stored == StoredDescriptor::Damaged;
        match node.pointer()? {
            Some(name) if node.in_store(share.home.large.annex(&name))?.is_none() => {
                is_damaged = true
            }
            Some(name) => {
                let is_copy = !name.starts_with(&prefix);
                self.found.owners += 1;
                self.found.copies += u64::from(is_copy);
                if is_copy && self.repair {
                    let _held = share.hold(node)?;
                    node.own_annex()?;
                }
                self.used.insert(name);
            }
            // Without a birth time the inode may be another file's by now.
            None if super::key_of(stat).generation == 0 => {}
            None => {
                let next = self
                    .annexes
                    .range(prefix.clone()..)
                    .next()
                    .map(|(name, _)| name);
                if let Some(name) = next.filter(|name| name.starts_with(&prefix)) {
                    self.found.found_again += 1;
                    self.used.insert(name.clone());
                    let _held = share.hold(node)?;
                    if self.repair && node.pointer()?.is_none() {
                        node.set_xattr(POINTER, name.as_bytes())?;
                    }
                }
            }
        }
        self.found.damaged += u64::from(is_damaged);
        if is_damaged && self.found.damaged_paths.len() < NAMED_MAX {
            self.found.damaged_paths.push(node.path.clone());
        }
        Ok(())
    }
}

/// Tells whether large values of a deleted file have waited for a check for so long.
#[must_use]
pub fn has_retired_values(share: &Path, age: Duration) -> bool {
    let open = |root| tree::directory(root, format!("{STORE}/{RETIRED}")).ok();
    let Some(retired) = marker::open(share).ok().and_then(open) else {
        return false;
    };
    let before = SystemTime::now()
        .duration_since(UNIX_EPOCH)
        .unwrap_or_default()
        .saturating_sub(age);
    tree::names(&retired)
        .unwrap_or_default()
        .iter()
        .any(|name| {
            let stat = fs::statat(&retired, name, AtFlags::SYMLINK_NOFOLLOW);
            stat.is_ok_and(|stat| stat.st_ctime.cast_unsigned() <= before.as_secs())
        })
}
