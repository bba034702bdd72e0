//! Sends the clients of a share to the nodes that serve it.

use std::{
    collections::BTreeSet,
    net::IpAddr,
    sync::Arc,
    time::{Duration, Instant},
};

use holdfast_network::{
    interfaces::addresses,
    registrations::{AddressWord, Request},
};
use persistence_model::{Node, NodeState, Share, ShareId, ShareTrouble};
use smb_server::{Server, connection_loss};

use super::ShareMonitor;

/// A share that hangs or became read-only is left to its clients while other nodes serve it for so
/// long: by then they have found out whether it is the same for them, and this node whether its
/// trouble has ended with theirs.
const MOVE_AFTER: Duration = Duration::from_secs(20);

/// A share that is better used at another node, if there is one.
pub(super) struct Ailing {
    trouble: ShareTrouble,
    /// Since when other nodes have served it meanwhile.
    since: Instant,
    /// Its clients were asked to move.
    is_left: bool,
}

impl ShareMonitor {
    /// Moves the clients of a share that hangs or became read-only to nodes where it did not, if
    /// there are such.
    pub(super) async fn leave_to_others(
        &self,
        server: &Arc<Server>,
        share: &Share,
        now: Option<ShareTrouble>,
    ) {
        // A CephFS mount that hangs is left together with its eviction, or not at all.
        let is_ailing = |trouble: &ShareTrouble| match trouble {
            ShareTrouble::Hung => self.ceph.own_sessions_under(share).is_empty(),
            other => *other == ShareTrouble::ReadOnly,
        };
        let Some(trouble) = now.filter(is_ailing) else {
            self.ailing.lock().remove(&share.id);
            return;
        };
        let is_same = |entry: &&Ailing| entry.trouble == trouble;
        if self
            .ailing
            .lock()
            .get(&share.id)
            .filter(is_same)
            .is_some_and(|entry| entry.is_left)
        {
            return;
        }
        let is_served_elsewhere = !self.fit_addresses(share.id).is_empty()
            && self.serves_elsewhere(share, false).await.is_some();
        {
            let mut ailing = self.ailing.lock();
            let before = ailing
                .get(&share.id)
                .filter(is_same)
                .filter(|_| is_served_elsewhere);
            let since = before.map_or_else(Instant::now, |entry| entry.since);
            let is_left = since.elapsed() >= MOVE_AFTER;
            ailing.insert(
                share.id,
                Ailing {
                    trouble,
                    since,
                    is_left,
                },
            );
            if !is_left {
                return;
            }
        }
        // Read-only files can be read on; what hangs keeps its clients from looking elsewhere.
        let clients = if trouble == ShareTrouble::Hung {
            connection_loss::drop_share(server, share.id)
        } else {
            connection_loss::clients_of_share(server, share.id)
        };
        self.send_away(share, trouble, clients);
    }

    pub(super) fn send_away(
        &self,
        share: &Share,
        trouble: ShareTrouble,
        clients: BTreeSet<IpAddr>,
    ) {
        let (name, count) = (&share.name, clients.len());
        tracing::warn!(
            share = name,
            clients = count,
            "{trouble}, at this node only: its clients are moved to other nodes"
        );
        self.move_clients(share, clients);
    }

    /// SMB addresses of the other nodes where the share has no trouble.
    fn fit_addresses(&self, share: ShareId) -> BTreeSet<IpAddr> {
        let own = self.store.node();
        self.store.with_state(|state| {
            let is_fit = |node: &&Node| {
                node.id != own && node.state == NodeState::Up && !node.troubles.contains_key(&share)
            };
            state.nodes().filter(is_fit).flat_map(addresses).collect()
        })
    }

    /// Sends these clients, through their witnesses, to nodes where the share has no trouble.
    pub(super) fn move_clients(&self, share: &Share, clients: BTreeSet<IpAddr>) {
        let to = self.fit_addresses(share.id);
        let from = self.store.with_state(|state| {
            state
                .node(self.store.node())
                .map(addresses)
                .unwrap_or_default()
        });
        if clients.is_empty() || to.is_empty() {
            return;
        }
        let to = to
            .into_iter()
            .map(|ip| AddressWord { ip, online: true })
            .collect();
        let request = Request::LeaveNode {
            from: from.into_iter().collect(),
            clients: clients.into_iter().collect(),
            to,
        };
        let (registrations, share) = (Arc::clone(&self.registrations), share.name.clone());
        tokio::spawn(async move {
            let told = registrations.carry_out(&request).await;
            tracing::info!(
                share,
                registrations = told.registrations,
                "clients of the share asked to move to other nodes"
            );
        });
    }
}
