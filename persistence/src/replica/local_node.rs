//! This node at work: its replica of the records and the replication that feeds it. Whatever
//! proposes, grants leases or changes the cluster borrows it.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use persistence_model::{Incarnation, Node, NodeId, NodeState, State};
use raftstore::{CallError, RaftStore};
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

use crate::config::StoreConfig;
use crate::events::history::{EventPosition, Scope};
use crate::events::watch::EventStream;
use crate::peer::codec;
use crate::peer::rpc::{Answer, Call};
use crate::replica::state_machine::StateMachine;

/// One node of the cluster, from inside.
pub(crate) struct LocalNode {
    pub(crate) id: NodeId,
    pub(crate) config: StoreConfig,
    pub(crate) replica: Arc<StateMachine>,
    pub(crate) raft: RaftStore,
    /// Fires when the store stops.
    pub(crate) stop: CancellationToken,
    pub(crate) tasks: TaskTracker,
    start: Instant,
}

impl LocalNode {
    pub(crate) fn new(config: StoreConfig, replica: Arc<StateMachine>, raft: RaftStore) -> Self {
        Self {
            id: NodeId(config.identity.node_id),
            start: config.environment.clock.now(),
            config,
            replica,
            raft,
            stop: CancellationToken::new(),
            tasks: TaskTracker::new(),
        }
    }

    /// Runs a task until it ends or the store stops.
    pub(crate) fn spawn(&self, task: impl Future<Output = ()> + Send + 'static) {
        let stop = self.stop.clone();
        self.tasks.spawn(async move {
            stop.run_until_cancelled(task).await;
        });
    }

    pub(crate) fn with_state<R>(&self, read: impl FnOnce(&State) -> R) -> R {
        self.replica.with_state(read)
    }

    /// Monotonic time of this process, ms, by its clock.
    pub(crate) fn now_ms(&self) -> u64 {
        u64::try_from(self.config.environment.clock.since(self.start).as_millis())
            .unwrap_or(u64::MAX)
    }

    /// Whether this node leads, as far as it knows.
    pub(crate) fn leads(&self) -> bool {
        self.raft
            .leader()
            .is_some_and(|leader| leader.node_id == self.id.0)
    }

    /// The nodes that are not declared dead, with their incarnations.
    pub(crate) fn live_nodes(&self) -> Vec<(NodeId, Incarnation)> {
        self.with_state(|state| {
            state
                .nodes()
                .filter(|node| node.is_live())
                .map(|node| (node.id, node.incarnation))
                .collect()
        })
    }

    /// The incarnation of a node that is not declared dead.
    pub(crate) fn live_incarnation(&self, node: NodeId) -> Option<Incarnation> {
        self.with_state(|state| {
            state
                .node(node)
                .filter(|node| Node::is_live(node))
                .map(|node| node.incarnation)
        })
    }

    /// The incarnation of a node that may still write: a live one, or one whose files are blocked.
    pub(crate) fn writing_incarnation(&self, node: NodeId) -> Option<Incarnation> {
        self.with_state(|state| {
            let live = state.node(node).filter(|node| node.is_live());
            (live.map(|node| node.incarnation)).or_else(|| state.unfenced_incarnation(node))
        })
    }

    /// Tells whether this replica has applied the end of an incarnation, and needs no evidence
    /// about it any more.
    pub(crate) fn has_ended(&self, node: NodeId, incarnation: Incarnation) -> bool {
        self.with_state(|state| {
            state.unfenced_incarnation(node) != Some(incarnation)
                && state.node(node).is_some_and(|node| {
                    node.incarnation > incarnation
                        || (node.incarnation == incarnation && !node.is_live())
                })
        })
    }

    /// The addresses of the other members.
    pub(crate) fn other_members(&self) -> BTreeMap<u64, String> {
        let members = self.raft.status().members.into_iter();
        let others = members.filter(|(id, _)| *id != self.id.0);
        others.map(|(id, member)| (id, member.address)).collect()
    }

    /// The node that should lead instead of another: a voter that is up and holds most of the log.
    pub(crate) fn successor(&self, instead_of: NodeId) -> Option<NodeId> {
        let status = self.raft.status();
        let is_up = |id: u64| {
            self.with_state(|state| {
                state
                    .node(NodeId(id))
                    .is_some_and(|node| node.state == NodeState::Up)
            })
        };
        let able = status
            .members
            .iter()
            .filter(|(id, member)| **id != instead_of.0 && member.voter && is_up(**id));
        able.max_by_key(|(id, member)| (member.matched, std::cmp::Reverse(**id)))
            .map(|(id, _)| NodeId(*id))
    }

    /// The events that are applied here from now on.
    pub(crate) fn watch(&self, scope: Scope) -> EventStream {
        self.watch_from(self.replica.history.until(), scope)
    }

    pub(crate) fn watch_from(&self, from: EventPosition, scope: Scope) -> EventStream {
        EventStream::new(self.replica.history.clone(), from, scope, self.stop.clone())
    }

    /// Calls another node. An answer that this program does not understand is `Nonsense`.
    pub(crate) async fn call(
        &self,
        node: NodeId,
        call: &Call,
        timeout: Duration,
    ) -> Result<Answer, CallError> {
        let answer = self.raft.call(node.0, codec::encode(call), timeout).await?;
        Ok(codec::decode(&answer).unwrap_or(Answer::Nonsense))
    }
}
