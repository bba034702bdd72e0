//! Waits until every node's CephFS mount knows a new snapshot.
//!
//! The MDS answers the creator at once, and notifies the other mounts without waiting. Until that
//! notice arrives, their writes still go into the snapshot. The answer to a lookup of the snapshot
//! follows the notice on the same connection.

use std::{path::Path, time::Duration};

use futures::future::try_join_all;
use holdfast_base::peers;
use persistence::Store;
use persistence_model::{NodeId, Share, State};
use smb_server::snapshots::MakerError;
use tokio::time::{sleep, timeout};

use super::directories::InspectDirectory;

/// VSS holds an application's writes for ten seconds.
const WAIT_MAX: Duration = Duration::from_secs(8);
const RETRY_PAUSE: Duration = Duration::from_millis(200);

/// `directory`: where the share shows the snapshot.
pub(super) async fn wait(store: &Store, share: &Share, directory: &Path) -> Result<(), MakerError> {
    let call = &InspectDirectory {
        path: directory.display().to_string(),
    };
    let wait_for = |node| async move {
        let seen = async {
            while store.with_state(|state| may_write(state, node, share)) {
                match peers::ask(store, node, call, WAIT_MAX / 2).await {
                    Ok(view) if view.problem.is_none() => break,
                    _ => sleep(RETRY_PAUSE).await,
                }
            }
        };
        timeout(WAIT_MAX, seen)
            .await
            .map_err(|_| MakerError::NotSeen(node))
    };
    try_join_all(peers::live_others(store).into_iter().map(wait_for))
        .await
        .map(drop)
}

/// A node whose share hangs can continue at any moment, unless its clients have left.
fn may_write(state: &State, id: NodeId, share: &Share) -> bool {
    let on_volume = |other: &Share| other.settings.volume.id == share.settings.volume.id;
    let node = state
        .node(id)
        .filter(|node| node.is_live() && !node.is_voter_only());
    node.is_some_and(|node| {
        state
            .shares()
            .any(|other| on_volume(other) && node.serves(other.id))
            || state
                .opens_of_node(id)
                .any(|open| state.share(open.share).is_some_and(on_volume))
    })
}
