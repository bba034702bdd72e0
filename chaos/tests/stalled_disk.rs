//! The data directories of real nodes stall: each is a frozen ext4 on a loop device, in a mount
//! namespace of the test's own. The nodes have the default node lease, and a fence.
#![allow(clippy::unwrap_used, reason = "tests")]

use std::path::Path;
use std::process::Command;
use std::time::{Duration, Instant};

use bytes::Bytes;
use chaos::client::{OpenPlan, Try};
use chaos::cluster::{Cluster, ClusterOptions, PLAIN_SHARE};
use holdfast_base::config::{Config, FenceConfig, Takeover};
use lab::{Namespaces, Need};
use rustix::process::Signal;

use crate::hung_share::{Frozen, run, tree};

/// Longer than any machine needs.
const LONG: Duration = Duration::from_secs(240);
/// Longer than a node lease, and than a leader waits for a commit.
const STALL: Duration = Duration::from_secs(4);
const READ_PAUSE: Duration = Duration::from_millis(20);

#[tokio::test(flavor = "multi_thread")]
async fn frozen_data_directories_cost_no_connection_and_run_no_fence() {
    lab::require!(Need::LoopDevice);
    if let Some(dir) = lab::isolated(Namespaces::Machine, "") {
        tokio::time::timeout(LONG, stalls(&dir))
            .await
            .expect("the test ends");
    }
}

async fn stalls(dir: &Path) {
    let options = ClusterOptions {
        loopback: Some("127.91.4".to_owned()),
        ..ClusterOptions::default()
    };
    let mut cluster = Cluster::start(&options).await.unwrap();
    let (fenced, mut disks) = (dir.join("fenced"), Vec::new());
    for node in 0..3 {
        disks.push(move_to_own_disk(&mut cluster, node, dir, &fenced).await);
    }
    let mut readers = Vec::new();
    for node in 0..3 {
        let tree = tree(&cluster, node, PLAIN_SHARE).await;
        let request = OpenPlan::read_write(&format!("file {node}")).request();
        let file = tree.create(&request, Try::default()).await.unwrap().file_id;
        tree.write(file, 0, Bytes::from_static(b"data"), Try::default())
            .await
            .unwrap();
        readers.push((tree, file));
    }
    // Counted from the leader.
    for (round, stalled) in [&[1][..], &[1, 2], &[0], &[0, 1, 2]]
        .into_iter()
        .enumerate()
    {
        let leader = cluster.leader().await.unwrap();
        let frozen = || stalled.iter().map(|after| &disks[(leader + after) % 3]);
        frozen().for_each(Frozen::freeze);
        let began = Instant::now();
        let reading = async {
            let mut pace = tokio::time::interval(READ_PAUSE);
            while began.elapsed() < STALL {
                pace.tick().await;
                for (node, (tree, file)) in readers.iter().enumerate() {
                    let read = tree.read(*file, 0, 4, Try::default()).await;
                    let context = format!("node {node}, leader {leader}, stalled {stalled:?}");
                    assert!(!fenced.exists(), "fenced: {context}\n{}", cluster.log());
                    assert!(read.is_ok(), "{read:?}: {context}\n{}", cluster.log());
                }
            }
        };
        // A change needs the disks of a quorum, and no other disk.
        let mut changing = std::pin::pin!(add_groups(&cluster, leader, round));
        if stalled.len() == 1 {
            tokio::join!(reading, changing);
            frozen().for_each(Frozen::thaw);
        } else {
            tokio::select! {
                () = reading => frozen().for_each(Frozen::thaw),
                () = &mut changing => panic!("committed although {stalled:?} are stalled"),
            }
            changing.await;
        }
    }
    assert!(!fenced.exists(), "{}", cluster.log());
    cluster.stop().await.unwrap();
}

async fn add_groups(cluster: &Cluster, node: usize, round: usize) {
    for number in 0..3 {
        let name = format!("group{round}{number}");
        let (code, said) = cluster
            .command(node, &["group", "add", &name])
            .await
            .unwrap();
        assert_eq!(code, Some(0), "{said}");
    }
}

/// Restarts a node with its data directory on a file system of its own, and with a fence that
/// creates the file `fenced`.
async fn move_to_own_disk(cluster: &mut Cluster, node: usize, dir: &Path, fenced: &Path) -> Frozen {
    let dir = dir.join(node.to_string());
    std::fs::create_dir(&dir).unwrap();
    let disk = Frozen::with_size(&dir, 1 << 30);
    cluster.signal(node, Signal::TERM).unwrap();
    cluster.wait_gone(node).await.unwrap();
    let file = cluster.config_file(node).unwrap();
    let mut config = Config::read(&file).unwrap();
    config.takeover = Takeover::default();
    config.takeover.fence = FenceConfig::Command {
        program: "/bin/touch".into(),
        args: vec![fenced.display().to_string()],
        timeout_ms: 10_000,
    };
    config.write(&file).unwrap();
    let copy = dir.join("mount/data");
    run(Command::new("cp").arg("-a").args([&config.data_dir, &copy]));
    run(Command::new("mount")
        .arg("--bind")
        .args([&copy, &config.data_dir]));
    cluster.restart(node).await.unwrap();
    cluster.wait_ready().await.unwrap();
    disk
}
