//! The audit log of file access, over the death of a node.
#![allow(clippy::unwrap_used, reason = "tests")]

use bytes::Bytes;
use chaos::client::{Mount, MountOptions, OpenPlan, PersistentFile, Timeline};
use chaos::cluster::Cluster;
use serde_json::Value;

use crate::office::{at, lacks, share, start};
use crate::samba_tools::{has, operator, until};

/// Node, operation, path and result of each event that a search finds.
async fn found(cluster: &Cluster, search: &str) -> Vec<String> {
    let said = operator(cluster, 2, &format!("audit files --json {search}")).await;
    let line = |line| {
        let event: Value = serde_json::from_str(line).unwrap();
        let text = |field: &str| event[field].as_str().unwrap().to_owned();
        let parts = ["operation", "path", "result"].map(text);
        format!("{} {}", event["node"], parts.join(" "))
    };
    said.lines().map(line).collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn the_trail_of_a_file_continues_over_a_failover() {
    let mut cluster = start("127.0.144").await;
    share(&cluster, "ledger", "ca=on audit=all").await;
    operator(&cluster, 0, "share acl deny ledger bob change").await;
    operator(&cluster, 0, "cluster set audit-overflow=refuse").await;

    let work = "put text a; get a copy; rename a b; put text c; rm c";
    lacks(&at(&cluster, "ann", "ledger", work).await, "NT_STATUS_");
    has(&at(&cluster, "bob", "ledger", "put text b").await, "DENIED");
    lacks(&at(&cluster, "ann", "plain", "ls").await, "NT_STATUS_");
    until(async || !found(&cluster, "--denied").await.is_empty()).await;
    let trail = found(&cluster, "--user ANN").await.join("\n");
    for event in ["create a", "write a", "read a", "rename a", "delete c"] {
        has(&trail, &format!("2 {event} ok"));
    }
    has(
        &found(&cluster, "--user bob --denied").await[0],
        "ACCESS_DENIED",
    );
    assert_eq!(found(&cluster, "--share plain").await, [""; 0]);

    let (nodes, name) = (cluster.endpoints(), &cluster.net_name);
    let options = MountOptions::new(nodes, name, "ledger", cluster.identity());
    let mount = Mount::connect(options, 0, Timeline::default());
    let file = PersistentFile::open(&mount.await.unwrap(), OpenPlan::read_write("disk"))
        .await
        .unwrap();
    file.write(0, Bytes::from_static(b"one")).await.unwrap();
    cluster.kill(0).unwrap();
    file.write(3, Bytes::from_static(b"two")).await.unwrap();
    file.close().await.unwrap();
    cluster.restart(0).await.unwrap();
    cluster.wait_ready().await.unwrap();
    let trail = found(&cluster, "--path disk").await;
    assert_eq!(trail[..2], ["1 create disk ok", "1 write disk ok"]);
    let later: Vec<&str> = trail[2..].iter().map(|event| &event[2..]).collect();
    assert_eq!(later, ["reconnect disk ok", "write disk ok"]);
    cluster.stop().await.unwrap();
}
