//! The Holdfast program as a library: daemon, demo cluster, operator's commands, admin API.
//!
//! Binds the rooms together: records (`persistence`), SMB service (`smb-server`), witness, file
//! systems. Decides nothing about opens, locks or leases.

// The futures of admin requests nest those of the store and of Raft.
#![recursion_limit = "256"]
#![cfg_attr(test, allow(clippy::unwrap_used, reason = "tests"))]

pub mod addresses;
pub mod admin;
pub mod audit;
pub mod client;
pub mod clock;
pub mod command;
pub mod config;
pub mod current;
pub mod data;
pub mod demo;
pub mod discovery;
pub mod doctor;
pub mod domain;
mod drill;
pub mod exit;
pub mod fence;
mod health;
pub mod hooks;
pub mod input;
pub mod jobs;
pub mod kerberos;
pub mod may_hang;
pub mod network;
pub mod observer;
pub mod peers;
pub mod policy;
pub mod process;
pub mod registrations;
pub mod rpc_logons;
pub mod service;
pub mod storage;
mod support;
pub mod text_file;

pub use exit::Failure;
pub use smb_server::rate_limit;
