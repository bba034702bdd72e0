//! Settings and mounts of an open share.

use std::sync::Arc;

use super::{
    PosixBackend,
    ceph::{CephMount, is_cephfs},
    marker,
    mount_rules::{Fence, Rules},
    mounts,
    share_mounts::ShareMount,
};
use crate::Result;

impl PosixBackend {
    /// The mount that the share is on, if that is CephFS.
    #[must_use]
    pub fn ceph_mount(&self) -> Option<CephMount> {
        let shared = &self.shared;
        is_cephfs(&shared.capabilities.kind).then(|| CephMount::of(&shared.root))?
    }
}

impl PosixBackend {
    /// Calls `admit` before the first file on a mount inside the share is opened, and again after
    /// the mount table has changed. An error refuses the open. Only the first call counts.
    ///
    /// CephFS mounts that exist now are admitted in the background, so that a failover finds them
    /// ready.
    pub fn admit_mounts_with(
        &self,
        node: u64,
        admit: impl Fn(&Arc<ShareMount>) -> Result<()> + Send + Sync + 'static,
    ) {
        let all = &self.shared.home.mounts;
        all.admission.get_or_init(|| (node, Box::new(admit)));
        let inside = mounts::below(&self.shared.root).into_iter();
        for line in inside.filter(|line| Rules::of(&line.kind).fence == Fence::Eviction) {
            let all = Arc::clone(all);
            let admit =
                move || drop(marker::open(&line.point).and_then(|it| all.of_descriptor(it)));
            // After a failure, the first open on the mount tries again and reports the error.
            drop(
                std::thread::Builder::new()
                    .name("inner-mount".to_owned())
                    .spawn(admit),
            );
        }
    }
}
