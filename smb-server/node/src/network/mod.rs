//! The node's sockets and network interfaces.

pub mod bind;
pub(crate) mod direct;
pub mod interfaces;
pub(crate) mod links;
pub(crate) mod netlink;
mod problems;
pub(crate) mod quic;
pub mod smb_listeners;
