//! A node's listeners, floating IPs, discovery and witness registrations.

// The futures nest those of the store and of Raft.
#![recursion_limit = "256"]
#![cfg_attr(test, allow(clippy::unwrap_used, reason = "tests"))]

pub mod addresses;
pub mod bind;
pub mod direct;
pub mod discovery;
pub mod interfaces;
pub mod links;
pub(crate) mod netlink;
mod problems;
pub mod quic;
pub mod registrations;
pub mod smb_listeners;
