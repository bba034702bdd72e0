//! The rows that judge each write path of the backend, and each way in which a node ends. The
//! matches have no `_` arm, so an addition to the product does not compile without its rows.

use persistence::Evidence;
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
            ],
            WritePath::Append => &[Self::Append],
            WritePath::Stream => &[Self::Stream, Self::LargeStream],
            WritePath::Layer => &[Self::Layer],
            WritePath::Copy => &[Self::Copy, Self::Clone],
            WritePath::Zero => &[Self::Zero],
            WritePath::Size => &[Self::Size],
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
}
