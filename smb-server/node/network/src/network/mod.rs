//! The node's sockets and network interfaces.

pub mod bind;
pub mod direct;
pub mod interfaces;
pub mod links;
pub(crate) mod netlink;
mod problems;
pub mod quic;
pub mod smb_listeners;
