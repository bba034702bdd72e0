//! A file system that hangs under one share of a real node: a frozen ext4 on a loop device, in a
//! mount namespace of the test's own.
#![allow(clippy::unwrap_used, reason = "tests")]

use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use chaos::client::{ClientIdentity, OpenPlan, Session, Tree, Try};
use chaos::cluster::{Cluster, ClusterOptions, PLAIN_SHARE, http};
use lab::{Namespaces, Need};
use tokio::task::JoinSet;

/// Longer than any machine needs.
const LONG: Duration = Duration::from_secs(240);
/// The share that hangs.
const HUNG: &str = "hung";
/// Files that are created while it does.
const CREATES: usize = 650;
/// Connections they come over.
const CONNECTIONS: usize = 5;

/// A file system that can be made to hang, and is never left so.
pub(crate) struct Frozen(PathBuf);

impl Frozen {
    pub(crate) fn make(dir: &Path) -> Self {
        Self::with_size(dir, 64 << 20)
    }

    pub(crate) fn with_size(dir: &Path, bytes: u64) -> Self {
        let (image, mount) = (dir.join("image"), dir.join("mount"));
        std::fs::File::create(&image)
            .unwrap()
            .set_len(bytes)
            .unwrap();
        std::fs::create_dir(&mount).unwrap();
        run(Command::new("mkfs.ext4").args(["-q", "-F"]).arg(&image));
        run(Command::new("mount")
            .args(["-o", "loop"])
            .arg(&image)
            .arg(&mount));
        run(Command::new("chmod").arg("0777").arg(&mount));
        Self(mount)
    }

    pub(crate) fn freeze(&self) {
        run(Command::new("fsfreeze").arg("--freeze").arg(&self.0));
    }

    pub(crate) fn thaw(&self) {
        run(Command::new("fsfreeze").arg("--unfreeze").arg(&self.0));
    }
}

impl Drop for Frozen {
    fn drop(&mut self) {
        // It may not be frozen. What still hangs could not even be killed.
        let _ = Command::new("fsfreeze")
            .arg("--unfreeze")
            .arg(&self.0)
            .stderr(Stdio::null())
            .status();
    }
}

pub(crate) fn run(command: &mut Command) {
    let output = command.output().unwrap();
    assert!(
        output.status.success(),
        "{command:?}: {}",
        String::from_utf8_lossy(&output.stderr)
    );
}

pub(crate) async fn tree(cluster: &Cluster, node: usize, share: &str) -> Tree {
    // What hangs is not the connection's fault.
    let identity = ClientIdentity {
        request_limit: LONG,
        ..cluster.identity()
    };
    let (session, _breaks) = Session::connect(cluster.nodes[node].smb, &identity, 0)
        .await
        .unwrap();
    Tree::connect(&session, &cluster.net_name, share)
        .await
        .unwrap()
}

async fn writes(tree: &Tree, name: &str) {
    let open = tree
        .create(&OpenPlan::read_write(name).request(), Try::default())
        .await
        .unwrap();
    tree.write(open.file_id, 0, Bytes::from_static(b"data"), Try::default())
        .await
        .unwrap();
    assert_eq!(
        tree.read(open.file_id, 0, 4, Try::default()).await.unwrap(),
        "data"
    );
    tree.close(open.file_id, Try::default()).await.unwrap();
}

/// Everything that the other shares and the operators of the node want.
async fn goes_on(cluster: &Cluster, same_connection: &Tree) {
    same_connection.session.echo().await.unwrap();
    let plain = Tree::connect(&same_connection.session, &cluster.net_name, PLAIN_SHARE)
        .await
        .unwrap();
    writes(&plain, "on the same connection").await;
    writes(&tree(cluster, 0, PLAIN_SHARE).await, "on another one").await;
    let (code, _) = http::get(&cluster.nodes[0].socket, "/healthz")
        .await
        .unwrap();
    assert_eq!(code, 200);
    for arguments in [
        &["status", "--json"][..],
        &["share", "list", "--json"],
        &["witness", "list", "--json"],
    ] {
        let (code, said) = cluster.command(0, arguments).await.unwrap();
        assert_eq!(code, Some(0), "{arguments:?}: {said}");
    }
}

async fn hangs(dir: &Path) {
    let frozen = Frozen::make(dir);
    let shares = vec![format!("{HUNG}={}", frozen.0.display())];
    let cluster = Cluster::start(&ClusterOptions {
        shares,
        loopback: Some("127.0.124".to_owned()),
        ..ClusterOptions::default()
    })
    .await
    .unwrap();
    let log = cluster.directory().join("node-1").join("log");
    let before = cluster.admin_get(0, "/api/v1/status").await.unwrap();
    let mut trees = Vec::new();
    for _ in 0..CONNECTIONS {
        trees.push(Arc::new(tree(&cluster, 0, HUNG).await));
    }
    writes(&trees[0], "before").await;
    let open = trees[0]
        .create(&OpenPlan::read_write("file").request(), Try::default())
        .await
        .unwrap();

    frozen.freeze();
    let mut hanging = JoinSet::new();
    let write = Arc::clone(&trees[0]);
    hanging.spawn(async move {
        write
            .write(open.file_id, 0, Bytes::from_static(b"late"), Try::default())
            .await
    });
    for number in 0..CREATES {
        let tree = Arc::clone(&trees[number % CONNECTIONS]);
        hanging.spawn(async move {
            let opened = tree
                .create(
                    &OpenPlan::read_write(&format!("new {number}")).request(),
                    Try::default(),
                )
                .await;
            opened.map(drop)
        });
    }
    // The log says it when it is so: until then the calls have been under way for long.
    while !std::fs::read_to_string(&log)
        .unwrap()
        .contains("the file system of a share hangs at this node")
    {
        goes_on(&cluster, &trees[1]).await;
    }
    goes_on(&cluster, &trees[1]).await;
    let (_, metrics) = http::get(&cluster.nodes[0].socket, "/metrics")
        .await
        .unwrap();
    let metrics = String::from_utf8(metrics).unwrap();
    assert!(
        metrics.contains("smb_share_oldest_call_seconds{share=\"hung\"}"),
        "{metrics}"
    );
    let now = cluster.admin_get(0, "/api/v1/status").await.unwrap();
    let incarnations = |status: &serde_json::Value| -> Vec<String> {
        status["nodes"]
            .as_array()
            .unwrap()
            .iter()
            .map(|node| format!("{} {} {}", node["id"], node["state"], node["incarnation"]))
            .collect()
    };
    assert_eq!(
        incarnations(&before),
        incarnations(&now),
        "no node was declared dead"
    );

    frozen.thaw();
    let mut done = 0;
    while let Some(ended) = hanging.join_next().await {
        // Those that waited too long were told to try again.
        done += usize::from(ended.unwrap().is_ok());
    }
    assert!(done > 0, "what hung was done");
    writes(&trees[2], "after").await;
    cluster.stop().await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn a_frozen_file_system_costs_its_own_share_only() {
    lab::require!(Need::LoopDevice);
    if let Some(dir) = lab::isolated(Namespaces::Mounts, "") {
        tokio::time::timeout(LONG, hangs(&dir))
            .await
            .expect("the test ends");
    }
}
