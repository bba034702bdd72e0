//! Fencing: the cluster's setting, and what is needed to fence each node.

use serde::{Deserialize, Serialize};

use crate::id::{Incarnation, NodeId, ShareId};

/// The name of the built-in fence that evicts CephFS sessions.
pub const CEPH_FENCE: &str = "ceph";
/// Most fence levels.
const LEVELS_MAX: usize = 4;
/// Longest name of a fence level.
const NAME_BYTES_MAX: usize = 64;
/// Limits of the timeout for one level.
const TIMEOUT_MS: std::ops::RangeInclusive<u32> = 1000..=600_000;
/// Most CephFS mounts of one node.
const SESSIONS_MAX: usize = 256;
/// Most bytes of text in all sessions of one node: the report must fit into one log entry.
const SESSION_TEXT_BYTES_MAX: usize = 64 << 10;
/// Longest reason of a failed fence.
pub const FENCE_REASON_BYTES_MAX: usize = 2048;

/// How silent nodes are fenced.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct FenceSettings {
    /// Tried in order until one succeeds: [`CEPH_FENCE`], or the file name of a fence program.
    pub levels: Vec<String>,
    /// Timeout for one level.
    pub timeout_ms: u32,
}

impl Default for FenceSettings {
    fn default() -> Self {
        Self {
            levels: Vec::new(),
            timeout_ms: 30_000,
        }
    }
}

/// Why [`FenceSettings`] are invalid.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
pub enum InvalidFence {
    /// There are too many levels.
    #[error("a fence has at most {LEVELS_MAX} levels")]
    Levels,
    /// A level has this invalid name.
    #[error(
        "{0:?} is not the name of a fence: write ceph, or the file name of a fence program without its directory"
    )]
    Name(String),
    /// The timeout is out of range.
    #[error("fence-timeout-ms must be {} to {}", TIMEOUT_MS.start(), TIMEOUT_MS.end())]
    Timeout,
}

impl FenceSettings {
    /// Checks names and limits.
    ///
    /// # Errors
    /// The first setting that is invalid.
    pub fn check(&self) -> Result<(), InvalidFence> {
        if self.levels.len() > LEVELS_MAX {
            return Err(InvalidFence::Levels);
        }
        // A name is looked up in the fence directories of each node, and must not lead out of them.
        let is_name = |name: &str| {
            let is_allowed = |c: char| c.is_ascii_alphanumeric() || "-_.".contains(c);
            name.len() <= NAME_BYTES_MAX
                && name.starts_with(|c: char| c.is_ascii_alphanumeric())
                && name.chars().all(is_allowed)
        };
        if let Some(name) = self.levels.iter().find(|name| !is_name(name)) {
            return Err(InvalidFence::Name(name.clone()));
        }
        if !TIMEOUT_MS.contains(&self.timeout_ms) {
            return Err(InvalidFence::Timeout);
        }
        Ok(())
    }

    /// Tells whether one of the levels evicts CephFS sessions.
    #[must_use]
    pub fn evicts_ceph_sessions(&self) -> bool {
        self.levels.iter().any(|level| level == CEPH_FENCE)
    }
}

/// One CephFS mount of a node, as its metadata servers know it.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug, Serialize, Deserialize)]
pub struct CephSession {
    /// The fsid of the Ceph cluster.
    pub fsid: String,
    /// The client id, as in `client.4115`.
    pub client: u64,
    /// Where the node has mounted it.
    pub mount_point: String,
    /// A share on this mount.
    pub share: ShareId,
}

/// The storage that a node uses for its shares.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct NodeStorage {
    /// Its CephFS mounts.
    pub ceph: Vec<CephSession>,
    /// It also serves a continuously available share that no eviction cuts it off from.
    pub has_other: bool,
}

impl NodeStorage {
    /// Tells whether it is small enough to be recorded.
    #[must_use]
    pub fn is_within_limits(&self) -> bool {
        let text = |session: &CephSession| session.fsid.len() + session.mount_point.len();
        self.ceph.len() <= SESSIONS_MAX
            && self.ceph.iter().map(text).sum::<usize>() <= SESSION_TEXT_BYTES_MAX
    }
}

/// What concerns the fence of one incarnation. Stays after its end, until the next one reports.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct NodeFence {
    /// The node.
    pub node: NodeId,
    /// The incarnation.
    pub incarnation: Incarnation,
    /// Its storage.
    pub storage: NodeStorage,
    /// It is silent and its fence has failed, for this reason.
    pub failure: Option<String>,
}

/// The address by which Ceph's blocklist knows a mount.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct MountAddress {
    /// The fsid of the Ceph cluster.
    pub fsid: String,
    /// The client id, as in [`CephSession`].
    pub client: u64,
    /// IP address, port and nonce, as in `192.0.2.11:0/4182370245`.
    pub address: String,
}

impl MountAddress {
    /// Tells whether it is the address of this session.
    #[must_use]
    pub fn is_of(&self, session: &CephSession) -> bool {
        self.client == session.client && self.fsid == session.fsid
    }
}

/// The addresses of an incarnation's CephFS mounts. Stays after its end, until the next one reports.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct NodeMounts {
    /// The node.
    pub node: NodeId,
    /// The incarnation.
    pub incarnation: Incarnation,
    /// The addresses that are known.
    pub addresses: Vec<MountAddress>,
}

impl NodeMounts {
    /// Tells whether it is small enough to be recorded.
    pub(crate) fn is_within_limits(&self) -> bool {
        let text = |mount: &MountAddress| mount.fsid.len() + mount.address.len();
        self.addresses.len() <= SESSIONS_MAX
            && self.addresses.iter().map(text).sum::<usize>() <= SESSION_TEXT_BYTES_MAX
    }
}

/// An incarnation has armed its watchdog. Stays after its end, until the next one reports.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct NodeWatchdog {
    /// The node.
    pub node: NodeId,
    /// The incarnation.
    pub incarnation: Incarnation,
    /// Its machine is reset at most so long after its node lease has expired.
    pub timeout_ms: u64,
}
