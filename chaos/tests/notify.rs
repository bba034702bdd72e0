//! A directory that is watched at one node and changed at others, by Samba's client and beside SMB.
#![allow(clippy::unwrap_used, reason = "tests")]

use std::time::Duration;

use chaos::client::{DirectoryWatch, Notice, Session, Tree, Try};
use chaos::cluster::{CA_SHARE, Cluster, ClusterOptions, PASSWORD, USER};
use smb_proto::info::NotifyAction::{self, Added, Removed, RenamedNewName, RenamedOldName};
use tokio::time::timeout;

const PATIENCE: Duration = Duration::from_secs(120);
/// On a busy machine a message may be late, and the answer "list again": the step is repeated.
const TRIES_MAX: usize = 10;

async fn connect(cluster: &Cluster, node: usize, identity: &chaos::client::ClientIdentity) -> Tree {
    let (session, _breaks) = Session::connect(cluster.nodes[node].smb, identity, 0)
        .await
        .unwrap();
    Tree::connect(&session, "HOLDFAST", CA_SHARE).await.unwrap()
}

/// Runs commands with smbclient at a node, or without a node in a shell beside SMB.
async fn run(cluster: &Cluster, node: Option<usize>, commands: &str) {
    let mut program = tokio::process::Command::new(node.map_or("sh", |_| "smbclient"));
    if let Some(at) = node.map(|node| cluster.nodes[node].smb) {
        program.arg(format!("//{}/{CA_SHARE}", at.ip()));
        program
            .args(["-p", &at.port().to_string(), "-U", USER])
            .env("PASSWD", PASSWORD);
    }
    let share = cluster.directory().join("shares").join(CA_SHARE);
    let output = program
        .args(["-c", commands])
        .current_dir(share)
        .output()
        .await
        .unwrap();
    assert!(output.status.success(), "{commands}: {output:?}");
}

async fn next(watch: &mut DirectoryWatch) -> Notice {
    timeout(PATIENCE, watch.next())
        .await
        .expect("silence")
        .expect("the watch has ended")
}

/// The commands bring exactly these notices. `#` stands for a name that is new with each try.
///
/// fanotify(7) tells only root which process made a change. Without root, a notice may therefore
/// come a second time, from a node that shares the kernel with the one that made the change.
async fn expect(
    cluster: &Cluster,
    watch: &mut DirectoryWatch,
    node: Option<usize>,
    commands: &str,
    expected: &[(NotifyAction, &str)],
) {
    let may_repeat = !rustix::process::geteuid().is_root();
    'tries: for _ in 0..TRIES_MAX {
        let fresh = uuid::Uuid::new_v4().simple().to_string();
        watch.drain();
        run(cluster, node, &commands.replace('#', &fresh)).await;
        let mut seen = Vec::new();
        while seen.len() < expected.len() {
            match next(watch).await {
                Notice::ListAgain => continue 'tries,
                Notice::Named(action, name) if name.contains(&fresh) => {
                    let notice = (action, name.replace(&fresh, "#"));
                    if !(may_repeat && seen.contains(&notice)) {
                        seen.push(notice);
                    }
                }
                Notice::Named(..) => {}
            }
        }
        let seen: Vec<_> = seen
            .iter()
            .map(|(action, name)| (*action, name.as_str()))
            .collect();
        return assert_eq!(seen, expected, "{commands}");
    }
    panic!("no names for {commands}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_watch_sees_all_nodes_and_says_when_it_cannot() {
    let mut cluster = Cluster::start(&ClusterOptions::default()).await.unwrap();
    run(&cluster, Some(1), "mkdir Docs; mkdir Docs/sub").await;
    let tree = connect(&cluster, 0, &cluster.identity()).await;
    let watch = &mut DirectoryWatch::start(&tree, "docs", true).await.unwrap();
    let story = [
        (Added, "sub\\#"),
        (RenamedOldName, "sub\\#"),
        (RenamedNewName, "sub\\#2"),
        (Removed, "sub\\#2"),
    ];
    for node in [Some(1), Some(2), Some(0), None] {
        let rename = node.map_or("mv", |_| "rename");
        let commands = format!("mkdir #; cd Docs/sub; mkdir #; {rename} # #2; rmdir #2");
        expect(&cluster, watch, node, &commands, &story).await;
    }
    run(&cluster, Some(1), "rename Docs Moved").await;
    expect(&cluster, watch, Some(2), "mkdir Moved/#", &[(Added, "#")]).await;

    watch.drain();
    cluster.kill(1).unwrap();
    while next(watch).await != Notice::ListAgain {}
    cluster.wait_gone(1).await.unwrap();
    cluster.restart(1).await.unwrap();
    cluster.wait_ready().await.unwrap();
    expect(&cluster, watch, Some(1), "mkdir Moved/#", &[(Added, "#")]).await;
    cluster.stop().await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn a_watcher_that_has_lost_its_node_lists_again() {
    let mut cluster = Cluster::start(&ClusterOptions::default()).await.unwrap();
    let (identity, plan) = (cluster.identity(), DirectoryWatch::plan("docs"));
    let tree = connect(&cluster, 2, &identity).await;
    let opened = tree
        .create(&plan.durable_request(true), Try::default())
        .await
        .unwrap();
    let _first = DirectoryWatch::of(&tree, opened.file_id, false);
    timeout(PATIENCE, tree.session.connection.until_pending(1))
        .await
        .unwrap();
    cluster.kill(2).unwrap();
    cluster.wait_gone(2).await.unwrap();
    run(&cluster, Some(1), "mkdir docs/meanwhile").await;

    let tree = connect(&cluster, 0, &identity).await;
    let back = tree
        .create(&plan.reclaim_request(opened.file_id, None), Try::default())
        .await
        .unwrap();
    let watch = &mut DirectoryWatch::of(&tree, back.file_id, false);
    assert_eq!(next(watch).await, Notice::ListAgain);
    timeout(PATIENCE, tree.session.connection.until_pending(1))
        .await
        .unwrap();
    expect(&cluster, watch, Some(1), "mkdir docs/#", &[(Added, "#")]).await;
    cluster.stop().await.unwrap();
}
