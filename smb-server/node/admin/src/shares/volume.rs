//! The operator's decisions about a share's volume: which cluster owns it, and which node has the
//! right directory.

use std::{path::PathBuf, time::Duration};

use axum::http::StatusCode;
use holdfast_base::may_hang;
use holdfast_storage::admission::ownership::{other_owner, takeover_wait};
use persistence_model::{Command, Node, Share, VolumeCommand, VolumeOwnership, VolumeRefusal};
use smb_backend::Marker;
use tokio::time::Instant;

use crate::{Admin, Problem, change::carry_out};

/// Time for the checks of a share before and after a takeover.
const CHECKS_MAX: Duration = Duration::from_secs(20);
const POLL: Duration = Duration::from_millis(100);

async fn marker_at(path: &str) -> Option<Marker> {
    let path = PathBuf::from(path);
    may_hang::briefly(move || smb_backend::inspect_volume(&path).ok()?.marker).await?
}

fn conflict(message: String) -> Problem {
    Problem::new(StatusCode::CONFLICT, message)
}

/// A warning if the new directory of a share belongs to another cluster.
pub(super) async fn owner_warning(admin: &Admin, name: &str, path: &str) -> Option<String> {
    let marker = marker_at(path).await?;
    let owner = other_owner(&admin.store, &marker)?;
    Some(format!(
        "the share is not served, because {path} belongs to cluster {owner}: `holdfast share adopt {name}` takes it from that cluster"
    ))
}

/// Refuses to adopt a copy while another node serves the share.
pub(super) fn check_not_a_copy(admin: &Admin, share: &Share) -> Result<(), Problem> {
    let own = admin.store.node();
    let serving = admin.store.with_state(|state| {
        let VolumeRefusal::OtherDirectory { .. } = state.volume_refusal(own, share.id)? else {
            return None;
        };
        let serves = |node: &&Node| !node.is_voter_only() && node.serves(share.id);
        state.nodes().find(serves).map(|node| node.id)
    });
    serving.map_or(Ok(()), |node| {
        Err(conflict(format!(
            "node {node} serves another directory at {}: mount its file system at this node instead, or stop the nodes that have the wrong directory first",
            share.settings.path
        )))
    })
}

/// Makes this node's directory the share's, and waits until it is served. Returns the warnings.
pub(super) async fn adopt(admin: &Admin, share: &Share) -> Result<Vec<String>, Problem> {
    let (store, path) = (&admin.store, &share.settings.path);
    let marker = marker_at(path).await;
    let marker = marker.ok_or_else(|| conflict(format!("the marker in {path} cannot be read")))?;
    let previous = other_owner(store, &marker);
    let ownership = store.with_state(|state| state.share_volume(share.id).ownership);
    let command = if previous.is_some() || ownership != VolumeOwnership::ByMarker {
        VolumeCommand::TakeOver
    } else {
        VolumeCommand::Confirm {
            node: store.node(),
            marker_inode: marker.inode,
        }
    };
    _ = carry_out(admin, Command::Volume(share.id, command)).await?;
    wait_until_served(admin, share).await?;
    let stopped = previous.map(|owner| format!("cluster {owner} no longer serves {path}"));
    Ok(stopped.into_iter().collect())
}

async fn wait_until_served(admin: &Admin, share: &Share) -> Result<(), Problem> {
    let (store, server) = (&admin.store, admin.current.read().clone());
    let Some(server) = server else { return Ok(()) };
    server.share_health.request_check_of(share.id);
    let deadline = Instant::now() + takeover_wait(store) + CHECKS_MAX;
    while let Some(trouble) = server.share_health.trouble(share.id) {
        if trouble.is_served() {
            break;
        }
        if Instant::now() >= deadline {
            let refusal = store.with_state(|s| s.volume_refusal(store.node(), share.id).cloned());
            let because = refusal.map_or_else(|| trouble.to_string(), |why| why.to_string());
            return Err(conflict(format!(
                "{} is still not served at this node: {because}; `holdfast status` shows the remedy",
                share.name
            )));
        }
        tokio::time::sleep(POLL).await;
    }
    Ok(())
}
