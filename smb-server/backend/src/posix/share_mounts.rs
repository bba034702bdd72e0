//! The mounts that a share reaches: the mount of its root, and the mounts inside it.
//!
//! Each is classified once, and every open file carries its mount. A mount inside the share must be
//! admitted before a file on it is opened. Knows nothing of the cluster that admits it.

use std::{
    collections::BTreeMap,
    fmt,
    os::fd::{AsFd, OwnedFd},
    path::{Path, PathBuf},
    sync::{
        Arc, OnceLock,
        atomic::{AtomicBool, Ordering::Relaxed},
    },
};

use parking_lot::Mutex;
use rustix::{
    fs::{Statx, StatxFlags},
    io::Errno,
};

use super::{
    CephMount, async_io, ceph_cache,
    errno::error,
    gluster::Graph,
    journal_check::JournalThread,
    marker,
    mount_rules::{Direct, Fence, Reach, Rules},
    mounts::{self, Mount, TableWatch},
    node_file::NodeFile,
    page_cache::PageCache,
    stat::{cached_statx, device, device_of},
};
use crate::{BackendError, ChangeMark, MarkedChange, Result, StorageProbe, name::MARKER};

/// Decides whether a mount inside a share may be used. It may block.
type Admit = Box<dyn Fn(&Arc<ShareMount>) -> Result<()> + Send + Sync>;

/// A mount that a share reaches, with its rules.
#[derive(Debug)]
pub struct ShareMount {
    point: PathBuf,
    device: Option<(u32, u32)>,
    pub(super) kind: String,
    pub(super) rules: Rules,
    /// A write is known to have succeeded only after a close.
    pub(super) defers_write_errors: bool,
    pub(super) page_cache: PageCache,
    pub(super) journal_thread: JournalThread,
    pub(super) space: super::ceph_space::SpaceCache,
    pub(super) unstriped: super::unstriped::Unstriped,
    /// The share's root, or the root of a CephFS mount. Other mounts must stay free to unmount.
    kept: Option<Arc<OwnedFd>>,
    /// None: this is the mount of the share's root.
    inner: Option<Inner>,
    /// Of FUSE; found out at the first transfer that depends on it.
    is_asynchronous: OnceLock<bool>,
    /// Of `ceph-fuse`; found out at the first write that depends on it.
    takes_direct_writes: OnceLock<bool>,
}

#[derive(Debug)]
struct Inner {
    node_file: NodeFile,
    ceph: Option<CephMount>,
    is_writable: bool,
    has_lost_descriptors: AtomicBool,
}

/// All mounts of one share.
pub(super) struct ShareMounts {
    pub(super) root: Arc<ShareMount>,
    /// None: the kernel reports no mount ids (before Linux 5.8).
    root_id: Option<u64>,
    /// This node, and its check of inner mounts.
    pub(super) admission: OnceLock<(u64, Admit)>,
    known: Mutex<Known>,
}

/// What was found out since the last change of the mount table. The kernel reuses mount ids.
#[derive(Default)]
struct Known {
    watch: TableWatch,
    version: u64,
    admitted: BTreeMap<(u64, (u32, u32)), Arc<ShareMount>>,
    /// The mounts below the root, whether they were used or not.
    listed: Vec<Mount>,
}

impl ShareMount {
    fn new(point: PathBuf, kind: String, device: Option<(u32, u32)>) -> Self {
        let mut rules = Rules::of(&kind);
        let has_caches = Graph::at(&kind, &point).map(|graph| graph.has_caches);
        // GlusterFS delays direct writes too.
        if has_caches == Some(true) {
            rules.direct = Direct::Never;
        }
        Self {
            defers_write_errors: has_caches.unwrap_or(Rules::defers_write_errors(&kind)),
            point,
            device,
            kind,
            rules,
            page_cache: PageCache::new(rules.reads, device),
            journal_thread: JournalThread::default(),
            space: Default::default(),
            unstriped: Default::default(),
            kept: None,
            inner: None,
            is_asynchronous: OnceLock::new(),
            takes_direct_writes: OnceLock::new(),
        }
    }

    fn inside_share(line: Mount, stat: &Statx, node: Option<u64>) -> Result<Self> {
        let mut mount = Self::new(line.point, line.kind, Some(device(stat)));
        let mut inner = Inner {
            node_file: NodeFile::on_demand(node.unwrap_or_default()),
            ceph: None,
            is_writable: line.is_writable,
            has_lost_descriptors: AtomicBool::new(false),
        };
        match (mount.rules.fence, node) {
            (Fence::Eviction, Some(node)) => {
                let root = mount.directory()?;
                inner.ceph = Some(CephMount::of(&root).ok_or_else(|| mount.gone())?);
                inner.node_file = NodeFile::new(&root, node, true);
                mount.kept = Some(root);
            }
            (Fence::Eviction, None) | (Fence::Machine, _) => {}
        }
        mount.inner = Some(inner);
        Ok(mount)
    }

    /// The directory on which it is mounted.
    #[must_use]
    pub fn mount_point(&self) -> &Path {
        &self.point
    }

    /// Tells whether its type is known to exist on one machine only.
    #[must_use]
    pub fn is_local(&self) -> bool {
        self.rules.reach == Reach::Local
    }

    /// Tells whether mounts of its kind can keep stale names and attributes until a timeout.
    #[must_use]
    pub fn has_timed_caches(&self) -> bool {
        Rules::has_timed_caches(&self.kind)
    }

    /// Tells whether it is mounted for writing.
    #[must_use]
    pub fn is_writable(&self) -> bool {
        self.inner.as_ref().is_none_or(|inner| inner.is_writable)
    }

    /// The session of a CephFS mount inside a share.
    #[must_use]
    pub fn ceph(&self) -> Option<&CephMount> {
        self.inner.as_ref()?.ceph.as_ref()
    }

    /// Tells whether a CephFS mount inside a share has lost its open files. Writes to the mount.
    #[must_use]
    pub fn has_lost_descriptors(&self) -> bool {
        let (Some(inner), Some(root)) = (&self.inner, &self.kept) else {
            return false;
        };
        let is_lost = inner.node_file.probe(root) == StorageProbe::DescriptorsLost;
        inner.has_lost_descriptors.fetch_or(is_lost, Relaxed);
        is_lost
    }

    /// Keep the result during a blocking change, which a killed process could leave unfinished.
    pub(super) fn mark_change(&self) -> Result<Option<MarkedChange<'static>>> {
        let mark = ChangeMark::of_process().filter(|_| self.rules.abandons_changes);
        (mark.map(ChangeMark::begin).transpose()).map_err(|source| BackendError::Io {
            op: "marking a change in progress",
            path: self.point.display().to_string(),
            source,
        })
    }

    pub(super) const fn is_inner(&self) -> bool {
        self.inner.is_some()
    }

    /// This node's own file on a mount inside the share.
    pub(super) fn node_file(&self) -> Option<&NodeFile> {
        self.inner.as_ref().map(|inner| &inner.node_file)
    }

    /// The topmost directory of the mount that belongs to the share.
    pub(super) fn directory(&self) -> Result<Arc<OwnedFd>> {
        if let Some(kept) = &self.kept {
            return Ok(Arc::clone(kept));
        }
        let root = marker::open(&self.point)?;
        // Subvolumes of a local file system have their own device numbers.
        if !self.is_local() && device_of(&root) != self.device {
            return Err(self.gone());
        }
        Ok(Arc::new(root))
    }

    fn gone(&self) -> BackendError {
        error(
            "finding the mount",
            &self.point.display().to_string(),
            Errno::NODEV,
        )
    }

    /// Tells whether its FUSE daemon takes asynchronous requests.
    pub(super) fn is_asynchronous(&self) -> bool {
        let probe = |root: Arc<OwnedFd>| match self.node_file() {
            None => async_io::is_asynchronous(&root, MARKER),
            Some(file) => {
                file.probe(&root) == StorageProbe::Answers
                    && async_io::is_asynchronous(&root, &file.name())
            }
        };
        *(self.is_asynchronous).get_or_init(|| self.directory().is_ok_and(probe))
    }

    /// Tells whether other programs on this mount read what a direct write has written.
    pub(super) fn takes_direct_writes(&self) -> bool {
        let probe = |root: Arc<OwnedFd>| ceph_cache::sees_direct_writes(&root) == Ok(true);
        !self.page_cache.is_ceph_fuse()
            || *(self.takes_direct_writes).get_or_init(|| self.directory().is_ok_and(probe))
    }
}

impl fmt::Debug for ShareMounts {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.root.fmt(f)
    }
}

impl ShareMounts {
    pub(super) fn new(root: &Arc<OwnedFd>) -> Arc<Self> {
        Self::on(root, mounts::of(root))
    }

    /// The mounts of a share. Its rules last while it is open, so they are never those of a mount
    /// that could not be looked up.
    pub(super) fn of_share(root: &Arc<OwnedFd>) -> Result<Arc<Self>> {
        let line = mounts::try_of(root).map_err(|source| crate::BackendError::Io {
            op: "reading the mount table",
            path: String::new(),
            source,
        })?;
        Ok(Self::on(root, line))
    }

    fn on(root: &Arc<OwnedFd>, line: Option<mounts::Mount>) -> Arc<Self> {
        let stat = cached_statx(root).ok();
        let (point, kind) = line.map(|it| (it.point, it.kind)).unwrap_or_default();
        let mut mount = ShareMount::new(point, kind, stat.as_ref().map(device));
        mount.kept = Some(Arc::clone(root));
        let has_id = |stat: &Statx| stat.stx_mask & StatxFlags::MNT_ID.bits() != 0;
        Arc::new(Self {
            root: Arc::new(mount),
            root_id: stat.filter(has_id).map(|stat| stat.stx_mnt_id),
            admission: OnceLock::new(),
            known: Mutex::default(),
        })
    }

    /// The mounts of a snapshot of this share, which may be mounted elsewhere.
    pub(super) fn for_snapshot(self: &Arc<Self>, root: &Arc<OwnedFd>) -> Arc<Self> {
        match cached_statx(root) {
            Ok(stat) if self.is_root(&stat) => Arc::clone(self),
            _ => Self::new(root),
        }
    }

    /// Tells whether a file is on the file system of the share's root.
    pub(super) fn is_root(&self, stat: &Statx) -> bool {
        self.root.device == Some(device(stat)) || self.root_id == Some(stat.stx_mnt_id)
    }

    /// The mount of a file. The mount of the root costs no system call.
    ///
    /// # Errors
    /// The mount is not admitted, or was unmounted.
    pub(super) fn of(&self, fd: impl AsFd, stat: &Statx) -> Result<Arc<ShareMount>> {
        if self.is_root(stat) {
            return Ok(Arc::clone(&self.root));
        }
        let key = (stat.stx_mnt_id, device(stat));
        let (known, version) = self.with_known(|it| (it.admitted.get(&key).cloned(), it.version));
        if let Some(mount) = known {
            return Ok(mount);
        }
        // No lock is held from here on: the mount may hang.
        let (line, admission) = (mounts::of(fd), self.admission.get());
        let line = line.ok_or_else(|| error("finding the mount", "", Errno::NODEV))?;
        let node = admission.map(|(node, _)| *node);
        let mount = Arc::new(ShareMount::inside_share(line, stat, node)?);
        admission.map_or(Ok(()), |(_, admit)| admit(&mount))?;
        self.with_known(|known| {
            if known.version == version {
                known
                    .admitted
                    .entry(key)
                    .or_insert_with(|| Arc::clone(&mount));
            }
        });
        Ok(mount)
    }

    /// The mount of a file whose attributes the caller does not have.
    pub(super) fn of_descriptor(&self, fd: impl AsFd) -> Result<Arc<ShareMount>> {
        self.of(
            &fd,
            &cached_statx(&fd).map_err(|errno| error("statx", "", errno))?,
        )
    }

    /// Tells whether a rule holds for any mount inside the share.
    pub(super) fn any_inside(&self, holds: impl Fn(&Rules) -> bool) -> bool {
        self.with_known(|known| known.listed.iter().any(|it| holds(&Rules::of(&it.kind))))
    }

    /// Tells whether a mount inside the share was found to have lost its open files.
    pub(super) fn has_lost_mount(&self) -> bool {
        let known = self.known.lock();
        let mut inner = known.admitted.values().filter_map(|it| it.inner.as_ref());
        inner.any(|inner| inner.has_lost_descriptors.load(Relaxed))
    }

    fn with_known<R>(&self, look: impl FnOnce(&mut Known) -> R) -> R {
        // Dropped after the lock is released, because a close may hang.
        let _forgotten: Vec<_>;
        let known = &mut *self.known.lock();
        if known.watch.has_changed() {
            known.version += 1;
            known.listed = self.root.kept.iter().flat_map(mounts::below).collect();
            // A mount that is kept open keeps its id.
            let is_listed = |id| known.listed.iter().any(|line| line.id == id);
            let stale = (known.admitted)
                .extract_if(.., |(id, _), mount| mount.kept.is_none() || !is_listed(*id));
            _forgotten = stale.collect();
        }
        look(known)
    }
}
