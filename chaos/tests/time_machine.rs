//! The requests of a Time Machine backup, over the death of its node: durable handles with leases
//! on the bands of a sparse bundle, and a full sync.
#![allow(clippy::unwrap_used, reason = "tests")]

use bytes::Bytes;
use chaos::client::mount::HeldLease;
use chaos::client::tree::durable_grant;
use chaos::client::{ClientIdentity, OpenPlan, Session, Tree, Try};
use chaos::cluster::Cluster;
use smb_proto::context::CreateContextRequest;
use smb_types::{Guid, LeaseState};

use crate::office::{share, start};
use crate::samba_tools::{operator, until};

async fn connect(cluster: &Cluster, node: usize, mac: &ClientIdentity, previous: u64) -> Tree {
    let (session, _) = Session::connect(cluster.nodes[node].smb, mac, previous)
        .await
        .unwrap();
    Tree::connect(&session, "HOLDFAST", "backup").await.unwrap()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_backup_goes_on_at_another_node() {
    let cluster = start("127.0.146").await;
    let root = share(&cluster, "backup", "time-machine=on").await;
    std::fs::create_dir_all(root.join("mac.sparsebundle/bands")).unwrap();
    let mac = cluster.identity();
    let tree = connect(&cluster, 0, &mac, 0).await;
    let mut bands = Vec::new();
    for band in 1..=8 {
        let plan = OpenPlan {
            lease: Some((Guid([band; 16]), LeaseState::RWH)),
            ..OpenPlan::read_write(&format!(r"mac.sparsebundle\bands\{band}"))
        };
        let request = plan.durable_request(false);
        let opened = tree.create(&request, Try::default()).await.unwrap();
        assert!(durable_grant(&opened).is_some());
        let data = Bytes::from(vec![band; 4096]);
        let written = tree.write(opened.file_id, 0, data, Try::default());
        written.await.unwrap();
        tree.flush(opened.file_id, Try::default()).await.unwrap();
        bands.push((band, plan, opened));
    }
    // A durable handle reaches the other nodes when it has lasted 50 ms.
    let listed = async || operator(&cluster, 1, "handles").await;
    until(async || listed().await.matches("bands").count() == 8).await;
    cluster.kill(0).unwrap();
    let tree = connect(&cluster, 1, &mac, tree.session.session_id).await;
    for (band, plan, opened) in bands {
        let lease = chaos::client::tree::lease_grant(&opened).unwrap();
        let lease = HeldLease {
            state: lease.state,
            epoch: lease.v2.unwrap().epoch,
        };
        let mut request = plan.reclaim_request(opened.file_id, Some(lease));
        for context in &mut request.contexts {
            if let CreateContextRequest::DurableReconnectV2(reconnect) = context {
                // The handle is not persistent.
                reconnect.flags = 0;
            }
        }
        let reclaimed = tree.create(&request, Try::default()).await.unwrap();
        let data = Bytes::from(vec![band; 4096]);
        let written = tree.write(reclaimed.file_id, 4096, data, Try::default());
        written.await.unwrap();
        tree.close(reclaimed.file_id, Try::default()).await.unwrap();
        let stored = std::fs::read(root.join(format!("mac.sparsebundle/bands/{band}")));
        assert_eq!(stored.unwrap(), [band; 8192]);
    }
    cluster.stop().await.unwrap();
}
