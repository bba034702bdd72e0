//! Finds the stores that may have a file's values, whether or not their directories are still
//! shares (docs/design/files.md, Large values and removed shares).
//!
//! A file has its values in the store of the share through which it got them. Nested shares find
//! each other by their place in the tree. Other shares get a reference when one is removed.

use std::collections::{BTreeSet, VecDeque};
use std::ffi::OsString;
use std::os::fd::{AsRawFd as _, OwnedFd};
use std::os::unix::ffi::{OsStrExt as _, OsStringExt as _};
use std::path::{Path, PathBuf};

use rustix::fs::{self, AtFlags, Mode, OFlags, Statx};
use rustix::io::Result;

use super::super::own::{self, GateError, OwnPath};
use super::super::{marker, tree, volumes};
use super::{LargeStore, read_small, replace};
use crate::key::fnv1a;
use crate::own_file::OwnFile;

fn open_directory(below: &OwnedFd, path: &Path) -> Option<OwnedFd> {
    let flags = OFlags::RDONLY | OFlags::DIRECTORY | OFlags::CLOEXEC;
    fs::openat(below, path, flags, Mode::empty()).ok()
}

fn identity_of(root: &OwnedFd) -> Option<(u32, u32, u64)> {
    let stat = marker::stat(root).ok()?;
    Some((stat.stx_dev_major, stat.stx_dev_minor, stat.stx_ino))
}

fn real_path(fd: &OwnedFd) -> Option<PathBuf> {
    std::fs::read_link(format!("/proc/self/fd/{}", fd.as_raw_fd())).ok()
}

/// Tells whether a root has this file, and the gate admits it.
fn has_own(root: &OwnedFd, kind: OwnFile) -> bool {
    (OwnPath::from(kind).open(root, OFlags::PATH, Mode::empty())).is_ok()
}

/// Tells whether a root has this file, even if the gate refuses it: an operator may repair it.
fn may_have(root: &OwnedFd, kind: OwnFile) -> bool {
    let opened = OwnPath::from(kind).open(root, OFlags::PATH, Mode::empty());
    !matches!(opened, Err(GateError::Os(_)))
}

/// The paths in a root's references: one file for each former share that files may come from.
fn references_in(root: &OwnedFd) -> Vec<PathBuf> {
    let Ok(all) = own::directory(root, OwnFile::FormerShares) else {
        return Vec::new();
    };
    let read = |name| tree::open(&all, name, OFlags::RDONLY).and_then(read_small);
    let names = tree::names(&all).unwrap_or_default().into_iter();
    let paths = names.filter_map(|name| read(name).ok());
    paths.map(|path| OsString::from_vec(path).into()).collect()
}

/// Writes down in a root that files there may have their values below `other`.
fn add_reference(root: &OwnedFd, other: &Path) -> Result<()> {
    let path = other.as_os_str().as_bytes();
    let name = format!("{:016x}", fnv1a(path.iter().copied()));
    let all = tree::own_top(root, OwnFile::FormerShares)?;
    if fs::statat(&all, &name, AtFlags::SYMLINK_NOFOLLOW).is_ok() {
        return Ok(());
    }
    replace(&all, &name, path, None)
}

impl LargeStore {
    /// The directories above the root on its file system, the nearest first.
    fn above(&self) -> Vec<OwnedFd> {
        let mut all: Vec<OwnedFd> = Vec::new();
        let mut last = marker::stat(&self.root).ok();
        while let Some(below) = last
            && let Some(up) = open_directory(all.last().unwrap_or(&self.root), Path::new(".."))
        {
            let is_above =
                |stat: &Statx| volumes::is_same(stat, &below) && stat.stx_ino != below.stx_ino;
            last = marker::stat(&up).ok().filter(is_above);
            all.extend(last.map(|_| up));
        }
        all
    }

    /// The directories above the root that are or were shares, the nearest first.
    pub(in crate::posix) fn shares_above(&self) -> Vec<OwnedFd> {
        let mut roots = self.above();
        roots.retain(|root| has_own(root, OwnFile::Marker));
        roots
    }

    /// The roots of the other shares on the volume.
    fn shares(&self) -> impl Iterator<Item = OwnedFd> {
        let roots = self.volume.map(volumes::share_roots).unwrap_or_default();
        let own = identity_of(&self.root);
        roots
            .into_iter()
            .filter_map(|path| marker::open(&path).ok())
            .filter(move |root| identity_of(root) != own)
    }

    /// The directories that were or may have been shares, and that files here may come from.
    fn former_shares(&self) -> Vec<OwnedFd> {
        let mut seen = BTreeSet::new();
        let mut is_new = |root: &OwnedFd| identity_of(root).is_some_and(|it| seen.insert(it));
        let removed = self.volume.map(volumes::removed_roots).unwrap_or_default();
        let removed = removed.iter().filter_map(|path| marker::open(path).ok());
        let mut waiting: VecDeque<OwnedFd> = self.above().into_iter().chain(removed).collect();
        let referenced = |root: &OwnedFd| {
            let paths = references_in(root).into_iter();
            paths
                .filter_map(|path| open_directory(root, &path))
                .collect::<Vec<_>>()
        };
        for share in self.root.try_clone().into_iter().chain(self.shares()) {
            if is_new(&share) {
                waiting.extend(referenced(&share));
            }
        }
        let mut found = Vec::new();
        while let Some(root) = waiting.pop_front() {
            if is_new(&root) {
                waiting.extend(referenced(&root));
                found.push(root);
            }
        }
        found
    }

    /// The former shares whose files may have values in the store of a present share.
    pub(super) fn former_shares_with_marker(&self) -> Vec<(PathBuf, OwnedFd)> {
        let all = self.former_shares().into_iter();
        let marked = all.filter(|root| may_have(root, OwnFile::Marker));
        marked
            .map(|root| (real_path(&root).unwrap_or_default(), root))
            .collect()
    }

    /// Asks the roots of other stores in turn, until one answers.
    pub(in crate::posix) fn in_other_stores<T>(
        &self,
        ask: impl Fn(&OwnedFd) -> Option<T>,
    ) -> Option<T> {
        let former = || self.former_shares().iter().find_map(&ask);
        self.shares().find_map(|root| ask(&root)).or_else(former)
    }

    /// Asks the stores between the root and a file: their shares may have been removed before this
    /// one was added. `file` is relative to the root.
    pub(super) fn in_stores_above<T>(
        &self,
        file: &Path,
        ask: impl Fn(&OwnedFd) -> Option<T>,
    ) -> Option<T> {
        (file.ancestors()).find_map(|path| self.in_store_at(path, &ask))
    }

    /// Asks the store in a directory below the root, and remembers it if it answers.
    pub(super) fn in_store_at<T>(
        &self,
        path: &Path,
        ask: impl Fn(&OwnedFd) -> Option<T>,
    ) -> Option<T> {
        let root = tree::directory(&self.root, path).ok()?;
        let answer = ask(&root)?;
        self.remember(path);
        Some(answer)
    }

    /// Keeps a store below the root in reach of files that leave its directory.
    pub(super) fn remember(&self, path: &Path) {
        let is_live = self.supplement.is_none();
        if is_live && let Err(errno) = add_reference(&self.root, path) {
            tracing::debug!(?errno, "the store of a former share was not recorded");
        }
    }

    /// Remembers the store in a directory below the root, if it has one.
    pub(super) fn remember_if_store(&self, directory: &OwnedFd) {
        let place = has_own(directory, OwnFile::LargeValues).then(|| self.place_of(directory));
        if let Some(place) = place.flatten().filter(|place| place.file_name().is_some()) {
            self.remember(&place);
        }
    }

    /// The path of an open file, relative to the root.
    pub(in crate::posix) fn place_of(&self, file: &OwnedFd) -> Option<PathBuf> {
        let (root, file) = (real_path(&self.root)?, real_path(file)?);
        file.strip_prefix(root).ok().map(Path::to_owned)
    }
}

/// Shares that [`crate::set_share_roots`] no longer lists.
#[derive(Debug)]
pub struct RemovedShares(Vec<(PathBuf, u64)>);

impl RemovedShares {
    /// The shares that were removed or moved since the last call; None if there are none.
    #[must_use]
    pub fn take() -> Option<Self> {
        Some(Self(volumes::take_removed())).filter(|removed| !removed.0.is_empty())
    }

    /// Gives the other shares on each volume a reference to the removed one: files that have moved
    /// between them keep their large values after a restart. Blocks.
    pub fn record(&self) {
        let has_values = |root: &OwnedFd| {
            may_have(root, OwnFile::LargeValues) || may_have(root, OwnFile::FormerShares)
        };
        let open = |path: &Path| {
            marker::open(path)
                .ok()
                .filter(|root| may_have(root, OwnFile::Marker))
        };
        for (path, volume) in &self.0 {
            let Some(removed) = open(path) else { continue };
            for other in volumes::share_roots(*volume) {
                let root = open(&other).filter(|root| has_values(&removed) || has_values(root));
                if let Some(Err(errno)) = root.map(|root| add_reference(&root, path)) {
                    tracing::warn!(%errno, share = %other.display(), removed = %path.display(),
                        "removed share not recorded: files that were moved here from it may lack \
                        large streams and ACLs until it is added again");
                }
            }
        }
    }
}
