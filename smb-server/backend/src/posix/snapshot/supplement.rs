//! A snapshot's copies of large values from the stores of other shares. They lie beside it, for
//! most snapshots cannot be written.

use std::io;
use std::os::fd::OwnedFd;
use std::path::Path;
use std::sync::{Arc, atomic::Ordering::Relaxed};
use std::time::SystemTime;

use rustix::io::Result;

use super::super::large::{Gathering, STORE};
use super::super::{PosixBackend, tree, volumes};
use super::{SNAPSHOTS, SnapshotJob, SnapshotMade, SnapshotProgress, SnapshotTool, copies};
use crate::key::fnv1a;

/// In the name of a supplement, between the name of its snapshot, by which it is removed, and a
/// hash of its location, by which it is read.
const INFIX: &str = ".large-";

/// The place of one; most snapshots have none.
#[derive(Debug)]
pub(in crate::posix) struct Supplement {
    share_root: Arc<OwnedFd>,
    suffix: String,
}

impl Supplement {
    pub(super) fn new(share_root: &Arc<OwnedFd>, location: &str) -> Self {
        Self {
            share_root: Arc::clone(share_root),
            suffix: format!("{INFIX}{:016x}", fnv1a(location.bytes())),
        }
    }

    /// The directory that holds its store.
    pub(in crate::posix) fn open(&self) -> Result<Option<OwnedFd>> {
        let Some(all) = tree::found(tree::directory(&self.share_root, SNAPSHOTS))? else {
            return Ok(None);
        };
        let mut names = tree::names(&all)?.into_iter();
        let name = names.find(|name| name.as_bytes().ends_with(self.suffix.as_bytes()));
        name.map(|name| tree::directory(&all, name)).transpose()
    }

    fn make(&self, snapshot: &str) -> Result<OwnedFd> {
        let all = tree::own_directory(&self.share_root, SNAPSHOTS)?;
        tree::own_directory(all, &format!("{snapshot}{}", self.suffix))
    }
}

/// Removes that of a snapshot, if it has one.
pub(super) fn remove(share_root: &OwnedFd, snapshot: &str) -> Result<()> {
    let Some(all) = tree::found(tree::directory(share_root, SNAPSHOTS))? else {
        return Ok(());
    };
    let (names, prefix) = (tree::names(&all)?, format!("{snapshot}{INFIX}"));
    names
        .iter()
        .filter(|name| name.as_bytes().starts_with(prefix.as_bytes()))
        .try_for_each(|name| tree::remove(&all, name.as_c_str()))
}

impl PosixBackend {
    /// Completes a snapshot that was begun at `began`. Walks it only if a store may have a value
    /// that it lacks.
    pub(super) fn supplement(
        &self,
        job: &SnapshotJob,
        began: SystemTime,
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
            moment: (!is_copy).then_some(began),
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
