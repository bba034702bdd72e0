//! Keeps each evicted mount in Ceph's blocklist until it no longer exists, and then removes it.

use std::{path::Path, time::Duration};

use holdfast_base::may_hang;
use persistence_model::{Command, Eviction, NodeId, Outcome, StorageCommand};
use smb_backend::{CephClient, CephDaemon};

use super::{
    Ceph, EvictionError, blocklist,
    clients::Mount,
    eviction::with_addresses,
    monitors::{AskMonitors as _, MonitorCommand},
};

const RECORD_MAX: Duration = Duration::from_secs(5);
/// An entry outlasts its mount by twice the time after which Ceph reports a request as slow.
const KEPT_MS: u64 = 60_000;

impl Ceph {
    /// `addresses`: those that were blocklisted for these mounts.
    pub(super) async fn record_evictions(
        &self,
        node: NodeId,
        boot_id: &str,
        mounts: &[Mount],
        addresses: Vec<String>,
    ) -> Result<(), EvictionError> {
        let eviction = |address: String| {
            let mount = mounts
                .iter()
                .find(|it| it.address.as_ref() == Some(&address));
            // Without its mount point, only a reboot shows that a mount is gone.
            let (client, mount_point) = mount
                .map(|it| (it.session.client, it.session.mount_point.clone()))
                .unwrap_or_default();
            Eviction {
                address,
                client,
                mount_point,
                node: Some(node),
                boot_id: boot_id.to_owned(),
                gone_at: None,
            }
        };
        self.record(StorageCommand::Evicted(
            addresses.into_iter().map(eviction).collect(),
        ))
        .await
    }

    pub(super) async fn record(&self, command: StorageCommand) -> Result<(), EvictionError> {
        let command = Command::from(command);
        match self.store.propose_within(command, RECORD_MAX).await {
            Ok(Outcome::Done) => Ok(()),
            other => Err(EvictionError::NotRecorded(other.into())),
        }
    }

    fn evictions(&self) -> Vec<Eviction> {
        self.store
            .with_state(|state| state.storage_history().evictions.clone())
    }

    fn may_be_removed(&self, mount: &Eviction) -> bool {
        mount
            .gone_at
            .is_some_and(|at| at.plus(KEPT_MS) <= self.store.log_time())
    }

    /// Adds the entries that are missing. Asks nothing while no mount is evicted.
    pub(super) async fn restore_entries(&self) -> Result<(), EvictionError> {
        let before = self.evictions();
        if before.is_empty() {
            return Ok(());
        }
        let mut listed = blocklist::list(&*self.monitors).await?;
        if before.iter().any(|it| !listed.contains_key(&it.address)) {
            tokio::time::sleep(blocklist::READ_AGAIN_AFTER).await;
            listed = blocklist::list(&*self.monitors).await?;
        }
        let mut missing = self.evictions();
        missing.retain(|it| {
            before.contains(it)
                && !self.may_be_removed(it)
                && listed.get(&it.address) != Some(&true)
        });
        let addresses = Vec::from_iter(missing.iter().map(|it| it.address.clone()));
        blocklist::add_all(&*self.monitors, &addresses).await?;
        for Eviction { address, .. } in missing
            .into_iter()
            .filter(|it| it.gone_at.is_none() && !listed.contains_key(&it.address))
        {
            tracing::warn!(
                address,
                "the blocklist entry of an evicted CephFS mount was missing, and is restored"
            );
            self.record(StorageCommand::EntryRestored(address)).await?;
        }
        Ok(())
    }

    /// Reports this node's evicted mounts that are gone, and later removes their entries.
    pub(super) async fn remove_entries(&self) -> Result<(), EvictionError> {
        let own =
            |mount: &Eviction| mount.node == Some(self.store.node()) && self.store.lease_valid();
        for mount in self.evictions().into_iter().filter(own) {
            let address = &mount.address;
            if mount.gone_at.is_none() && self.is_gone(&mount).await {
                self.record(StorageCommand::MountGone(mount.address))
                    .await?;
            } else if self.may_be_removed(&mount) && self.ceph_reports_no_stall().await {
                // A stalled OSD could still have one of its writes in a queue.
                self.monitors
                    .ask(MonitorCommand::BlocklistRemove { address })
                    .await?;
                tracing::info!(address, "blocklist entry removed: its CephFS mount is gone");
                self.record(StorageCommand::EntryRemoved(mount.address))
                    .await?;
            }
        }
        Ok(())
    }

    async fn is_gone(&self, old: &Eviction) -> bool {
        let own = self.store.node();
        let (boot_id, mounts) = self.store.with_state(|state| {
            let sessions = state
                .last_node_storage(own)
                .map(|storage| &storage.ceph[..]);
            (
                state.node(own).map(|node| node.boot_id.clone()),
                with_addresses(state, own, sessions.unwrap_or_default()),
            )
        });
        if boot_id
            .is_some_and(|now| !now.is_empty() && !old.boot_id.is_empty() && now != old.boot_id)
        {
            return true;
        }
        let new = mounts
            .into_iter()
            .rfind(|it| it.session.mount_point == old.mount_point);
        let Some(new) = new.filter(|it| {
            it.address
                .as_ref()
                .is_some_and(|address| *address != old.address)
        }) else {
            return false;
        };
        let is_same_client = new.session.client == old.client;
        let look = move || {
            let point = Path::new(&new.session.mount_point);
            let is_replaced = match CephClient::mounted_on(point) {
                // It has dropped its requests, and has reconnected from another address.
                Some(CephClient::Kernel) => is_same_client,
                Some(CephClient::Fuse) => {
                    CephDaemon::all_for(point).len() == 1 && point.metadata().is_ok()
                }
                None => false,
            };
            let is_sending = |table| match std::fs::read_to_string(table) {
                Ok(sockets) => has_unsent_data(&sockets),
                // A kernel without IPv6 has no such table.
                Err(error) => error.kind() != std::io::ErrorKind::NotFound,
            };
            is_replaced
                && !["/proc/net/tcp", "/proc/net/tcp6"]
                    .into_iter()
                    .any(is_sending)
        };
        may_hang::briefly(look).await == Some(true)
    }
}

/// Tells whether the kernel still retransmits data of a closed socket, which has the inode 0.
fn has_unsent_data(sockets: &str) -> bool {
    sockets.lines().any(|line| {
        let fields = Vec::from_iter(line.split_whitespace());
        let unsent = fields
            .get(4)
            .and_then(|queues| u64::from_str_radix(queues.split(':').next()?, 16).ok());
        // The FIN counts as one byte.
        fields.get(9) == Some(&"0") && unsent > Some(1)
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_closed_socket_with_data_keeps_an_entry() {
        for (queue, inode, expected) in [
            ("00001000", 0, true),
            ("00000001", 0, false),
            ("00001000", 7, false),
        ] {
            let line = format!(
                "  0: 0B0200C0:9C40 010200C0:1A90 04 {queue}:00000000 01:00000014 00000002 0 0 {inode} 1"
            );
            assert_eq!(has_unsent_data(&line), expected, "{line}");
        }
    }
}
