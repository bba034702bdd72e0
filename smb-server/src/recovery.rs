//! What the server asks of storage that blocks the files of a failed machine while it recovers them.

use std::time::Duration;

use persistence_model::NodeId;
use smb_backend::{FileKey, journal::BlockedFile};

use crate::store::BoxFuture;

/// The storage under one share. No call touches a client's file through a mount.
pub trait StorageRecovery: Send + Sync {
    /// How long the recovery of a file takes by itself. None: it is not being recovered, or that
    /// is unknown.
    ///
    /// `writer`: the node that last had the file open. If its mount is silent, the answer waits
    /// some seconds for the eviction that starts the recovery.
    fn blocked_for(&self, inode: u64, writer: Option<NodeId>) -> BoxFuture<'_, Option<Duration>>;

    /// Ends when the mount of a node has answered, or has lost its session. Until then, a lookup of
    /// a file that this node writes to would wait.
    fn mount_answers(&self, _node: NodeId) -> BoxFuture<'_, ()> {
        Box::pin(async {})
    }

    /// Where a file is now, with slashes, from the root of its file system. Blocks.
    fn path_of(&self, _inode: u64) -> Option<String> {
        None
    }

    /// Describes the blocked file at a path of the share, with backslashes.
    ///
    /// # Errors
    /// Any doubt whether its data can be read, or could still change.
    fn inspect<'a>(
        &'a self,
        file: FileKey,
        path: &'a str,
    ) -> BoxFuture<'a, Result<BlockedFile, RecoveryDoubt>>;
}

/// The error of a storage for which a file gets no journal. It is only logged.
pub type RecoveryDoubt = Box<dyn std::error::Error + Send + Sync>;
