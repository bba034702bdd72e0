//! Samba's client programs and the operator's commands, against a cluster.
#![allow(clippy::unwrap_used, reason = "tests")]

use std::{os::unix::fs::PermissionsExt as _, time::Duration};

use chaos::cluster::{Cluster, PASSWORD};

/// Runs one at a node, as a user with the usual password; all that it prints. `HOST` in an
/// argument is the node's address.
pub(crate) async fn samba(cluster: &Cluster, node: usize, user: &str, words: &[&str]) -> String {
    let at = cluster.nodes[node].smb;
    let output = tokio::process::Command::new(words[0])
        .args([
            format!("--option=smb ports={}", at.port()),
            format!("-U{user}%{PASSWORD}"),
        ])
        .args(
            ["smbclient", "rpcclient", "net"]
                .contains(&words[0])
                .then(|| format!("-p{}", at.port())),
        )
        .args(
            words[1..]
                .iter()
                .map(|word| word.replace("HOST", &at.ip().to_string())),
        )
        .current_dir(cluster.directory())
        .output()
        .await
        .unwrap();
    String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned()
}

/// A command that must succeed.
pub(crate) async fn operator(cluster: &Cluster, node: usize, line: &str) -> String {
    let (code, said) = cluster
        .command(node, &line.split(' ').collect::<Vec<_>>())
        .await
        .unwrap();
    assert_eq!(code, Some(0), "{line}: {said}");
    said
}

/// Names a script as one of all nodes' programs. It runs in the cluster's directory.
pub(crate) async fn install(cluster: &mut Cluster, key: &str, script: &str) {
    let path = cluster.directory().join(key);
    std::fs::write(&path, format!("#!/bin/sh -e\ncd \"${{0%/*}}\"\n{script}\n")).unwrap();
    std::fs::set_permissions(&path, std::fs::Permissions::from_mode(0o755)).unwrap();
    for node in 0..cluster.nodes.len() {
        let file = cluster.config_file(node).unwrap();
        std::fs::write(
            &file,
            format!(
                "programs.{key} = {path:?}\n{}",
                std::fs::read_to_string(&file).unwrap()
            ),
        )
        .unwrap();
        cluster.kill(node).unwrap();
        cluster.restart(node).await.unwrap();
        cluster.wait_ready().await.unwrap();
    }
}

/// Asks until it is so.
pub(crate) async fn until(is_so: impl AsyncFn() -> bool) {
    let mut pace = tokio::time::interval(Duration::from_millis(100));
    let asking = async {
        while !is_so().await {
            pace.tick().await;
        }
    };
    tokio::time::timeout(Duration::from_mins(2), asking)
        .await
        .unwrap();
}

#[track_caller]
pub(crate) fn has(said: &str, expected: &str) {
    assert!(said.contains(expected), "{expected:?} is not in: {said}");
}

/// The log messages of the first node.
pub(crate) fn node_log(cluster: &Cluster) -> String {
    std::fs::read_to_string(cluster.directory().join("node-1/log")).unwrap()
}
