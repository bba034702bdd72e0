//! A delegation: the right of one node to decide without the log who opens a file that is open
//! nowhere.

use serde::{Deserialize, Serialize};

use crate::id::{FileKey, Incarnation, LogTime, NodeId};

/// The right to decide about some files or names, and its holder.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Delegation {
    /// A file with all its streams, the names of a folder ([`FileKey::contents`]), or a
    /// [`FileKey::range`]. None: all files and names. The narrowest delegation counts.
    pub file: Option<FileKey>,
    /// The node that decides; None: the log does, as several nodes use the file.
    pub holder: Option<Holder>,
    /// Without a holder: before this time there is no new one. With one: the time of the grant.
    pub free_from: LogTime,
}

impl Delegation {
    /// Its grant and its holder, if it has one.
    pub(crate) fn grip(&self) -> Option<(Grip, Holder)> {
        let (file, holder) = (self.file, self.holder?);
        let grant = holder.grant;
        Some((Grip { file, grant }, holder))
    }

    /// Its place in the index of delegations without a holder.
    pub(crate) fn ended(&self) -> Option<(LogTime, Option<FileKey>)> {
        self.holder.is_none().then_some((self.free_from, self.file))
    }
}

/// The last flush of a node that the log has applied. A flush that is sent again is ignored.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct FlushMark {
    /// The node.
    pub node: NodeId,
    /// The incarnation that sent the flush.
    pub incarnation: Incarnation,
    /// The number of the flush.
    pub sequence: u64,
}

/// The node that has a delegation.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Holder {
    /// The node.
    pub node: NodeId,
    /// Its incarnation; with that the delegation ends.
    pub incarnation: Incarnation,
    /// Number of this grant, never given twice: a consent to its end names it.
    pub grant: u64,
}

/// A delegation that is in the way of a node, or that its holder gives back.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Serialize, Deserialize)]
pub struct Grip {
    /// As in the delegation.
    pub file: Option<FileKey>,
    /// Number of the grant.
    pub grant: u64,
}

impl Grip {
    /// Whether it is the delegation of a [`FileKey::range`].
    #[must_use]
    pub fn is_range(self) -> bool {
        self.file.is_some_and(FileKey::is_range)
    }
}
