//! What all parts of a node use: configuration, data directory, process, hooks, calls between nodes.

// The futures nest those of the store and of Raft.
#![recursion_limit = "256"]
#![cfg_attr(test, allow(clippy::unwrap_used, reason = "tests"))]

pub mod clock;
pub mod config;
pub mod current;
pub mod data;
pub mod exit;
pub mod hooks;
pub mod jobs;
pub mod may_hang;
pub mod peers;
pub mod policy;
pub mod process;
pub mod programs;
pub mod remote_error;
pub mod text_file;
pub mod upkeep;
