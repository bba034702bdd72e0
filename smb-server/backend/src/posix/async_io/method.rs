//! Which transfers a file system does better asynchronously, and how.

use std::os::fd::{AsFd as _, OwnedFd};

use rustix::fs::OFlags;

use super::super::{
    mount_rules::{Direct, Rules, Stable},
    tree,
};
use super::kernel::{self, ALIGNMENT};
use crate::{Stability, Transfer};

/// How a transfer is done.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Method {
    /// Through a descriptor with O_DIRECT.
    Direct,
    /// Into the cache, and then a sync that other writes share.
    SharedSync,
}

impl Rules {
    /// Tells whether any transfer is asynchronous.
    pub(super) fn has_async_io(&self) -> bool {
        self.direct != Direct::Never || self.stable == Stable::BySync
    }

    /// `is_asynchronous` tells whether a FUSE daemon takes asynchronous requests.
    pub(super) fn method(
        &self,
        transfer: Transfer,
        is_asynchronous: impl Fn() -> bool,
        is_random_overwrite: impl FnOnce() -> bool,
    ) -> Option<Method> {
        let is_stable = transfer.write == Some(Stability::Stable);
        let is_aligned =
            (transfer.range.offset | transfer.range.length).is_multiple_of(alignment());
        let suits = match self.direct {
            Direct::Never => false,
            Direct::Aligned => is_aligned && transfer.is_unbuffered,
            Direct::AlsoStable => is_aligned && (transfer.is_unbuffered || is_stable),
            Direct::Unaligned => transfer.is_unbuffered || (is_stable && is_random_overwrite()),
        };
        let is_direct = suits && (!self.is_fuse || is_asynchronous());
        let shares_sync = is_stable && self.stable == Stable::BySync;
        (is_direct.then_some(Method::Direct)).or(shares_sync.then_some(Method::SharedSync))
    }
}

/// Whole pages: the kernel cannot drop a part of one from its cache.
fn alignment() -> u64 {
    rustix::param::page_size().max(ALIGNMENT) as u64
}

/// Tells whether a FUSE daemon takes asynchronous requests. Reads a file, which must not be empty.
pub(in crate::posix) fn is_asynchronous(root: &OwnedFd, name: &str) -> bool {
    let file = tree::open(root, name, OFlags::RDONLY | OFlags::DIRECT);
    file.is_ok_and(|file| kernel::is_asynchronous(file.as_fd()))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Range;

    #[test]
    fn each_file_system_gets_the_method_that_is_safe_there() {
        let range = |offset| Range {
            offset,
            length: 64 << 10,
        };
        let write = |offset, is_unbuffered| {
            Transfer::write(range(offset), Stability::Stable, is_unbuffered)
        };
        let read = Transfer::unbuffered_read(range(0));
        let transfers = [read, write(0, true), write(512, true), write(0, false)];
        let (direct, shared) = (Some(Method::Direct), Some(Method::SharedSync));
        for (kind, is_asynchronous, expected) in [
            ("xfs", true, [direct, direct, None, None]),
            ("ceph", true, [direct, direct, None, direct]),
            ("fuse.glusterfs", true, [direct, direct, None, direct]),
            ("fuse.glusterfs", false, [None; 4]),
            ("fuse.ceph-fuse", true, [direct, direct, direct, shared]),
            ("fuse.ceph-fuse", false, [None, shared, shared, shared]),
            ("fuse", true, [None, shared, shared, shared]),
            ("btrfs", true, [None; 4]),
        ] {
            let method = |transfer, is_random| {
                Rules::of(kind).method(transfer, || is_asynchronous, || is_random)
            };
            assert_eq!(transfers.map(|it| method(it, false)), expected, "{kind:?}");
            let switches = kind == "fuse.ceph-fuse" && is_asynchronous;
            let if_random = if switches { direct } else { expected[3] };
            assert_eq!(method(write(0, false), true), if_random, "{kind:?}");
        }
    }
}
