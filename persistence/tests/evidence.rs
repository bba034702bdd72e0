//! An incarnation ends only on evidence that it cannot write any more.
#![allow(clippy::unwrap_used, reason = "a failing test may panic")]

use std::time::Duration;

use persistence::{ExitReporter, Fence, IoGuard, Scope, Store};
use persistence_model::{FileKey, Incarnation, NodeId, OpenId};
use tokio::time::timeout;

use crate::alive::{SHORT_BYTES, long_share};
use crate::common::*;
use crate::fence::{fence_failure, until, with_manual_fence};

/// A cluster that takes silence for death and trusts no refusal, its leader, and the other nodes.
async fn unfenced() -> (Cluster, [u64; 3]) {
    let options = ClusterOptions {
        refusal_proves_exit: false,
        fence: Fence::UnsafeAssumeDead,
        ..ClusterOptions::of_silence()
    };
    let cluster = Cluster::new(3, options).await;
    let (leader, mut ids) = (cluster.authority().await, cluster.ids());
    ids.sort_by_key(|id| *id != leader);
    (cluster, ids.try_into().unwrap())
}

fn held_write(store: &Store) -> IoGuard {
    store.begin_io(FileKey::default(), OpenId(1))
}

/// Waits until the leader reports that an incarnation keeps its handles although its lease is over.
async fn until_blocked(observer: &Store, node: u64, incarnation: Incarnation) {
    until(|| {
        let record = observer.with_state(|state| state.node(NodeId(node)).cloned().unwrap());
        assert!(record.is_live() && record.incarnation == incarnation);
        fence_failure(observer, node).is_some()
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_leader_that_stops_keeps_its_handles_until_its_write_returns() {
    let (cluster, [leader, other, _]) = unfenced().await;
    let store = cluster.store(leader).clone();
    let (write, incarnation) = (held_write(&store), store.incarnation().unwrap());
    let mut events = cluster.store(other).watch_new(Scope::All);
    let stopping = tokio::spawn(async move { store.shutdown().await });
    until_blocked(cluster.store(other), leader, incarnation).await;
    assert!(!stopping.is_finished() && !cluster.store(leader).lease_valid());
    drop(write);
    assert_eq!(death(&mut events, NodeId(leader)).await, incarnation);
    timeout(SOON, stopping).await.unwrap().unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_that_stops_with_a_write_in_progress_is_fenced() {
    let (cluster, mut runs, [_, node, _]) = with_manual_fence().await;
    let store = cluster.store(node).clone();
    let _write = held_write(&store);
    let stopping = tokio::spawn(async move { store.shutdown().await });
    let (fenced, result) = timeout(SOON, runs.recv()).await.unwrap().unwrap();
    assert!(fenced == NodeId(node) && !stopping.is_finished());
    result.send(Ok(())).unwrap();
    tokio::spawn(async move {
        while let Some((_, repeated)) = runs.recv().await {
            _ = repeated.send(Ok(()));
        }
    });
    timeout(SOON, stopping).await.unwrap().unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_watchdog_stays_armed_while_a_write_is_in_progress() {
    let device = tempfile::NamedTempFile::new().unwrap();
    let options = ClusterOptions {
        fence: Fence::Watchdog {
            device: device.path().into(),
            timeout: SOON,
        },
        ..ClusterOptions::default()
    };
    let cluster = Cluster::new(1, options).await;
    let is_disarmed = || std::fs::read(device.path()).unwrap().contains(&b'V');
    let write = held_write(cluster.store(1));
    let mut stopping = Box::pin(cluster.store(1).shutdown());
    assert!(
        timeout(Duration::from_millis(300), &mut stopping)
            .await
            .is_err()
    );
    assert!(!is_disarmed());
    drop(write);
    timeout(SOON, stopping).await.unwrap();
    assert!(is_disarmed());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_stalled_node_begins_no_incarnation_before_its_write_returns() {
    let (cluster, [leader, node, other]) = unfenced().await;
    let store = cluster.store(node);
    let (write, incarnation) = (held_write(store), store.incarnation().unwrap());
    for from in [leader, other] {
        cluster.faults.narrow(from, node, SHORT_BYTES);
    }
    let _long = crate::barrier::asked(cluster.store(leader), long_share());
    until(|| store.incarnation().is_none()).await;
    cluster.faults.heal();
    until_blocked(store, node, incarnation).await;
    drop(write);
    assert!(store.wait_serving(SOON).await.unwrap() > incarnation);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_process_whose_port_refuses_keeps_its_handles_until_its_exit_is_complete() {
    let (mut cluster, [leader, node, _]) = unfenced().await;
    let incarnation = cluster.store(node).incarnation().unwrap();
    let reporter = ExitReporter::new(cluster.store(node).exit_report().unwrap()).unwrap();
    reporter.exiting().await;
    cluster.kill(node).await;
    until_blocked(cluster.store(leader), node, incarnation).await;
    let mut events = cluster.store(leader).watch_new(Scope::All);
    timeout(SOON, reporter.exited()).await.unwrap();
    assert_eq!(death(&mut events, NodeId(node)).await, incarnation);
    let deaths = cluster.nodes.values().flat_map(Store::deaths);
    assert_eq!(deaths.filter(|death| death.is_process_gone).count(), 1);

    // A late report concerns no later incarnation.
    cluster.start(node).await;
    let next = cluster.store(node).wait_serving(SOON).await.unwrap();
    timeout(SOON, reporter.exited()).await.unwrap();
    cluster.store(node).read_barrier().await.unwrap();
    assert_eq!(cluster.store(node).incarnation(), Some(next));
}
