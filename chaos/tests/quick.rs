//! The cluster tests of `make test`: a few seeds, and a real failover that smbclient judges.
#![allow(clippy::unwrap_used, reason = "tests")]

use std::path::Path;

use chaos::client::{Mount, MountOptions, OpenPlan, PersistentFile};
use chaos::cluster::{CA_SHARE, Cluster, ClusterOptions, USER};
use chaos::simulation::{Program, Run};
use lab::Need;
use smb_types::ShareAccess;

use crate::samba_tools::{has, samba};

const BLOCK: usize = 4096;

#[test]
fn a_few_seeds_keep_every_promise() {
    for program in [Program::Store, Program::Workload] {
        for seed in 1..=2 {
            let run = Run {
                program,
                seed,
                nodes: 3,
                ..Run::default()
            };
            let report = run.make_in_process(Path::new(env!("CARGO_BIN_EXE_chaos")));
            assert_eq!(report.broken, [""; 0], "again with: {}", run.command());
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn smbclient_is_kept_out_over_a_failover_and_then_reads_every_block() {
    lab::require!(Need::Program("smbclient"));
    let options = ClusterOptions {
        loopback: Some("127.92.2".to_owned()),
        ..ClusterOptions::default()
    };
    let cluster = Cluster::start(&options).await.unwrap();
    let options = MountOptions::new(
        cluster.endpoints(),
        &cluster.net_name,
        CA_SHARE,
        cluster.identity(),
    );
    let mount = Mount::connect_at(options, 0).await.unwrap();
    let plan = OpenPlan {
        share_access: ShareAccess::NONE,
        ..OpenPlan::read_write("disk")
    };
    let file = PersistentFile::open(&mount, plan).await.unwrap();
    let write = |block: u8| file.write(u64::from(block) * BLOCK as u64, vec![block; BLOCK].into());
    let path = format!("//HOST/{CA_SHARE}");
    let get = async || samba(&cluster, 2, USER, &["smbclient", &path, "-c", "get disk"]).await;

    assert_eq!(write(0).await.unwrap().node_id, cluster.nodes[0].id);
    let kill = async {
        write(1).await.unwrap();
        cluster.kill(0).unwrap();
    };
    tokio::join!(kill, futures::future::try_join_all((2..64).map(write)))
        .1
        .unwrap();
    assert_ne!(write(64).await.unwrap().node_id, cluster.nodes[0].id);

    has(&get().await, "NT_STATUS_SHARING_VIOLATION");
    file.close().await.unwrap();
    has(&get().await, "getting file");
    let expected: Vec<u8> = (0..=64).flat_map(|block| [block; BLOCK]).collect();
    assert!(std::fs::read(cluster.directory().join("disk")).unwrap() == expected);
    cluster.stop().await.unwrap();
}
