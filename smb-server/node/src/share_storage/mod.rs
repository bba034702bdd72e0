//! The shares' directories: markers, mounts and cache coherence.

pub(crate) mod admission;
pub mod coherence;
pub mod directories;
pub(crate) mod layout;
pub mod share_monitor;
