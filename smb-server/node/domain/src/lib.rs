//! Active Directory membership, Kerberos keys and RPC logons.

// The futures nest those of the store and of Raft.
#![recursion_limit = "256"]
#![cfg_attr(test, allow(clippy::unwrap_used, reason = "tests"))]

pub mod domain;
pub mod kerberos;
pub mod rpc_logons;
