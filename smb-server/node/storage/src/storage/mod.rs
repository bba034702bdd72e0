//! The shares' directories: markers, mounts, cache coherence, and their backends.

pub mod admission;
mod backends;
pub mod check;
pub mod coherence;
pub mod directories;
pub mod layout;
pub mod name_peers;
pub mod refused_mounts;
pub mod restripe;
pub mod share_monitor;
mod snapshot_barrier;

pub use backends::{NO_PROGRAM, Storage};
