//! Long READs that are neither signed nor encrypted: their data is that of the time of the READ.
#![allow(clippy::unwrap_used, reason = "tests")]

use std::os::unix::fs::{FileTypeExt as _, PermissionsExt as _};

use chaos::client::{OpenPlan, Session, Tree, Try};
use chaos::cluster::{Cluster, ClusterOptions, PLAIN_SHARE};
use smb_types::ShareAccess;

const MIB: u32 = 1 << 20;
/// Offsets and lengths: across pages, a short one between long ones, and beyond the end of the
/// file.
const READS: [(u32, u32); 6] = [
    (0, 64 << 10),
    (MIB, 3 * MIB),
    (4097, MIB),
    (17, 100),
    (0, 4 * MIB),
    (4 * MIB - 5, MIB),
];

/// Pages that go out without a copy, and show later writes, would wait in pipes.
fn pipes_of(pid: i32) -> usize {
    let open = std::fs::read_dir(format!("/proc/{pid}/fd")).unwrap();
    let kinds = open.filter_map(|entry| std::fs::metadata(entry.ok()?.path()).ok());
    kinds.filter(|file| file.file_type().is_fifo()).count()
}

/// Sends all of [`READS`] at once, and compares the answers with the file.
async fn read_all(cluster: &Cluster, content: &[u8], sign: bool, share_access: ShareAccess) {
    let mut identity = cluster.identity();
    identity.sign = sign;
    let (session, _breaks) = Session::connect(cluster.nodes[0].smb, &identity, 0)
        .await
        .unwrap();
    let tree = Tree::connect(&session, "HOLDFAST", PLAIN_SHARE)
        .await
        .unwrap();
    let plan = OpenPlan {
        share_access,
        ..OpenPlan::read_write("large")
    };
    let again = Try::default();
    let file = tree.create(&plan.request(), again).await.unwrap().file_id;
    let reads = READS.map(|(offset, length)| tree.read(file, offset.into(), length, again));
    for ((offset, length), read) in READS
        .into_iter()
        .zip(futures::future::join_all(reads).await)
    {
        let rest = &content[offset as usize..];
        let expected = &rest[..rest.len().min(length as usize)];
        assert!(read.unwrap() == expected, "{length} bytes at {offset}");
    }
    tree.close(file, again).await.unwrap();
}

#[tokio::test]
async fn long_reads_are_copied() {
    let options = ClusterOptions {
        nodes: 1,
        ..ClusterOptions::default()
    };
    let cluster = Cluster::start_signing(&options).await.unwrap();
    let offered = ["cluster", "set", "signing=offered"];
    assert_eq!(cluster.command(0, &offered).await.unwrap().0, Some(0));
    let content: Vec<u8> = (0..MIB).flat_map(u32::to_le_bytes).collect();
    let path = cluster.directory().join("shares/plain/large");
    std::fs::write(&path, &content).unwrap();
    std::fs::set_permissions(&path, std::fs::Permissions::from_mode(0o666)).unwrap();
    let (pid, others_write) = (cluster.nodes[0].pid, ShareAccess::READ | ShareAccess::WRITE);
    let before = pipes_of(pid);

    read_all(&cluster, &content, true, ShareAccess::READ).await;
    read_all(&cluster, &content, false, others_write).await;
    read_all(&cluster, &content, false, ShareAccess::READ).await;
    assert_eq!(pipes_of(pid), before);
    cluster.stop().await.unwrap();
}
