//! A node's use of Ceph: monitors, CephFS mounts and their sessions, evictions, pools, and the
//! files that CephFS recovers.
//!
//! Knows nothing of the levels of a fence, of when a node is silent, or of SMB clients. Ceph's
//! libraries are loaded only in child processes.

// The futures nest those of the store and of Raft.
#![recursion_limit = "256"]
#![cfg_attr(test, allow(clippy::unwrap_used, reason = "tests"))]

mod access;
mod address;
mod blocklist;
mod clients;
mod dead_mounts;
mod dead_servers;
mod earlier_boot;
mod error;
mod evicted_mounts;
pub mod eviction;
mod eviction_error;
mod fstab;
#[cfg(any(test, fuzzing))]
#[doc(hidden)]
pub mod fuzzing;
mod health;
pub mod inner_mounts;
pub mod librados;
pub mod managed;
mod mds;
mod mds_journal;
mod monitors;
pub mod objects;
mod osds;
mod pools;
mod record_error;
pub mod recovery;
mod remount;
pub mod sessions;
mod settings;
mod state;
mod upkeep;

pub use access::key_remedy;
pub use clients::Mount;
pub use dead_mounts::evict_dead_mounts;
pub use error::CephError;
pub use eviction_error::EvictionError;
pub use record_error::RecordError;
pub use state::Ceph;
pub use upkeep::keep_storage;
