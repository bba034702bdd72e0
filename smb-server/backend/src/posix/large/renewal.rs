//! Gives a file a new annex before its values change (docs/design/files.md, Copies of large values).
//!
//! A copy that a local program has made points to the annex of its original, and nothing records
//! that. So an annex keeps its values until a check has found no file for it. Callers hold the file.

use std::fs::File;
use std::os::fd::OwnedFd;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};

use rustix::fs::{self, AtFlags, OFlags, Statx};
use rustix::io::Errno;

use super::super::{node::Node, sparse_copy, tree};
use super::values::names_in;
use super::{ANNEXES, create, owner_prefix, random_name};
use crate::Result;

/// Digits at the start of the random part of a name that number the annexes of one file.
const NUMBER_DIGITS: usize = 8;

/// Set while the file is held and has an annex that was made during this hold.
#[derive(Debug, Default)]
pub(in crate::posix) struct IsRenewed(AtomicBool);

impl IsRenewed {
    /// A new hold begins.
    pub(in crate::posix) fn reset(&self) {
        self.0.store(false, Relaxed);
    }
}

impl Clone for IsRenewed {
    fn clone(&self) -> Self {
        Self::default()
    }
}

/// A stream that is going to be changed in place, and so needs a file of its own.
#[derive(Clone, Copy)]
pub(in crate::posix) struct InPlace<'a> {
    pub(in crate::posix) xattr: &'a str,
    /// False: the change discards all data.
    pub(in crate::posix) keeps_data: bool,
}

impl Node {
    /// An annex that no other file points to. Values may be added, replaced and removed there, but
    /// their files may be those of earlier annexes.
    pub(in crate::posix) fn own_annex(&self) -> Result<OwnedFd> {
        if self.is_renewed.0.load(Relaxed)
            && let Some((annex, _)) = self.named_annex()?
        {
            return Ok(annex);
        }
        self.renew_annex(None)
    }

    /// The annex and its name, if it was made for this file. Completes an interrupted move.
    pub(super) fn named_annex(&self) -> Result<Option<(OwnedFd, String)>> {
        let prefix = owner_prefix(&self.statx()?);
        let own_name = || Ok(self.pointer()?.filter(|name| name.starts_with(&prefix)));
        let name: Result<_> = own_name();
        let name = match name? {
            None => {
                self.home.large.expire_unattached();
                own_name()?
            }
            name => name,
        };
        let Some((name, annex)) = name.zip(self.annex()?) else {
            return Ok(None);
        };
        self.finish_move(&annex, &name)?;
        Ok(Some((annex, name)))
    }

    /// Attaches a new annex with the present values.
    pub(in crate::posix) fn renew_annex(&self, changed: Option<InPlace<'_>>) -> Result<OwnedFd> {
        let (stat, store) = (self.statx()?, &self.home.large);
        let (old, old_name) = match self.named_annex()? {
            Some((annex, name)) => (Some(annex), Some(name)),
            None => (self.annex()?, None),
        };
        let name = next_name(&owner_prefix(&stat), old_name.as_deref());
        let all = self.in_store(store.part(ANNEXES.live))?;
        let annex = self.in_store(tree::own_directory(&all, &name))?;
        if let Some(old) = &old {
            let filled = self.fill((old, &annex), &stat, old_name.is_some(), changed);
            filled.inspect_err(|_| _ = tree::remove(&all, &name))?;
        }
        self.attach(&annex, &name)?;
        self.is_renewed.0.store(true, Relaxed);
        if let Some(old_name) = old_name {
            store.release(&old_name);
        }
        Ok(annex)
    }

    /// `is_own`: the old values count towards the same quota, so their files can be shared.
    fn fill(
        &self,
        (from, to): (&OwnedFd, &OwnedFd),
        owner: &Statx,
        is_own: bool,
        changed: Option<InPlace<'_>>,
    ) -> Result<()> {
        let cache = self.home.mounts.of_descriptor(from)?.page_cache;
        let copy = |name: &str, copy: &File| {
            let value =
                File::from(cache.prepare_reading(tree::open(from, name, OFlags::RDONLY)?)?);
            let uncached = cache.uncached(&value)?.map(File::from);
            cache.keeping_direct_mode(&value, || {
                sparse_copy::copy(uncached.as_ref().unwrap_or(&value), copy, &mut |_| Ok(()))
            })
        };
        // `ceph-fuse` loses the other names of a hard link that is replaced.
        let may_link = is_own && !cache.is_ceph();
        let bring = |name: &str| -> Result<(), Errno> {
            let changed = changed.filter(|it| it.xattr == name);
            let link = || fs::linkat(from, name, to, name, AtFlags::empty()).is_ok();
            if may_link && changed.is_none() && link() {
                return Ok(());
            }
            let file = create(to, name, Some(owner))?;
            if changed.is_none_or(|it| it.keeps_data) {
                copy(name, &file)?;
            }
            fs::fsync(file)
        };
        let names = self.in_store(names_in(from))?;
        self.in_store(names.iter().try_for_each(|name| bring(name)))?;
        self.in_store(tree::sync(to))
    }
}

/// A name that sorts after the file's last one, so that a check finds the newest annex.
fn next_name(prefix: &str, last: Option<&str>) -> String {
    let digits = last.and_then(|last| last.strip_prefix(prefix)?.get(..NUMBER_DIGITS));
    let last = digits.and_then(|digits| u32::from_str_radix(digits, 16).ok());
    let number = last.map_or(0, |last| last.saturating_add(1));
    format!("{prefix}{number:08x}{}", &random_name()[NUMBER_DIGITS..])
}
