//! Whether the nodes of a cluster see each other's changes on a share's file system: they change a
//! file in turns, and the others look at once.
//!
//! Records and leases keep clients apart; they cannot help when a node reads from a cache what
//! another one wrote over long ago.

use std::{path::PathBuf, time::Duration};

use admin_api::shares::CoherenceView;
use holdfast_base::{
    clock::unix_ms,
    may_hang,
    peers::{self, PeerCall, PeerError},
};
use persistence::Store;
use persistence_model::{Coherence, Node, NodeId};
use serde::{Deserialize, Serialize};
use smb_backend::{CoherenceCheck, Sight, change_for_check, look_for_check};

/// How often something is changed.
const ROUNDS: u32 = 30;
/// Timeout for one step of one node.
const STEP_MAX: Duration = Duration::from_secs(15);

/// One step of a check at one node.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct CoherenceStep {
    /// The directory of the share.
    path: PathBuf,
    /// Names the check.
    id: u64,
    round: u32,
    /// Change the file before looking at it.
    change: bool,
}

/// What came of it.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub enum Report {
    /// The file as this node sees it.
    Seen {
        /// The file's data, name and attributes.
        sight: Sight,
        /// Milliseconds since 1970 by the node's clock.
        clock_ms: u64,
    },
    /// The node could not take part.
    Failed {
        /// The reason, for the operator.
        because: String,
    },
}

/// Carries out a step for another node.
pub async fn answer(step: CoherenceStep) -> Report {
    let done = may_hang::start(move || {
        if step.change {
            change_for_check(&step.path, step.id, step.round)?;
        }
        look_for_check(&step.path, step.id, step.round)
    });
    match done.await {
        Ok(Ok(sight)) => Report::Seen {
            sight,
            clock_ms: unix_ms(),
        },
        Ok(Err(error)) => Report::Failed {
            because: error.to_string(),
        },
        Err(error) => Report::Failed {
            because: error.to_string(),
        },
    }
}

/// Has all live nodes check a directory.
///
/// # Errors
/// A node does not see the directory as this one does, or does not answer: the text names it.
pub async fn verify(store: &Store, path: PathBuf) -> Result<Coherence, CoherenceError> {
    let nodes: Vec<NodeId> = store.with_state(|state| {
        state
            .nodes()
            .filter(|node| Node::is_live(node) && !node.is_voter_only())
            .map(|node| node.id)
            .collect()
    });
    if store.with_state(|state| state.device_at(&path.to_string_lossy()).is_some()) {
        return Err(CoherenceError::OneOwner);
    }
    let id = uuid::Uuid::new_v4().as_u64_pair().0;
    let begun = {
        let path = path.clone();
        may_hang::start(move || CoherenceCheck::begin(&path, id)).await
    };
    let shown = path.display().to_string();
    let check = match begun {
        Ok(Ok(check)) => check,
        Ok(Err(error)) => return Err(CoherenceError::NotWritable(shown, error.to_string())),
        Err(error) => return Err(CoherenceError::NotWritable(shown, error.to_string())),
    };
    let found = rounds(store, &nodes, &path, id).await;
    // Removing it may take as long as everything else on a slow file system.
    let _ = may_hang::start(move || drop(check)).await;
    found
}

async fn rounds(
    store: &Store,
    nodes: &[NodeId],
    path: &std::path::Path,
    id: u64,
) -> Result<Coherence, CoherenceError> {
    let mut found = Coherence {
        checked_unix_s: unix_ms() / 1000,
        nodes: nodes.to_vec(),
        ..Coherence::default()
    };
    // Everybody looks first, so that there is something to remember.
    for round in 0..=ROUNDS {
        let writer = nodes[usize::try_from(round).unwrap_or(0) % nodes.len()];
        let step = |change| CoherenceStep {
            path: path.to_owned(),
            id,
            round,
            change,
        };
        let (truth, _) = ask(store, writer, step(round > 0)).await?;
        let others = nodes.iter().filter(|node| **node != writer);
        let looks =
            futures::future::join_all(others.map(|node| ask(store, *node, step(false)))).await;
        for seen in looks {
            let (seen, clocks_ms) = seen?;
            found.looks += 1;
            found.old_data += u32::from(seen.data != Some(round));
            found.old_names += u32::from(seen.name != Some(round));
            found.old_attributes += u32::from(
                seen.attribute != truth.attribute || seen.modified_ns != truth.modified_ns,
            );
            found.other_inodes += u32::from(seen.inode != truth.inode);
            found.open_locks += u32::from(!seen.is_locked);
            found.clocks_ms = found.clocks_ms.max(clocks_ms);
        }
    }
    Ok(found)
}

/// What a node sees, and by how much its clock differs from this one's, as far as the time of the
/// answer shows it.
async fn ask(
    store: &Store,
    node: NodeId,
    step: CoherenceStep,
) -> Result<(Sight, u32), CoherenceError> {
    let path = step.path.display().to_string();
    let before = unix_ms();
    let report = peers::ask(store, node, &step, STEP_MAX).await;
    let after = unix_ms();
    match report.map_err(|error| CoherenceError::NoReply(node, error))? {
        Report::Seen { sight, clock_ms } => {
            let apart = before
                .saturating_sub(clock_ms)
                .max(clock_ms.saturating_sub(after));
            Ok((sight, u32::try_from(apart).unwrap_or(u32::MAX)))
        }
        Report::Failed { because } => Err(CoherenceError::NotVisible(node, path, because)),
    }
}

/// What a check has found, for the operator.
pub fn view(found: &Coherence) -> CoherenceView {
    CoherenceView {
        good: found.is_good(),
        faults: faults(found),
        checked_unix_s: found.checked_unix_s,
        nodes: found.nodes.iter().map(|node| node.0).collect(),
        clocks_ms: found.clocks_ms,
    }
}

/// What is wrong, for the operator; empty when nothing is.
fn faults(found: &Coherence) -> Vec<String> {
    let of = |count: u32, what: &str| {
        (count > 0).then(|| {
            format!(
                "{count} of {} reads through another node {what}",
                found.looks
            )
        })
    };
    [
        of(found.old_data, "saw stale data"),
        of(found.old_names, "saw stale names"),
        of(found.old_attributes, "saw stale attributes or times"),
        of(found.other_inodes, "saw a different inode number"),
        of(found.open_locks, "got a lock that was already held"),
    ]
    .into_iter()
    .flatten()
    .collect()
}

impl PeerCall for CoherenceStep {
    const NAME: &str = "coherence";
    type Reply = Report;
}

/// Why a check has no result.
#[derive(Debug, thiserror::Error)]
pub enum CoherenceError {
    /// The directory is on failover storage.
    #[error("only the owner of its storage has the share mounted, so there is nothing to compare")]
    OneOwner,
    /// The directory, and why this node cannot write there.
    #[error("this node cannot write in {0}: {1}")]
    NotWritable(String, String),
    /// A node does not answer.
    #[error("node {0} does not take part: {1}")]
    NoReply(NodeId, PeerError),
    /// A node does not find the test file in the directory, for this reason.
    #[error(
        "node {0} does not see in {1} what this node wrote there ({2}): is the same file system mounted?"
    )]
    NotVisible(NodeId, String, String),
}
