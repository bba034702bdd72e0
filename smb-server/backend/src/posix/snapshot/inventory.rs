//! The entries of a share as a scan has last seen them, and which of their copies are stale. Knows
//! nothing of how an entry is copied.

use std::{
    collections::BTreeMap,
    ffi::{CStr, CString},
    os::fd::{AsFd, OwnedFd},
    time::{Duration, UNIX_EPOCH},
};

use rustix::{
    fs::{self, AtFlags, FileType, Statx},
    io::{Errno, Result},
};

use super::super::{large::STORE, stat::STATX, tree};
use crate::name::MARKER;

pub(super) const UNREADABLE: &str = "left out, as it cannot be copied";
const TOO_DEEP: &str = "left out, because it is nested too deeply";

/// What differs after any change of a file: each change sets the change time.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Stamp {
    inode: u64,
    size: u64,
    changed_s: i64,
    changed_ns: u32,
    mode: u16,
}

impl Stamp {
    pub(super) const fn of(stat: &Statx) -> Self {
        Self {
            inode: stat.stx_ino,
            size: stat.stx_size,
            changed_s: stat.stx_ctime.tv_sec,
            changed_ns: stat.stx_ctime.tv_nsec,
            mode: stat.stx_mode,
        }
    }

    /// The stamp of an entry of a directory, or of the descriptor itself for an empty name.
    pub(super) fn at(directory: impl AsFd, name: &CStr) -> Result<Self> {
        let flags = AtFlags::EMPTY_PATH | AtFlags::SYMLINK_NOFOLLOW | AtFlags::STATX_FORCE_SYNC;
        fs::statx(directory, name, flags, STATX).map(|stat| Self::of(&stat))
    }

    pub(super) fn kind(self) -> FileType {
        FileType::from_raw_mode(self.mode.into())
    }

    /// Tells whether the file has not changed for so long.
    pub(super) fn is_older_than(self, age: Duration) -> bool {
        let changed = Duration::new(self.changed_s.try_into().unwrap_or(0), self.changed_ns);
        (UNIX_EPOCH + changed).elapsed().is_ok_and(|it| it >= age)
    }

    /// How long further changes may get the same change time. The kernel's clock ticks at least
    /// every 10 ms, and some file systems store whole seconds.
    const fn tick(self) -> Duration {
        Duration::from_millis(if self.changed_ns == 0 { 1020 } else { 20 })
    }

    /// The value by which a later snapshot recognizes an unchanged file.
    pub(super) fn origin(self) -> Vec<u8> {
        let (seconds, nanoseconds) = (self.changed_s, self.changed_ns);
        format!(
            "{:x}-{:x}-{seconds:x}.{nanoseconds:x}",
            self.inode, self.size
        )
        .into_bytes()
    }
}

/// A file, link or directory of the share.
#[derive(Debug, Default)]
pub(super) struct Entry {
    pub(super) stamp: Stamp,
    /// Its copy, or that of an entry below it, is missing or shows another stamp.
    pub(super) is_stale: bool,
    /// Something has its name in the copy.
    pub(super) has_copy: bool,
    /// Why it is left out.
    pub(super) flaw: Option<&'static str>,
    /// The disk space that its own copy has taken.
    pub(super) bytes: u64,
    pub(super) entries: BTreeMap<CString, Entry>,
    /// The names that are still to be removed from the copy of a directory.
    pub(super) gone: Vec<CString>,
}

impl Entry {
    /// Visits this entry and all below it, each with its path.
    pub(super) fn visit<'a>(
        &'a self,
        path: &mut Vec<&'a CStr>,
        each: &mut impl FnMut(&Self, &[&CStr]),
    ) {
        each(self, path);
        for (name, entry) in &self.entries {
            path.push(name);
            entry.visit(path, each);
            path.pop();
        }
    }

    /// The path of a stale entry below this one.
    pub(super) fn stale_path(&self) -> String {
        let (mut path, mut at) = (Vec::new(), self);
        while let Some((name, entry)) = at.entries.iter().find(|(_, it)| it.is_stale) {
            path.push(name.to_string_lossy());
            at = entry;
        }
        path.join("/")
    }

    fn forget(&mut self, name: &CStr) {
        self.is_stale = true;
        if self.entries.remove(name).is_some_and(|it| it.has_copy) {
            self.gone.push(name.to_owned());
        }
    }
}

/// One walk through the share, which marks what has changed since the walk before.
pub(super) struct Scan<'a> {
    /// A file that has not changed for so long has no write in progress.
    pub(super) quiet_after: Duration,
    /// Fails when the walk must end.
    pub(super) go_on: &'a dyn Fn() -> Result<()>,
    /// The longest tick of a stale entry that is not quiet. None: there is no such entry.
    pub(super) tick: Option<Duration>,
}

impl Scan<'_> {
    pub(super) fn directory(
        &mut self,
        known: &mut Entry,
        from: &OwnedFd,
        depth: usize,
    ) -> Result<()> {
        self.compare(known, Stamp::at(from, c"")?);
        let mut names = tree::names(from)?;
        names.retain(|name| !name.as_bytes().starts_with(MARKER.as_bytes()) || is_store(name));
        names.sort_unstable();
        let missing = (known.entries.keys()).filter(|name| names.binary_search(name).is_err());
        for name in missing.cloned().collect::<Vec<_>>() {
            known.forget(&name);
        }
        for name in names {
            (self.go_on)()?;
            match self.entry(known, from, &name, depth + 1) {
                // It was deleted or replaced meanwhile.
                Err(Errno::NOENT | Errno::STALE | Errno::LOOP | Errno::NOTDIR) => {
                    known.forget(&name)
                }
                done => done?,
            }
        }
        Ok(())
    }

    fn entry(
        &mut self,
        parent: &mut Entry,
        from: &OwnedFd,
        name: &CStr,
        depth: usize,
    ) -> Result<()> {
        let stamp = Stamp::at(from, name)?;
        if (parent.entries.get(name)).is_some_and(|it| it.stamp.kind() != stamp.kind()) {
            parent.forget(name);
        }
        let known = parent.entries.entry(name.to_owned()).or_default();
        self.compare(known, stamp);
        let flaw = match stamp.kind() {
            _ if known.flaw.is_some() => known.flaw,
            FileType::Directory if depth > tree::DEPTH_MAX => Some(TOO_DEEP),
            FileType::Directory => {
                // The gate refuses a store that is not the server's.
                match tree::directory(from, name).and_then(|it| self.directory(known, &it, depth)) {
                    Err(Errno::ACCESS) => Some(UNREADABLE),
                    done => done.map(|()| None)?,
                }
            }
            _ => is_store(name).then_some(UNREADABLE),
        };
        if flaw.is_some() {
            known.is_stale |= known.flaw != flaw;
            (known.flaw, known.entries) = (flaw, BTreeMap::new());
        }
        parent.is_stale |= known.is_stale;
        Ok(())
    }

    fn compare(&mut self, known: &mut Entry, stamp: Stamp) {
        if known.stamp != stamp {
            (known.stamp, known.is_stale, known.flaw) = (stamp, true, None);
        }
        if known.is_stale && !stamp.is_older_than(self.quiet_after) {
            self.tick = self.tick.max(Some(stamp.tick()));
        }
    }
}

pub(super) fn is_store(name: &CStr) -> bool {
    name.to_bytes() == STORE.as_bytes()
}
