//! Breaks of directory leases, at the path that released versions have.

pub use crate::fs::parent_lease::{entries_changed, entry_changed};
