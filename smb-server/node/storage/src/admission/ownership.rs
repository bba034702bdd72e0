//! Whether a share's volume belongs to this cluster; writes the cluster's id into the marker.

use std::{path::PathBuf, sync::Arc, time::Duration};

use holdfast_base::may_hang;
use persistence::Store;
use persistence_model::{Command, Share, VolumeCommand, VolumeOwnership, VolumeRefusal};
use smb_backend::{Marker, VolumeOwner, VolumeStatus};

use super::{Admission, Entry, RECORD_MAX};
use crate::share_monitor::check_interval;

/// Set for the nodes of a cluster that is thrown away when it stops. Such a cluster leaves its name
/// out of the markers, or the next one would be refused.
pub const TEMPORARY_VARIABLE: &str = "HOLDFAST_TEMPORARY_CLUSTER";
/// Time for a node of the previous owner to finish a check and to disconnect its clients.
const STOP_MARGIN: Duration = Duration::from_secs(3);
/// Characters of an error that are recorded.
const ERROR_CHARS_MAX: usize = 400;

/// How long a new owner waits before it serves: each node of the previous owner that still runs
/// reads the marker within this time.
pub fn takeover_wait(store: &Store) -> Duration {
    check_interval(store.with_state(|state| state.shares().count())) + STOP_MARGIN
}

/// The owner that a marker names, unless that is this cluster.
pub fn other_owner<'a>(store: &Store, marker: &'a Marker) -> Option<&'a VolumeOwner> {
    let owner = marker.owner.as_ref()?;
    (owner.id != store.cluster_id()).then_some(owner)
}

impl Admission {
    /// Refuses a volume that this cluster does not own, and begins a takeover that is due.
    pub(super) fn check_owner(
        self: &Arc<Self>,
        share: &Share,
        entry: &Arc<Entry>,
        volume: &VolumeStatus,
        marker: &Marker,
    ) -> Option<VolumeRefusal> {
        let ownership = self
            .store
            .with_state(|state| state.share_volume(share.id).ownership);
        match ownership {
            VolumeOwnership::ByMarker => {
                if marker.owner.is_none() && !volume.root.is_read_only {
                    self.mark(share, entry);
                }
                let owner = other_owner(&self.store, marker)?;
                Some(VolumeRefusal::OtherCluster(owner.to_string()))
            }
            // A node that only reads disturbs no other cluster. It takes over when it can write.
            VolumeOwnership::TakingOver
                if volume.is_mounted_read_only
                    || (share.settings.read_only && volume.root.is_read_only) =>
            {
                None
            }
            VolumeOwnership::TakingOver => {
                let mut state = entry.state.lock();
                if !std::mem::replace(&mut state.is_taking_over, true) {
                    let takeover = Arc::clone(self).take_over(share.clone(), Arc::clone(entry));
                    self.spawn(takeover);
                }
                let failure = state.takeover_failure.clone();
                Some(failure.map_or(VolumeRefusal::TakingOver, VolumeRefusal::TakeoverFailed))
            }
            _ => Some(VolumeRefusal::NotAdopted),
        }
    }

    fn owner(&self) -> VolumeOwner {
        let name = self
            .store
            .with_state(|state| Some(state.cluster()?.net_name.clone()));
        VolumeOwner {
            id: self.store.cluster_id(),
            name: name.unwrap_or_default(),
        }
    }

    /// Writes the first owner, once for each marker. The share is served meanwhile: on CephFS, the
    /// write may wait for a dead machine.
    fn mark(&self, share: &Share, entry: &Entry) {
        if std::mem::replace(&mut entry.state.lock().has_marked, true)
            || std::env::var_os(TEMPORARY_VARIABLE).is_some()
        {
            return;
        }
        let (owner, name) = (self.owner(), share.name.clone());
        let (path, uuid) = (
            PathBuf::from(&share.settings.path),
            share.settings.volume.marker,
        );
        self.spawn(async move {
            let mark = move || owner.mark(&path, uuid).map_err(|error| error.to_string());
            if let Err(error) = may_hang::run(mark).await {
                tracing::warn!(
                    share = name,
                    error,
                    "the marker does not name this cluster, so another cluster could add the share: make the marker writable, and restart the node"
                );
            }
        });
    }

    async fn take_over(self: Arc<Self>, share: Share, entry: Arc<Entry>) {
        let owner = self.owner();
        let (path, uuid) = (
            PathBuf::from(&share.settings.path),
            share.settings.volume.marker,
        );
        let write = move || owner.take_over(&path, uuid).map_err(|e| e.to_string());
        let failure = may_hang::run(write).await.err();
        let failure = failure.map(|text| text.chars().take(ERROR_CHARS_MAX).collect::<String>());
        entry.state.lock().takeover_failure.clone_from(&failure);
        if failure.is_none() {
            tokio::time::sleep(takeover_wait(&self.store)).await;
            // Also if another cluster has taken the volume meanwhile: a takeover happens once.
            let done = Command::Volume(share.id, VolumeCommand::TakenOver);
            if let Err(error) = self.store.propose_within(done, RECORD_MAX).await {
                tracing::debug!(share = share.name, %error, "takeover not recorded; retrying");
            }
        }
        entry.state.lock().is_taking_over = false;
    }
}
