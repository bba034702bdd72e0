//! Nodes that may have 1,024 file descriptors, as many services may: a client that takes all it can
//! get costs no node its place.
#![allow(clippy::unwrap_used, reason = "tests")]

use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};

use chaos::client::{OpenPlan, Session, Tree, Try};
use chaos::cluster::{Cluster, ClusterOptions, PLAIN_SHARE, program_beside_us};
use smb_types::NtStatus;

/// More opens than descriptors.
const OPENS: usize = 1100;

/// A program that starts the real one with few descriptors, which it has no right to raise.
fn limited(dir: &Path) -> PathBuf {
    let program = program_beside_us().unwrap();
    let drop_right = if rustix::process::geteuid().is_root() {
        "setpriv --bounding-set=-sys_resource"
    } else {
        ""
    };
    let path = dir.join("limited");
    std::fs::write(
        &path,
        format!(
            "#!/bin/sh\nulimit -n 1024 && exec {drop_right} {} \"$@\"\n",
            program.display()
        ),
    )
    .unwrap();
    std::fs::set_permissions(&path, std::fs::Permissions::from_mode(0o755)).unwrap();
    path
}

#[tokio::test(flavor = "multi_thread")]
async fn one_client_with_every_handle_it_can_get_costs_no_node_its_place() {
    let dir = tempfile::tempdir().unwrap();
    let options = ClusterOptions {
        program: Some(limited(dir.path())),
        loopback: Some("127.0.125".to_owned()),
        ..ClusterOptions::default()
    };
    let cluster = Cluster::start(&options).await.unwrap();
    let incarnations = |status: &serde_json::Value| {
        status["nodes"]
            .as_array()
            .unwrap()
            .iter()
            .map(|node| node["incarnation"].clone())
            .collect::<Vec<_>>()
    };
    let before = incarnations(&cluster.admin_get(0, "/api/v1/status").await.unwrap());
    let mut greedy = Vec::new();
    for node in &cluster.nodes {
        let limits = std::fs::read_to_string(format!("/proc/{}/limits", node.pid)).unwrap();
        assert!(
            limits
                .lines()
                .any(|line| line.starts_with("Max open files") && line.contains("1024")),
            "{limits}"
        );
        let (session, _breaks) = Session::connect(node.smb, &cluster.identity(), 0)
            .await
            .unwrap();
        let tree = Tree::connect(&session, &cluster.net_name, PLAIN_SHARE)
            .await
            .unwrap();
        let (mut opened, mut refused) = (0, 0);
        for number in 0..OPENS {
            match tree
                .create(
                    &OpenPlan::read_write(&format!("file {number}")).request(),
                    Try::default(),
                )
                .await
            {
                Ok(_) => opened += 1,
                Err(error) => {
                    assert_eq!(
                        error.status(),
                        Some(NtStatus::TOO_MANY_OPENED_FILES),
                        "{error}"
                    );
                    refused += 1;
                }
            }
        }
        assert!(
            opened > 100 && refused > 100,
            "{opened} opened, {refused} refused"
        );
        greedy.push(tree);
    }
    // While all of it is held: new clients, operators, and the other nodes.
    for index in 0..cluster.nodes.len() {
        let (session, _breaks) = Session::connect(cluster.nodes[index].smb, &cluster.identity(), 0)
            .await
            .unwrap();
        session.echo().await.unwrap();
        let (code, said) = cluster.command(index, &["status"]).await.unwrap();
        assert_eq!(code, Some(0), "{said}");
        let (code, said) = cluster
            .command(
                index,
                &["share", "set", PLAIN_SHARE, &format!("comment={index}")],
            )
            .await
            .unwrap();
        assert_eq!(code, Some(0), "{said}");
        let log = std::fs::read_to_string(
            cluster
                .directory()
                .join(format!("node-{}", cluster.nodes[index].id))
                .join("log"),
        )
        .unwrap();
        assert!(
            log.contains("fewer connections and handles are served"),
            "told at the start: {log}"
        );
        assert!(
            log.contains("limit=\"opens\""),
            "told when it is reached: {log}"
        );
        assert!(!log.contains("Too many open files"), "{log}");
    }
    assert_eq!(
        before,
        incarnations(&cluster.admin_get(0, "/api/v1/status").await.unwrap()),
        "no node was declared dead"
    );
    cluster.stop().await.unwrap();
}
