//! Asynchronous writes that are stuck below the file system of a real cluster: an ext4 whose image
//! lies on a frozen one.
#![allow(clippy::unwrap_used, reason = "tests")]

use std::path::Path;
use std::process::Command;
use std::time::Duration;

use bytes::Bytes;
use chaos::client::{OpenPlan, Try};
use chaos::cluster::{Cluster, ClusterOptions, http};
use futures::future::try_join_all;
use lab::{Namespaces, Need};
use smb_proto::message::lock::{LockElement, LockFlags};

use crate::hung_share::{Frozen, run, tree};

const SHARE: &str = "disks";
const DEPTH: u32 = 32;
const BLOCK: u32 = 8192;

async fn until(is_so: impl AsyncFn() -> bool) {
    while !is_so().await {
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
}

/// The value of a gauge of the share at the first node.
async fn gauge(cluster: &Cluster, name: &str) -> f64 {
    let (_, text) = http::get(&cluster.nodes[0].socket, "/metrics")
        .await
        .unwrap();
    let text = String::from_utf8(text).unwrap();
    let start = format!("{name}{{share=\"{SHARE}\"}} ");
    let value = text.lines().find_map(|line| line.strip_prefix(&start));
    value.map_or(0.0, |value| value.parse().unwrap())
}

async fn hang(dir: &Path) {
    let (below, inner) = (Frozen::make(dir), dir.join("inner"));
    let script = "mkdir inner; truncate -s 32M mount/image; mkfs.ext4 -q -O ^has_journal mount/image
        mount -o loop mount/image inner; dd if=/dev/zero of=inner/disk bs=1M count=1; chmod -R 777 inner";
    run(Command::new("sh").args(["-ec", script]).current_dir(dir));
    let options = ClusterOptions {
        shares: vec![format!("{SHARE}={}", inner.display())],
        ..ClusterOptions::default()
    };
    let cluster = Cluster::start(&options).await.unwrap();
    let (first, second) = (
        tree(&cluster, 0, SHARE).await,
        tree(&cluster, 1, SHARE).await,
    );
    let (request, once) = (OpenPlan::virtual_disk("disk").request(), Try::default());
    let disk = first.create(&request, once).await.unwrap().file_id;
    let request = OpenPlan::read_write("disk").request();
    let other = second.create(&request, once).await.unwrap().file_id;
    let write = async |number: u32, byte| {
        let data = Bytes::from(vec![byte; BLOCK as usize]);
        first.write(disk, (number * BLOCK).into(), data, once).await
    };
    write(0, 1).await.unwrap();
    run(Command::new("sync").arg("--file-system").arg(&inner));

    below.freeze();
    let writes = try_join_all((0..DEPTH).map(|number| write(number, 2)));
    let others = async {
        until(async || gauge(&cluster, "smb_share_calls").await >= DEPTH.into()).await;
        let (first, second) = (first.clone(), second.clone());
        let lock = [LockElement {
            offset: 0,
            length: 1,
            flags: LockFlags::EXCLUSIVE,
        }];
        let lock = tokio::spawn(async move { second.lock(other, &lock, (0, 0), once).await });
        let close = tokio::spawn(async move { first.close(disk, once).await.map(drop) });
        let age = async || gauge(&cluster, "smb_share_oldest_call_seconds").await;
        let sent = age().await;
        until(async || age().await > sent + 1.5).await;
        let are_answered = [lock.is_finished(), close.is_finished()];
        below.thaw();
        assert_eq!(are_answered, [false; 2]);
        lock.await.unwrap().and(close.await.unwrap())
    };
    tokio::try_join!(writes, others).unwrap();
    let read = second.read(other, 0, DEPTH * BLOCK, once).await.unwrap();
    assert!(read == vec![2; (DEPTH * BLOCK) as usize]);

    // Any node lists the file that another one serves.
    until(async || {
        second.read(other, 0, BLOCK, once).await.unwrap();
        let (_, said) = cluster
            .command(2, &["top", "--by", "file", "-n", "1"])
            .await
            .unwrap();
        said.contains(r"disks\disk (127.")
    })
    .await;
    cluster.stop().await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn a_lock_at_another_node_and_a_close_wait_for_writes_in_the_storage() {
    lab::require!(Need::LoopDevice);
    if let Some(dir) = lab::isolated(Namespaces::Mounts, "") {
        tokio::time::timeout(Duration::from_secs(240), hang(&dir))
            .await
            .expect("the test ends");
    }
}
