//! Disks that complete nothing for a while, in simulated time.
#![allow(clippy::unwrap_used, reason = "tests")]

use std::sync::Arc;
use std::time::Duration;

use raftstore::{Class, Point, Reaction, Watcher};
use tokio::time::{Instant, sleep, timeout};

use crate::common::simulated::Machines;

/// What the renewal of a node lease may take.
const QUICK: Duration = Duration::from_millis(250);
/// Nearly as long as a node works from memory.
const STALL: Duration = Duration::from_secs(9);
const LONG: Duration = Duration::from_secs(60);

#[tokio::test(start_paused = true)]
async fn a_node_with_a_stalled_disk_keeps_applying() {
    for stalled in [1, 2] {
        let machines = Machines::new(3, stalled).await;
        let leader = machines.store(1).leader();
        stall(&machines, &[stalled]);
        let began = Instant::now();
        while began.elapsed() < STALL {
            assert!(
                set(&machines, stalled, Class::Persistent, QUICK).await,
                "node {stalled} after {:?}",
                began.elapsed()
            );
            machines.store(stalled).snapshot().await.unwrap();
            machines.store(stalled).read_barrier(QUICK).await.unwrap();
            sleep(QUICK / 10).await;
        }
        assert_eq!(machines.store(3).leader(), leader);
    }
}

#[tokio::test(start_paused = true)]
async fn a_stalled_majority_commits_nothing_and_keeps_its_leader() {
    for stalled in [&[2, 3][..], &[1, 2], &[1, 2, 3]] {
        let machines = Machines::new(3, 7).await;
        let leader = machines.store(1).leader();
        stall(&machines, stalled);
        let began = Instant::now();
        while began.elapsed() < 3 * STALL {
            assert!(!set(&machines, 1, Class::Volatile, QUICK).await);
            for node in 1..=3 {
                let read = machines.store(node).read_barrier(QUICK).await;
                assert!(
                    read.is_ok(),
                    "{stalled:?}: node {node} after {:?}",
                    began.elapsed()
                );
            }
        }
        assert_eq!(machines.store(3).leader(), leader, "{stalled:?}");
        stall(&machines, &[]);
        assert!(set(&machines, 2, Class::Persistent, LONG).await);
    }
}

/// The former leader cannot save its vote for the next one.
#[tokio::test(start_paused = true)]
async fn a_disk_that_stays_stalled_ends_leading_and_applying() {
    for stalled in [1, 2] {
        let machines = Machines::new(3, stalled).await;
        stall(&machines, &[stalled]);
        let began = Instant::now();
        while began.elapsed() < 2 * STALL {
            assert!(
                set(&machines, 3, Class::Persistent, QUICK).await,
                "node {stalled} after {:?}",
                began.elapsed()
            );
            sleep(QUICK / 10).await;
        }
        let (store, leader) = (machines.store(stalled), machines.store(3).leader());
        assert_ne!(leader.unwrap().node_id, stalled);
        assert_eq!(store.leader(), leader);
        assert!(store.read_barrier(STALL).await.is_err());
        stall(&machines, &[]);
        store.read_barrier(LONG).await.unwrap();
    }
}

/// A state that is ahead of the log's files would keep the node from starting.
#[tokio::test(start_paused = true)]
async fn a_node_that_is_killed_during_a_stall_starts_again() {
    for stalled in [1, 2] {
        let mut machines = Machines::new(3, stalled).await;
        stall(&machines, &[stalled]);
        assert!(set(&machines, stalled, Class::Persistent, QUICK).await);
        sleep(4 * QUICK).await;
        machines.disks[&stalled].kill();
        stall(&machines, &[]);
        timeout(LONG, machines.store(stalled).shutdown())
            .await
            .unwrap();
        machines.start(stalled).await.unwrap();
        machines.store(stalled).read_barrier(LONG).await.unwrap();
        assert!(machines.nodes[&stalled].1.get("key").is_some());
    }
}

/// Stalls the disks of these nodes, and of no others.
fn stall(machines: &Machines, nodes: &[u64]) {
    struct Stalled(Vec<u64>);
    impl Watcher for Stalled {
        fn at(&self, node: u64, point: Point) -> Reaction {
            if point == Point::LogWait && self.0.contains(&node) {
                Reaction::Hold
            } else {
                Reaction::Go
            }
        }
    }
    machines
        .faults
        .set_watcher(Arc::new(Stalled(nodes.to_vec())));
}

async fn set(machines: &Machines, node: u64, class: Class, within: Duration) -> bool {
    let proposed = machines
        .store(node)
        .propose(b"key=value".to_vec(), class, within);
    proposed.await.is_ok()
}
