//! Creates and removes the writable layer of a snapshot.

use std::{
    io::{self, Write as _},
    os::fd::OwnedFd,
};

use rustix::{
    fs::{self, Mode, OFlags},
    io::Errno,
};

use super::{BASE, MAPS, SUFFIX, overlay};
use crate::{
    own_file::OwnFile,
    posix::{
        snapshot::{SNAPSHOTS, SnapshotJob, SnapshotMade},
        tree,
    },
};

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
/// layer instead. Stored snapshots have such layers.
#[cfg(test)]
pub(in crate::posix::snapshot) fn make(
    root: &OwnedFd,
    job: &SnapshotJob,
    progress: &crate::SnapshotProgress,
    made: &mut SnapshotMade,
) -> io::Result<()> {
    use super::{FILES, Layer};
    use crate::posix::snapshot::{copies, passes};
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
    passes::copy_tree(level, Some(&layer), job, progress, made)?;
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
