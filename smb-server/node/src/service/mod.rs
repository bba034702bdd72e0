//! The running node: starts its services and connects them to the cluster.

pub mod cluster_view;
pub mod daemon;
mod keytab_report;

mod peer_dispatch;
mod rpc;
pub mod smb_service;
pub(crate) mod startup;
pub mod store_adapter;
pub(crate) mod store_config;
pub(crate) mod voter;
