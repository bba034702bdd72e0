//! The files that the gate has refused in this process, for health.

use std::{
    collections::BTreeMap,
    ffi::OsStr,
    os::{
        fd::{AsFd as _, AsRawFd as _, BorrowedFd},
        unix::ffi::OsStrExt as _,
    },
    path::{Path, PathBuf},
    time::{Duration, Instant},
};

use parking_lot::Mutex;
use rustix::{
    fs::{self, Mode, OFlags, ResolveFlags},
    io::Errno,
};

use crate::own_file::UntrustedFile;

/// How long a file is reported after it was last seen. The check of a share sees those in it.
const REPORTED_FOR: Duration = Duration::from_mins(10);
/// Users can make any number of such files.
const REFUSALS_MAX: usize = 100;

struct Refusal {
    file: UntrustedFile,
    /// The directory in which the path leaves the users' names.
    directory: PathBuf,
    seen: Instant,
}

static REFUSALS: Mutex<BTreeMap<PathBuf, Refusal>> = Mutex::new(BTreeMap::new());

/// The refused files that were seen recently, those nearest to a root first. Makes no system call.
#[must_use]
pub fn untrusted_files() -> Vec<UntrustedFile> {
    let all = REFUSALS.lock();
    let recent = all.values().filter(|it| it.seen.elapsed() < REPORTED_FOR);
    let mut files: Vec<_> = recent.map(|it| it.file.clone()).collect();
    files.sort_by_key(|file| file.path.components().count());
    files
}

/// Records a refused file below a directory, and logs it once. `report` gets its absolute path.
pub(super) fn record(
    below: BorrowedFd<'_>,
    path: &[u8],
    report: impl FnOnce(PathBuf) -> UntrustedFile,
) -> UntrustedFile {
    let directory = real_path(below);
    let file = report(directory.join(OsStr::from_bytes(path)));
    let mut all = REFUSALS.lock();
    all.retain(|_, it| it.seen.elapsed() < REPORTED_FOR);
    let seen = Instant::now();
    let refusal = Refusal {
        file: file.clone(),
        directory,
        seen,
    };
    let is_new = all.insert(file.path.clone(), refusal).is_none();
    if all.len() > REFUSALS_MAX {
        let deepest = all.keys().max_by_key(|it| it.components().count()).cloned();
        all.remove(&deepest.unwrap_or_default());
    } else if is_new {
        tracing::warn!("{file}");
    }
    file
}

/// Forgets the refusals in a share whose files have been repaired or removed. `is_refused` gets a
/// directory and a path below it. Makes no system call while no file is refused.
pub(super) fn retain_refused(
    root: BorrowedFd<'_>,
    is_refused: impl Fn(BorrowedFd<'_>, &[u8]) -> Result<bool, Errno>,
) {
    let places = |(path, it): (&PathBuf, &Refusal)| (path.clone(), it.directory.clone());
    let all: Vec<_> = REFUSALS.lock().iter().map(places).collect();
    if all.is_empty() {
        return;
    }
    let top = real_path(root);
    for (path, directory) in all {
        let (Ok(way), Ok(own)) = (directory.strip_prefix(&top), path.strip_prefix(&directory))
        else {
            continue;
        };
        // Another mount may hang, and must not make the share look as if it hung.
        let resolve = ResolveFlags::BENEATH | ResolveFlags::NO_SYMLINKS | ResolveFlags::NO_XDEV;
        let (way, flags) = (Path::new(".").join(way), OFlags::PATH | OFlags::CLOEXEC);
        let refused = fs::openat2(root, way, flags, Mode::empty(), resolve)
            .and_then(|directory| is_refused(directory.as_fd(), own.as_os_str().as_bytes()));
        let mut all = REFUSALS.lock();
        match refused {
            Ok(false) | Err(Errno::NOENT) => drop(all.remove(&path)),
            Ok(true) => drop(all.entry(path).and_modify(|it| it.seen = Instant::now())),
            Err(_) => {}
        }
    }
}

fn real_path(directory: BorrowedFd<'_>) -> PathBuf {
    std::fs::read_link(format!("/proc/self/fd/{}", directory.as_raw_fd())).unwrap_or_default()
}
