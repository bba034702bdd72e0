//! The shares' directories: markers, mounts, cache coherence, and their backends.

pub(crate) mod admission;
mod backends;
pub(crate) mod check;
pub mod coherence;
pub mod directories;
pub(crate) mod layout;
pub(crate) mod name_peers;
pub(crate) mod refused_mounts;
pub(crate) mod restripe;
pub mod share_monitor;

pub(crate) use backends::{NO_PROGRAM, Storage};
