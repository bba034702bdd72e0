//! Whether a node may use its storage: share monitor, admission and fencing.

// The futures nest those of the store and of Raft.
#![recursion_limit = "256"]
#![cfg_attr(test, allow(clippy::unwrap_used, reason = "tests"))]

pub mod acl_conversion;
pub mod admission;
mod backends;
pub mod check;
pub mod coherence;
pub mod device;
pub mod directories;
pub mod fence;
pub mod layout;
pub mod name_peers;
pub mod refused_mounts;
pub mod restripe;
pub mod share_monitor;
mod snapshot_barrier;

pub use backends::Storage;
