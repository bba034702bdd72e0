//! Nodes that have lost their records: they do not vote as if they were new, and who still holds
//! what they lost keeps it.
#![allow(clippy::unwrap_used, reason = "tests")]

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use crate::common::{Cluster, Map, SOON};
use raftstore::offline::{self, OfflineError, RepairStep};
use raftstore::{Class, MembershipError, RaftStore, StartError, member_mark};
use tokio::time::Instant;

/// Long enough for many elections.
const NO_LEADER_WAIT: Duration = Duration::from_secs(3);

/// Ends a node without a word, as far as its directory can tell: the mark of a clean stop is taken
/// back.
async fn kill(cluster: &mut Cluster, id: u64) -> std::net::SocketAddr {
    let marker = cluster.data_dir(id).join("last-run");
    let running = std::fs::read(&marker).unwrap();
    let address = cluster.stop(id).await;
    free(&cluster.data_dir(id)).await;
    std::fs::write(&marker, running).unwrap();
    address
}

/// A stopped node in the same process needs a moment to let go of its directory.
async fn free(dir: &Path) {
    let deadline = Instant::now() + SOON;
    while matches!(offline::check(dir, |_| {}), Err(OfflineError::InUse(_))) {
        assert!(Instant::now() < deadline);
        tokio::time::sleep(Duration::from_millis(5)).await;
    }
}

/// What vanishes of a node's records.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Gone {
    Records,
    Log,
    LogAndMarker,
}

impl Gone {
    fn vanish(self, dir: &Path) {
        match self {
            Self::Records => std::fs::remove_dir_all(dir).unwrap(),
            Self::Log => std::fs::remove_dir_all(dir.join("log")).unwrap(),
            Self::LogAndMarker => {
                std::fs::remove_dir_all(dir.join("log")).unwrap();
                std::fs::remove_file(dir.join("last-run")).unwrap();
            }
        }
    }
}

/// A user is added while node 2 is away; then 1 and 3 are killed, and what 3 held is lost. Only
/// node 1 holds the user now.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_that_lost_its_log_does_not_elect_a_leader_without_what_it_acknowledged() {
    for gone in [Gone::Records, Gone::Log, Gone::LogAndMarker] {
        let mut cluster = Cluster::new(3).await;
        cluster.set(1, "before", "all").await.unwrap();
        cluster.wait_equal().await;
        let second = kill(&mut cluster, 2).await;
        cluster.leader(&[]).await;
        cluster.set(1, "user", "alice").await.unwrap();
        let (first, third) = (kill(&mut cluster, 1).await, kill(&mut cluster, 3).await);
        let dir = cluster.data_dir(3);
        gone.vanish(&dir);

        cluster.start(2, Some(second)).await;
        let started =
            RaftStore::start(cluster.config(3, Some(third)), Arc::new(Map::default())).await;
        let refused = started
            .err()
            .unwrap_or_else(|| panic!("{gone:?}: it starts"))
            .to_string();
        assert!(
            refused.contains("node 3") && refused.contains(dir.to_str().unwrap()),
            "{gone:?}: {refused}"
        );
        assert!(
            refused.contains("Raft log") && refused.contains("--refill"),
            "{gone:?}: {refused}"
        );
        match offline::check(&dir, |_| {}) {
            Ok(report) => assert!(
                gone != Gone::Records && !report.is_sound(),
                "{gone:?}: {report:?}"
            ),
            Err(err) => assert!(
                gone == Gone::Records && matches!(err, OfflineError::Lost(_)),
                "{gone:?}: {err}"
            ),
        }

        let mut config = cluster.config(3, Some(third));
        config.refill = true;
        let map = Arc::new(Map::default());
        let store = crate::common::start_patiently(config, map.clone()).await;
        let address = store.local_addr();
        cluster.nodes.insert(
            3,
            crate::common::Node {
                store,
                map,
                address,
            },
        );
        assert!(
            matches!(
                cluster.store(3).bootstrap().await,
                Err(MembershipError::Refused(_))
            ),
            "{gone:?}: it begins no cluster"
        );
        let alone = cluster
            .store(2)
            .propose(b"user=mallory".to_vec(), Class::Persistent, NO_LEADER_WAIT)
            .await;
        assert!(
            alone.is_err(),
            "{gone:?}: two nodes elected a leader, and neither holds the user: {alone:?}"
        );
        // The leader of before is remembered until there is another one.
        assert!(
            [2, 3].iter().all(|id| cluster
                .store(*id)
                .leader()
                .is_none_or(|leader| leader.node_id == 1)),
            "{gone:?}"
        );
        assert!(cluster.store(3).status().in_doubt);

        cluster.start(1, Some(first)).await;
        cluster.set(2, "after", "all").await.unwrap();
        cluster.wait_equal().await;
        for (id, node) in &cluster.nodes {
            assert_eq!(
                node.map.get("user"),
                Some((1, "alice".to_owned())),
                "{gone:?}: node {id}"
            );
        }
        // It votes again when it holds everything: with node 1 gone it makes the majority.
        let deadline = Instant::now() + SOON;
        while cluster.store(3).status().in_doubt {
            assert!(
                Instant::now() < deadline,
                "{gone:?}: {:?}",
                cluster.store(3).status()
            );
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
        cluster.stop(1).await;
        cluster.set(2, "majority", "yes").await.unwrap();
        assert_eq!(
            cluster.nodes[&2].map.get("user"),
            Some((1, "alice".to_owned()))
        );
    }
}

/// Two of three nodes were set up anew, as if the third did not count. It is the only one that
/// holds what was acknowledged.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_only_node_that_holds_what_was_acknowledged_throws_nothing_away() {
    let mut cluster = Cluster::new(3).await;
    cluster.set(1, "user", "alice").await.unwrap();
    cluster.wait_equal().await;
    let first = kill(&mut cluster, 1).await;
    let (second, third) = (kill(&mut cluster, 2).await, kill(&mut cluster, 3).await);
    for id in [2, 3] {
        std::fs::remove_dir_all(cluster.data_dir(id)).unwrap();
        std::fs::remove_file(member_mark(&cluster.data_dir(id))).unwrap();
    }
    cluster.start(2, Some(second)).await;
    cluster.store(2).bootstrap().await.unwrap();
    cluster.start(3, Some(third)).await;
    cluster
        .store(2)
        .add_learner(3, third.to_string())
        .await
        .unwrap();
    cluster.store(2).promote(3).await.unwrap();
    // Later terms than the old cluster had: otherwise its node would not follow.
    for leader in [3, 2, 3, 2, 3, 2] {
        cluster.store(2).transfer_leader(leader).await.unwrap();
    }
    cluster
        .store(2)
        .add_learner(1, first.to_string())
        .await
        .unwrap();

    cluster.start(1, Some(first)).await;
    let why = tokio::time::timeout(SOON, cluster.store(1).stopped())
        .await
        .unwrap();
    assert!(
        why.contains("leader lacks") && why.contains("holdfast store backup"),
        "{why}"
    );
    cluster.stop(1).await;
    let dir = cluster.data_dir(1);
    free(&dir).await;
    let refused = RaftStore::start(cluster.config(1, Some(first)), Arc::new(Map::default()))
        .await
        .err()
        .unwrap();
    assert!(
        matches!(refused, StartError::HoldsMore { node: 1, .. }),
        "{refused}"
    );
    assert!(!offline::check(&dir, |_| {}).unwrap().is_sound());
    assert_eq!(
        offline::plan(&dir).unwrap().1.steps,
        [RepairStep::Refill],
        "and that only when it is told to"
    );
    assert!(matches!(
        offline::repair(&dir, false),
        Err(OfflineError::Refused(_))
    ));
    let state = offline::replay(&dir, &Map::default()).unwrap();
    let (backup, ..) = state.export(Default::default(), Vec::new()).unwrap();
    assert!(
        backup.windows(5).any(|bytes| bytes == b"alice"),
        "what only this node holds can be saved"
    );

    let mut config = cluster.config(1, Some(first));
    config.refill = true;
    let map = Arc::new(Map::default());
    let store = crate::common::start_patiently(config, map.clone()).await;
    cluster.nodes.insert(
        1,
        crate::common::Node {
            store,
            map,
            address: first,
        },
    );
    cluster.set(2, "after", "all").await.unwrap();
    cluster.wait_equal().await;
    assert_eq!(cluster.nodes[&1].map.get("user"), None);
    let kept: Vec<PathBuf> = std::fs::read_dir(dir.join("damaged-1/db"))
        .unwrap()
        .map(|item| item.unwrap().path())
        .collect();
    assert!(!kept.is_empty(), "what it held is kept");
}

/// Replaces a directory by a copy of another one, as a restore from a file backup does.
fn copy(from: &Path, to: &Path) {
    _ = std::fs::remove_dir_all(to);
    let mut command = std::process::Command::new("cp");
    assert!(
        command
            .arg("-a")
            .args([from, to])
            .status()
            .unwrap()
            .success()
    );
}

/// Nodes 1 and 3 acknowledge a user. Then node 3 is restored from a backup that is older.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_stale_copy_does_not_elect_a_leader_without_what_the_original_acknowledged() {
    let mut cluster = Cluster::new(3).await;
    let (dir, backup) = (cluster.data_dir(3), cluster.dir.path().join("backup"));
    cluster.set(1, "before", "all").await.unwrap();
    cluster.wait_equal().await;
    cluster.status(3, "no doubt", |now| !now.in_doubt).await;
    let third = cluster.stop(3).await;
    free(&dir).await;
    copy(&dir, &backup);
    cluster.start(3, Some(third)).await;
    assert!(!cluster.store(3).status().in_doubt, "the original");
    let second = cluster.stop(2).await;
    cluster.set(1, "user", "alice").await.unwrap();
    let first = cluster.stop(1).await;
    cluster.stop(3).await;
    free(&dir).await;
    copy(&backup, &dir);

    cluster.start(3, Some(third)).await;
    cluster.stop(3).await;
    free(&dir).await;
    let doubt = offline::check(&dir, |_| {}).unwrap().doubt;
    assert_eq!(
        doubt.as_deref(),
        Some("Copied"),
        "a start alone ends no doubt"
    );
    cluster.start(3, Some(third)).await;
    cluster.start(2, Some(second)).await;
    let store = cluster.store(2);
    let alone = store.propose(b"user=mallory".to_vec(), Class::Persistent, NO_LEADER_WAIT);
    assert!(alone.await.is_err(), "neither node holds the user");

    cluster.start(1, Some(first)).await;
    cluster.set(2, "after", "all").await.unwrap();
    cluster.wait_equal().await;
    assert_eq!(cluster.nodes[&3].map.get("user").unwrap().1, "alice");
    cluster.status(3, "no doubt", |now| !now.in_doubt).await;
    kill(&mut cluster, 3).await;
    assert_eq!(offline::check(&dir, |_| {}).unwrap().doubt, None);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn copies_of_all_nodes_continue_with_the_longest_log() {
    let mut cluster = Cluster::new(3).await;
    let mut addresses = vec![(2, cluster.stop(2).await)];
    cluster.set(1, "user", "alice").await.unwrap();
    addresses.extend([(1, cluster.stop(1).await), (3, cluster.stop(3).await)]);
    let moved = cluster.dir.path().join("moved");
    for (id, address) in addresses {
        let dir = cluster.data_dir(id);
        free(&dir).await;
        copy(&dir, &moved);
        copy(&moved, &dir);
        cluster.start(id, Some(address)).await;
        assert!(cluster.store(id).status().in_doubt);
    }
    cluster.set(2, "after", "all").await.unwrap();
    cluster.wait_equal().await;
    assert_eq!(cluster.nodes[&2].map.get("user").unwrap().1, "alice");
}
