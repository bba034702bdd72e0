//! Evicts the mounts that this node had before its machine booted. The MDS would wait a minute for
//! them, and after a power loss of all machines no other node has evicted them.

use std::time::Duration;

use super::{Ceph, clients::Mount, eviction::with_addresses, managed::files};

const BOOT_ID: &str = "/proc/sys/kernel/random/boot_id";
const RETRY_PAUSE: Duration = Duration::from_millis(500);

/// Must be called before this process joins the cluster, which records the present boot id.
///
/// Only mounts that the node has made count: a container can have a boot id of its own, and a mount
/// of its host.
pub(super) fn mounts(ceph: &Ceph) -> Vec<Mount> {
    let own = ceph.store.node();
    let Ok(present) = std::fs::read_to_string(BOOT_ID) else {
        return Vec::new();
    };
    let mut mounts = ceph
        .store
        .with_state(|state| {
            let boot_id = &state.node(own)?.boot_id;
            let has_booted = !boot_id.is_empty() && boot_id != present.trim();
            let storage = state.last_node_storage(own).filter(|_| has_booted)?;
            Some(with_addresses(state, own, &storage.ceph))
        })
        .unwrap_or_default();
    let names = files::names(&ceph.directory);
    let made = Vec::from_iter(
        names
            .iter()
            .filter_map(|it| files::own_mount(&ceph.directory, it)),
    );
    mounts.retain(|mount| {
        made.iter()
            .any(|(client, _)| *client == mount.session.client)
    });
    mounts
}

/// Tries until Ceph answers.
pub(super) async fn evict(ceph: &Ceph, mounts: Vec<Mount>) {
    while !mounts.is_empty()
        && ceph.evicts()
        && let Err(error) = ceph.evict(ceph.store.node(), &mounts).await
    {
        tracing::debug!(
            error = error.to_string(),
            "a mount of an earlier boot is not evicted yet"
        );
        tokio::time::sleep(RETRY_PAUSE).await;
    }
}
