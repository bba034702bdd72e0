//! The Holdfast program as a library: daemon, demo cluster, operator's commands, admin API.
//!
//! Binds the rooms together: records (`persistence`), SMB service (`smb-server`), witness, file
//! systems. Decides nothing about opens, locks or leases.

#![cfg_attr(test, allow(clippy::unwrap_used, reason = "tests"))]

pub mod addresses;
pub mod admin;
pub mod arg_types;
pub mod args;
pub mod audit;
pub mod bind;
pub mod c_allocator;
pub mod cli;
pub mod client;
pub mod cluster_view;
pub mod coherence;
pub mod command;
pub mod config;
pub mod daemon;
pub mod data_dir;
pub mod demo;
pub mod descriptors;
pub mod directories;
pub mod discovery;
mod disk_space;
pub mod doctor;
pub mod domain;
pub mod exit;
pub mod fence;
mod health;
pub mod hooks;
pub mod identity;
pub mod interfaces;
pub mod kerberos;
mod links;
pub mod logging;
pub mod moved;
mod netlink;
pub mod observer;
pub mod output;
pub mod peer;
pub mod raft_runtime;
pub mod registrations;
pub mod rpc_logons;
pub mod samba_conf;
pub mod secret;
pub mod service_manager;
pub mod share_monitor;
pub mod signals;
pub mod smb_listeners;
pub mod smb_runtime;
pub mod smb_service;
mod startup;
mod storage;
pub mod store_adapter;
pub(crate) mod text_file;
pub mod thread_limit;
mod typed_path;
pub mod user_list;
mod voter;

pub use exit::Failure;
pub use smb_server::rate_limit;
