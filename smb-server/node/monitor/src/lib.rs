//! Health, failover records, doctor, audit logs and support bundles.

// The futures nest those of the store and of Raft.
#![recursion_limit = "256"]
#![cfg_attr(test, allow(clippy::unwrap_used, reason = "tests"))]

pub mod audit;
pub mod crashes;
pub mod doctor;
pub mod health;
pub mod observer;
pub mod support;
