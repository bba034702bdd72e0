//! Local programs and NFS servers that use the files of a share. On every share, the kernel knows the
//! locks of clients, and reports the changes that end their caches. With `shared-use`, a program also
//! waits until a cache has ended.

mod changes;
mod descriptor;
mod failover;
mod leases;
mod locks;

pub(crate) use changes::{as_own, begin_change, report_changes};
pub(crate) use descriptor::{LeasedDescriptor, Watch, others_on_descriptor};
pub(crate) use failover::{after_lock, begin, has_missed_change, record_final_times};
pub(crate) use leases::{caches_writes, caching_of_new, guard, limited, watch_new, watch_of_lease};
pub(crate) use locks::{KernelLocks, LockHolder, release, restore_locks};
