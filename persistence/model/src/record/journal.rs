//! The files that have a failover journal, and the nodes that may use those journals.

use serde::{Deserialize, Serialize};

use crate::{FileKey, Incarnation, NodeId, ShareId};

/// A journal. It is recorded before its file is created, and until that file is empty.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug, Serialize, Deserialize)]
pub struct JournalRecord {
    /// The file whose writes it has.
    pub file: FileKey,
    /// The random part of its name, or [`Self::BLOCK`].
    pub id: u64,
    /// The share that stores it.
    pub share: ShareId,
    /// The path of the file when the journal began.
    pub path: String,
    /// The only node that may use it, until that incarnation ends.
    pub holder: Option<JournalHolder>,
    /// Why the last attempt to merge it has failed.
    pub problem: Option<String>,
}

impl JournalRecord {
    /// The id of a block. No journal has it.
    pub const BLOCK: u64 = 0;

    /// Tells whether the record only blocks its file, because the storage has journals for `path`
    /// that this cluster has not begun. With a `problem`, the block waits for an operator.
    #[must_use]
    pub const fn is_block(&self) -> bool {
        self.id == Self::BLOCK
    }
}

/// One period in which a node holds a journal.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Serialize, Deserialize)]
pub struct JournalHolder {
    /// The node.
    pub node: NodeId,
    /// Its incarnation.
    pub incarnation: Incarnation,
    /// Random, so that a delayed command of an earlier period has no effect.
    pub token: u64,
}
