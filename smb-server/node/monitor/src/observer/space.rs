//! The sizes of the shares' file systems. They are measured when they are asked for, on a thread
//! that may hang, so an idle node measures nothing.

use std::collections::BTreeMap;

use holdfast_base::may_hang::cached::Cached;
use persistence_model::ShareId;

/// Free bytes, size, and the limits of CephFS, by share.
pub(super) type Sizes = BTreeMap<ShareId, (u64, u64, Option<smb_backend::CephSpace>)>;

#[derive(Default)]
pub(super) struct Space(Cached<Vec<(ShareId, String)>, Sizes>);

impl Space {
    pub(super) async fn of(&self, shares: Vec<(ShareId, String)>) -> Sizes {
        let size = |(id, path): &(ShareId, String)| {
            // As `df` counts: reserved blocks are neither used nor free.
            let stat = rustix::fs::statvfs(path.as_str()).ok()?;
            let usable = stat
                .f_blocks
                .saturating_sub(stat.f_bfree)
                .saturating_add(stat.f_bavail);
            let bytes = |blocks: u64| blocks.saturating_mul(stat.f_frsize);
            let (of_mount, ceph) = (
                (bytes(usable), bytes(stat.f_bavail)),
                smb_backend::CephSpace::at(path.as_ref()),
            );
            let (size, free) = ceph.as_ref().map_or(of_mount, |ceph| ceph.limit(of_mount));
            (usable > 0).then_some((*id, (free, size, ceph)))
        };
        self.0
            .get(shares, move |shares| {
                shares.iter().filter_map(size).collect()
            })
            .await
    }
}
