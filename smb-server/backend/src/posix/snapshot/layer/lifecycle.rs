//! Creates and removes the writable layer of a snapshot.

use std::{
    io::{self, Write as _},
    os::fd::OwnedFd,
};

use rustix::{
    fs::{self, AtFlags, FileType, Mode, OFlags},
    io::Errno,
};

use super::{BASE, FILES, Layer, MAPS, SUFFIX, overlay};
use crate::{
    name::MARKER,
    own_file::OwnFile,
    posix::{
        snapshot::{SNAPSHOTS, SnapshotJob, SnapshotMade, SnapshotProgress, copies},
        tree,
    },
};

/// Most files and directories of a snapshot whose layer copies the whole tree, as
/// [`crate::PosixBackend::make_snapshot`] does: the backup program keeps its writers frozen
/// meanwhile.
pub const LAYER_ENTRIES_MAX: usize = 5000;

/// Creates the directory of a layer over the snapshot at `location`; returns it and its name.
fn begin(root: &OwnedFd, job: &SnapshotJob, location: &str) -> io::Result<(OwnedFd, String)> {
    let name = format!("{}{SUFFIX}", job.name);
    let directory = tree::own_directory(tree::own_top(root, OwnFile::Snapshots)?, &name)?;
    let flags = OFlags::WRONLY | OFlags::CREATE | OFlags::EXCL;
    let mut base = std::fs::File::from(tree::open(&directory, BASE, flags)?);
    base.write_all(location.as_bytes())?;
    base.sync_all()?;
    Ok((directory, name))
}

/// Puts an empty layer over the snapshot that `made` names, and names the layer instead.
pub(in crate::posix::snapshot) fn make_empty(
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
pub(in crate::posix::snapshot) fn make(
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
pub(in crate::posix::snapshot) fn remove(root: &OwnedFd, snapshot: &str) -> Result<(), Errno> {
    let all = tree::found(tree::directory(root, SNAPSHOTS))?;
    all.map_or(Ok(()), |all| {
        tree::remove(&all, format!("{snapshot}{SUFFIX}").as_str())
    })
}

/// Counts the entries of a tree against `left`; false as soon as there are more.
pub(in crate::posix::snapshot) fn fits(
    directory: &OwnedFd,
    depth: usize,
    left: &mut usize,
) -> Result<bool, Errno> {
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
