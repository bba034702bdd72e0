//! A Raft snapshot that goes bad on the leader's disk, or on its way, stops no node.
#![allow(clippy::unwrap_used, reason = "tests")]

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use raftstore::{Limits, Point, Reaction, Watcher};

use crate::common::{Cluster, SOON};

/// One node with a purged log, which makes no further snapshot by itself.
async fn purged() -> Cluster {
    let limits = Limits {
        log_entries_kept: 1,
        ..Limits::default()
    };
    let cluster = Cluster::with_limits(1, limits).await;
    let sets = (0..300).map(|n| {
        let cluster = &cluster;
        async move { cluster.set(1, &format!("k{n}"), "v").await.unwrap() }
    });
    futures::future::join_all(sets).await;
    cluster.store(1).snapshot().await.unwrap();
    cluster.status(1, "a purge", |now| now.purged > 0).await;
    cluster
}

fn snapshots(dir: &Path) -> Vec<PathBuf> {
    let files = std::fs::read_dir(dir.join("snapshots")).unwrap();
    files.map(|file| file.unwrap().path()).collect()
}

fn flip(path: &Path) {
    let mut bytes = std::fs::read(path).unwrap();
    let middle = bytes.len() / 2;
    bytes[middle] ^= 1;
    std::fs::write(path, bytes).unwrap();
}

/// Adds node 2, which must catch up without a restart.
async fn a_follower_catches_up(cluster: &mut Cluster) {
    cluster.start(2, None).await;
    let (leader, follower) = (cluster.store(1), cluster.store(2));
    let address = follower.local_addr().to_string();
    leader.add_learner(2, address).await.unwrap();
    let applied = follower.wait_applied(leader.applied(), SOON).await;
    assert_eq!(applied, Ok(()), "{:?}", follower.status().stopped);
    cluster.wait_equal().await;
    assert_eq!(snapshots(&cluster.data_dir(2)).len(), 1);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_leader_replaces_its_snapshot_that_is_corrupt_or_gone() {
    let remove = |path: &Path| std::fs::remove_file(path).unwrap();
    for damage in [flip, remove] {
        let mut cluster = purged().await;
        damage(&snapshots(&cluster.data_dir(1))[0]);
        a_follower_catches_up(&mut cluster).await;
    }
}

/// Corrupts the first snapshot that a node receives, as a leader does that sends it unchecked.
struct Corrupting {
    dir: PathBuf,
    is_done: AtomicBool,
}

impl Watcher for Corrupting {
    fn at(&self, _node: u64, point: Point) -> Reaction {
        if point == Point::SnapshotEnd && !self.is_done.swap(true, Ordering::SeqCst) {
            flip(&snapshots(&self.dir)[0]);
        }
        Reaction::Go
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_follower_discards_a_snapshot_that_arrives_corrupt() {
    let mut cluster = purged().await;
    let watcher = Arc::new(Corrupting {
        dir: cluster.data_dir(2),
        is_done: AtomicBool::new(false),
    });
    cluster.faults.set_watcher(watcher.clone());
    a_follower_catches_up(&mut cluster).await;
    assert!(watcher.is_done.load(Ordering::SeqCst));
}
