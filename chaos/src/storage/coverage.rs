//! The rows that judge each write path of the backend, and each way in which a handle leaves a
//! node. The matches are exhaustive, so an addition to the product does not compile without its rows.

use persistence::Evidence;
use persistence_model::{Barrier, Releases};
use smb_backend::WritePath;

use super::{Departure, Operation};

impl Operation {
    /// The rows that exercise a write path.
    #[must_use]
    pub const fn through(path: WritePath) -> &'static [Self] {
        match path {
            WritePath::Direct => &[Self::Aio],
            WritePath::SharedSync => &[Self::SharedSync],
            WritePath::Blocking => &[
                Self::Blocking,
                Self::Unaligned,
                Self::Flush,
                Self::FlushOtherHandle,
                Self::FlushOtherNode,
                Self::Journal,
                Self::Merge,
            ],
            WritePath::Append => &[Self::Append],
            WritePath::Stream => &[Self::Stream, Self::LargeStream],
            WritePath::Layer => &[Self::Layer],
            WritePath::Copy => &[Self::Copy, Self::Clone],
            WritePath::Zero => &[Self::Zero],
            WritePath::Size => &[Self::Size, Self::Extend],
        }
    }
}

impl Departure {
    /// The rows in which a node can end with this evidence.
    #[must_use]
    pub const fn with(evidence: Evidence) -> &'static [Self] {
        match evidence {
            Evidence::Drained => &[Self::Sigterm],
            Evidence::ProcessExited => &[Self::Kill, Self::Panic],
            Evidence::Restarted => &[Self::Restart, Self::PowerLoss],
            Evidence::Fenced | Evidence::LeaseExpired => &[Self::LostLease, Self::Firewall],
            Evidence::Confirmed => &[Self::ConfirmDead],
        }
    }

    /// The rows in which a live node gives up a handle. Every command has a [`Releases`].
    #[must_use]
    pub const fn releasing(releases: Releases<'_>) -> &'static [Self] {
        match releases {
            Releases::Nothing => &[],
            Releases::Opens(_) => &[Self::ClientClose],
            Releases::Session(_) => &[Self::Drain, Self::FailingShare],
        }
    }

    /// The rows in which a handle is taken from a live node. Every command has a [`Barrier`].
    #[must_use]
    pub const fn behind(barrier: Barrier) -> &'static [Self] {
        match barrier {
            Barrier::Holders => &[Self::Move],
            Barrier::HoldersAndIo => &[Self::AppInstance],
            Barrier::HoldersAndLastIo => &[Self::Close],
            Barrier::AllNodes => &[Self::DisableUser],
        }
    }
}
