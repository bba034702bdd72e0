//! Notices a `ceph-fuse` process that does not run at all, as opposed to one that waits for Ceph.

use std::time::{Duration, Instant};

use persistence::Store;
use smb_backend::CephDaemon;

/// Its timers wake it every second.
const STILL_FOR: Duration = Duration::from_secs(4);

/// The processes behind some of this node's sessions.
pub(super) struct Daemon {
    processes: Vec<CephDaemon>,
    switches: u64,
    ran_at: Instant,
}

impl Daemon {
    pub(super) fn watch(store: &Store, clients: &[u64]) -> Self {
        let storage = store.with_state(|state| state.last_node_storage(store.node()).cloned());
        let sessions = storage
            .unwrap_or_default()
            .ceph
            .into_iter()
            .filter(|it| clients.contains(&it.client));
        let processes = sessions.flat_map(|it| CephDaemon::all_for(it.mount_point.as_ref()));
        let mut daemon = Self {
            processes: processes.collect(),
            switches: 0,
            ran_at: Instant::now(),
        };
        daemon.stands_still();
        daemon
    }

    /// False if no process can be seen, as for the kernel's client.
    pub(super) fn stands_still(&mut self) -> bool {
        let switches = self.processes.iter().map(|it| it.context_switches()).sum();
        if std::mem::replace(&mut self.switches, switches) != switches {
            self.ran_at = Instant::now();
        }
        switches > 0 && self.ran_at.elapsed() >= STILL_FOR
    }
}
