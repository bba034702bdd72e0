//! A node's listeners, floating IPs, discovery and witness registrations.

// The futures nest those of the store and of Raft.
#![recursion_limit = "256"]
#![cfg_attr(test, allow(clippy::unwrap_used, reason = "tests"))]

pub mod addresses;
pub mod discovery;
pub mod network;
pub mod registrations;
