//! The leader raises the format level when every member knows a higher one; every node heeds the
//! cluster configuration.

use std::sync::Arc;
use std::time::Duration;

use persistence_model::Outcome;

use crate::barrier::propose::Proposer;
use crate::cluster::config_record::{ClusterConfig, ConfigChange};
use crate::error::StoreError;
use crate::replica::local_node::LocalNode;
use crate::replica::log_entry::Entry;

/// Pause between two looks at what the members know.
const LOOK_PAUSE: Duration = Duration::from_millis(500);
/// Longest wait for a change.
const CHANGE_MAX: Duration = Duration::from_secs(10);

/// Follows the cluster configuration, and raises its level while this node leads.
pub(crate) async fn run(proposer: Arc<Proposer>) {
    let mut cluster_config = proposer.node.replica.watch_cluster_config();
    loop {
        let present = cluster_config.borrow_and_update().clone();
        apply_cluster_config(&proposer.node, &present);
        let higher = common_level(&proposer.node).filter(|level| *level > present.level);
        if let Some(level) = higher
            && propose_change(&proposer, ConfigChange::Level(level))
                .await
                .is_ok()
        {
            tracing::info!(level, "cluster format level raised");
            continue;
        }
        tokio::select! {
            changed = cluster_config.changed() => if changed.is_err() { return },
            () = tokio::time::sleep(LOOK_PAUSE) => {}
        }
    }
}

/// Turns away nodes that cannot, or may not, take part any more.
pub(crate) fn apply_cluster_config(node: &LocalNode, cluster_config: &ClusterConfig) {
    node.raft.require_version(cluster_config.level);
    node.raft.turn_away(cluster_config.removed.clone());
}

/// The highest level that every member is known to know; `None` unless this node leads and has
/// heard them all.
fn common_level(node: &LocalNode) -> Option<u16> {
    let status = node.raft.status();
    if status
        .leader
        .is_none_or(|leader| leader.node_id != node.id.0)
        || !status.members.contains_key(&node.id.0)
    {
        return None;
    }
    status
        .members
        .values()
        .map(|member| member.newest_version)
        .min()
        .flatten()
}

/// Changes the cluster configuration.
pub(crate) async fn propose_change(
    proposer: &Proposer,
    change: ConfigChange,
) -> Result<(), StoreError> {
    let mut cluster_config = proposer.node.replica.cluster_config();
    // The same answer as everywhere later, but with its reason.
    cluster_config
        .apply(&change)
        .map_err(|because| StoreError::Refused(because.to_owned()))?;
    match proposer
        .propose(Entry::ClusterConfig(change), CHANGE_MAX)
        .await?
    {
        Outcome::Done => Ok(()),
        _ => Err(StoreError::Refused(
            "the cluster changed in the meantime; check `holdfast status` and try again".to_owned(),
        )),
    }
}
