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

pub use exit::Failure;
pub use holdfast_admin::admin;
pub use holdfast_base::{
    clock, config, current, data, exit, hooks, jobs, may_hang, peers, policy, process, programs,
    text_file,
};
pub use holdfast_cli::{client, input};
pub use holdfast_domain::{domain, kerberos, rpc_logons};
pub use holdfast_monitor::{audit, crashes, doctor, health, observer, support};
pub use holdfast_network::{addresses, discovery, network, registrations};
pub use holdfast_storage::{fence, storage};
pub use smb_server::rate_limit;
