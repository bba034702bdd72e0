//! A lease with opens at several nodes gets its break once, from the first of them. The others
//! deliver it only when the client has lost its sessions at the nodes before them.

use std::{sync::Arc, time::Duration};

use persistence_model::{Lease, NodeId, Owner, SessionId, State};
use tokio::time::Instant;

use super::breaks::{LeaseBreak, lease_break};
use crate::{state::Server, store::StoreExt as _};

/// A break that needs no acknowledgement counts as delivered after this time: by then a silent
/// client or node has lost its sessions.
const UNACKNOWLEDGED_WAIT: Duration = Duration::from_secs(30);

/// Waits until the break is over, or delivers it in place of the nodes `before`.
pub(crate) async fn stand_by(server: Arc<Server>, mut notice: LeaseBreak, before: Vec<NodeId>) {
    let owners = |state: &State| -> Vec<Owner> {
        let opens = state
            .lease(&notice.file, notice.lease)
            .into_iter()
            .flat_map(|lease| &lease.opens);
        opens.filter_map(|id| state.open(*id)?.owner).collect()
    };
    let earlier = server
        .store
        .with_state(owners)
        .into_iter()
        .filter(|owner| before.contains(&owner.node));
    let sessions: Vec<SessionId> = earlier.map(|owner| owner.session).collect();
    let until = Instant::now() + UNACKNOWLEDGED_WAIT;
    let is_pending = |lease: &Lease| {
        let waits = if notice.ack_required {
            lease.breaking && lease.state == notice.current
        } else {
            Instant::now() < until
        };
        waits && lease.epoch == notice.epoch
    };
    // The end of a session closes or disconnects its opens, which changes the file's record.
    let mut watch = server.file_watches.watch(notice.file);
    loop {
        let (is_pending, is_ours) = server.store.with_state(|state| {
            let is_ours = sessions
                .iter()
                .all(|session| state.session(*session).is_none());
            (
                state
                    .lease(&notice.file, notice.lease)
                    .is_some_and(is_pending),
                is_ours,
            )
        });
        if !is_pending {
            return;
        }
        if is_ours {
            break;
        }
        tokio::select! {
            () = watch.changed() => {}
            () = tokio::time::sleep_until(until), if !notice.ack_required => {}
        }
    }
    let node = server.store.node();
    let only_here = server
        .store
        .with_state(owners)
        .iter()
        .all(|owner| owner.node == node);
    notice.only_here = only_here;
    let pending_break = server.pending_breaks.add(notice.file);
    lease_break(server, notice, pending_break).await;
}
