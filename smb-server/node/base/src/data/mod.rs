//! The node's data directory and the files in it.

pub mod data_dir;
pub mod disk_space;
pub mod identity;
pub mod moved;
pub mod sealed;
pub mod server_certificates;
