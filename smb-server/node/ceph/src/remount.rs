//! Mounts CephFS: managed storage, entries of `/etc/fstab` that failed at boot, and mounts that
//! were evicted or have died.
//!
//! Knows nothing of clients: the share monitor notices the new mount, and serves the share again.

use std::{
    collections::BTreeMap,
    path::{Path, PathBuf},
    time::Duration,
};

use persistence_model::{Incarnation, ManagedStorage, Share, State, VolumeOwnership::NotAdopted};
use smb_backend::{CephClient, CephDaemon};
use tokio::{
    sync::oneshot::Receiver,
    time::{Instant, sleep, timeout},
};

use super::{
    Ceph,
    access::Access,
    blocklist,
    clients::Mount,
    eviction::with_addresses,
    fstab,
    inner_mounts::{REMOUNTING, is_in_served_share},
    managed::{MountError, files, mounting},
    monitors::within,
};

/// Longest wait for the mount, and for the monitors.
const LOOK_MAX: Duration = Duration::from_secs(1);
const MONITORS_MAX: Duration = Duration::from_secs(6);
/// Pause after an attempt to mount.
const RETRY_PAUSE: Duration = Duration::from_secs(2);
/// Pause between two checks of a mount that the share monitor does not watch.
const UNUSED_PAUSE: Duration = Duration::from_secs(5);
/// The kernel's client gets this time to reconnect by itself (`recover_session=clean`).
const KERNEL_RECOVERY: Duration = Duration::from_secs(10);
/// Longest wait until the shares around a mount are no longer served. Their check may hang in it.
const LEAVE_MAX: Duration = Duration::from_secs(60);

/// What is at a mount point.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Seen {
    /// No CephFS mount.
    Nothing,
    /// A mount that returns errors.
    Failing(CephClient),
    /// A mount that does not answer, or that answers with the recorded session.
    Recorded(CephClient),
    /// A mount with another session.
    Replaced,
}

/// Decides whether to mount again. `is_lost`: the recorded session is blocklisted, or the mount is
/// missing and wanted. An entry of `/etc/fstab` that an operator has unmounted stays unmounted.
fn needs_mount(seen: Seen, is_lost: bool, fails_for: Duration) -> bool {
    match seen {
        // ceph-fuse answers from its cache until it learns of its eviction.
        Seen::Nothing | Seen::Recorded(CephClient::Fuse) => is_lost,
        Seen::Failing(CephClient::Fuse) => true,
        Seen::Failing(CephClient::Kernel) => fails_for >= KERNEL_RECOVERY,
        Seen::Recorded(CephClient::Kernel) | Seen::Replaced => false,
    }
}

/// The mount points that this node looks after.
pub(super) struct Mounts {
    ceph_dir: PathBuf,
    /// The storages whose files are written.
    storages: Option<BTreeMap<String, ManagedStorage>>,
    /// The entries of `/etc/fstab` that have not been mounted since this process started.
    failed_at_boot: Vec<PathBuf>,
    watched: BTreeMap<String, Watched>,
}

/// Why a mount point is watched.
#[derive(Default, PartialEq)]
struct Wanted {
    /// The session that has served shares there.
    session: Option<Mount>,
    storage: Option<(String, ManagedStorage)>,
    has_failed_at_boot: bool,
}

#[derive(Default)]
struct Watched {
    wanted: Wanted,
    /// This node has mounted it again since its session was recorded.
    is_replaced: bool,
    /// This node has yet to mount it.
    is_unmounted: bool,
    /// The incarnation in which it was last found to work.
    cleared_in: Option<Incarnation>,
    failing_since: Option<Instant>,
    /// A look that has not returned.
    look: Option<Receiver<Option<u64>>>,
    not_before: Option<Instant>,
}

impl Mounts {
    pub(super) fn new(ceph: &Ceph) -> Self {
        let automatic = fstab::read()
            .into_iter()
            .filter_map(|(point, is)| is.then_some(point));
        let mounts = Self {
            ceph_dir: ceph.directory.clone(),
            storages: None,
            failed_at_boot: automatic.collect(),
            watched: BTreeMap::new(),
        };
        mounts.write_files(&ceph.store.with_state(|state| state.storages().clone()));
        mounts
    }

    /// Tells whether all were written. An attempt to mount reports the error.
    fn write_files(&self, storages: &BTreeMap<String, ManagedStorage>) -> bool {
        let written = storages
            .iter()
            .all(|(name, it)| files::write(&self.ceph_dir, name, it).is_ok());
        let first = storages.first_key_value();
        Access::set_managed(
            first.map(|(name, it)| files::access(&self.ceph_dir, name, &it.fence_key)),
        );
        written
    }

    async fn follow_storages(&mut self, ceph: &Ceph) {
        let changed = |state: &State| {
            (self.storages.as_ref() != Some(state.storages())).then(|| state.storages().clone())
        };
        let Some(storages) = ceph.store.with_state(changed) else {
            return;
        };
        // The records of a node that has not caught up may lack a storage.
        if !self.write_files(&storages) || !ceph.store.lease_valid() {
            return;
        }
        for name in files::names(&self.ceph_dir) {
            if let Err(error) = mounting::retire(&self.ceph_dir, &name, storages.get(&name)).await {
                tracing::warn!(
                    storage = name,
                    error = error.to_string(),
                    "a removed storage stays mounted"
                );
            }
        }
        let fence_key =
            |all: &BTreeMap<_, ManagedStorage>| Some(all.values().next()?.fence_key.clone());
        let new_key = fence_key(&storages);
        if let Some(old) = self.storages.replace(storages) {
            if fence_key(&old) != new_key {
                ceph.monitors.disconnect();
            }
            ceph.access_changed.notify_one();
        }
    }

    fn wanted(&self, ceph: &Ceph, state: &State) -> BTreeMap<String, Wanted> {
        let (own, mut all) = (ceph.store.node(), BTreeMap::<String, Wanted>::new());
        let recorded = state
            .last_node_storage(own)
            .map(|storage| &storage.ceph[..]);
        // A later incarnation does not record a mount that is dead.
        let earlier = self
            .watched
            .values()
            .filter_map(|it| it.wanted.session.clone());
        // Of two sessions at one mount point, the later one is mounted.
        for mount in earlier.chain(with_addresses(state, own, recorded.unwrap_or_default())) {
            if state.share(mount.session.share).is_some() {
                let point = mount.session.mount_point.clone();
                all.entry(point).or_default().session = Some(mount);
            }
        }
        for (name, storage) in state.storages() {
            all.entry(storage.mount_point.clone()).or_default().storage =
                Some((name.clone(), storage.clone()));
        }
        for point in &self.failed_at_boot {
            // A restored copy mounts nothing for the shares of the original.
            let is_own = |it: &&Share| state.share_volume(it.id).ownership != NotAdopted;
            let name = point.display().to_string();
            let mut shares = (state.shares().filter(is_own)).map(|it| Path::new(&it.settings.path));
            if all.contains_key(&name)
                || shares.any(|path| path.starts_with(point) || point.starts_with(path))
            {
                all.entry(name).or_default().has_failed_at_boot = true;
            }
        }
        all
    }

    /// Makes one attempt for each mount that needs it. Tells whether any mount point is watched.
    pub(super) async fn reconcile(&mut self, ceph: &Ceph) -> bool {
        let _turn = ceph.mounting.lock().await;
        self.follow_storages(ceph).await;
        self.failed_at_boot
            .retain(|point| CephClient::mounted_on(point).is_none());
        let (store, own) = (&ceph.store, ceph.store.node());
        let (wanted, troubles) = store.with_state(|state| {
            (
                self.wanted(ceph, state),
                state.node(own).map(|it| it.troubles.clone()),
            )
        });
        let points = Vec::from_iter(wanted.keys().cloned());
        self.watched
            .retain(|point, known| wanted.get(point) == Some(&known.wanted));
        for (point, wanted) in wanted {
            self.watched.entry(point).or_insert_with(|| Watched {
                wanted,
                ..Watched::default()
            });
        }
        REMOUNTING.lock().retain(|point| points.contains(point));
        ceph.mount_failures
            .lock()
            .retain(|point, _| points.contains(point));
        ceph.mounted_clients
            .lock()
            .retain(|point, _| points.contains(point));
        // Outer mounts come first. Unmounting one of them detaches the mounts inside it.
        let mut detached: Vec<&String> = Vec::new();
        for (point, known) in &mut self.watched {
            known.is_unmounted |= detached
                .iter()
                .any(|outer| Path::new(point).starts_with(outer));
            let is_failing = |mount: &Mount| {
                troubles
                    .iter()
                    .filter_map(|it| it.get(&mount.session.share))
                    .any(|it| !it.is_served())
            };
            let is_doubtful = known.is_unmounted
                || REMOUNTING.lock().contains(point)
                || known.cleared_in.is_none()
                || known.cleared_in != store.incarnation()
                || known.wanted.session.as_ref().is_none_or(is_failing);
            if is_doubtful
                && known.not_before <= Some(Instant::now())
                && let Some(seen) = known.examine(ceph, point).await
            {
                leave_shares_around(ceph, point, &points, seen).await;
                // The new mount must not be taken for another program's before it is noted.
                ceph.mounted_clients.lock().remove(point);
                let done = known.mount(&self.ceph_dir, point, seen).await;
                detached.extend(done.is_ok().then_some(point));
                report(ceph, point, seen, done);
            }
        }
        !points.is_empty()
    }
}

async fn leave_shares_around(ceph: &Ceph, point: &str, points: &[String], seen: Seen) {
    REMOUNTING.lock().extend(
        points
            .iter()
            .filter(|it| Path::new(it).starts_with(point))
            .cloned(),
    );
    let (store, until) = (&ceph.store, Instant::now() + LEAVE_MAX);
    while seen != Seen::Nothing
        && Instant::now() < until
        && store.with_state(|state| is_in_served_share(state, store.node(), point))
    {
        sleep(LOOK_MAX).await;
    }
}

fn report(ceph: &Ceph, mount_point: &str, before: Seen, done: Result<(), MountError>) {
    let mut failures = ceph.mount_failures.lock();
    if let Err(error) = done {
        let error = error.to_string();
        if failures
            .insert(mount_point.to_owned(), error.clone())
            .as_ref()
            != Some(&error)
        {
            tracing::error!(mount_point, error, "CephFS was not mounted; retrying");
        }
        return;
    }
    failures.remove(mount_point);
    REMOUNTING.lock().remove(mount_point);
    match before {
        Seen::Nothing => tracing::info!(mount_point, "CephFS mounted"),
        _ => tracing::warn!(mount_point, "CephFS mounted again: it had lost its session"),
    }
}

impl Watched {
    /// Returns what is at the mount point if it must be mounted.
    async fn examine(&mut self, ceph: &Ceph, point: &str) -> Option<Seen> {
        let incarnation = ceph.store.incarnation();
        let session = self.wanted.session.clone().filter(|_| !self.is_replaced);
        if CephClient::mounted_on(point.as_ref()).is_none() {
            // systemd may still be mounting it.
            let is_left =
                self.wanted.has_failed_at_boot && CephDaemon::all_for(point.as_ref()).is_empty();
            if self.is_unmounted || self.wanted.storage.is_some() || is_left {
                return Some(Seen::Nothing);
            }
        }
        // None: Ceph has not answered.
        let is_listed = match session.as_ref().and_then(|it| it.address.as_deref()) {
            Some(address) => within(MONITORS_MAX, blocklist::contains(&*ceph.monitors, address))
                .await
                .ok(),
            None => Some(false),
        };
        let seen = self.look(ceph, point).await;
        let since = self.failing_since.unwrap_or_else(Instant::now);
        self.failing_since = matches!(seen, Seen::Failing(_)).then_some(since);
        if !needs_mount(seen, is_listed == Some(true), since.elapsed()) {
            REMOUNTING.lock().remove(point);
            ceph.mount_failures.lock().remove(point);
            self.is_unmounted = false;
            self.is_replaced |= seen == Seen::Replaced;
            self.cleared_in = incarnation.filter(|_| is_listed.is_some() && self.look.is_none());
            self.not_before = self
                .wanted
                .session
                .is_none()
                .then(|| Instant::now() + UNUSED_PAUSE);
            return None;
        }
        // A process that has died keeps its files blocked for a minute.
        if let Some(session) = session.filter(|_| is_listed == Some(false) && ceph.evicts())
            && let Err(error) = ceph.evict(ceph.store.node(), &[session]).await
        {
            tracing::warn!(
                error = error.to_string(),
                "the CephFS session of a dead mount was not evicted"
            );
        }
        Some(seen)
    }

    async fn look(&mut self, ceph: &Ceph, point: &str) -> Seen {
        let Some(client) = CephClient::mounted_on(point.as_ref()) else {
            return Seen::Nothing;
        };
        let is_old = self.look.is_some();
        let mut look = self
            .look
            .take()
            .unwrap_or_else(|| mounting::session_at(point.into()));
        match timeout(LOOK_MAX, &mut look).await {
            Ok(Ok(Some(id))) => {
                ceph.mounted_clients.lock().insert(point.to_owned(), id);
                match &self.wanted.session {
                    Some(recorded) if recorded.session.client == id => Seen::Recorded(client),
                    _ => Seen::Replaced,
                }
            }
            // The answer to an old question may be about a mount that is gone.
            Ok(Ok(None)) if !is_old => Seen::Failing(client),
            Ok(_) => Seen::Recorded(client),
            Err(_) => {
                self.look = Some(look);
                Seen::Recorded(client)
            }
        }
    }

    async fn mount(&mut self, ceph_dir: &Path, point: &str, seen: Seen) -> Result<(), MountError> {
        (self.not_before, self.cleared_in) = (Some(Instant::now() + RETRY_PAUSE), None);
        if self.wanted.storage.is_none() && !fstab::read().contains_key(Path::new(point)) {
            return Err(MountError::NotInFstab);
        }
        if seen != Seen::Nothing {
            mounting::force_unmount(point).await?;
        }
        (self.is_unmounted, self.look) = (true, None);
        match &self.wanted.storage {
            Some((name, storage)) => mounting::mount(ceph_dir, name, storage).await?,
            None => mounting::mount_from_fstab(point).await?,
        }
        (self.is_unmounted, self.is_replaced, self.failing_since) = (false, true, None);
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_mount_that_is_proven_dead_is_replaced() {
        let (fuse, kernel) = (CephClient::Fuse, CephClient::Kernel);
        let (now, long) = (Duration::ZERO, KERNEL_RECOVERY);
        for (seen, is_lost, fails_for, expected) in [
            (Seen::Nothing, false, long, false),
            (Seen::Nothing, true, now, true),
            (Seen::Recorded(fuse), false, long, false),
            (Seen::Recorded(fuse), true, now, true),
            (Seen::Failing(fuse), false, now, true),
            (Seen::Replaced, true, long, false),
            (Seen::Recorded(kernel), true, long, false),
            (Seen::Failing(kernel), true, now, false),
            (Seen::Failing(kernel), false, long, true),
        ] {
            assert_eq!(
                needs_mount(seen, is_lost, fails_for),
                expected,
                "{seen:?} {is_lost}"
            );
        }
    }
}
