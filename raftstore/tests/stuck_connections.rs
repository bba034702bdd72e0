//! Connections that carry nothing any more, between nodes that are well.
#![allow(clippy::unwrap_used, reason = "tests")]

use std::sync::Arc;
use std::time::Duration;

use crate::common::simulated::Machines;
use raftstore::{CallError, Point, Reaction, Watcher};
use tokio::time::Instant;

/// What a renewal waits at the default node lease.
const TRY_MAX: Duration = Duration::from_millis(500);
/// The default node lease: a node that reaches no leader for longer is fenced.
const NODE_LEASE: Duration = Duration::from_secs(2);

#[tokio::test(start_paused = true)]
async fn a_node_reaches_the_leader_again_within_a_node_lease() {
    for seed in 0..8 {
        let machines = Machines::new(3, seed).await;
        let follower = machines.store(3);
        follower.read_barrier(NODE_LEASE).await.unwrap();
        machines.freeze_connections();
        let frozen = Instant::now();
        while follower.read_barrier(TRY_MAX).await.is_err() {
            assert!(frozen.elapsed() < NODE_LEASE, "seed {seed}");
        }
        assert!(frozen.elapsed() > Duration::ZERO, "nothing was frozen");
        for (store, _) in machines.nodes.values() {
            store.shutdown().await;
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_connection_attempt_that_an_outage_lost_does_not_delay_the_next() {
    let machines = Machines::new(3, 0).await;
    machines
        .faults
        .set_watcher(Arc::new(Outage(Instant::now() + TRY_MAX)));
    // One follower has no connection to the other yet.
    let began = Instant::now();
    let answer = machines.store(3).call(2, Vec::new(), 2 * TRY_MAX).await;
    // These nodes take no calls: the refusal has come over the new connection.
    assert!(
        matches!(answer, Err(CallError::Remote { .. })),
        "{answer:?}"
    );
    assert!(began.elapsed() >= TRY_MAX, "no attempt was lost");
    for (store, _) in machines.nodes.values() {
        store.shutdown().await;
    }
}

/// Connection attempts that begin before this time are never answered.
struct Outage(Instant);

impl Watcher for Outage {
    fn at(&self, _node: u64, point: Point) -> Reaction {
        if point == Point::Connect && Instant::now() < self.0 {
            Reaction::Lose
        } else {
            Reaction::Go
        }
    }
}
