//! What smbclient deletes or changes on a share with default settings, and what it leaves alone.
#![allow(clippy::unwrap_used, reason = "tests")]

use chaos::cluster::{Cluster, ClusterOptions, PLAIN_SHARE, USER};

use crate::samba_tools::{has, samba};

async fn start() -> Cluster {
    let options = ClusterOptions {
        nodes: 1,
        ..ClusterOptions::default()
    };
    Cluster::start(&options).await.unwrap()
}

/// A local program in the share's directory.
#[track_caller]
fn sh(cluster: &Cluster, script: &str) {
    let root = cluster.directory().join("shares").join(PLAIN_SHARE);
    let mut shell = std::process::Command::new("sh");
    let status = shell.args(["-ec", script]).current_dir(root).status();
    assert!(status.unwrap().success(), "{script}");
}

async fn smbclient(cluster: &Cluster, commands: &str) -> String {
    let share = format!("//HOST/{PLAIN_SHARE}");
    samba(cluster, 0, USER, &["smbclient", &share, "-c", commands]).await
}

#[tokio::test(flavor = "multi_thread")]
async fn deltree_deletes_a_link_and_not_its_target() {
    let cluster = start().await;
    let files = "umask 0; mkdir -p data/d tree; touch data/f data/d/g; ln -s ../data tree/link";
    sh(&cluster, files);
    smbclient(&cluster, "deltree tree").await;
    sh(&cluster, "test -f data/f; test -f data/d/g; test ! -e tree");
    cluster.stop().await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn rmdir_deletes_no_hidden_entry() {
    let cluster = start().await;
    sh(&cluster, "mkdir -m 777 d; mkfifo d/pipe; ln -s none d/link");
    has(&smbclient(&cluster, "rmdir d").await, "DIRECTORY_NOT_EMPTY");
    sh(&cluster, "test -p d/pipe; test -L d/link");
    cluster.stop().await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn a_local_copy_keeps_its_large_stream() {
    let cluster = start().await;
    let at = |name: &str| cluster.directory().join(name);
    std::fs::write(at("old"), vec![1; 200_000]).unwrap();
    std::fs::write(at("new"), vec![2; 200_000]).unwrap();
    smbclient(&cluster, "put old edited:s; put old deleted:s").await;
    sh(&cluster, "cp -a edited first; cp -a deleted second");
    let commands = "put new edited:s; del deleted; get first:s 1; get second:s 2; get edited:s 3";
    let said = smbclient(&cluster, commands).await;
    for (name, byte) in [("1", 1), ("2", 1), ("3", 2)] {
        let data = std::fs::read(at(name)).unwrap_or_default();
        assert!(data == vec![byte; 200_000], "{name}: {said}");
    }
    cluster.stop().await.unwrap();
}
