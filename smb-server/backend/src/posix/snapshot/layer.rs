//! A writable layer over a read-only snapshot (docs/formats/records.md, Writable layers).
//!
//! From format level 7 on, the layer starts empty and is read as an [`Overlay`]. Before, it is a copy
//! of the snapshot's whole tree. In both formats the data of large files stay in the snapshot: the
//! copy of such a file is a [`LayeredFile`], which holds the changed blocks alone.

mod file;
mod overlay;

use std::ffi::CString;
use std::io::{self, Read as _, Write as _};
use std::os::fd::OwnedFd;

use rustix::fs::{self, AtFlags, FileType, Mode, OFlags, Statx};
use rustix::io::Errno;

use super::super::page_cache::PageCache;
use super::super::{node::key_of, tree};
use super::{SNAPSHOTS, SnapshotJob, SnapshotMade, SnapshotProgress, copies};
use crate::name::MARKER;
pub(in crate::posix) use file::LayeredFile;
pub(in crate::posix) use overlay::{Overlay, OverlayState};

/// Most files and directories of a snapshot whose layer copies the whole tree, as
/// [`crate::PosixBackend::make_snapshot`] does: the backup program keeps its writers frozen
/// meanwhile.
pub const LAYER_ENTRIES_MAX: usize = 5000;
/// Ends the name of a layer's directory.
const SUFFIX: &str = ".layer";
/// In that directory: the tree, the block maps, and a file with the location of the snapshot.
const FILES: &str = "files";
const MAPS: &str = "maps";
const BASE: &str = "base";

/// The block maps of a layer, and the snapshot below it.
#[derive(Debug)]
pub(in crate::posix) struct Layer {
    maps: OwnedFd,
    base: OwnedFd,
}

impl Layer {
    /// The layer with a copy of the whole tree that a location names; None for any other location.
    pub(super) fn open(root: &OwnedFd, location: &str) -> Result<Option<Self>, Errno> {
        Ok(Self::open_at(root, location, FILES)?.map(|(layer, ..)| layer))
    }

    /// The layer of an [`Overlay`] that a location names, with its directory and the location of
    /// its snapshot; None for any other location.
    pub(super) fn open_for_overlay(
        root: &OwnedFd,
        location: &str,
    ) -> Result<Option<(Self, OwnedFd, String)>, Errno> {
        Self::open_at(root, location, BASE)
    }

    fn open_at(
        root: &OwnedFd,
        location: &str,
        last_name: &str,
    ) -> Result<Option<(Self, OwnedFd, String)>, Errno> {
        let is_layer = |path: &&str| path.starts_with(SNAPSHOTS) && path.ends_with(SUFFIX);
        let path = location
            .rsplit_once('/')
            .filter(|(_, last)| *last == last_name);
        let Some(path) = path.map(|(path, _)| path).filter(is_layer) else {
            return Ok(None);
        };
        let (directory, mut base) = (tree::directory(root, path)?, String::new());
        std::fs::File::from(tree::open(&directory, BASE, OFlags::RDONLY)?)
            .read_to_string(&mut base)
            .map_err(errno)?;
        let layer = Self {
            maps: tree::directory(&directory, MAPS)?,
            base: tree::directory(root, base.as_str())?,
        };
        Ok(Some((layer, directory, base)))
    }

    /// The data of a file in the layer; None if the file holds them itself.
    pub(in crate::posix) fn file(
        &self,
        stat: &Statx,
        page_cache: PageCache,
    ) -> Result<Option<LayeredFile>, Errno> {
        let map = tree::found(tree::open(&self.maps, map_name(stat), OFlags::RDWR))?;
        map.map(|map| LayeredFile::open(page_cache.prepare_reading(map)?, &self.base, page_cache))
            .transpose()
    }

    /// Makes an empty file stand for the snapshot's file at `path`. False: that file is better
    /// copied.
    pub(super) fn stand_in(
        &self,
        empty: &Statx,
        path: &[CString],
        size: u64,
    ) -> Result<bool, Errno> {
        let path = path
            .iter()
            .map(CString::as_bytes)
            .collect::<Vec<_>>()
            .join(&b'/');
        if !LayeredFile::suits(&path, size) {
            return Ok(false);
        }
        let flags = OFlags::WRONLY | OFlags::CREATE | OFlags::EXCL;
        LayeredFile::create(tree::open(&self.maps, map_name(empty), flags)?, &path, size)?;
        Ok(true)
    }
}

fn map_name(stat: &Statx) -> String {
    let key = key_of(stat);
    format!("{:x}-{:x}", key.inode, key.generation)
}

fn errno(error: io::Error) -> Errno {
    Errno::from_io_error(&error).unwrap_or(Errno::IO)
}

/// Creates the directory of a layer over the snapshot at `location`; returns it and its name.
fn begin(root: &OwnedFd, job: &SnapshotJob, location: &str) -> io::Result<(OwnedFd, String)> {
    let name = format!("{}{SUFFIX}", job.name);
    let directory = tree::own_directory(tree::own_directory(root, SNAPSHOTS)?, &name)?;
    let flags = OFlags::WRONLY | OFlags::CREATE | OFlags::EXCL;
    let mut base = std::fs::File::from(tree::open(&directory, BASE, flags)?);
    base.write_all(location.as_bytes())?;
    base.sync_all()?;
    Ok((directory, name))
}

/// Puts an empty layer over the snapshot that `made` names, and names the layer instead.
pub(super) fn make_empty(
    root: &OwnedFd,
    job: &SnapshotJob,
    made: &mut SnapshotMade,
) -> io::Result<()> {
    let (directory, name) = begin(root, job, &made.location)?;
    for part in [MAPS, overlay::CHANGED] {
        fs::mkdirat(&directory, part, Mode::RWXU)?;
    }
    // This is a file, so an older version fails to open it and never shows an empty share.
    made.location = format!("{SNAPSHOTS}/{name}/{BASE}");
    Ok(tree::sync(directory)?)
}

/// Puts a layer with a copy of the whole tree over the snapshot that `made` names, and names the
/// layer instead.
pub(super) fn make(
    root: &OwnedFd,
    job: &SnapshotJob,
    progress: &SnapshotProgress,
    made: &mut SnapshotMade,
) -> io::Result<()> {
    let (directory, name) = begin(root, job, &made.location)?;
    let layer = Layer {
        maps: tree::own_directory(&directory, MAPS)?,
        base: tree::directory(root, made.location.as_str())?,
    };
    let level = copies::Level {
        from: &layer.base,
        to: &tree::own_directory(&directory, FILES)?,
        before: None,
    };
    copies::copy_tree(level, Some(&layer), job, progress, made)?;
    made.location = format!("{SNAPSHOTS}/{name}/{FILES}");
    made.bytes = None;
    Ok(tree::sync(&layer.maps)?)
}

/// Removes the layer of a snapshot, if it has one.
pub(super) fn remove(root: &OwnedFd, snapshot: &str) -> Result<(), Errno> {
    let all = tree::found(tree::directory(root, SNAPSHOTS))?;
    all.map_or(Ok(()), |all| {
        tree::remove(&all, format!("{snapshot}{SUFFIX}").as_str())
    })
}

/// Counts the entries of a tree against `left`; false as soon as there are more.
pub(super) fn fits(directory: &OwnedFd, depth: usize, left: &mut usize) -> Result<bool, Errno> {
    let mut names = tree::names(directory)?;
    names.retain(|name| !name.as_bytes().starts_with(MARKER.as_bytes()));
    let Some(rest) = left.checked_sub(names.len()) else {
        return Ok(false);
    };
    *left = rest;
    for name in names.iter().filter(|_| depth < tree::DEPTH_MAX) {
        let stat = tree::found(fs::statat(directory, name, AtFlags::SYMLINK_NOFOLLOW))?;
        if stat.is_some_and(|stat| FileType::from_raw_mode(stat.st_mode) == FileType::Directory)
            && let Some(inner) = tree::found(tree::directory(directory, name))?
            && !fits(&inner, depth + 1, left)?
        {
            return Ok(false);
        }
    }
    Ok(true)
}

#[cfg(test)]
mod tests;
