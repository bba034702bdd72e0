//! Nodes with a mount each, of one directory behind FUSE: one node serves unless the mounts are
//! coherent. Judged by what smbclient can read and write.
#![allow(clippy::unwrap_used, reason = "tests")]

use std::{
    os::unix::fs::PermissionsExt as _,
    path::{Path, PathBuf},
    process::Command,
};

use chaos::cluster::{CA_SHARE, Cluster, ClusterOptions, PLAIN_SHARE, Storage, USER};
use lab::{Namespaces, Need};

use crate::samba_tools::{has, operator, samba, until};

const UNCACHED: &str = "-o attr_timeout=0,entry_timeout=0,negative_timeout=0,direct_io";
const CACHED: &str = "-o attr_timeout=3600,entry_timeout=3600,negative_timeout=3600";
const LOCKS: &str = "--multithreaded --enable-lock-forwarding";
/// Each node has its own mount at `at`.
const START: &str = r#"#!/bin/sh -e
here=${0%/*} id=$1
shift
exec unshare --mount sh -ec 'mount --bind "$0" "$1"; shift; exec "$@"' "$here/first$id" "$here/at" "$@"
"#;

fn isolated() -> Option<PathBuf> {
    lab::isolated(Namespaces::Machine, "")
}

fn shell(dir: &Path, script: &str) {
    let status = Command::new("sh")
        .args(["-ec", script])
        .current_dir(dir)
        .status();
    assert!(status.unwrap().success(), "{script}");
}

async fn start(dir: &Path, options: &str) -> Cluster {
    shell(dir, "mkdir -m 777 at data data/share data/plain");
    let each = format!("mkdir first$n; bindfs {options} data first$n");
    shell(dir, &format!("for n in 1 2 3; do {each}; done"));
    shell(dir, "mount --bind data at");
    let start = dir.join("start");
    std::fs::write(&start, START).unwrap();
    std::fs::set_permissions(&start, std::fs::Permissions::from_mode(0o755)).unwrap();
    let options = ClusterOptions {
        storage: Some(Storage {
            directory: dir.join("at"),
            start_with: Some(start),
        }),
        ..ClusterOptions::default()
    };
    Cluster::start(&options).await.unwrap()
}

async fn smbclient(cluster: &Cluster, node: usize, share: &str, commands: &str) -> String {
    let share = format!("//HOST/{share}");
    samba(cluster, node, USER, &["smbclient", &share, "-c", commands]).await
}

async fn servers(cluster: &Cluster, share: &str) -> Vec<usize> {
    let mut serving = Vec::new();
    for node in 0..cluster.nodes.len() {
        let said = smbclient(cluster, node, share, "ls").await;
        serving.extend(said.contains("blocks available").then_some(node));
    }
    serving
}

/// Waits until one node serves the share, and no other.
async fn sole_server(cluster: &Cluster, share: &str) -> usize {
    let found = std::cell::Cell::new(None);
    until(async || {
        let serving = servers(cluster, share).await;
        assert!(serving.len() <= 1, "{share} is served by {serving:?}");
        found.set(serving.first().copied());
        !serving.is_empty()
    })
    .await;
    found.get().unwrap()
}

async fn status_has(cluster: &Cluster, node: usize, words: &str) -> String {
    let status = async || cluster.command(node, &["status"]).await.unwrap().1;
    until(async || status().await.contains(words)).await;
    status().await
}

async fn save(cluster: &Cluster, node: usize, name: &str, text: &str) {
    std::fs::write(cluster.directory().join("local"), text).unwrap();
    let said = smbclient(cluster, node, PLAIN_SHARE, &format!("put local {name}")).await;
    has(&said, "putting file");
}

#[tokio::test(flavor = "multi_thread")]
async fn one_node_serves_incoherent_storage_and_hands_it_over_without_stale_data() {
    lab::require!(Need::Fuse, Need::Root, Need::Program("smbclient"));
    let Some(dir) = isolated() else { return };
    let mut cluster = start(&dir, CACHED).await;
    let first = sole_server(&cluster, PLAIN_SHARE).await;
    sole_server(&cluster, CA_SHARE).await;
    let status = status_has(&cluster, 0, "is not coherent with").await;
    has(&status, "attr_timeout=0,entry_timeout=0");

    // The first node's mount caches the size of one file, and the absence of another.
    save(&cluster, first, "old", "short").await;
    let read = "get old -; get new -";
    has(
        &smbclient(&cluster, first, PLAIN_SHARE, read).await,
        "short",
    );
    let id = |node: usize| cluster.nodes[node].id;
    let drained = operator(&cluster, first, &format!("node drain {}", id(first))).await;
    has(&drained, "safe to stop");
    let [second] = servers(&cluster, PLAIN_SHARE).await[..] else {
        panic!("the drain has not waited for one successor");
    };
    assert_ne!(second, first);
    save(&cluster, second, "old", "a longer text").await;
    save(&cluster, second, "new", "another file").await;

    let third = 3 - first - second;
    operator(&cluster, first, &format!("node undrain {}", id(first))).await;
    operator(&cluster, first, &format!("node drain {}", id(third))).await;
    cluster.kill(second).unwrap();
    assert_eq!(sole_server(&cluster, PLAIN_SHARE).await, first);
    let said = smbclient(&cluster, first, PLAIN_SHARE, read).await;
    has(&said, "a longer text");
    has(&said, "another file");

    cluster.restart(second).await.unwrap();
    for node in &cluster.nodes {
        let (pid, dir) = (node.pid, dir.display());
        let options = format!("{LOCKS} {UNCACHED}");
        let again = format!("cd {dir}; umount -l at; umount -l at; bindfs {options} data at");
        shell(
            Path::new("/"),
            &format!("nsenter -t {pid} -m sh -ec '{again}'"),
        );
    }
    for share in [PLAIN_SHARE, CA_SHARE] {
        until(async || servers(&cluster, share).await == [0, 1, 2]).await;
    }
    cluster.stop().await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn one_node_serves_storage_without_locks_between_nodes() {
    lab::require!(Need::Fuse, Need::Program("smbclient"));
    let Some(dir) = isolated() else { return };
    let cluster = start(&dir, UNCACHED).await;
    sole_server(&cluster, PLAIN_SHARE).await;
    status_has(&cluster, 0, "(no locks between nodes)").await;
    cluster.stop().await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn a_restarted_node_needs_no_other_mount_to_serve_coherent_storage() {
    lab::require!(Need::Fuse, Need::Program("smbclient"));
    let Some(dir) = isolated() else { return };
    let mut cluster = start(&dir, &format!("{LOCKS} {UNCACHED}")).await;
    assert_eq!(servers(&cluster, PLAIN_SHARE).await, [0, 1, 2]);
    let signal = |name: &str| {
        let daemons = "$(grep -las 'firs[t][12]' /proc/[0-9]*/cmdline | cut -d/ -f3)";
        let is_bindfs = "grep -qsx bindfs /proc/$p/comm";
        shell(
            &dir,
            &format!("for p in {daemons}; do ! {is_bindfs} || kill -{name} $p; done"),
        );
    };
    cluster.kill(2).unwrap();
    signal("STOP");
    cluster.restart(2).await.unwrap();
    let list = async || smbclient(&cluster, 2, PLAIN_SHARE, "ls").await;
    until(async || list().await.contains("blocks available")).await;
    signal("CONT");
    cluster.stop().await.unwrap();
}
