//! Where the shares are mounted, and which of them a change of the mount table concerns.

use std::{
    collections::{BTreeMap, BTreeSet},
    path::PathBuf,
    time::Duration,
};

use holdfast_base::may_hang;
use persistence_model::{Share, ShareId};
use smb_backend::{MountPoints, RemovedShares};
use tokio::{
    io::{Interest, unix::AsyncFd},
    time::Instant,
};

/// Least time between two looks at the mount table. The first change is seen at once.
const TABLE_PAUSE: Duration = Duration::from_millis(200);

/// Gives the backend the paths and volume ids of all shares. Removed shares are recorded on their
/// storage by a separate thread, because the storage may hang.
pub(super) fn set_roots(store: &persistence::Store) {
    let (roots, former) = store.with_state(|state| {
        let root = |share: &Share| (share.settings.path.clone().into(), share.settings.volume.id);
        let former = state.former_volumes().map(|(path, id)| (path.into(), id));
        (state.shares().map(root).collect(), former.collect())
    });
    smb_backend::set_former_share_roots(former);
    smb_backend::set_share_roots(roots);
    if let Some(removed) = RemovedShares::take()
        && let Err(error) = may_hang::try_start(move || removed.record())
    {
        tracing::warn!(%error, "removed share not recorded by this node");
    }
}

/// The directory of a share.
#[derive(Debug)]
struct ShareRoot {
    /// Its path as the operator wrote it.
    path: PathBuf,
    /// The same without links, as last seen; None: it was not there.
    real: Option<PathBuf>,
}

/// The directories of all shares in the mount table of this process.
#[derive(Debug)]
pub(super) struct Places {
    /// None where it cannot be watched.
    table: Option<AsyncFd<std::fs::File>>,
    /// When it may be read again.
    next: Instant,
    points: MountPoints,
    shares: BTreeMap<ShareId, ShareRoot>,
}

impl Places {
    #[expect(
        deprecated,
        reason = "the replacement is unsafe; a File keeps its descriptor open, as that demands"
    )]
    pub(super) fn watch() -> Self {
        // The kernel signals a change of the table as priority data.
        let open = || {
            AsyncFd::with_interest(
                std::fs::File::open("/proc/self/mountinfo")?,
                Interest::PRIORITY,
            )
        };
        let warn = |error: &std::io::Error| tracing::warn!(%error, "mount table not watched: shares are checked periodically only");
        let table = open().inspect_err(warn).ok();
        let mut points = MountPoints::default();
        points.changes();
        Self {
            table,
            next: Instant::now(),
            points,
            shares: BTreeMap::new(),
        }
    }

    /// These are the shares now.
    pub(super) fn set_shares<'a>(
        &mut self,
        shares: impl Iterator<Item = &'a Share>,
    ) -> BTreeSet<ShareId> {
        let mut before = std::mem::take(&mut self.shares);
        for share in shares {
            let known = before
                .remove(&share.id)
                .filter(|place| place.path.as_os_str() == share.settings.path.as_str());
            let place = known.unwrap_or_else(|| ShareRoot {
                path: share.settings.path.clone().into(),
                real: None,
            });
            self.shares.insert(share.id, place);
        }
        self.shares.keys().copied().collect()
    }

    /// All of them.
    pub(super) fn shares(&self) -> Vec<ShareId> {
        self.shares.keys().copied().collect()
    }

    /// Where a share's directory was found.
    pub(super) fn seen(&mut self, share: ShareId, real: Option<PathBuf>) {
        if let Some(place) = self.shares.get_mut(&share) {
            place.real = real;
        }
    }

    /// The mount point under which a share lies.
    pub(super) fn mount_of(&self, share: ShareId) -> PathBuf {
        let place = self.shares.get(&share);
        let path = place.map(|place| place.real.as_ref().unwrap_or(&place.path));
        let point = path.and_then(|path| self.points.of(path));
        point.map(PathBuf::from).unwrap_or_default()
    }

    /// Waits until the table has changed. Many changes are one.
    pub(super) async fn changed(&self) {
        let Some(table) = &self.table else {
            return std::future::pending().await;
        };
        if Instant::now() < self.next {
            tokio::time::sleep_until(self.next).await;
        }
        match table.ready(Interest::PRIORITY).await {
            Ok(mut ready) => ready.clear_ready(),
            Err(_) => std::future::pending().await,
        }
    }

    /// The shares that the changes since the last call concern: those with another mount, or other
    /// options, on the way to their directory, and those whose directory was not there.
    pub(super) fn concerned(&mut self) -> Vec<ShareId> {
        self.next = Instant::now() + TABLE_PAUSE;
        let changes = self.points.changes();
        if changes.is_empty() {
            return Vec::new();
        }
        let is_concerned = |place: &ShareRoot| {
            let Some(real) = &place.real else { return true };
            let mut points = changes.iter();
            points.any(|point| place.path.starts_with(point) || real.starts_with(point))
        };
        let shares = self.shares.iter();
        shares
            .filter(|(_, place)| is_concerned(place))
            .map(|(share, _)| *share)
            .collect()
    }
}
