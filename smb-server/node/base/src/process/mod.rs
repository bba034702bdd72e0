//! The node's process: threads, limits, signals, log messages, systemd.

pub mod c_allocator;
pub mod capabilities;
pub mod descriptors;
pub mod exit_watcher;
pub mod logging;
pub mod raft_runtime;
pub mod service_manager;
pub mod signals;
pub mod smb_runtime;
pub mod thread_limit;
