//! The memory of a real node whose clients ask for data and do not fetch them.
#![allow(clippy::unwrap_used, reason = "tests")]

use std::os::unix::fs::PermissionsExt as _;

use chaos::client::{ClientIdentity, Dialer, OpenPlan, Session, Tree, Try};
use chaos::cluster::{Cluster, ClusterOptions, PLAIN_SHARE, resident_kib};
use smb_proto::Command;
use smb_types::{FileId, ShareAccess};
use tokio_util::sync::CancellationToken;

const MIB: u32 = 1 << 20;

/// Makes connections that stop reading their socket when `stall` fires.
fn stalling(stall: CancellationToken) -> Dialer {
    Dialer::new(move |address| {
        let stall = stall.clone();
        async move {
            let (mut socket, outgoing) =
                tokio::net::TcpStream::connect(address).await?.into_split();
            let (mut relay, incoming) = tokio::io::duplex(4096);
            tokio::spawn(async move {
                stall
                    .run_until_cancelled(tokio::io::copy(&mut socket, &mut relay))
                    .await;
                std::future::pending::<()>().await;
            });
            Ok((Box::new(incoming) as _, Box::new(outgoing) as _))
        }
    })
}

/// Opens the file on a new connection with 8,192 credits.
async fn open(cluster: &Cluster, identity: &ClientIdentity) -> (Tree, FileId) {
    let (session, _) = Session::connect(cluster.nodes[0].smb, identity, 0)
        .await
        .unwrap();
    let echoes = vec![(Command::Echo, vec![4, 0, 0, 0]); 32];
    session.connection.call_compound(0, echoes).await.unwrap();
    let tree = Tree::connect(&session, "HOLDFAST", PLAIN_SHARE)
        .await
        .unwrap();
    let plan = OpenPlan {
        share_access: ShareAccess::ALL,
        ..OpenPlan::read_write("large")
    };
    let opened = tree.create(&plan.request(), Try::default()).await.unwrap();
    (tree, opened.file_id)
}

#[tokio::test(flavor = "multi_thread")]
async fn eight_connections_with_unfetched_reads_take_only_their_share() {
    let options = ClusterOptions {
        nodes: 1,
        ..ClusterOptions::default()
    };
    let cluster = Cluster::start(&options).await.unwrap();
    let path = cluster.directory().join("shares/plain/large");
    std::fs::write(&path, vec![7; MIB as usize]).unwrap();
    std::fs::set_permissions(&path, std::fs::Permissions::from_mode(0o666)).unwrap();
    let resident_mib = || resident_kib(cluster.nodes[0].pid).unwrap() >> 10;
    let before = resident_mib();
    for _ in 0..8 {
        let (stall, mut identity) = (CancellationToken::new(), cluster.identity());
        identity.dialer = stalling(stall.clone());
        let (tree, file) = open(&cluster, &identity).await;
        stall.cancel();
        tokio::spawn(async move {
            let reads = (0..500).map(|_| tree.read(file, 0, MIB, Try::default()));
            futures::future::join_all(reads).await
        });
    }
    let ((tree, file), mut peak) = (open(&cluster, &cluster.identity()).await, before);
    for _ in 0..200 {
        let data = tree.read(file, 0, MIB, Try::default()).await.unwrap();
        assert_eq!(data.len(), MIB as usize);
        peak = peak.max(resident_mib());
    }
    println!("resident: {before} MiB before, {peak} MiB at the peak");
    assert!(peak < before + 400);
    cluster.stop().await.unwrap();
}
