//! Compares the stores of large values with the files of their shares, while those are in use.
//!
//! A walk may miss a file that is being moved, or that gets a descriptor behind it. So an annex or
//! a descriptor without a file is retired first, where it can still be used, and removed when a
//! later walk finds no file either. Snapshots have copies of their own.

use std::{
    collections::{BTreeMap, BTreeSet},
    os::fd::OwnedFd,
    path::Path,
    sync::atomic::{AtomicU64, Ordering},
    time::{Duration, SystemTime, UNIX_EPOCH},
};

use rustix::{
    fs::{self, AtFlags, OFlags, Statx},
    io::Errno,
};

use super::{
    super::{errno::error, kind_of, marker, node::Node, own, shared::Shared, tree},
    ANNEXES, DESCRIPTORS, LargeStore, POINTER, STORE, Section, errno, owner_prefix,
    released::released_in,
    values::is_out_of_room,
    walk::{Visitor, walk, walk_below},
};
use crate::{FileKind, OwnFile, Result, StoredDescriptor, posix::PosixBackend};

/// An empty file in a store with descriptors, last modified when the last repair began.
const CHECKED: &str = "checked";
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
    /// Annexes and descriptors without a file. A repair retires them.
    pub orphans: u64,
    /// Retired ones without a file. A repair removes them.
    pub deleted: u64,
    /// Files with lost values or a damaged descriptor.
    pub damaged: u64,
    /// The first of these.
    pub damaged_paths: Vec<String>,
}

/// Entries by name, as they were before the walk: their stores, and whether they are retired there.
type Entries<'a> = BTreeMap<String, Vec<(&'a LargeStore, bool)>>;

struct Check<'a> {
    repair: bool,
    /// Only released annexes are looked for.
    is_partial: bool,
    /// Annexes that the repair has taken from a copy.
    separated: BTreeSet<String>,
    files: &'a AtomicU64,
    annexes: &'a Entries<'a>,
    /// Names of annexes and descriptors.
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
    check(shares, repair, false, files)
}

/// Repairs only the values that clients have replaced or deleted. The first call that finds no file
/// for one retires it, and the second removes it.
///
/// # Errors
/// As [`check_large_values`].
pub fn free_released_values(shares: &[PosixBackend], files: &AtomicU64) -> Result<LargeValues> {
    check(shares, true, true, files)
}

fn check(
    shares: &[PosixBackend],
    repair: bool,
    is_partial: bool,
    files: &AtomicU64,
) -> Result<LargeValues> {
    let failed = |errno| error("a call in the store of large values", STORE, errno);
    let began = SystemTime::now();
    for share in shares {
        // Without the references, the values of a former share's files would look unused.
        let kinds = [OwnFile::LargeValues, OwnFile::FormerShares];
        own::refuse_untrusted(&share.shared.root, &kinds)
            .map_err(|it| it.in_call("open", STORE))?;
    }
    let stores = shares.iter().map(|share| &share.shared.home.large);
    let released = stores.map(|store| Ok((store, released_in(&store.root)?)));
    let released: Vec<_> = released.collect::<Result<_, _>>().map_err(failed)?;
    let mut annexes = entries(shares, ANNEXES).map_err(failed)?;
    let mut descriptors = entries(shares, DESCRIPTORS).map_err(failed)?;
    if is_partial {
        annexes.retain(|name, _| released.iter().any(|(_, names)| names.contains(name)));
        descriptors.clear();
    }
    let mut check = Check {
        repair,
        is_partial,
        separated: BTreeSet::new(),
        files,
        annexes: &annexes,
        used: BTreeSet::new(),
        found: LargeValues::default(),
    };
    for share in shares {
        let path = std::fs::read_link(share.shared.root_node(true).proc_path());
        let path = path.unwrap_or_default().display().to_string();
        walk(&share.shared, path, &mut check)?;
    }
    let mut entries = annexes.keys().chain(descriptors.keys());
    if entries.any(|name| !check.used.contains(name)) {
        used_in_former_shares(shares, &mut check.used)?;
    }
    check.sweep(ANNEXES, &annexes).map_err(failed)?;
    check.sweep(DESCRIPTORS, &descriptors).map_err(failed)?;
    for (store, names) in released.iter().filter(|_| repair) {
        check.unlist(store, names).map_err(failed)?;
    }
    for share in shares.iter().filter(|_| repair && !is_partial) {
        // Without the note the next check only comes sooner.
        _ = note_check(&share.shared.root, began);
    }
    Ok(check.found)
}

/// Adds the entries that files in the directories of removed shares point to: those may become
/// shares again. Changes nothing there.
fn used_in_former_shares(shares: &[PosixBackend], used: &mut BTreeSet<String>) -> Result<()> {
    struct Pointers<'a>(&'a mut BTreeSet<String>);

    impl Visitor for Pointers<'_> {
        fn examine(&mut self, _: &Shared, node: &Node, _: &Statx) -> Result<()> {
            self.0.extend(node.descriptor_names()?);
            self.0.extend(node.pointer()?);
            Ok(())
        }
    }

    let mut walked = BTreeSet::new();
    for share in shares.iter().map(|share| &share.shared) {
        for (path, root) in share.home.large.former_shares_with_marker() {
            let root = share.node(root, &path.display().to_string(), true);
            if walked.insert(path) {
                walk_below(share, &root, &mut Pointers(used))?;
            }
        }
    }
    Ok(())
}

fn entries(shares: &[PosixBackend], section: Section) -> Result<Entries<'_>, Errno> {
    let mut all = Entries::new();
    for store in shares.iter().map(|share| &share.shared.home.large) {
        for (part, is_retired) in [(section.live, false), (section.retired, true)] {
            let names = tree::directory(&store.root, format!("{STORE}/{part}"));
            for name in tree::found(names.and_then(tree::names))?.unwrap_or_default() {
                // A value that is being written.
                if !name.as_bytes().starts_with(b".") {
                    let places = all.entry(name.to_string_lossy().into_owned()).or_default();
                    places.push((store, is_retired));
                }
            }
        }
    }
    Ok(all)
}

fn note_check(root: &OwnedFd, began: SystemTime) -> Result<(), Errno> {
    tree::directory(root, format!("{STORE}/{}", DESCRIPTORS.live))?;
    let flags = OFlags::WRONLY | OFlags::CREATE;
    let note = std::fs::File::from(tree::open(root, format!("{STORE}/{CHECKED}"), flags)?);
    note.set_modified(began).map_err(errno)
}

impl Check<'_> {
    /// Takes the annexes off a store's list that are gone, or that a file goes on using.
    fn unlist(&self, store: &LargeStore, released: &BTreeSet<String>) -> Result<(), Errno> {
        for name in released {
            let stays = self.used.contains(name) && !self.separated.contains(name);
            if stays || ANNEXES.open(&store.root, name).is_none() {
                store.unlist_released(name)?;
            }
        }
        Ok(())
    }

    /// Gives a copy its own values, and completes an interrupted move.
    fn repair_annex(&mut self, share: &Shared, node: &Node, name: &str) -> Result<()> {
        let _held = share.hold(node)?;
        if node.named_annex()?.is_some() {
            return Ok(());
        }
        match node.own_annex() {
            // The copy goes on sharing them.
            Err(error) if is_out_of_room(&error) && self.is_partial => Ok(()),
            renewed => renewed.map(|_| _ = self.separated.insert(name.to_owned())),
        }
    }

    /// Moves each entry one step: back if a file has it, else towards its removal.
    fn sweep(&mut self, section: Section, entries: &Entries<'_>) -> Result<(), Errno> {
        let Section { live, retired, .. } = section;
        for (name, places) in entries {
            let is_used = self.used.contains(name);
            // A descriptor that was set anew must not take the place of the one that is removed.
            let has_retired = places.iter().any(|(_, is_retired)| *is_retired);
            for &(store, is_retired) in places {
                self.found.orphans += u64::from(!is_used && !is_retired);
                self.found.deleted += u64::from(!is_used && is_retired);
                match (self.repair, is_used, is_retired) {
                    (true, true, true) => store.shift(name, retired, live)?,
                    (true, false, false) if !has_retired => store.shift(name, live, retired)?,
                    (true, false, true) => tree::remove(&store.part(retired)?, name)?,
                    _ => {}
                }
            }
        }
        Ok(())
    }
}

impl Visitor for Check<'_> {
    fn examine(&mut self, share: &Shared, node: &Node, stat: &Statx) -> Result<()> {
        self.files.fetch_add(1, Ordering::Relaxed);
        let large = &share.home.large;
        for name in node.descriptor_names()? {
            let place = || large.place_of(&node.fd);
            node.in_store(large.patiently(|| large.find_for(DESCRIPTORS, &name, true, place)))?;
            self.used.insert(name);
        }
        if self.repair && kind_of(stat) == FileKind::Directory {
            share.home.large.remember_if_store(&node.fd);
        }
        let prefix = owner_prefix(stat);
        let mut is_damaged =
            node.security(share.descriptors.xattr())?.stored == StoredDescriptor::Damaged;
        match node.pointer()? {
            Some(name)
                if node
                    .in_store(large.patiently(|| large.annex(&name, &node.fd)))?
                    .is_none() =>
            {
                is_damaged = true
            }
            Some(name) => {
                let is_copy = !name.starts_with(&prefix);
                self.found.owners += 1;
                self.found.copies += u64::from(is_copy);
                let is_meant =
                    self.repair && (!self.is_partial || self.annexes.contains_key(&name));
                if is_meant && (is_copy || node.unattached_annex()?.is_some()) {
                    self.repair_annex(share, node, &name)?;
                }
                self.used.insert(name);
            }
            // Without a birth time the inode may be another file's by now.
            None if super::key_of(stat).generation == 0 || self.is_partial => {}
            None => {
                let names = self.annexes.range(prefix.clone()..).map(|(name, _)| name);
                if let Some(name) = names.take_while(|name| name.starts_with(&prefix)).last() {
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

/// Tells whether large values have waited for a check for so long: retired ones, or a descriptor
/// that is newer than the last repair, and may have replaced another.
#[must_use]
pub fn has_retired_values(share: &Path, age: Duration) -> bool {
    let Ok(Ok(store)) = marker::open(share).map(|root| tree::directory(root, STORE)) else {
        return false;
    };
    let now = SystemTime::now().duration_since(UNIX_EPOCH);
    let before = now.unwrap_or_default().saturating_sub(age).as_secs();
    let modified = |stat: fs::Stat| (stat.st_mtime, stat.st_mtime_nsec);
    let has_old = |part, newer_than| {
        let Ok(all) = tree::directory(&store, part) else {
            return false;
        };
        let names = tree::names(&all).unwrap_or_default();
        names.iter().any(|name| {
            fs::statat(&all, name, AtFlags::SYMLINK_NOFOLLOW).is_ok_and(|stat| {
                stat.st_ctime.cast_unsigned() <= before && Some(modified(stat)) > newer_than
            })
        })
    };
    let checked = fs::statat(&store, CHECKED, AtFlags::SYMLINK_NOFOLLOW);
    has_old(ANNEXES.retired, None)
        || has_old(DESCRIPTORS.retired, None)
        || has_old(DESCRIPTORS.live, checked.ok().map(modified))
}
