//! Keeps writers away from CephFS files with a `stripe_count` above 1. Ceph can append zeros to such
//! a file if a machine fails that has it open for writing.
//!
//! `ceph-fuse` asks the MDS for each layout, so good answers are remembered.

use std::{
    collections::{BTreeMap, BTreeSet},
    os::fd::AsFd,
    time::{Duration, Instant},
};

use parking_lot::Mutex;
use rustix::{
    fs::{self, XattrFlags},
    io::Errno,
};

use super::{file::PosixFile, stat::cached_stat};
use crate::{BackendFile, FileKind, Result};

const STRIPE_COUNT: &str = "ceph.file.layout.stripe_count";
/// The most files, and the most directories, that a mount remembers.
const KNOWN_MAX: usize = 65_536;
/// How long new files of a directory are taken to get the same layout.
const DIRECTORY_TIME: Duration = Duration::from_secs(10);

/// What is known not to be striped on one mount.
#[derive(Debug, Default)]
pub(super) struct Unstriped {
    /// Inode numbers. The layout of a file with data cannot change.
    files: Mutex<BTreeSet<u64>>,
    directories: Mutex<BTreeMap<String, Instant>>,
}

/// Tells whether a file is striped, and is open for writing. Blocks.
///
/// # Errors
/// Its layout cannot be read.
pub fn is_striped_writer(file: &dyn BackendFile) -> Result<bool> {
    let posix = file.as_any().downcast_ref::<PosixFile>();
    let Some(file) = posix.filter(|it| it.node.writable && it.is_ceph_file()) else {
        return Ok(false);
    };
    let (known, inode) = (&file.mount.unstriped.files, file.key().inode);
    if known.lock().contains(&inode) {
        return Ok(false);
    }
    let is_striped = is_striped(&file.node.fd).map_err(|e| file.node.error("getxattr", e))?;
    if !is_striped && cached_stat(&file.node.fd).is_some_and(|stat| stat.stx_size > 0) {
        let mut known = known.lock();
        if known.len() >= KNOWN_MAX {
            known.clear();
        }
        known.insert(inode);
    }
    Ok(is_striped)
}

impl PosixFile {
    fn is_ceph_file(&self) -> bool {
        self.mount.page_cache.is_ceph() && self.kind() == FileKind::File
    }

    /// Takes the stripes from a new, empty file that has inherited them.
    pub(super) fn leave_stripes(&self) -> Result<()> {
        if !self.is_ceph_file() {
            return Ok(());
        }
        let (known, path) = (&self.mount.unstriped.directories, &self.node.path);
        let directory = &path[..path.rfind(['/', '\\']).unwrap_or(0)];
        if (known.lock().get(directory)).is_some_and(|at| at.elapsed() < DIRECTORY_TIME) {
            return Ok(());
        }
        let was_striped = leave_stripes(&self.node.fd);
        if !was_striped.map_err(|e| self.node.error("setting the layout", e))? {
            let mut known = known.lock();
            if known.len() >= KNOWN_MAX {
                known.clear();
            }
            known.insert(directory.to_owned(), Instant::now());
        }
        Ok(())
    }
}

/// Gives a new, empty file on any file system a `stripe_count` of 1. Tells whether it had another.
pub(super) fn leave_stripes(file: impl AsFd) -> rustix::io::Result<bool> {
    if !is_striped(&file)? {
        return Ok(false);
    }
    let set = fs::fsetxattr(&file, STRIPE_COUNT, b"1", XattrFlags::empty());
    set.map(|()| true).inspect_err(|error| {
        tracing::warn!(%error, "no file is created in a CephFS directory with a stripe_count above \
            1, because Ceph could append zeros to it: set ceph.dir.layout.stripe_count to 1");
    })
}

fn is_striped(file: impl AsFd) -> rustix::io::Result<bool> {
    let mut value = [0; 24];
    match fs::fgetxattr(file, STRIPE_COUNT, &mut value) {
        Ok(length) => Ok(!matches!(value[..length], [b'1'] | [b'1', 0])),
        Err(Errno::NODATA | Errno::OPNOTSUPP) => Ok(false),
        Err(errno) => Err(errno),
    }
}
