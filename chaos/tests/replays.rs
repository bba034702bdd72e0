//! A client that leaves a live node, as a Hyper-V host does when one of its links fails.
#![allow(clippy::unwrap_used, reason = "tests")]

use std::time::Duration;

use chaos::client::{OpenPlan, Session, Tree, Try};
use chaos::cluster::{CA_SHARE, Cluster, ClusterOptions};
use futures::future::{join_all, select_all};
use smb_types::{CreateAction, CreateDisposition, NtStatus};

/// A reservation that no replay takes over lasts this long.
const TIMEOUT: Duration = Duration::from_secs(300);

#[tokio::test]
async fn persistent_creates_are_replayed_at_another_node_while_the_first_lives() {
    let cluster = Cluster::start(&ClusterOptions::default()).await.unwrap();
    let identity = cluster.identity();
    let connect = async |node: usize, previous| {
        let address = cluster.nodes[node % cluster.nodes.len()].smb;
        let (session, _) = Session::connect(address, &identity, previous)
            .await
            .unwrap();
        Tree::connect(&session, "server", CA_SHARE).await.unwrap()
    };
    for round in 0..12 {
        let plan = |number| OpenPlan {
            disposition: CreateDisposition::Create,
            timeout: TIMEOUT,
            ..OpenPlan::read_write(&format!("disk-{round}-{number}"))
        };
        let requests: Vec<_> = (0..30).map(|it| plan(it).durable_request(true)).collect();
        let first = connect(round, 0).await;
        let sent = (requests.iter()).map(|it| Box::pin(first.create(it, Try::default())));
        select_all(sent).await.0.unwrap();
        let second = connect(round + 1, first.session.session_id).await;
        let again = Try {
            replay: true,
            channel_sequence: 1,
        };
        let replay = async |request| loop {
            match second.create(request, again).await {
                Err(error) if error.status() == Some(NtStatus::FILE_NOT_AVAILABLE) => {}
                result => return result.unwrap().create_action,
            }
        };
        let replayed = tokio::time::timeout(TIMEOUT / 6, join_all(requests.iter().map(replay)));
        assert_eq!(replayed.await.unwrap(), [CreateAction::Created; 30]);
    }
    cluster.stop().await.unwrap();
}
