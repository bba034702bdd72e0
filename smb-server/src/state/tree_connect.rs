//! TreeConnect: a session's use of a share (MS-SMB2 3.3.1.9).

use std::{
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::Instant,
};

use smb_backend::RelPath;
use smb_types::AccessMask;

use super::share::Share;

/// One tree connect.
#[derive(Debug)]
pub struct TreeConnect {
    /// TreeConnect.TreeId, unique in the session.
    pub tree_id: u32,
    /// TreeConnect.Share, as it was at the connect.
    pub share: Arc<Share>,
    /// TreeConnect.MaximalAccess.
    pub maximal_access: AccessMask,
    /// Since when.
    pub connected_at: Instant,
    /// The directory that the client sees as the root: its home folder, or the share's own root.
    pub(crate) root: RelPath,
    /// The client was told that the share is a DFS root.
    pub(crate) is_dfs: bool,
    /// The share's generation at the connect, read before `root` was chosen.
    generation: u64,
    gone: AtomicBool,
}

impl TreeConnect {
    /// A new tree connect.
    #[must_use]
    pub fn new(
        tree_id: u32,
        share: Arc<Share>,
        maximal_access: AccessMask,
        connected_at: Instant,
    ) -> Self {
        Self {
            tree_id,
            generation: share.live.generation.load(Ordering::Acquire),
            share,
            maximal_access,
            connected_at,
            root: RelPath::root(),
            is_dfs: false,
            gone: AtomicBool::new(false),
        }
    }

    /// Marks the tree as disconnected; requests under way that open something must give it up
    /// again.
    pub fn disconnect(&self) {
        self.gone.store(true, Ordering::Release);
    }

    /// Tells whether the share has given its clients another root or identity since the connect.
    /// The client has to connect again.
    pub(crate) fn is_outdated(&self) -> bool {
        self.generation != self.share.live.generation.load(Ordering::Acquire)
    }

    /// Tells whether the tree was disconnected.
    #[must_use]
    pub fn is_disconnected(&self) -> bool {
        self.gone.load(Ordering::Acquire) || self.is_outdated()
    }
}
