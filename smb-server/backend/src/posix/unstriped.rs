//! Keeps writers away from CephFS files with a `stripe_count` above 1. Ceph can append zeros to such
//! a file if a machine fails that has it open for writing.
//!
//! `ceph-fuse` asks the MDS for each layout, so good answers are remembered.

use std::{
    collections::BTreeMap,
    os::fd::AsFd,
    time::{Duration, Instant},
};

use parking_lot::Mutex;
use rustix::{
    fs::{self, Statx, XattrFlags},
    io::Errno,
};

const STRIPE_COUNT: &str = "ceph.file.layout.stripe_count";
/// The most files, and the most directories, that a mount remembers.
const KNOWN_MAX: usize = 65_536;
/// How long new files of a directory are taken to get the same layout.
const DIRECTORY_TIME: Duration = Duration::from_secs(10);

/// What is known not to be striped on one mount.
#[derive(Debug, Default)]
pub(super) struct Unstriped {
    /// By inode number.
    files: Mutex<BTreeMap<u64, Validity>>,
    directories: Mutex<BTreeMap<String, Instant>>,
}

/// How long a file keeps its layout.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Validity {
    /// The layout of a file with data cannot change.
    Always,
    /// A new layout gives an empty file another change time.
    ChangeTime(i64, u32),
}

impl Validity {
    const fn of(stat: &Statx) -> Self {
        match stat.stx_size {
            0 => Self::ChangeTime(stat.stx_ctime.tv_sec, stat.stx_ctime.tv_nsec),
            _ => Self::Always,
        }
    }
}

impl Unstriped {
    pub(super) fn has_file(&self, stat: &Statx) -> bool {
        self.files.lock().get(&stat.stx_ino) == Some(&Validity::of(stat))
    }

    /// `stat` must be older than the layout that was read.
    pub(super) fn add_file(&self, stat: &Statx) {
        let mut known = self.files.lock();
        if known.len() >= KNOWN_MAX {
            known.clear();
        }
        known.insert(stat.stx_ino, Validity::of(stat));
    }

    pub(super) fn has_directory(&self, path: &str) -> bool {
        (self.directories.lock().get(path)).is_some_and(|at| at.elapsed() < DIRECTORY_TIME)
    }

    pub(super) fn add_directory(&self, path: &str) {
        let mut known = self.directories.lock();
        if known.len() >= KNOWN_MAX {
            known.clear();
        }
        known.insert(path.to_owned(), Instant::now());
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

pub(super) fn is_striped(file: impl AsFd) -> rustix::io::Result<bool> {
    let mut value = [0; 24];
    match fs::fgetxattr(file, STRIPE_COUNT, &mut value) {
        Ok(length) => Ok(!matches!(value[..length], [b'1'] | [b'1', 0])),
        Err(Errno::NODATA | Errno::OPNOTSUPP) => Ok(false),
        Err(errno) => Err(errno),
    }
}

#[cfg(test)]
mod tests {
    use rustix::fs::{AtFlags, StatxFlags};

    use super::*;

    #[test]
    fn an_empty_file_is_known_until_it_changes() {
        let mut stat = fs::statx(fs::CWD, "/", AtFlags::empty(), StatxFlags::ALL).unwrap();
        let known = Unstriped::default();
        for size in [0, 1] {
            stat.stx_size = size;
            assert!(!known.has_file(&stat));
            known.add_file(&stat);
            assert!(known.has_file(&stat));
            stat.stx_ctime.tv_sec += 1;
            assert_eq!(known.has_file(&stat), size > 0);
        }
    }
}
