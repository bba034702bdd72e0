//! A writable layer over a read-only snapshot (docs/formats/records.md, Writable layers).
//!
//! From format level 7 on, the layer starts empty and is read as an [`Overlay`]. Before, it is a copy
//! of the snapshot's whole tree. In both formats the data of large files stay in the snapshot: the
//! copy of such a file is a [`LayeredFile`], which holds the changed blocks alone.

mod file;
pub(in crate::posix) mod lifecycle;
mod overlay;

use std::{
    ffi::CString,
    io::{self, Read as _},
    os::fd::OwnedFd,
};

use rustix::{
    fs::{OFlags, Statx},
    io::Errno,
};

use super::{
    super::{page_cache::PageCache, tree},
    SNAPSHOTS,
};
use crate::posix::stat::key_of;

pub(in crate::posix) use file::LayeredFile;
pub(in crate::posix) use overlay::{Overlay, OverlayState};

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

#[cfg(test)]
mod tests;
