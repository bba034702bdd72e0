//! The Holdfast program as a library: daemon, demo cluster, operator's commands, admin API.
//!
//! Binds the rooms together: records (`persistence`), SMB service (`smb-server`), witness, file
//! systems. Decides nothing about opens, locks or leases.

// The futures of admin requests nest those of the store and of Raft.
#![recursion_limit = "256"]
#![cfg_attr(test, allow(clippy::unwrap_used, reason = "tests"))]

pub mod command;
pub mod demo;
mod drill;
pub mod service;
