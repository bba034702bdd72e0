//! Lets a value's move into its annex survive the death of a node at any step
//! (docs/design/write-errors.md, Values that move). Callers hold the file.

use std::os::fd::OwnedFd;
use std::sync::Arc;
use std::time::{Duration, Instant};

use rustix::fs::{self, AtFlags, OFlags};
use rustix::io::Errno;

use super::super::{node::Node, tree};
use super::values::{is_out_of_room, may_move, names_in};
use super::{ANNEXES, LargeStore, POINTER, STORE, owner_prefix, read_small, replace};
use crate::Result;

/// In an annex: a change of the file's attributes may not be stable. If the change is a removal,
/// the file holds the attribute's name, a zero byte and its value.
const INTENT: &str = ".intent";
/// In a store: an empty file for each annex whose owner had no space for the pointer yet.
const UNATTACHED: &str = "unattached";
const LIST_AGE_MAX: Duration = Duration::from_secs(1);

impl LargeStore {
    /// Makes the next lookup list the unattached annexes again.
    pub(super) fn expire_unattached(&self) {
        *self.unattached.lock() = None;
    }

    fn unattached(&self) -> Result<Arc<[String]>, Errno> {
        let cached = self.unattached.lock().clone();
        if let Some((_, names)) = cached.filter(|(at, _)| at.elapsed() < LIST_AGE_MAX) {
            return Ok(names);
        }
        let listed_at = Instant::now();
        let names = match tree::directory(&self.root, format!("{STORE}/{UNATTACHED}")) {
            // There is no store that this server could have written.
            Err(Errno::NOENT | Errno::NOTDIR | Errno::LOOP | Errno::ACCESS) => Vec::new(),
            directory => tree::names(directory?)?,
        };
        let names: Arc<[_]> = (names.into_iter())
            .filter_map(|name| name.into_string().ok())
            .filter(|name| ANNEXES.open(&self.root, name).is_some())
            .collect();
        let mut cached = self.unattached.lock();
        if cached.as_ref().is_none_or(|(at, _)| *at < listed_at) {
            *cached = Some((listed_at, Arc::clone(&names)));
        }
        Ok(names)
    }

    fn mark_attached(&self, name: &str) -> Result<(), Errno> {
        if let Some(list) =
            tree::found(tree::directory(&self.root, format!("{STORE}/{UNATTACHED}")))?
        {
            tree::found(fs::unlinkat(list, name, AtFlags::empty()))?;
        }
        self.expire_unattached();
        Ok(())
    }
}

impl Node {
    /// The name of this file's annex, if the file may still lack the pointer to it.
    pub(super) fn unattached_annex(&self) -> Result<Option<String>> {
        let names = self.in_store(self.home.large.unattached())?;
        if names.is_empty() {
            return Ok(None);
        }
        let prefix = owner_prefix(&self.statx()?);
        Ok(names.iter().find(|name| name.starts_with(&prefix)).cloned())
    }

    /// Asks the storage, not the last listing: a node may have died a moment ago.
    pub(in crate::posix) fn has_new_unattached_annex(&self) -> Result<bool> {
        self.home.large.expire_unattached();
        Ok(self.unattached_annex()?.is_some())
    }

    /// Tells whether a file with these attributes has an annex.
    pub(in crate::posix) fn has_annex(&self, xattrs: &[String]) -> Result<bool> {
        Ok(xattrs.iter().any(|name| name == POINTER) || self.unattached_annex()?.is_some())
    }

    /// Sets the pointer to an annex. Values move there first if the attributes are full.
    pub(super) fn attach(&self, annex: &OwnedFd, name: &str) -> Result<()> {
        let store = &self.home.large;
        let attached = self.with_intent(annex, b"", || {
            match self.set_xattr(POINTER, name.as_bytes()) {
                Err(error) if is_out_of_room(&error) => {}
                done => return done,
            }
            let list = self.in_store(store.part(UNATTACHED))?;
            self.in_store(replace(&list, name, b"", None))?;
            store.expire_unattached();
            self.set_making_room(POINTER, name.as_bytes(), annex)
        });
        let has_only_copies = || -> Result<bool> {
            let (values, xattrs) = (self.in_store(names_in(annex))?, self.xattrs()?);
            Ok(values.iter().all(|value| xattrs.contains(value)))
        };
        if attached.is_ok() || has_only_copies()? {
            self.in_store(store.mark_attached(name))?;
        }
        attached
    }

    /// Removes the attribute that hides a value in the annex.
    pub(super) fn uncover(&self, annex: &OwnedFd, xattr: &str) -> Result<()> {
        let Some(old) = self.xattr(xattr)? else {
            return Ok(());
        };
        let intent = [xattr.as_bytes(), &[0], &old].concat();
        self.with_intent(annex, &intent, || self.remove_xattr(xattr).map(drop))
            .inspect_err(|_| _ = self.set_xattr(xattr, &old))
    }

    /// Repeats an interrupted change through this node's mount, whose sync then covers it.
    pub(super) fn finish_move(&self, annex: &OwnedFd, name: &str) -> Result<()> {
        let intent = match self.mount()?.is_local() {
            true => None,
            false => self.in_store(tree::found(
                tree::open(annex, INTENT, OFlags::RDONLY).and_then(read_small),
            ))?,
        };
        if let Some((xattr, old)) = intent.as_deref().and_then(removal_in)
            && self.xattr(xattr)?.is_none()
        {
            // An absent attribute cannot be removed. No change of the value was acknowledged since.
            match self.set_xattr(xattr, old) {
                Err(error) if is_out_of_room(&error) => {}
                set => set.and_then(|()| self.uncover(annex, xattr))?,
            }
        }
        if intent.is_some() || self.unattached_annex()?.is_some() {
            self.attach(annex, name)?;
            self.in_store(tree::found(fs::unlinkat(annex, INTENT, AtFlags::empty())))?;
        }
        Ok(())
    }

    /// Changes the attributes and syncs them. The intent stays if either step is not completed.
    fn with_intent(
        &self,
        annex: &OwnedFd,
        intent: &[u8],
        change: impl FnOnce() -> Result<()>,
    ) -> Result<()> {
        if self.mount()?.is_local() {
            return change();
        }
        let outer = self.in_store(tree::found(fs::statat(
            annex,
            INTENT,
            AtFlags::SYMLINK_NOFOLLOW,
        )))?;
        self.in_store(replace(annex, INTENT, intent, None))?;
        change()?;
        self.sync_attributes()?;
        if outer.is_none() {
            self.in_store(fs::unlinkat(annex, INTENT, AtFlags::empty()))?;
            // Otherwise the old value could return after newer writes.
            self.in_store(tree::sync(annex))?;
        }
        Ok(())
    }
}

fn removal_in(intent: &[u8]) -> Option<(&str, &[u8])> {
    let end = intent.iter().position(|byte| *byte == 0)?;
    let xattr = std::str::from_utf8(&intent[..end]).ok()?;
    may_move(xattr).then(|| (xattr, &intent[end + 1..]))
}
