//! Makes, opens and removes snapshots of a share (docs/design/snapshots.md). Knows nothing of when,
//! nor which ones there are.

mod btrfs;
pub(super) mod cephfs;
mod copies;
mod gathering;
mod inventory;
mod job;
mod layer;
mod passes;
mod supplement;
mod zfs;

use std::{
    io,
    os::fd::OwnedFd,
    path::Path,
    sync::{Arc, Weak, atomic::AtomicBool},
    time::SystemTime,
};

use rustix::fs::{self, AtFlags};

use self::job::PROGRAM_MAX;
use super::{
    KnownNames, PosixBackend, UpdateLocks, errno::error, large::LargeStore, marker, node::Home,
    own, program, shared::Shared, tree,
};
use crate::{Capabilities, OwnFile, Result};

pub(super) use job::SNAPSHOTS;
pub use job::{ShareWriters, SnapshotJob, SnapshotMade, SnapshotProgress, SnapshotTool};

pub(super) use layer::{Layer, LayeredFile, Overlay, OverlayState};
pub(super) use supplement::Supplement;

/// Has the operator's program make a snapshot; returns its location.
fn by_program(path: &Path, job: &SnapshotJob) -> io::Result<String> {
    let access = if job.writable { "rw" } else { "ro" };
    let said = program::run(
        path,
        &["create", &job.directory, &job.name, access],
        PROGRAM_MAX,
    )?;
    let last = said.trim().lines().last();
    let unsaid = || {
        io::Error::other(format!(
            "{} must print the snapshot's absolute path as its last line",
            path.display()
        ))
    };
    let last = last.filter(|line| line.starts_with('/'));
    last.map(str::to_owned).ok_or_else(unsaid)
}

/// Copies the share; returns the moment that the copy shows.
fn by_copying(
    root: &OwnedFd,
    job: &SnapshotJob,
    progress: &SnapshotProgress,
    made: &mut SnapshotMade,
) -> io::Result<SystemTime> {
    let to = tree::own_directory(tree::own_top(root, OwnFile::Snapshots)?, &job.name)?;
    let before = job.previous.as_ref().filter(|_| !job.writable);
    let before = before.and_then(|at| tree::directory(root, at).ok());
    let level = copies::Level {
        from: root,
        to: &to,
        before: before.as_ref(),
    };
    passes::copy_tree(level, None, job, progress, made)
}

impl PosixBackend {
    /// The best way that needs no program of the operator's.
    #[must_use]
    pub fn snapshot_tool(&self) -> SnapshotTool {
        match self.shared.capabilities.kind.as_str() {
            "btrfs" if btrfs::is_subvolume(&self.shared.root) => SnapshotTool::Btrfs,
            "zfs" => SnapshotTool::Zfs,
            kind if super::ceph::is_cephfs(kind) => SnapshotTool::Ceph,
            _ => SnapshotTool::Copies,
        }
    }

    /// Makes a snapshot. A writable layer on CephFS starts empty, so its time does not depend on the
    /// number of files.
    ///
    /// # Errors
    /// For the operator. Parts may be left for [`Self::remove_snapshot`].
    pub fn make_snapshot(
        &self,
        job: &SnapshotJob,
        progress: &SnapshotProgress,
    ) -> io::Result<SnapshotMade> {
        let (root, name) = (&*self.shared.root, job.name.as_str());
        let mut moment = SystemTime::now();
        let mut made = SnapshotMade {
            location: format!("{SNAPSHOTS}/{name}"),
            ..SnapshotMade::default()
        };
        match &job.tool {
            SnapshotTool::Btrfs => btrfs::make(
                root,
                &tree::own_top(root, OwnFile::Snapshots)?,
                name,
                job.writable,
            )?,
            SnapshotTool::Copies => moment = by_copying(root, job, progress, &mut made)?,
            SnapshotTool::Zfs => {
                made.location = zfs::make(&job.directory, name)?;
                if job.writable {
                    tree::own_top(root, OwnFile::Snapshots)?;
                    made.location = zfs::clone(&job.directory, name, &made.location)?;
                }
            }
            SnapshotTool::Ceph => {
                made.location = cephfs::make(root, name)?;
            }
            SnapshotTool::Program(path) => made.location = by_program(path, job)?,
        }
        for path in self.left_out(job)? {
            copies::note(
                &mut made.flaws,
                "a nested subvolume, dataset or mount is left out",
                &path,
            );
        }
        if job.writable && job.tool == SnapshotTool::Ceph {
            let read_only = SnapshotJob {
                writable: false,
                ..job.clone()
            };
            self.supplement(&read_only, moment, progress, &mut made)?;
            layer::lifecycle::make_empty(root, job, &mut made)?;
        } else {
            self.supplement(job, moment, progress, &mut made)?;
        }
        Ok(made)
    }

    /// The directories below the share that a snapshot would show as empty: a file system takes
    /// snapshots of one subvolume or dataset, and of no mount in it.
    ///
    /// # Errors
    /// The file system cannot be asked.
    pub fn left_out(&self, job: &SnapshotJob) -> io::Result<Vec<String>> {
        let mut paths = match job.tool {
            SnapshotTool::Copies | SnapshotTool::Program(_) => return Ok(Vec::new()),
            SnapshotTool::Btrfs if self.snapshot_tool() == job.tool => {
                btrfs::nested(&self.shared.root)?
            }
            SnapshotTool::Btrfs | SnapshotTool::Zfs | SnapshotTool::Ceph => Vec::new(),
        };
        let real = std::fs::canonicalize(&job.directory)?;
        paths.extend(super::mounts::read().into_iter().filter_map(|mount| {
            let below = mount.point.strip_prefix(&real).ok()?;
            Some(below.to_string_lossy().into_owned()).filter(|below| !below.is_empty())
        }));
        // Other snapshots are no data of the share: ours, those of snapper, and those of ZFS.
        let is_snapshots = |name: &str| [SNAPSHOTS, ".snapshots", ".zfs"].contains(&name);
        paths.retain(|path| !path.split('/').any(is_snapshots));
        paths.sort();
        paths.dedup();
        Ok(paths)
    }

    /// Removes as much of a snapshot as there is.
    ///
    /// # Errors
    /// For the operator.
    pub fn remove_snapshot(&self, job: &SnapshotJob) -> io::Result<()> {
        let name = job.name.as_str();
        own::refuse_untrusted(&self.shared.root, &[OwnFile::Snapshots])?;
        supplement::remove(&self.shared.root, name)?;
        layer::lifecycle::remove(&self.shared.root, name)?;
        let below = |directory| tree::directory(&self.shared.root, directory);
        let done = match &job.tool {
            SnapshotTool::Btrfs => below(SNAPSHOTS).and_then(|all| btrfs::remove(&all, name)),
            SnapshotTool::Copies => below(SNAPSHOTS).and_then(|all| tree::remove(&all, name)),
            SnapshotTool::Ceph => cephfs::remove(&self.shared.root, name),
            SnapshotTool::Zfs if self.shared.capabilities.kind != "zfs" => Ok(()),
            SnapshotTool::Zfs => {
                zfs::remove(&job.directory, name)?;
                let point = format!("{name}{}", zfs::CLONE);
                below(SNAPSHOTS).and_then(|all| fs::unlinkat(all, point, AtFlags::REMOVEDIR))
            }
            SnapshotTool::Program(path) => {
                return program::run(path, &["remove", &job.directory, name], PROGRAM_MAX)
                    .map(drop);
            }
        };
        Ok(tree::found(done).map(drop)?)
    }

    fn snapshot_root(&self, location: &str) -> Result<OwnedFd> {
        if location.starts_with('/') {
            return marker::open(Path::new(location));
        }
        let root = tree::directory(&self.shared.root, location);
        let root = root.map_err(|errno| error("open", location, errno))?;
        // The mount point of a clone that is not mounted must not pass for an empty share.
        if location.ends_with(zfs::CLONE) && marker::read(&root)?.is_none() {
            let path = location.to_owned();
            return Err(crate::BackendError::MarkerMissing { path });
        }
        Ok(root)
    }

    pub(super) fn open_snapshot(&self, location: &str, volume: u64) -> Result<Self> {
        let share = &self.shared;
        if let Some(shared) = share.snapshots.lock().get(&volume).and_then(Weak::upgrade) {
            return Ok(Self { shared });
        }
        let shared = Arc::new(self.snapshot_view(location, volume)?);
        let mut open = share.snapshots.lock();
        open.retain(|_, snapshot| snapshot.strong_count() > 0);
        open.insert(volume, Arc::downgrade(&shared));
        Ok(Self { shared })
    }

    /// Opens a writable layer that started empty; None for any other location.
    pub(super) fn open_overlay(&self, location: &str, volume: u64) -> Result<Option<Overlay>> {
        let share = &self.shared;
        let known = share.overlays.lock().get(&volume).and_then(Weak::upgrade);
        if let Some(state) = known.and_then(|state| state.downcast().ok()) {
            return Ok(Some(Overlay(state)));
        }
        let found = Layer::open_for_overlay(&share.root, location);
        let Some((layer, directory, base)) = found.map_err(|e| error("open", location, e))? else {
            return Ok(None);
        };
        let lower = self.snapshot_view(&base, volume)?;
        let below = Some(Arc::clone(&lower.root));
        let upper = self.view(directory, &base, volume, Some(layer), below);
        let [upper, lower] = [upper, lower].map(|shared| Self {
            shared: Arc::new(shared),
        });
        let overlay = Overlay::new(upper, lower, volume);
        let mut open = share.overlays.lock();
        open.retain(|_, overlay| overlay.strong_count() > 0);
        open.insert(volume, Arc::<OverlayState>::downgrade(&overlay.0));
        Ok(Some(overlay))
    }

    fn snapshot_view(&self, location: &str, volume: u64) -> Result<Shared> {
        let root = self.snapshot_root(location)?;
        let layer = Layer::open(&self.shared.root, location);
        let layer = layer.map_err(|e| error("open", location, e))?;
        Ok(self.view(root, location, volume, layer, None))
    }

    /// Probes nothing, for that would write: a snapshot is like its share. `location` names the
    /// supplement, and `below` is a further root with large values.
    fn view(
        &self,
        root: OwnedFd,
        location: &str,
        volume: u64,
        layer: Option<Layer>,
        below: Option<Arc<OwnedFd>>,
    ) -> Shared {
        let (share, root) = (&self.shared, Arc::new(root));
        let mounts = share.home.mounts.for_snapshot(&root);
        let large = LargeStore {
            root: Arc::clone(&root),
            volume: share.home.large.volume,
            supplement: Some(Supplement::new(&share.root, location)),
            below,
            unattached: Default::default(),
            search: share.home.large.search.of_snapshot(location),
        };
        Shared {
            root,
            _claim: None,
            holds: UpdateLocks::new(),
            names: KnownNames::new(),
            streams: Default::default(),
            descriptors: *(share.snapshot_descriptors.get(&volume)).unwrap_or(&share.descriptors),
            snapshot_descriptors: Default::default(),
            capabilities: Capabilities::clone(&share.capabilities).into(),
            tells_at_hand: AtomicBool::new(layer.is_none()),
            node_file: Default::default(),
            home: Arc::new(Home {
                attribute_bytes: share.home.attribute_bytes,
                attributes: Default::default(),
                mounts,
                large,
                snapshot: Some(volume),
                layer,
            }),
            snapshots: Default::default(),
            overlays: Default::default(),
            origin: Some(Arc::clone(&share.root)),
            quota_program: None,
            umask: share.umask,
        }
    }
}
