//! The node's sockets and network interfaces.

pub mod bind;
pub mod interfaces;
pub(crate) mod links;
pub(crate) mod netlink;
pub mod smb_listeners;
