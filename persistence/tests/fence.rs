//! With a fence, a silent node keeps its handles until the fence has closed; a dead process needs
//! none.
#![allow(clippy::unwrap_used, reason = "a failing test may panic")]

use std::path::Path;
use std::process::Command;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use crate::common::*;
use futures::future::BoxFuture;
use persistence::{Fence, FenceAgent, Scope, Store, StoreError};
use persistence_model::{Node, NodeId};
use raftstore::{Point, Reaction, Watcher};
use tokio::sync::{mpsc, oneshot};
use tokio::time::timeout;

const LEASE: Duration = Duration::from_secs(3);

fn shell(script: String) -> Fence {
    Fence::Command {
        program: "/bin/sh".into(),
        args: vec!["-c".into(), script],
        timeout: SOON,
    }
}

fn lines(path: &Path) -> Vec<String> {
    std::fs::read_to_string(path)
        .unwrap_or_default()
        .lines()
        .map(str::to_owned)
        .collect()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_silent_node_is_dead_only_behind_its_fence() {
    let dir = tempfile::TempDir::new().unwrap();
    let (gate, told) = (dir.path().join("gate"), dir.path().join("told"));
    assert!(
        Command::new("mkfifo")
            .arg(&gate)
            .status()
            .unwrap()
            .success()
    );
    // The fence says which node it is to fence, and closes when the gate has been opened and
    // closed.
    let fence = shell(format!(
        "echo $HOLDFAST_NODE_ID >> {}; cat {} > /dev/null",
        told.display(),
        gate.display()
    ));
    let cluster = Cluster::new(
        3,
        ClusterOptions {
            lease: LEASE,
            fence,
            ..ClusterOptions::default()
        },
    )
    .await;
    let leader = cluster.authority().await;
    let silent = *cluster.ids().iter().find(|id| **id != leader).unwrap();
    let incarnation = cluster.store(silent).incarnation().unwrap();
    let mut events = cluster.store(leader).watch_new(Scope::All);
    cluster.faults.isolate(silent, &cluster.ids());
    // Opening succeeds when the fence runs.
    let open = tokio::task::spawn_blocking(move || {
        std::fs::OpenOptions::new().write(true).open(gate).unwrap()
    })
    .await
    .unwrap();
    assert!(!cluster.store(silent).lease_valid());
    let live = cluster
        .store(leader)
        .with_state(|state| state.node(NodeId(silent)).unwrap().is_live());
    assert!(live, "not dead while the fence is open");
    drop(open);
    assert_eq!(death(&mut events, NodeId(silent)).await, incarnation);
    assert_eq!(lines(&told), [silent.to_string()]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_fence_that_fails_is_tried_again_and_nobody_is_dead_before_it_succeeds() {
    let dir = tempfile::TempDir::new().unwrap();
    let tried = dir.path().join("tried");
    // It fails the first time.
    let fence = shell(format!(
        "echo try >> {0}; test $(wc -l < {0}) -ge 2",
        tried.display()
    ));
    let mut cluster = Cluster::new(
        3,
        ClusterOptions {
            lease: LEASE,
            fence,
            ..ClusterOptions::default()
        },
    )
    .await;
    let leader = cluster.authority().await;
    let mut others = cluster.ids().into_iter().filter(|id| *id != leader);
    let (silent, crashed) = (others.next().unwrap(), others.next().unwrap());
    let seen = tried.clone();
    let early = std::sync::Arc::new(std::sync::atomic::AtomicBool::new(false));
    let told = early.clone();
    cluster.store(leader).observe(move |event| {
        if matches!(event, persistence_model::Event::NodeDown { node, .. } if node.0 == silent)
            && lines(&seen).len() < 2
        {
            told.store(true, std::sync::atomic::Ordering::SeqCst);
        }
    });
    let mut events = cluster.store(leader).watch_new(Scope::All);
    // A process that is gone touches nothing any more: no fence is run for it.
    cluster.kill(crashed).await;
    death(&mut events, NodeId(crashed)).await;
    assert_eq!(lines(&tried), [""; 0]);
    cluster.start(crashed).await;
    cluster.store(crashed).wait_serving(SOON).await.unwrap();
    cluster.faults.isolate(silent, &cluster.ids());
    death(&mut events, NodeId(silent)).await;
    assert_eq!(lines(&tried).len(), 2);
    assert!(
        !early.load(std::sync::atomic::Ordering::SeqCst),
        "declared dead although the fence had failed"
    );
}

/// A fence that the test answers: each run is a node and the way to its result.
struct Manual(mpsc::UnboundedSender<Run>);
type Run = (NodeId, oneshot::Sender<Result<(), String>>);

impl FenceAgent for Manual {
    fn fence<'a>(&'a self, node: &'a Node) -> BoxFuture<'a, Result<(), String>> {
        let (answer, result) = oneshot::channel();
        drop(self.0.send((node.id, answer)));
        Box::pin(async { result.await.unwrap_or(Err("no route".to_owned())) })
    }
}

/// A cluster with such a fence, its leader, and the other nodes.
pub(crate) async fn with_manual_fence() -> (Cluster, mpsc::UnboundedReceiver<Run>, [u64; 3]) {
    let options = ClusterOptions {
        lease: LEASE,
        ..ClusterOptions::default()
    };
    let cluster = Cluster::new(3, options).await;
    let (sender, runs) = mpsc::unbounded_channel();
    for id in cluster.ids() {
        let agent = Arc::new(Manual(sender.clone()));
        cluster.store(id).fence_with(agent);
    }
    let leader = cluster.authority().await;
    let mut ids = cluster.ids();
    ids.sort_by_key(|id| *id != leader);
    (cluster, runs, ids.try_into().unwrap())
}

pub(crate) async fn until(mut is_so: impl FnMut() -> bool) {
    let wait = async {
        while !is_so() {
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
    };
    timeout(SOON, wait).await.unwrap();
}

pub(crate) fn fence_failure(store: &Store, node: u64) -> Option<String> {
    store.with_state(|state| state.fence_failure(NodeId(node)).map(str::to_owned))
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_that_answers_again_stops_its_fence_and_keeps_its_incarnation() {
    let (cluster, mut runs, [_, silent, other]) = with_manual_fence().await;
    let incarnation = cluster.store(silent).incarnation();
    cluster.faults.isolate(silent, &cluster.ids());
    drop(timeout(SOON, runs.recv()).await.unwrap());
    until(|| fence_failure(cluster.store(other), silent).is_some()).await;
    let (node, mut running) = timeout(SOON, runs.recv()).await.unwrap().unwrap();
    assert_eq!(node, NodeId(silent));
    cluster.faults.heal();
    timeout(SOON, running.closed()).await.unwrap();
    until(|| cluster.store(silent).lease_valid()).await;
    assert_eq!(cluster.store(silent).incarnation(), incarnation);
    until(|| fence_failure(cluster.store(other), silent).is_none()).await;
}

/// Delays the answers to the proposals of one node beyond a lease and its margin.
struct LateAnswers(u64);

impl Watcher for LateAnswers {
    fn at(&self, node: u64, point: Point) -> Reaction {
        if (node, point) == (self.0, Point::ProposeBeforeReturn) {
            Reaction::Wait(2 * LEASE)
        } else {
            Reaction::Go
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_that_waits_for_the_answer_to_its_join_is_not_fenced() {
    let (mut cluster, mut runs, [leader, joining, _]) = with_manual_fence().await;
    cluster.kill(joining).await;
    let is_live = |state: &persistence_model::State| state.node(NodeId(joining)).unwrap().is_live();
    until(|| !cluster.store(leader).with_state(is_live)).await;
    cluster.faults.set_watcher(Arc::new(LateAnswers(joining)));
    cluster.start(joining).await;
    until(|| cluster.store(joining).lease_valid()).await;
    assert!(runs.try_recv().is_err());
}

/// Keeps a node from applying the log, from its first proposal on.
struct StallsAtJoin(u64, AtomicBool);

impl Watcher for StallsAtJoin {
    fn at(&self, node: u64, point: Point) -> Reaction {
        if (node, point) == (self.0, Point::ProposeBeforeSend) {
            self.1.store(true, Ordering::Relaxed);
        }
        if (node, point) == (self.0, Point::ApplyWait) && self.1.load(Ordering::Relaxed) {
            Reaction::Wait(4 * LEASE)
        } else {
            Reaction::Go
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_that_does_not_get_its_own_join_is_not_fenced() {
    let (mut cluster, mut runs, [leader, joining, _]) = with_manual_fence().await;
    cluster.kill(joining).await;
    let is_live = |state: &persistence_model::State| state.node(NodeId(joining)).unwrap().is_live();
    until(|| !cluster.store(leader).with_state(is_live)).await;
    let watcher = StallsAtJoin(joining, AtomicBool::new(false));
    cluster.faults.set_watcher(Arc::new(watcher));
    cluster.start(joining).await;
    until(|| cluster.store(leader).with_state(is_live)).await;
    until(|| !runs.is_empty() || !cluster.store(leader).with_state(is_live)).await;
    assert!(runs.try_recv().is_err());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_fence_is_stopped_when_its_leader_loses_the_quorum() {
    let (cluster, mut runs, [_, silent, other]) = with_manual_fence().await;
    cluster.faults.isolate(silent, &cluster.ids());
    let (_, mut running) = timeout(SOON, runs.recv()).await.unwrap().unwrap();
    cluster.faults.isolate(other, &cluster.ids());
    timeout(SOON, running.closed()).await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_operator_confirms_the_death_of_a_silent_node_only() {
    let (cluster, mut runs, [leader, silent, other]) = with_manual_fence().await;
    let asked = cluster.store(other);
    let refused = asked.confirm_dead(NodeId(silent)).await;
    assert!(
        matches!(&refused, Err(StoreError::Refused(why)) if why.contains("is alive")),
        "{refused:?}"
    );
    assert!(asked.confirm_dead(NodeId(9)).await.is_err());
    cluster.faults.isolate(silent, &cluster.ids());
    drop(timeout(SOON, runs.recv()).await.unwrap());
    until(|| fence_failure(asked, silent).as_deref() == Some("no route")).await;
    for _ in 0..2 {
        asked.confirm_dead(NodeId(silent)).await.unwrap();
        assert!(!asked.with_state(|state| state.node(NodeId(silent)).unwrap().is_live()));
    }
    assert_eq!(fence_failure(asked, silent), None);
    assert!(cluster.store(leader).lease_valid());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_watchdog_is_fed_while_the_lease_holds_and_not_after() {
    let dir = tempfile::TempDir::new().unwrap();
    // All nodes of this process share the one device: what counts is who stops feeding it.
    let device = dir.path().join("watchdog");
    std::fs::write(&device, "").unwrap();
    let fence = Fence::Watchdog {
        device: device.clone(),
        timeout: Duration::from_millis(300),
    };
    let cluster = Cluster::new(
        3,
        ClusterOptions {
            lease: LEASE,
            fence,
            ..ClusterOptions::default()
        },
    )
    .await;
    let fed = || std::fs::metadata(&device).unwrap().len();
    let grows = async {
        let before = fed();
        while fed() < before + 12 {
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
    };
    timeout(SOON, grows).await.unwrap();
    // Everybody is cut off from everybody: no lease is renewed, no watchdog fed.
    for id in cluster.ids() {
        cluster.faults.isolate(id, &cluster.ids());
    }
    let silent = async {
        while cluster
            .ids()
            .iter()
            .any(|id| cluster.store(*id).lease_valid())
        {
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
    };
    timeout(SOON, silent).await.unwrap();
    // A feed that was decided before may still be written, once by each node; each would feed it
    // four times in the length of a lease.
    let last = fed() + 3;
    tokio::time::sleep(LEASE).await;
    assert!(fed() <= last, "fed after the lease was over");
    cluster.faults.heal();
    for id in cluster.ids() {
        cluster.store(id).wait_serving(SOON).await.unwrap();
    }
    timeout(SOON, async {
        while fed() <= last {
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
    })
    .await
    .unwrap();
}

/// How often this process has the file open: a watchdog is armed from its opening to its closing.
fn times_open(path: &Path) -> usize {
    std::fs::read_dir("/proc/self/fd")
        .unwrap()
        .filter_map(|file| std::fs::read_link(file.ok()?.path()).ok())
        .filter(|file| file == path)
        .count()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_watchdog_is_armed_by_the_first_lease_and_disarmed_by_every_orderly_end() {
    let dir = tempfile::TempDir::new().unwrap();
    let device = dir.path().canonicalize().unwrap().join("watchdog");
    std::fs::write(&device, "").unwrap();
    let fence = Fence::Watchdog {
        device: device.clone(),
        timeout: Duration::from_secs(10),
    };
    let options = ClusterOptions {
        fence,
        ..ClusterOptions::default()
    };
    let mut cluster = Cluster::new(3, options).await;
    assert_eq!(times_open(&device), 3);
    // A node that was removed goes on for a while, without a lease.
    cluster.store(1).remove(NodeId(3), false).await.unwrap();
    assert_eq!(times_open(&device), 2);
    for id in cluster.ids() {
        cluster.kill(id).await;
    }
    assert_eq!(times_open(&device), 0);

    // Without a majority it gets no lease: a machine that were reset for that would be reset again
    // and again.
    cluster.start(1).await;
    assert!(!cluster.store(1).quorum().await.is_confirmed);
    assert_eq!(times_open(&device), 0);
    cluster.start(2).await;
    for id in cluster.ids() {
        cluster.store(id).wait_serving(SOON).await.unwrap();
    }
    assert_eq!(times_open(&device), 2);
}
