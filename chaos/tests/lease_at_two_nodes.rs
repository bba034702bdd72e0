//! A client that has opens under one lease at two nodes gets each break once.
#![allow(clippy::unwrap_used, reason = "tests")]

use std::time::Duration;

use chaos::client::{OpenPlan, Session, Tree, Try};
use chaos::cluster::{Cluster, ClusterOptions, PLAIN_SHARE};
use smb_proto::message::oplock_break::{LeaseBreakAck, OplockBreakResponse};
use smb_types::{Guid, LeaseState};
use tokio::time::timeout;

const PATIENCE: Duration = Duration::from_secs(120);

#[tokio::test]
async fn the_second_node_announces_a_break_only_when_the_first_has_lost_the_client() {
    let cluster = Cluster::start(&ClusterOptions::default()).await.unwrap();
    let (client, other) = (cluster.identity(), cluster.identity());
    let connect = async |node: usize, identity| {
        let (session, breaks) = Session::connect(cluster.nodes[node].smb, identity, 0)
            .await
            .unwrap();
        (
            Tree::connect(&session, "HOLDFAST", PLAIN_SHARE)
                .await
                .unwrap(),
            breaks,
        )
    };
    let ((first, mut at_first), (second, mut at_second)) =
        (connect(0, &client).await, connect(1, &client).await);
    let (intruder, _) = connect(2, &other).await;
    for (name, key, is_first_lost) in [("once", 1, false), ("again", 2, true)] {
        let (plan, lease_key) = (OpenPlan::read_write(name), Guid([key; 16]));
        let leased = OpenPlan {
            lease: Some((lease_key, LeaseState::RWH)),
            ..plan.clone()
        };
        for tree in [&first, &second] {
            tree.create(&leased.request(), Try::default())
                .await
                .unwrap();
        }
        let answer = async {
            let mut notice = at_first.recv().await;
            if is_first_lost {
                first.session.connection.sever();
                notice = at_second.recv().await;
            }
            let Some(OplockBreakResponse::LeaseNotification(notice)) = notice else {
                panic!("{notice:?}");
            };
            // A second announcement of the earlier break would come here.
            assert_eq!(notice.lease_key, lease_key);
            let ack = LeaseBreakAck {
                flags: 0,
                lease_key,
                state: notice.new_state,
            };
            second.acknowledge_lease(ack).await.unwrap();
        };
        let request = plan.request();
        let both = futures::future::join(intruder.create(&request, Try::default()), answer);
        timeout(PATIENCE, both).await.unwrap().0.unwrap();
    }
    cluster.stop().await.unwrap();
}
