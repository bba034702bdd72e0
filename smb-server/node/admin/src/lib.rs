//! The server of the admin API: routes, planned changes and metrics.

// The futures nest those of the store and of Raft.
#![recursion_limit = "256"]
#![cfg_attr(test, allow(clippy::unwrap_used, reason = "tests"))]

pub mod admin;
