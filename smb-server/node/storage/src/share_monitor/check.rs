//! One check of a share, on threads that may never return. Knows nothing of what follows from it.

use std::{
    io,
    path::{Path, PathBuf},
    sync::Arc,
    time::Duration,
};

use holdfast_base::may_hang;
use holdfast_ceph::inner_mounts::has_failing_mount;
use persistence_model::{Share, ShareId, ShareTrouble};
use smb_backend::{RootId, StorageProbe, VolumeStatus, WriteRefusal};
use smb_server::{Server, StoreExt as _, state::share_health::diagnose};
use tokio::{
    sync::oneshot::Receiver,
    time::{Instant, timeout, timeout_at},
};

use super::schedule::HUNG_AFTER;

/// When a check takes longer, a probe finds out whether the storage answers at all.
const SLOW_AFTER: Duration = Duration::from_secs(2);

/// Result of a check.
#[derive(Default)]
pub(super) struct Check {
    pub(super) trouble: Option<ShareTrouble>,
    pub(super) root: Option<RootId>,
    /// The directory with its marker.
    pub(super) volume: Option<Box<VolumeStatus>>,
    /// Where the directory is, without links.
    pub(super) path: Option<PathBuf>,
    /// The file system is of a kind that several machines mount.
    pub(super) is_shared: bool,
    /// What was open in the share cannot be used any more.
    pub(super) has_lost_descriptors: bool,
}

impl Check {
    pub(super) fn hung() -> Self {
        Self {
            trouble: Some(ShareTrouble::Hung),
            ..Self::default()
        }
    }

    /// The storage answers, and nothing else is known yet.
    pub(super) fn waiting(before: Option<ShareTrouble>) -> Self {
        Self {
            trouble: before.filter(|trouble| *trouble != ShareTrouble::Hung),
            ..Self::default()
        }
    }
}

/// What has become of a check.
pub(super) enum CheckState {
    Done(Check),
    /// It waits for the share's root or marker, and the storage answers.
    Waits,
    /// The storage does not answer.
    Hung,
    /// Its thread has panicked.
    Lost,
}

/// A check in progress.
pub(super) struct Running {
    result: Receiver<Check>,
    probe: Option<Receiver<StorageProbe>>,
}

impl Running {
    /// `probes`: also write to the storage.
    pub(super) fn start(server: &Arc<Server>, share: &Share, probes: bool) -> io::Result<Self> {
        let probe = probes.then(|| probe_of(server, share));
        let (share, calls_hang) = (share.clone(), calls_hang(server, share.id));
        let node = server.store.node().0;
        let own = server.store.node();
        let storage = (server.store).with_state(|state| state.last_node_storage(own).cloned());
        let sessions = storage.unwrap_or_default().ceph;
        let open = server.share_in_use(share.id).as_ref().map(Arc::downgrade);
        let result = may_hang::try_start(move || {
            let probed = probe.map(|probe| probe());
            let mut check = inspect(&share, probed, calls_hang);
            if check.trouble.is_none() && check.is_shared && probed == Some(StorageProbe::Unknown) {
                check.trouble = match smb_backend::write_refusal(share.settings.path.as_ref(), node)
                {
                    Some(WriteRefusal::Full) => Some(ShareTrouble::Full),
                    Some(WriteRefusal::ReadOnly) if !share.settings.read_only => {
                        Some(ShareTrouble::ReadOnly)
                    }
                    Some(WriteRefusal::ReadOnly) | None => None,
                };
            }
            if check.trouble.is_none_or(ShareTrouble::is_served)
                && (check.path.as_ref()).is_some_and(|root| has_failing_mount(root, &sessions))
            {
                check.trouble = Some(ShareTrouble::Failing);
            }
            if check.trouble.is_none()
                && let Some(open) = open.and_then(|open| open.upgrade())
            {
                open.probe_again();
            }
            check
        })?;
        Ok(Self {
            result,
            probe: None,
        })
    }

    /// Waits for news, [`HUNG_AFTER`] at most.
    pub(super) async fn next(&mut self, server: &Server, share: &Share) -> CheckState {
        let hung_at = Instant::now() + HUNG_AFTER;
        if let Ok(result) = timeout(SLOW_AFTER, &mut self.result).await {
            return result.map_or(CheckState::Lost, CheckState::Done);
        }
        // Only an open share has a probe that needs neither its root nor its marker.
        if self.probe.is_none() && server.share_in_use(share.id).is_some() {
            self.probe = may_hang::try_start(probe_of(server, share)).ok();
        }
        let Self { result, probe } = self;
        let answers = async {
            if let Some(answer) = probe {
                let answer = answer.await;
                *probe = None;
                if answer == Ok(StorageProbe::Answers) {
                    return;
                }
            }
            std::future::pending().await
        };
        let news = async {
            tokio::select! {
                biased;
                result = result => result.map_or(CheckState::Lost, CheckState::Done),
                () = answers => CheckState::Waits,
            }
        };
        timeout_at(hung_at, news).await.unwrap_or(CheckState::Hung)
    }
}

/// The work that writes to this node's own file in a share.
pub(super) fn probe_of(
    server: &Server,
    share: &Share,
) -> impl FnOnce() -> StorageProbe + Send + use<> {
    let (open, node) = (server.share_in_use(share.id), server.store.node().0);
    let (path, is_read_only) = (share.settings.path.clone(), share.settings.read_only);
    move || match open {
        Some(open) => open.probe_storage(),
        None if is_read_only => StorageProbe::Unknown,
        None => smb_backend::probe_storage_at(Path::new(&path), node),
    }
}

fn inspect(share: &Share, probed: Option<StorageProbe>, calls_hang: bool) -> Check {
    let found = smb_backend::inspect_volume(Path::new(&share.settings.path));
    let volume = found.as_ref().ok().cloned().map(Box::new);
    let root = found.map(|volume| volume.root);
    let trouble = diagnose(share, &root);
    let root = root.ok();
    let id = root.as_ref().map(|root| root.root);
    // Where nothing can be written, requests that do not return count more than a check that may
    // have been answered from a cache.
    let hangs = calls_hang
        && probed == Some(StorageProbe::Unknown)
        && !id.is_some_and(smb_backend::waits_for_program);
    Check {
        trouble: if hangs {
            Some(ShareTrouble::Hung)
        } else {
            trouble
        },
        root: id,
        volume,
        is_shared: root.as_ref().is_some_and(|root| root.is_shared),
        path: root.and_then(|root| root.path),
        has_lost_descriptors: probed == Some(StorageProbe::DescriptorsLost),
    }
}

/// Tells whether requests of clients wait for a share's file system for too long.
pub(super) fn calls_hang(server: &Server, share: ShareId) -> bool {
    server.config.share_ios.hung().borrow().contains_key(&share)
}
