//! A share whose file system is not mounted at one node: that node does not serve it, the others
//! do, and no byte lands underneath.
#![allow(clippy::unwrap_used, reason = "tests")]

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use chaos::client::{Mount, MountOptions, OpenPlan, PersistentFile, Timeline};
use chaos::cluster::http;
use chaos::cluster::{CA_SHARE, Cluster, ClusterOptions, PLAIN_SHARE};
use lab::Need;
use serde_json::{Value, json};

/// Longer than anything takes here on a busy machine.
const SOON: Duration = Duration::from_secs(60);
/// Bytes of each block that is written.
const BLOCK: usize = 64;
/// The node that has mounts of its own.
const APART: usize = 2;

/// Waits until node `ask` knows exactly these troubles.
async fn wait_for_troubles(cluster: &Cluster, ask: usize, expected: &[(String, u64, String)]) {
    let mut known = Vec::new();
    let told = async {
        let path = "/api/v1/events?from=now&kinds=share_trouble";
        let mut events = http::follow(&cluster.nodes[ask].socket, path)
            .await
            .unwrap();
        // The first line says that the watch has begun: nothing is missed between a look and the
        // next line.
        while events.next_line().await.unwrap().is_some() {
            known = troubles(cluster, ask).await;
            if known == expected {
                return;
            }
        }
        panic!("the events end");
    };
    let in_time = tokio::time::timeout(SOON, told).await;
    assert!(in_time.is_ok(), "{expected:?} expected, {known:?} known");
}

/// What node `ask` knows to be wrong: (share, node, trouble).
async fn troubles(cluster: &Cluster, ask: usize) -> Vec<(String, u64, String)> {
    let status = cluster.admin_get(ask, "/api/v1/status").await.unwrap();
    let word = |trouble: &Value, field: &str| trouble[field].as_str().unwrap().to_owned();
    let view = |trouble: &Value| {
        (
            word(trouble, "share"),
            trouble["node"].as_u64().unwrap(),
            word(trouble, "trouble"),
        )
    };
    status["troubles"]
        .as_array()
        .unwrap()
        .iter()
        .map(view)
        .collect()
}

async fn health(cluster: &Cluster, index: usize, query: &str) -> (u16, String) {
    let (status, text) = http::get(&cluster.nodes[index].socket, &format!("/healthz{query}"))
        .await
        .unwrap();
    (status, String::from_utf8(text).unwrap())
}

async fn mount(cluster: &Cluster, share: &str, first: usize) -> Arc<Mount> {
    let options = MountOptions::new(
        cluster.endpoints(),
        &cluster.net_name,
        share,
        cluster.identity(),
    );
    Mount::connect(options, first, Timeline::default())
        .await
        .unwrap()
}

fn block(number: usize) -> Bytes {
    Bytes::from(format!("{number:>width$}", width = BLOCK).into_bytes())
}

/// Writes numbered blocks through a persistent handle; tells which nodes have served it.
async fn write(file: &PersistentFile, numbers: std::ops::Range<usize>) -> Vec<u64> {
    let mut nodes = Vec::new();
    for number in numbers {
        let served = file
            .write((number * BLOCK) as u64, block(number))
            .await
            .unwrap();
        if nodes.last() != Some(&served.node_id) {
            nodes.push(served.node_id);
        }
    }
    nodes
}

fn written(path: &Path) -> usize {
    let bytes = std::fs::read(path).unwrap();
    let good = bytes
        .chunks(BLOCK)
        .enumerate()
        .take_while(|(number, bytes)| **bytes == block(*number)[..])
        .count();
    assert_eq!(good * BLOCK, bytes.len(), "a block is missing or wrong");
    good
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_without_the_mount_does_not_serve_the_share() {
    lab::require!(Need::Mounts);
    let options = ClusterOptions {
        loopback: Some("127.0.117".to_owned()),
        ..ClusterOptions::default()
    };
    let mut cluster = Cluster::start(&options).await.unwrap();
    let directory: PathBuf = cluster.directory().join("shares").join(CA_SHARE);
    let apart = cluster.nodes[APART].id;
    assert_eq!(troubles(&cluster, 0).await, []);
    assert_eq!(
        health(&cluster, APART, "").await,
        (200, "serving\n".to_owned())
    );

    // Started before its mount.
    cluster.kill(APART).unwrap();
    cluster.restart_without(APART, &directory).await.unwrap();
    let missing = [(CA_SHARE.to_owned(), apart, "no_marker".to_owned())];
    wait_for_troubles(&cluster, 0, &missing).await;
    cluster.wait_ready().await.unwrap();
    let (status, text) = health(&cluster, APART, "").await;
    assert!(
        status == 200
            && text.starts_with("degraded")
            && text.contains("share: the directory has no marker"),
        "{text}"
    );
    assert_eq!(health(&cluster, APART, "?share=share").await.0, 503);
    assert_eq!(health(&cluster, APART, "?share=plain").await.0, 200);
    assert_eq!(health(&cluster, 0, "?share=share").await.0, 200);
    let (_, list) = cluster.command(0, &["share", "list"]).await.unwrap();
    assert!(
        list.contains(&format!(
            "not served at node {apart}: the directory has no marker"
        )),
        "{list}"
    );

    // The other share is served there all the same; who wants this one there is served elsewhere.
    assert_eq!(
        mount(&cluster, PLAIN_SHARE, APART)
            .await
            .current()
            .unwrap()
            .node_id,
        apart
    );
    let client = mount(&cluster, CA_SHARE, APART).await;
    assert_ne!(client.current().unwrap().node_id, apart);
    let file = PersistentFile::open(&client, OpenPlan::read_write("log"))
        .await
        .unwrap();
    assert!(!write(&file, 0..50).await.contains(&apart));
    file.close().await.unwrap();
    assert_eq!(
        cluster.names_at(APART, &directory).await.unwrap(),
        [""; 0],
        "underneath the mount"
    );

    // The mount comes: the node begins by itself.
    cluster.reveal(APART, &directory).await.unwrap();
    wait_for_troubles(&cluster, 0, &[]).await;
    let client = mount(&cluster, CA_SHARE, APART).await;
    assert_eq!(client.current().unwrap().node_id, apart);
    let file = PersistentFile::open(&client, OpenPlan::read_write("log"))
        .await
        .unwrap();
    assert_eq!(
        file.read(0, BLOCK as u32).await.unwrap(),
        block(0),
        "the same file"
    );
    assert_eq!(write(&file, 50..100).await, [apart]);

    // It goes while a client writes: the handle is taken up at another node.
    let file = Arc::new(file);
    let writer = tokio::spawn({
        let file = Arc::clone(&file);
        async move {
            // The blocks before went through that node; the first of these may go elsewhere
            // already.
            let (mut nodes, mut number) = (vec![apart], 100);
            while nodes.len() < 2 || number < 300 {
                let served = write(&file, number..number + 10).await;
                nodes.extend(
                    served
                        .into_iter()
                        .filter(|node| nodes.last() != Some(node))
                        .collect::<Vec<_>>(),
                );
                number += 10;
            }
            (nodes, number)
        }
    });
    cluster.hide(APART, &directory).await.unwrap();
    let (nodes, number) = tokio::time::timeout(SOON, writer).await.unwrap().unwrap();
    assert_eq!((nodes.len(), nodes[0]), (2, apart), "moved once: {nodes:?}");
    wait_for_troubles(&cluster, 1, &missing).await;
    assert_eq!(
        cluster.names_at(APART, &directory).await.unwrap(),
        [""; 0],
        "underneath the mount"
    );
    assert_eq!(written(&directory.join("log")), number);

    // Nothing marks the empty directory by itself, and `adopt` does not where others see the files.
    let (status, answer) = cluster
        .order(APART, "/api/v1/shares/adopt", &json!({"name": CA_SHARE}))
        .await
        .unwrap();
    assert!(
        status == 409
            && answer["error"]
                .as_str()
                .unwrap()
                .contains("mount it at this node"),
        "{answer}"
    );

    // And it comes back.
    cluster.reveal(APART, &directory).await.unwrap();
    wait_for_troubles(&cluster, 0, &[]).await;
    assert_eq!(
        mount(&cluster, CA_SHARE, APART)
            .await
            .current()
            .unwrap()
            .node_id,
        apart
    );
    file.close().await.unwrap();
    let events = cluster
        .command(1, &["events", "--kind", "share_trouble"])
        .await
        .unwrap()
        .1;
    assert_eq!(events.matches("has no marker").count(), 2, "{events}");
    cluster.stop().await.unwrap();
}
