//! A file in a share that only one node uses, so that no dead machine has rights on it. It lies in
//! a directory of its own: CephFS gives a client that lists a directory rights on every entry.
//!
//! Writing it shows whether the storage answers, whatever single files wait. On shared storage its
//! node keeps it open: that descriptor dies with all others of the mount, and a question about the
//! file has to be answered by that node's mount. Clients cannot speak its name.

use std::os::fd::{AsFd as _, OwnedFd};
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use rustix::fs::{self, AtFlags, Mode, OFlags, StatxFlags};
use rustix::io::Errno;

use super::errno::error;
use super::gluster::Graph;
use super::marker;
use super::resolve::open_beneath;
use super::sync_errors::SyncErrors;
use super::tree;
use crate::name::MARKER;
use crate::own_file::OwnFile;
use crate::{BackendError, Result, StorageProbe};

/// Its size goes round below this.
const SIZES: u64 = 4096;

/// The file of one node in one share.
#[derive(Debug, Default)]
pub(super) struct NodeFile {
    node: u64,
    kept: Option<OwnedFd>,
    syncs: AtomicU64,
    /// The number of the last sync that has succeeded. Locked during a sync.
    synced: parking_lot::Mutex<u64>,
    errors: Arc<SyncErrors>,
}

/// Opens a file of the server's own in the root, and creates it if it is missing.
pub(super) fn open_own(root: &OwnedFd, name: &str) -> Result<OwnedFd, Errno> {
    let open = |flags, mode| open_beneath(root.as_fd(), name, flags | OFlags::NOFOLLOW, mode);
    // What may create waits for those that make or remove another name in the root.
    match open(OFlags::RDWR, Mode::empty()) {
        Err(Errno::NOENT) => open(OFlags::RDWR | OFlags::CREATE, Mode::RUSR | Mode::WUSR),
        done => done,
    }
}

fn name_of(node: u64) -> String {
    format!("{}/probe", directory_of(node))
}

pub(super) fn directory_of(node: u64) -> String {
    OwnFile::Node.named(node)
}

fn open_of_node(root: &OwnedFd, node: u64) -> Result<OwnedFd, Errno> {
    match open_own(root, &name_of(node)) {
        Err(Errno::NOENT) => match fs::mkdirat(root, directory_of(node), Mode::RWXU) {
            Ok(()) | Err(Errno::EXIST) => open_own(root, &name_of(node)),
            Err(errno) => Err(errno),
        },
        done => done,
    }
}

impl NodeFile {
    /// `keep`: opens it now and keeps it open, unless the share cannot be written.
    pub(super) fn new(root: &OwnedFd, node: u64, keep: bool) -> Self {
        Self {
            node,
            kept: keep.then(|| open_of_node(root, node).ok()).flatten(),
            syncs: AtomicU64::new(0),
            synced: 0.into(),
            errors: Arc::default(),
        }
    }

    /// A file that is opened for each use.
    pub(super) fn on_demand(node: u64) -> Self {
        Self {
            node,
            ..Self::default()
        }
    }

    /// Its path below the root.
    pub(super) fn name(&self) -> String {
        name_of(self.node)
    }

    fn with<R>(&self, root: &OwnedFd, work: impl Fn(&OwnedFd) -> Result<R, Errno>) -> Result<R> {
        let name = name_of(self.node);
        match &self.kept {
            Some(file) => work(file),
            None => open_of_node(root, self.node).and_then(|file| work(&file)),
        }
        // An open file has no name to miss.
        .map_err(|errno| {
            if errno == Errno::NOENT {
                Errno::STALE
            } else {
                errno
            }
        })
        .map_err(|errno| error("sync", &name, errno))
    }

    /// Puts everything on disk that was changed before, names included. A journal keeps its order:
    /// what is synced takes along what is older. The size changes each time, so that there is
    /// something to sync. Concurrent callers share one sync that begins after their arrival.
    /// `graph` gives that of a GlusterFS mount, whose volume may have several journals.
    pub(super) fn sync(&self, root: &OwnedFd, graph: impl Fn() -> Option<Graph>) -> Result<()> {
        let begun = self.syncs.load(Ordering::SeqCst);
        let mut synced = self.synced.lock();
        if *synced > begun {
            return Ok(());
        }
        let earlier = self.syncs.fetch_add(1, Ordering::SeqCst);
        let size = earlier % SIZES + 1;
        self.errors.sync(MARKER, || {
            self.with(root, |file| {
                fs::ftruncate(file, size)?;
                fs::fsync(file)?;
                let directory = || tree::directory(root, directory_of(self.node));
                graph().map_or(Ok(()), |graph| graph.sync_parts(directory))
            })
        })?;
        *synced = earlier + 1;
        Ok(())
    }

    /// Writes to the storage, past every cache. Does not return while the storage hangs.
    pub(super) fn probe(&self, root: &OwnedFd) -> StorageProbe {
        let running = self.errors.begin();
        let written = self.with(root, |file| {
            rustix::io::pwrite(file, b"\n", 0)?;
            fs::fsync(file)
        });
        match running.end(written) {
            Ok(()) => StorageProbe::Answers,
            Err(BackendError::Io { .. }) if self.kept.is_some() => StorageProbe::DescriptorsLost,
            Err(_) => StorageProbe::Unknown,
        }
    }
}

/// [`crate::Backend::probe_storage`] for a share that is not open. Nothing is written into a
/// directory without a marker.
#[must_use]
pub fn probe_storage_at(directory: &Path, node: u64) -> StorageProbe {
    match marker::open(directory) {
        Ok(root) if matches!(marker::read(&root), Ok(Some(_))) => {
            NodeFile::new(&root, node, false).probe(&root)
        }
        Ok(_) | Err(_) => StorageProbe::Unknown,
    }
}

/// Returns when another node's mount of CephFS has answered, or has lost its session: the size of a
/// file that it had open for writing is known only then.
pub fn wait_for_mount_of(directory: &Path, node: u64) {
    // Any answer does, an error too.
    let _ = fs::statx(
        fs::CWD,
        directory.join(name_of(node)),
        AtFlags::STATX_FORCE_SYNC | AtFlags::SYMLINK_NOFOLLOW,
        StatxFlags::SIZE | StatxFlags::MTIME,
    );
}

/// Opens this node's file if it exists. Reads no marker: a dead machine may have rights on that.
fn open_existing(directory: &Path, node: u64) -> Result<OwnedFd, Errno> {
    let root = marker::open(directory).or(Err(Errno::NOENT))?;
    let flags = OFlags::RDWR | OFlags::NOFOLLOW;
    open_beneath(root.as_fd(), &name_of(node), flags, Mode::empty())
}

/// Why storage that reports no problem takes no writes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum WriteRefusal {
    /// It is out of space.
    Full,
    /// It has become read-only, as CephFS does after an error of its MDS.
    ReadOnly,
}

/// Writes to this node's own file. None: that has worked, or has failed for another reason.
#[must_use]
pub fn write_refusal(directory: &Path, node: u64) -> Option<WriteRefusal> {
    let written = open_existing(directory, node)
        .and_then(|file| rustix::io::pwrite(&file, b"\n", 0).and_then(|_| fs::fsync(&file)));
    match written {
        Err(Errno::NOSPC | Errno::DQUOT) => Some(WriteRefusal::Full),
        Err(Errno::ROFS) => Some(WriteRefusal::ReadOnly),
        Ok(()) | Err(_) => None,
    }
}

/// Makes a metadata server write its journal, by syncing a change of this node's own file.
#[derive(Debug)]
pub struct JournalFlusher(OwnedFd);

impl JournalFlusher {
    /// None if this node has never served the share.
    #[must_use]
    pub fn open(directory: &Path, node: u64) -> Option<Self> {
        open_existing(directory, node).ok().map(Self)
    }

    /// Returns when the journal is written; false if the mount has failed.
    #[must_use]
    pub fn flush(&self) -> bool {
        let now = fs::Timespec {
            tv_sec: 0,
            tv_nsec: fs::UTIME_NOW,
        };
        let times = fs::Timestamps {
            last_access: now,
            last_modification: now,
        };
        fs::futimens(&self.0, &times)
            .and_then(|()| fs::fsync(&self.0))
            .is_ok()
    }
}
