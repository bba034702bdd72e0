//! Shares with `shared-use`, whose files local programs and NFS servers use too: the kernel knows the
//! locks of clients, and tells when a cache of theirs has to end.

mod descriptor;
mod leases;
mod locks;

pub(crate) use descriptor::{LeasedDescriptor, Watch, others_on_descriptor};
pub(crate) use leases::{caches_writes, caching_of_new, guard, limited, watch_new, watch_of_lease};
pub(crate) use locks::{KernelLocks, release, restore_locks};
