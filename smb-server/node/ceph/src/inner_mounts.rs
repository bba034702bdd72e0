//! Mounts inside shares: which of them may be used, and which of them a fence must cover.

use std::{
    collections::BTreeSet,
    io,
    path::{Path, PathBuf},
    sync::{Arc, Weak},
};

use parking_lot::Mutex;
use persistence_model::{CephSession, NodeId, ShareId, ShareTrouble, State};
use smb_backend::{BackendError, CephClient, ShareMount};

use super::RecordError;

/// The mount points that this node is mounting again. The shares around them are not served, or
/// clients would reach the empty directories below.
pub(super) static REMOUNTING: Mutex<BTreeSet<String>> = Mutex::new(BTreeSet::new());

/// Why a mount inside a share is not used.
#[derive(Debug, thiserror::Error)]
pub enum MountRefusal {
    /// Only this machine has it.
    #[error(
        "it is a local file system, so the other nodes cannot see what clients write there: use shared storage, or mount it read-only"
    )]
    Local,
    /// Other machines may have it too, with caches of their own.
    #[error(
        "it is not known to be coherent between the nodes: add a share on it, so that the nodes check it, or mount it read-only"
    )]
    NotVerified,
    /// Its session is unknown.
    #[error(
        "its CephFS client does not report ceph.client_id, so it cannot be fenced: check the mount, which needs Linux 5.12 or ceph-fuse 16"
    )]
    NoSession,
    /// The cluster does not know its session.
    #[error("it could not be recorded for fencing: {0}")]
    NotRecorded(#[source] RecordError),
}

impl MountRefusal {
    /// The error for the request that has reached the mount.
    pub fn for_client(self, mount: &ShareMount) -> BackendError {
        let path = mount.mount_point().display().to_string();
        match self {
            Self::Local | Self::NotVerified => BackendError::AccessDenied { path },
            Self::NoSession | Self::NotRecorded(_) => BackendError::Io {
                op: "admitting a mount",
                path,
                source: io::Error::other(self),
            },
        }
    }
}

/// The mounts inside shares that this node has admitted, oldest first.
#[derive(Default)]
pub(super) struct InnerMounts(Vec<Admitted>);

struct Admitted {
    share: ShareId,
    session: Option<CephSession>,
    /// Alive while the share or an open file refers to the mount.
    mount: Weak<ShareMount>,
}

impl InnerMounts {
    pub(super) fn add(
        &mut self,
        share: ShareId,
        session: Option<CephSession>,
        mount: &Arc<ShareMount>,
    ) {
        self.forget_unused();
        let mount = Arc::downgrade(mount);
        self.0.push(Admitted {
            share,
            session,
            mount,
        });
    }

    /// The storage that a fence must cover. None: a mount without a CephFS session.
    pub(super) fn in_use(&mut self) -> Vec<(ShareId, Option<CephSession>)> {
        self.forget_unused();
        self.0
            .iter()
            .map(|it| (it.share, it.session.clone()))
            .collect()
    }

    /// A CephFS client keeps its caches and capabilities for as long as it is mounted.
    fn forget_unused(&mut self) {
        let mut seen = BTreeSet::new();
        self.0.reverse();
        self.0.retain(|it| {
            let point = it.session.as_ref().map(|session| &session.mount_point);
            let newest = point.filter(|point| seen.insert((it.share, String::clone(point))));
            it.mount.strong_count() > 0
                || newest.is_some_and(|point| CephClient::mounted_on(Path::new(point)).is_some())
        });
        self.0.reverse();
    }
}

/// Tells whether a live file server runs on another machine than this node.
pub(super) fn spans_machines(state: &State, own: NodeId) -> bool {
    let boot = state.node(own).map(|node| &node.boot_id);
    let mut servers = state
        .nodes()
        .filter(|it| it.is_live() && !it.is_voter_only());
    servers.any(|node| Some(&node.boot_id) != boot)
}

/// The directory that holds the nodes' own files on a session's mount. Blocks.
pub(super) fn directory_on(share_path: &Path, session: &CephSession) -> PathBuf {
    let point = Path::new(&session.mount_point);
    let is_inner = share_path
        .canonicalize()
        .is_ok_and(|root| point.starts_with(root));
    if is_inner { point } else { share_path }.to_owned()
}

/// Tells whether a recorded CephFS mount below a share's real path returns errors, or is about to
/// be mounted again. Blocks.
pub fn has_failing_mount(root: &Path, sessions: &[CephSession]) -> bool {
    if REMOUNTING.lock().iter().any(|point| is_inside(point, root)) {
        return true;
    }
    let points = sessions.iter().map(|it| &it.mount_point);
    let mut inner = points.filter(|it| is_inside(it, root)).map(Path::new);
    inner.any(|point| point.metadata().is_err() && CephClient::mounted_on(point).is_some())
}

/// Tells whether a node serves a share that contains a mount point.
pub(super) fn is_in_served_share(state: &State, node: NodeId, point: &str) -> bool {
    let trouble = |share| state.node(node)?.troubles.get(&share).copied();
    let mut around = (state.shares()).filter(|it| is_inside(point, it.settings.path.as_ref()));
    around.any(|share| trouble(share.id).is_none_or(ShareTrouble::is_served))
}

fn is_inside(point: &str, root: &Path) -> bool {
    Path::new(point) != root && Path::new(point).starts_with(root)
}
