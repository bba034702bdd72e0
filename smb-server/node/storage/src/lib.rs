//! Whether a node may use its storage: share monitor, admission and fencing.

// The futures nest those of the store and of Raft.
#![recursion_limit = "256"]
#![cfg_attr(test, allow(clippy::unwrap_used, reason = "tests"))]

pub mod fence;
pub mod storage;
