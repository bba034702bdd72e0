//! The calling side.

use std::time::Duration;

use admin_api::witness::Silent;
use futures::future::join_all;
use persistence::Store;
use persistence_model::{Node, NodeId};

use super::{
    call::{PagedCall, PeerCall, PeerError, encode},
    long_replies,
};

/// The result of asking several nodes.
#[derive(Debug)]
#[must_use = "the operator must learn of the missing nodes"]
pub struct Replies<T> {
    /// The nodes that have replied.
    pub answered: Vec<(NodeId, T)>,
    /// The other nodes, each with the reason.
    pub missing: Vec<Silent>,
}

impl<T> Replies<T> {
    /// Runs `ask` for all nodes at once.
    pub async fn gather<F: Future<Output = Result<T, PeerError>>>(
        nodes: Vec<NodeId>,
        ask: impl Fn(NodeId) -> F,
    ) -> Self {
        let results = join_all(nodes.clone().into_iter().map(ask)).await;
        let (mut answered, mut missing) = (Vec::new(), Vec::new());
        for (node, result) in nodes.into_iter().zip(results) {
            match result {
                Ok(reply) => answered.push((node, reply)),
                Err(error) => missing.push(Silent {
                    node: node.0,
                    because: error.to_string(),
                }),
            }
        }
        Self { answered, missing }
    }

    /// Asks all other nodes that `has_part`, for what outlasts a node's process. A node that is
    /// down is missing without being asked.
    pub async fn of_others<F: Future<Output = Result<T, PeerError>>>(
        store: &Store,
        has_part: fn(&Node) -> bool,
        ask: impl Fn(NodeId) -> F,
    ) -> Self {
        let others = store.with_state(|records| {
            let others = records
                .nodes()
                .filter(|it| it.id != store.node() && has_part(it));
            others.map(|it| it.id).collect()
        });
        let live = live_others(store);
        let ask_if_live = |node| {
            let asked = live.contains(&node).then(|| ask(node));
            async move { asked.ok_or(PeerError::Down(node))?.await }
        };
        Self::gather(others, ask_if_live).await
    }
}

/// The live nodes except this one.
#[must_use]
pub fn live_others(store: &Store) -> Vec<NodeId> {
    store.with_state(|records| {
        let others = records
            .nodes()
            .filter(|node| node.is_live() && node.id != store.node());
        others.map(|node| node.id).collect()
    })
}

/// Calls one node, which may be this one. The timeout applies to each message of a long reply.
///
/// # Errors
/// There is no complete reply. The node may have acted nevertheless.
pub async fn ask<C: PeerCall>(
    store: &Store,
    node: NodeId,
    call: &C,
    timeout: Duration,
) -> Result<C::Reply, PeerError> {
    let reply = exchange(store, node, encode(call)?, timeout).await?;
    serde_json::from_slice(&reply).map_err(|_| PeerError::Unexpected(node))
}

async fn exchange(
    store: &Store,
    node: NodeId,
    request: Vec<u8>,
    timeout: Duration,
) -> Result<Vec<u8>, PeerError> {
    long_replies::fetch(node, request, |message| {
        store.ask_program(node, message, timeout)
    })
    .await
}

/// Calls several nodes at once.
pub async fn ask_all<C: PeerCall>(
    store: &Store,
    nodes: Vec<NodeId>,
    call: &C,
    timeout: Duration,
) -> Replies<C::Reply> {
    Replies::gather(nodes, |node| ask(store, node, call, timeout)).await
}

/// Fetches all pages from one node.
///
/// # Errors
/// A page is missing.
pub async fn ask_pages<C: PagedCall>(
    store: &Store,
    node: NodeId,
    first: C,
    timeout: Duration,
) -> Result<Vec<C::Item>, PeerError> {
    let (mut items, mut next) = (Vec::new(), None);
    loop {
        let page = ask(store, node, next.as_ref().unwrap_or(&first), timeout).await?;
        next = (first.follow(page, &mut items))
            .map_err(|reason| PeerError::Incomplete(node, reason))?;
        if next.is_none() {
            return Ok(items);
        }
    }
}
