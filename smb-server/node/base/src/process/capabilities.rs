//! The capabilities that a node keeps. Hooks, fences and mounts get theirs from the helper process.

use rustix::process::{getegid, getgroups};
use rustix::thread::{CapabilitySet as Set, capabilities, set_capabilities, set_thread_groups};

const NEEDED: [Set; 14] = [
    // Files of any owner, and kernel file handles.
    Set::CHOWN,
    Set::DAC_OVERRIDE,
    Set::DAC_READ_SEARCH,
    Set::FOWNER,
    Set::FSETID,
    // A restriped file keeps all its attributes.
    Set::SETFCAP,
    // Kernel leases.
    Set::LEASE,
    // Ports 445 and 135, and floating IPs.
    Set::NET_BIND_SERVICE,
    Set::NET_ADMIN,
    Set::NET_RAW,
    // The buffers of SMB Direct.
    Set::IPC_LOCK,
    // Quotas, fanotify, btrfs snapshots, and protected extended attributes.
    Set::SYS_ADMIN,
    // The limit of file descriptors.
    Set::SYS_RESOURCE,
    // The priority of the replication thread.
    Set::SYS_NICE,
];

/// Gives up all other capabilities, in this thread and in the threads that it starts later.
pub fn reduce() {
    // `ceph-fuse` reads /proc twice for each request of a caller with supplementary groups. The
    // primary group grants nothing by being listed.
    if getgroups().is_ok_and(|groups| groups == [getegid()]) {
        _ = set_thread_groups(&[]);
    }
    if let Ok(mut sets) = capabilities(None) {
        sets.permitted &= Set::from_iter(NEEDED);
        sets.effective &= sets.permitted;
        // A system call filter may refuse it. The node then runs with what it has.
        _ = set_capabilities(None, sets);
    }
}
