//! The shares of a failover storage at the nodes that do not own it, and their clients.

use std::sync::Arc;

use holdfast_network::{
    interfaces::addresses,
    registrations::{AddressWord, Request},
};
use persistence_model::{Event, Share, ShareTrouble};
use smb_server::{Server, connection_loss};

use super::{Progress, ShareMonitor};
use crate::admission;

impl ShareMonitor {
    /// Takes the place of a check: a former mount may hang, and its answers would be stale.
    pub(super) async fn stand_by(&self, server: &Arc<Server>, share: Share) -> Progress {
        (self.devices).record_check(server, &share, Some(ShareTrouble::NotOwner));
        admission::judge(&share, None, None).await;
        self.leave_to_owner(server, &share).await;
        Progress::Skipped(share.id)
    }

    pub(super) async fn leave_to_owner(&self, server: &Arc<Server>, share: &Share) {
        if server.share_in_use(share.id).is_some() {
            let clients = connection_loss::drop_share(server, share.id);
            server.share_health.note_dropped(share.id, &clients);
        }
        self.report(server, share, Some(ShareTrouble::NotOwner))
            .await;
    }

    /// A new owner tells the clients that have registered for its share, and the former owner those
    /// that it has disconnected.
    pub(super) fn follow_owner(&self, server: &Server, event: &Event) {
        let Event::ShareTrouble {
            share,
            node,
            trouble: None,
        } = *event
        else {
            return;
        };
        let Some((share, owner)) = self.store.with_state(|state| {
            state.device_of(share)?;
            Some((state.share(share)?.clone(), addresses(state.node(node)?)))
        }) else {
            return;
        };
        if node != self.store.node() {
            return self.move_clients(&share, server.share_health.take_dropped(share.id));
        }
        let request = Request::MoveShare {
            share: share.name,
            client: None,
            to: Vec::from_iter(owner.into_iter().map(|ip| AddressWord { ip, online: true })),
        };
        let registrations = Arc::clone(&self.registrations);
        tokio::spawn(async move { registrations.carry_out(&request).await });
    }
}
