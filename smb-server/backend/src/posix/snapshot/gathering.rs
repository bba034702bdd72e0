//! Gathers the large values that a snapshot of a share lacks.

use std::{io, os::fd::OwnedFd, path::Path, sync::atomic::Ordering::Relaxed, time::SystemTime};

use super::{
    SnapshotJob, SnapshotMade, SnapshotProgress, SnapshotTool, copies, supplement::Supplement,
};
use crate::posix::{
    PosixBackend,
    large::{Gathering, STORE},
    tree, volumes,
};

impl PosixBackend {
    /// Completes a snapshot that shows the share at `moment`. Walks it only if a store may have a value
    /// that it lacks.
    pub(super) fn supplement(
        &self,
        job: &SnapshotJob,
        moment: SystemTime,
        progress: &SnapshotProgress,
        made: &mut SnapshotMade,
    ) -> io::Result<()> {
        let snapshot = self.snapshot_view(&made.location, 0);
        let snapshot = snapshot.map_err(io::Error::other)?;
        let (today, directory) = (&self.shared.home.large, Path::new(&job.directory));
        let mut others = today.volume.map(volumes::share_roots).unwrap_or_default();
        others.retain(|root| root != directory);
        let has_store = |root: &OwnedFd| tree::directory(root, STORE).is_ok();
        // A copy of the own store misses an entry that is retired just then.
        let is_copy = job.tool == SnapshotTool::Copies;
        let has_other_store = || {
            today
                .in_other_stores(|root| has_store(root).then_some(()))
                .is_some()
        };
        if !((is_copy && has_store(&today.root)) || has_other_store()) {
            return Ok(());
        }
        let inner =
            |root: &Path| tree::directory(&snapshot.root, root.strip_prefix(directory).ok()?).ok();
        let place = Supplement::new(&today.root, &made.location);
        let gathering = Gathering {
            inner_roots: others.iter().filter_map(|root| inner(root)).collect(),
            today,
            moment,
            target: &|| place.make(&job.name),
            take_room: &|file, bytes| copies::take_room(progress, file, bytes),
            is_cancelled: &progress.is_cancelled,
            note: &mut |flaw, path| {
                copies::note(&mut made.flaws, flaw, path.trim_start_matches('/'));
            },
        };
        gathering.run(&snapshot).map_err(io::Error::other)?;
        made.bytes = made.bytes.map(|_| progress.bytes.load(Relaxed));
        Ok(())
    }
}
