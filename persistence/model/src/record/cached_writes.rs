//! What is known about the writes of a durable or resilient open that a node has acknowledged from
//! its cache (docs/design/opens.md, Unsynced writes of durable handles).

use serde::{Deserialize, Serialize};
use smb_types::{AccessMask, CreateOptions};

use super::{Durability, MountAddress, Open, OpenState, Owner};
use crate::id::OpenId;

/// Where the acknowledged writes of an open are.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum WriteState {
    /// Some may be only in the writer's cache.
    Unsynced,
    /// All are on stable storage.
    Synced,
    /// Some may be lost: the open is not reclaimed.
    Lost,
}

/// Identifies the cache that a writer had when the open lost its session.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct WriteCache {
    /// The boot id of the writer's machine.
    pub boot_id: String,
    /// The writer's CephFS mounts; none if the address of one is not known.
    pub ceph: Vec<MountAddress>,
}

/// The writes of one open. An attached open without this record counts as unsynced.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct CachedWrites {
    /// The open.
    pub open: OpenId,
    /// The session that has the open, or had it last.
    pub writer: Owner,
    /// The number of the last report about that session's writes.
    pub report: u64,
    /// Where the writes are.
    pub state: WriteState,
    /// Set when the open loses its session with unsynced writes.
    pub cache: Option<Box<WriteCache>>,
}

impl Open {
    /// Tells whether it can be reclaimed, and its writes are acknowledged before they are stable.
    #[must_use]
    pub fn caches_writes(&self) -> bool {
        let is_durable = match self.durability {
            Durability::V1 | Durability::V2 | Durability::Resilient => true,
            Durability::None | Durability::Persistent => false,
        };
        is_durable
            && self.state == OpenState::Open
            && !self.is_directory
            && !self.create_options.contains(CreateOptions::WRITE_THROUGH)
            && (self.granted_access).intersects(AccessMask::WRITE_DATA | AccessMask::APPEND_DATA)
    }
}
