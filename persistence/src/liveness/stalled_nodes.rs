//! Why nodes apply nothing although they answer: found out by the node that has authority, for
//! operators. Decides nothing.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use persistence_model::NodeId;

use crate::liveness::one_per_node::OnePerNode;
use crate::liveness::progress::Progress;
use crate::replica::local_node::LocalNode;

/// Longest wait for the answer to a long message.
const LONG_MAX: Duration = Duration::from_millis(1000);
/// What a node last told is forgotten after this time: another one has authority, or it is gone.
const FORGET_MS: u64 = 10_000;

/// The nodes that have told lately that they apply nothing.
pub(crate) struct StalledNodes {
    node: Arc<LocalNode>,
    looks: OnePerNode,
    told: Mutex<BTreeMap<NodeId, Report>>,
}

#[derive(Default)]
struct Report {
    at_ms: u64,
    /// Of a node that serves no client before it has caught up.
    progress: Progress,
    applied: u64,
    because: Option<String>,
}

impl StalledNodes {
    pub(crate) fn new(node: Arc<LocalNode>) -> Self {
        Self {
            node,
            looks: OnePerNode::default(),
            told: Mutex::default(),
        }
    }

    /// A node applies nothing. Returns why, if that is known; otherwise it is found out now, in the
    /// background.
    pub(crate) fn stalls(self: &Arc<Self>, node: NodeId) -> Option<String> {
        let because = {
            let mut told = self.told.lock();
            let told = told.entry(node).or_default();
            told.at_ms = self.node.now_ms();
            told.because.clone()
        };
        if because.is_none() {
            let own = self.clone();
            self.node.spawn(async move { own.find_cause(node).await });
        }
        because
    }

    /// A node applies entries again.
    pub(crate) fn goes_on(&self, node: NodeId) {
        self.told.lock().remove(&node);
    }

    /// A node that serves no client before it has caught up tells how far it is. Returns why it
    /// gets no further, if that is so.
    pub(crate) fn catches_up(self: &Arc<Self>, node: NodeId, applied: u64) -> Option<String> {
        let (now_ms, lease) = (self.node.now_ms(), self.node.config.lease);
        let lease_ms = u64::try_from(lease.as_millis()).unwrap_or(u64::MAX);
        let is_stalled = {
            let mut all = self.told.lock();
            let told = all.entry(node).or_default();
            let log = self.node.raft.applied();
            let stalled_ms = told.progress.update(applied, log, now_ms, lease_ms);
            // What a renewal was refused for holds until the node gets on.
            if applied > told.applied && told.applied > 0 {
                told.because = None;
            }
            (told.at_ms, told.applied) = (now_ms, applied);
            stalled_ms > lease_ms || told.because.is_some()
        };
        is_stalled.then(|| self.stalls(node)).flatten()
    }

    /// The nodes that apply nothing at the moment, and why.
    pub(crate) fn all(&self) -> Vec<(NodeId, String)> {
        let now_ms = self.node.now_ms();
        let mut told = self.told.lock();
        told.retain(|_, told| now_ms.saturating_sub(told.at_ms) < FORGET_MS);
        told.iter()
            .filter_map(|(node, told)| Some((*node, told.because.clone()?)))
            .collect()
    }

    async fn find_cause(&self, node: NodeId) {
        let Some(_running) = self.looks.try_start(node) else {
            return;
        };
        let raft = &self.node.raft;
        let takes_long = raft.takes_long_messages(node.0, LONG_MAX).await;
        let status = raft.status();
        let held = (status.members.get(&node.0)).and_then(|member| member.matched);
        let because = if !takes_long {
            "small messages reach it and large ones do not: compare the MTU of its network \
             interface, and of the switch ports on the path, with those of the other nodes"
        } else if held.is_none_or(|held| held < status.applied) {
            "it answers, but does not store Raft entries: check the disk of its data directory"
        } else {
            "it stores Raft entries, but does not apply them: check its log messages and its disk, \
             and restart it"
        };
        tracing::warn!(
            node = node.0,
            because,
            "replication to a node has stalled: it gets no node lease, and its clients fail over"
        );
        if let Some(told) = self.told.lock().get_mut(&node) {
            told.because = Some(because.to_owned());
        }
    }
}
