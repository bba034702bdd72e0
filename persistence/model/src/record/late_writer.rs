//! Files that a node may change although no recorded open shows it, and nodes that have ended
//! without a fence. Why: docs/design/membership.md, A silent node without a fence.

use serde::{Deserialize, Serialize};

use crate::id::{FileKey, Incarnation, LogTime, NodeId, OpenId, ShareId};

/// A change of this node may still reach a file, or a name. It blocks nothing while the node lives.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct LateWriter {
    /// The node.
    pub node: NodeId,
    /// The unnamed stream of the file, the key of a claimed name, or the contents of a folder.
    pub file: FileKey,
    /// The share of the file.
    pub share: ShareId,
    /// The path in the share, for display.
    pub path: String,
    /// When it was last recorded.
    pub since: LogTime,
    /// How often it was recorded. With `since`, it tells a new record from an earlier one.
    pub count: u32,
    /// All that the node may change is data, through descriptors with a [`FenceLock`].
    pub has_fence_lock: bool,
}

/// The descriptor of an open holds a lock on the storage, and cannot write once it has lost it.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct FenceLock {
    /// The open.
    pub open: OpenId,
    /// The incarnation that has the descriptor.
    pub by: Incarnation,
}

/// An incarnation that was declared dead without evidence that it cannot write. The files of its
/// [`LateWriter`] records are blocked for as long as this record exists.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct UnfencedNode {
    /// The node.
    pub node: NodeId,
    /// The incarnation.
    pub incarnation: Incarnation,
    /// The volumes that a fence has cut it off from.
    pub fenced_volumes: Vec<u64>,
}
