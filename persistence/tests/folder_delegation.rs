//! Clients at two nodes of a cluster with a fence, in their own folders and in one folder.
#![allow(clippy::unwrap_used, reason = "a failing test may panic")]

use crate::common::{Cluster, *};
use persistence_model::*;
use smb_types::CreateAction;

const FILES: u64 = 100;

fn file(inode: u64) -> FileKey {
    FileKey {
        volume: 1,
        inode,
        generation: 1,
        stream: 0,
    }
}

/// A busy machine must not let opens last until they are flushed.
struct NeverOld;

impl raftstore::Watcher for NeverOld {
    fn at(&self, _: u64, point: raftstore::Point) -> raftstore::Reaction {
        match point {
            raftstore::Point::FlushForAge => raftstore::Reaction::Lose,
            _ => raftstore::Reaction::Go,
        }
    }
}

async fn fenced() -> (Cluster, [At; 2]) {
    let fence = persistence::Fence::Command {
        program: "/bin/false".into(),
        args: Vec::new(),
        timeout: SOON,
    };
    let options = ClusterOptions {
        fence,
        ..ClusterOptions::default()
    };
    let cluster = Cluster::new(3, options).await;
    cluster.faults.set_watcher(std::sync::Arc::new(NeverOld));
    let plain = Command::ShareAdd {
        name: "plain".into(),
        settings: ShareSettings {
            path: "/plain".into(),
            ..ShareSettings::default()
        },
        placement: SharePlacement::AllNodes,
    };
    assert_eq!(
        cluster.run(1, plain).await,
        Outcome::ShareAdded { share: ShareId(2) }
    );
    let clients = [cluster.session(1, 2).await, cluster.session(2, 3).await];
    (cluster, clients)
}

/// Creates and closes a file.
async fn create(cluster: &Cluster, at: At, folder: u64, inode: u64) {
    let (store, by) = (cluster.store(at.node.0), at.incarnation);
    let reserve = Command::ReserveOpen(Box::new(OpenRequest {
        share: ShareId(2),
        file: None,
        path: format!("{folder}\\{inode}"),
        claim: Some(NameClaim::new(file(folder), &inode.to_string())),
        ..request(at)
    }));
    let reserved = store.propose_in(Some(file(folder)), reserve).await;
    let Ok(Outcome::Reserved { open, .. }) = reserved else {
        panic!("{reserved:?}");
    };
    let confirm = Command::ConfirmOpen {
        open,
        file: file(inode),
        create_action: CreateAction::Created,
        is_directory: false,
        by,
    };
    assert!(matches!(
        cluster.run(at.node.0, confirm).await,
        Outcome::Opened(_)
    ));
    let closed = cluster
        .run(at.node.0, Command::CloseOpen { open, by })
        .await;
    assert_eq!(closed, Outcome::Closed { delete: None });
}

/// The log entries for one file, while two clients take turns. `place`: folder and inode of a file.
async fn entries_of_file(place: impl Fn(u64, u64) -> (u64, u64)) -> f64 {
    let (cluster, clients) = fenced().await;
    let committed = || cluster.store(3).status().raft.committed;
    let before = committed();
    for number in 0..FILES {
        for (client, at) in (0..).zip(clients) {
            let (folder, inode) = place(client, number);
            create(&cluster, at, folder, inode).await;
        }
    }
    (committed() - before) as f64 / (2 * FILES) as f64
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn new_files_in_own_folders_are_in_no_log() {
    let entries = entries_of_file(|client, number| (client, 10_000 * (client + 1) + number)).await;
    assert!(entries < 0.2, "{entries}");
}

/// The log takes three entries for a new file.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn files_with_alternating_inodes_cost_less_than_in_the_log() {
    let entries = entries_of_file(|client, number| (client, 10_000 + 2 * number + client)).await;
    assert!(entries < 2.0, "{entries}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_shared_folder_costs_at_most_a_tenth_more_than_the_log() {
    let entries = entries_of_file(|client, number| (0, 10_000 * (client + 1) + number)).await;
    assert!(entries < 3.3, "{entries}");
}
