//! The checks before a node is let in, and when one comes back as another one.
#![allow(clippy::unwrap_used, reason = "a failing test may panic")]

use std::io;
use std::net::SocketAddr;
use std::time::Duration;

use futures::FutureExt;
use futures::future::BoxFuture;
use persistence::{JoinError, Newcomer, join, join_over};
use persistence_model::NodeId;
use raftstore::environment::SystemNetwork;
use raftstore::environment::net::{Listener, Network, Stream};

use crate::common::{Cluster, ClusterOptions, SOON, free_address, no_addresses, open_patiently};

/// A machine with a packet filter: nothing comes in, or one address cannot be reached from it.
#[derive(Debug, Default)]
struct Filtered {
    lets_nobody_in: bool,
    unreachable: Option<String>,
}

impl Network for Filtered {
    fn connect(&self, address: String) -> BoxFuture<'static, io::Result<Stream>> {
        if self.unreachable.as_ref() == Some(&address) {
            return async { Err(io::ErrorKind::HostUnreachable.into()) }.boxed();
        }
        SystemNetwork.connect(address)
    }

    fn listen(&self, mut address: SocketAddr) -> BoxFuture<'static, io::Result<Box<dyn Listener>>> {
        // What listens elsewhere is not found where it should be.
        if self.lets_nobody_in {
            address.set_port(0);
        }
        SystemNetwork.listen(address)
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn both_directions_are_tried_before_the_token_is_spent() {
    let cluster = Cluster::new(2, ClusterOptions::default()).await;
    let token = cluster.store(1).create_token(SOON).await.unwrap();
    let newcomer = Newcomer::at(free_address().to_string());
    let closed = Filtered {
        lets_nobody_in: true,
        ..Filtered::default()
    };
    let refused = join_over(&closed, &token, &newcomer).await.unwrap_err();
    let because = refused.to_string();
    for words in ["node 1", "node 2", &newcomer.raft, "still valid"] {
        assert!(because.contains(words), "{because}");
    }
    let second = cluster.store(2).raft_addr().to_string();
    let one_way = Filtered {
        unreachable: Some(second.clone()),
        ..Filtered::default()
    };
    let refused = join_over(&one_way, &token, &newcomer).await.unwrap_err();
    assert!(matches!(refused, JoinError::NoWay(_)), "{refused}");
    assert!(
        refused.to_string().contains(&format!("node 2 at {second}")),
        "{refused}"
    );
    let grant = join(&token, &newcomer).await.unwrap();
    assert_eq!(grant.identity.node_id, 3, "the token was good all the time");
}

/// The cluster had let it in, and the answer or the disk was lost.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_join_that_did_not_come_to_its_end_is_said_again() {
    let cluster = Cluster::new(1, ClusterOptions::default()).await;
    let newcomer = Newcomer {
        name: "fs-2".to_owned(),
        ..Newcomer::at(free_address().to_string())
    };
    let mut ids = Vec::new();
    for _ in 0..2 {
        let token = cluster.store(1).create_token(SOON).await.unwrap();
        let grant = join(&token, &newcomer).await.unwrap();
        ids.push(grant.identity.node_id);
        let is_member = async {
            let known = |id| cluster.store(1).status().raft.members.contains_key(id);
            while !ids.iter().all(known) && !known(&3) {
                tokio::time::sleep(Duration::from_millis(10)).await;
            }
        };
        tokio::time::timeout(SOON, is_member).await.unwrap();
    }
    assert_eq!(ids, [2, 3], "the first one is gone");
    let token = cluster.store(1).create_token(SOON).await.unwrap();
    let other = Newcomer {
        name: "fs-2".to_owned(),
        ..Newcomer::at(free_address().to_string())
    };
    let refused = join(&token, &other).await.unwrap_err().to_string();
    assert!(
        refused.contains("the name fs-2"),
        "another machine: {refused}"
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_that_starts_again_does_not_take_the_name_of_another() {
    let mut cluster = Cluster::new(2, ClusterOptions::default()).await;
    let level = async {
        while cluster.store(2).status().level < 2 {
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
    };
    tokio::time::timeout(SOON, level).await.unwrap();
    cluster.kill(2).await;
    let mut config = cluster.config(2);
    config.name = "NODE-1".to_owned();
    let store = open_patiently(config).await;
    store.serve(no_addresses());
    store.wait_serving(SOON).await.unwrap();
    let name = store.with_state(|state| state.node(NodeId(2)).unwrap().name.clone());
    assert_eq!(name, "node-2");
    store.kill().await;
}
