//! Membership: the cluster grows and shrinks under load, drained nodes do not lead, removed ones
//! stay out, versions mix.
#![allow(clippy::unwrap_used, reason = "a failing test may panic")]

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use crate::common::Cluster;
use crate::common::*;
use persistence::{Newcomer, Scope, StoreError, Versions};
use persistence_model::*;
use tokio::task::JoinHandle;
use tokio::time::timeout;

/// Users that a worker adds at least.
const ADDED_MIN: u64 = 20;
/// What a program of the next version knows.
const NEXT: Versions = Versions {
    oldest: 1,
    newest: THIS + 1,
};
/// The level that this program knows.
const THIS: u16 = persistence::VERSIONS.newest;

async fn until(what: &str, mut is_true: impl FnMut() -> bool) {
    let waited = timeout(SOON, async {
        while !is_true() {
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
    });
    assert!(waited.await.is_ok(), "in vain: {what}");
}

/// What a worker did: how many users it added, one after the other, and the longest time one took.
struct Worked {
    added: u64,
    longest: Duration,
}

/// Adds users as fast as it can, through one node. Each is acknowledged before the next; none may
/// be lost, none may come twice.
fn work(
    cluster: &Cluster,
    via: u64,
    name: &'static str,
    stop: &Arc<AtomicBool>,
) -> JoinHandle<Worked> {
    let (store, stop) = (cluster.store(via).clone(), stop.clone());
    tokio::spawn(async move {
        let mut worked = Worked {
            added: 0,
            longest: Duration::ZERO,
        };
        // However busy the machine is, there is something that could be lost.
        while !stop.load(Ordering::SeqCst) || worked.added < ADDED_MIN {
            let began = Instant::now();
            let command = Command::UserAdd {
                name: format!("{name}{}", worked.added),
                nt_hash: [1; 16],
                sid: None,
                unix: None,
            };
            // Applied twice, the second would be answered with Exists.
            let outcome = store.propose(command).await.unwrap();
            assert!(
                matches!(outcome, Outcome::UserAdded { .. }),
                "{name}{}: {outcome:?}",
                worked.added
            );
            worked.longest = worked.longest.max(began.elapsed());
            worked.added += 1;
        }
        worked
    })
}

fn members(cluster: &Cluster, via: u64) -> BTreeMap<u64, bool> {
    cluster
        .store(via)
        .status()
        .raft
        .members
        .iter()
        .map(|(id, member)| (*id, member.voter))
        .collect()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn one_three_five_three_nodes_under_load() {
    let mut cluster = Cluster::new(1, ClusterOptions::default()).await;
    let stop = Arc::new(AtomicBool::new(false));
    let mut workers = vec![("a", work(&cluster, 1, "a", &stop))];
    for size in [3u64, 5] {
        while (cluster.nodes.len() as u64) < size {
            let newest = *cluster.ids().last().unwrap();
            // Through the newest one: it holds no authority.
            cluster.join_through(newest).await;
        }
        cluster.wait_voters(size).await;
        eprintln!("{size} nodes");
    }
    workers.push(("b", work(&cluster, 2, "b", &stop)));
    // The first of the two that go is the leader: the lead is handed over, without an election.
    for _ in 0..2 {
        let leader = cluster.authority().await;
        let going = if leader > 2 {
            leader
        } else {
            *cluster.ids().last().unwrap()
        };
        if leader != going {
            cluster
                .store(1)
                .transfer_leader(NodeId(going))
                .await
                .unwrap();
            until("the new leader", || {
                cluster.store(1).leader() == Some(NodeId(going))
            })
            .await;
        }
        let began = Instant::now();
        cluster.store(1).remove(NodeId(going), false).await.unwrap();
        eprintln!(
            "node {going}, the leader, was removed in {:?}",
            began.elapsed()
        );
        assert!(
            !members(&cluster, 1).contains_key(&going),
            "the node that was asked knows what it answers"
        );
        timeout(SOON, cluster.store(going).removed())
            .await
            .expect("the removed node hears of it");
        cluster.kill(going).await;
    }
    stop.store(true, Ordering::SeqCst);
    for id in cluster.ids() {
        until("three members on every node", || {
            members(&cluster, id).len() == 3
        })
        .await;
    }
    for (name, worker) in workers {
        let worked = worker.await.unwrap();
        eprintln!(
            "{name}: {} commands, the longest took {:?}",
            worked.added, worked.longest
        );
        for id in cluster.ids() {
            cluster.store(id).read_barrier().await.unwrap();
            let found = |n| {
                cluster
                    .store(id)
                    .with_state(|state| state.user_by_name(&format!("{name}{n}")).is_some())
            };
            assert!(
                (0..worked.added).all(found),
                "an acknowledged command is gone on node {id}"
            );
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_drained_node_does_not_lead() {
    let cluster = Cluster::new(3, ClusterOptions::default()).await;
    let leader = cluster.authority().await;
    let other = cluster.ids().into_iter().find(|id| *id != leader).unwrap();
    let began = Instant::now();
    let now = cluster
        .store(other)
        .drain(NodeId(leader), true)
        .await
        .unwrap();
    eprintln!("handed over in {:?}", began.elapsed());
    // None: on a busy machine the election may still go on.
    assert_ne!(now, Some(NodeId(leader)));
    let draining = |id: u64| {
        cluster
            .store(other)
            .with_state(|state| state.node(NodeId(id)).unwrap().state == NodeState::Draining)
    };
    assert!(draining(leader));
    // Made leader by hand, it gives the lead away again.
    cluster
        .store(other)
        .transfer_leader(NodeId(leader))
        .await
        .unwrap();
    until("somebody else", || {
        cluster
            .store(other)
            .leader()
            .is_some_and(|now| now.0 != leader)
    })
    .await;
    cluster
        .store(other)
        .drain(NodeId(leader), false)
        .await
        .unwrap();
    assert!(!draining(leader));
    cluster
        .store(other)
        .transfer_leader(NodeId(leader))
        .await
        .unwrap();
    until("the lead of the node that serves again", || {
        cluster
            .nodes
            .values()
            .all(|store| store.leader() == Some(NodeId(leader)))
    })
    .await;
    let unknown = cluster.store(other).drain(NodeId(9), true).await;
    assert!(
        matches!(&unknown, Err(StoreError::Refused(because)) if because.contains("no such node")),
        "{unknown:?}"
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_only_node_drains_and_goes_on_leading() {
    let cluster = Cluster::new(1, ClusterOptions::default()).await;
    assert_eq!(
        cluster.store(1).drain(NodeId(1), true).await.unwrap(),
        Some(NodeId(1))
    );
    let refused = cluster.store(1).remove(NodeId(1), false).await;
    assert!(
        matches!(&refused, Err(StoreError::Refused(because)) if because.contains("only voter")),
        "{refused:?}"
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_lost_node_is_replaced_and_stays_out() {
    let mut cluster = Cluster::new(
        3,
        ClusterOptions {
            lease: Duration::from_secs(20),
            ..ClusterOptions::default()
        },
    )
    .await;
    let alive = cluster.store(1).replace(NodeId(3), false, SOON).await;
    assert!(
        matches!(&alive, Err(StoreError::Refused(because)) if because.contains("alive")),
        "{alive:?}"
    );
    let itself = cluster.store(2).remove(NodeId(2), false).await;
    assert!(
        matches!(&itself, Err(StoreError::Refused(because)) if because.contains("on another node")),
        "{itself:?}"
    );
    let nobody = cluster.store(2).remove(NodeId(8), false).await;
    assert!(
        matches!(&nobody, Err(StoreError::Refused(because)) if because.contains("there is no node 8")),
        "{nobody:?}"
    );

    let mut events = cluster.store(2).watch_new(Scope::All);
    cluster.kill(3).await;
    death(&mut events, NodeId(3)).await;
    let token = cluster
        .store(2)
        .replace(NodeId(3), false, SOON)
        .await
        .unwrap();
    assert_eq!(members(&cluster, 1).len(), 2);
    let address = free_address();
    let options = persistence::join(
        &token,
        &Newcomer {
            node_id: Some(3),
            ..Newcomer::at(address.to_string())
        },
    )
    .await;
    assert!(
        options.is_err_and(|error| error.to_string().contains("used before")),
        "the id is not used twice"
    );
    let grant = persistence::join(&token, &Newcomer::at(address.to_string()))
        .await
        .unwrap();
    assert_eq!(grant.identity.node_id, 4);

    // The lost one was found in a cupboard: its certificate is good, it is not.
    cluster.start(3).await;
    let back = cluster.store(3).wait_serving(Duration::from_secs(2)).await;
    assert!(back.is_err());
    assert!(
        cluster
            .store(1)
            .with_state(|state| state.node(NodeId(3)).is_none())
    );
    cluster
        .store(1)
        .propose(Command::UserAdd {
            name: "still".into(),
            nt_hash: [1; 16],
            sid: None,
            unix: None,
        })
        .await
        .unwrap();
}

/// Two machines with the same configuration join at once, and a third one that has lost its disk.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_place_in_the_cluster_is_taken_once() {
    let mut cluster = Cluster::new(3, ClusterOptions::default()).await;
    let (one, two) = (
        cluster.store(1).create_token(SOON).await.unwrap(),
        cluster.store(2).create_token(SOON).await.unwrap(),
    );
    let newcomer = Newcomer::at(free_address().to_string());
    let (first, second) = tokio::join!(
        persistence::join(&one, &newcomer),
        persistence::join(&two, &newcomer)
    );
    let (good, bad) = if first.is_ok() {
        (first, second)
    } else {
        (second, first)
    };
    assert_eq!(good.unwrap().identity.node_id, 4);
    let bad = bad.unwrap_err().to_string();
    assert!(
        bad.contains(&newcomer.raft) && bad.contains("node 4"),
        "{bad}"
    );
    // It never starts: it can be removed, and the place is free.
    until("the learner", || members(&cluster, 1).contains_key(&4)).await;
    cluster.store(1).remove(NodeId(4), false).await.unwrap();
    let mut events = cluster.store(1).watch_new(Scope::All);
    cluster.kill(3).await;
    death(&mut events, NodeId(3)).await;

    let lost = Newcomer::at(cluster.addresses[&3].to_string());
    let token = cluster.store(1).create_token(SOON).await.unwrap();
    let refused = persistence::join(&token, &lost)
        .await
        .unwrap_err()
        .to_string();
    assert!(
        refused.contains("node replace 3") && refused.contains("node remove 3"),
        "{refused}"
    );
    let grant = persistence::join(
        &token,
        &Newcomer {
            instead_of: Some(NodeId(3)),
            ..lost
        },
    )
    .await
    .unwrap();
    assert!(!members(&cluster, 1).contains_key(&3));
    let id = grant.identity.node_id;
    cluster.addresses.insert(id, cluster.addresses[&3]);
    cluster.identities.insert(id, grant.identity);
    cluster.start(id).await;
    cluster.store(id).wait_serving(SOON).await.unwrap();
    cluster.wait_voters(3).await;
    // A removed node learns of its removal when it is started on its old disk, at another address.
    cluster.addresses.remove(&3);
    cluster.start(3).await;
    timeout(SOON, cluster.store(3).removed())
        .await
        .expect("a member says that it was removed");
}

/// The machines were carried into another network while they were off.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn nodes_that_have_all_moved_find_each_other_again() {
    let mut cluster = Cluster::new(3, ClusterOptions::default()).await;
    for id in 1..=3 {
        cluster.kill(id).await;
    }
    for id in 1..=3 {
        let address = free_address();
        cluster.addresses.insert(id, address);
        cluster.moved.insert(id, address.to_string());
    }
    for id in 1..=3 {
        cluster.start(id).await;
    }
    for id in 1..=3 {
        cluster.store(id).wait_serving(SOON).await.unwrap();
    }
    // They have told each other: nothing has to be said at the next start.
    let told = |cluster: &Cluster| {
        let members = cluster.store(1).status().raft.members;
        let known = |id: &u64| members[id].address == cluster.addresses[id].to_string();
        (1..=3).all(|id| known(&id))
    };
    until("the new addresses", || told(&cluster)).await;
    cluster.moved.clear();
    cluster.kill(2).await;
    cluster.start(2).await;
    cluster.store(2).wait_serving(SOON).await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_program_that_does_not_know_the_level_is_turned_away() {
    let mut cluster = Cluster::with_versions(1, ClusterOptions::default(), NEXT).await;
    until("the next level of one node", || {
        cluster.store(1).status().level == NEXT.newest
    })
    .await;
    let token = cluster.store(1).create_token(SOON).await.unwrap();
    let address = free_address();
    let old = Newcomer::at(address.to_string());
    let refused = persistence::join(&token, &old).await.unwrap_err();
    assert!(
        refused.to_string().contains("install the version"),
        "{refused}"
    );
    let upgraded = Newcomer {
        levels: (NEXT.oldest, NEXT.newest),
        ..old
    };
    let grant = persistence::join(&token, &upgraded).await.unwrap();
    cluster.identities.insert(2, grant.identity);
    cluster.addresses.insert(2, address);
    // The program was replaced by the old one after all.
    cluster.start(2).await;
    assert!(
        cluster
            .store(2)
            .wait_serving(Duration::from_secs(2))
            .await
            .is_err()
    );
    cluster.kill(2).await;
    cluster.versions.insert(2, NEXT);
    cluster.start(2).await;
    cluster.store(2).wait_serving(SOON).await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_cluster_is_upgraded_one_by_one() {
    let mut cluster = Cluster::new(3, ClusterOptions::default()).await;
    for id in 1..=3 {
        for store in cluster.nodes.values() {
            assert_eq!(store.status().level, THIS, "node {id} is not upgraded yet");
        }
        cluster
            .run(
                1 + id % 3,
                Command::UserAdd {
                    name: format!("during{id}"),
                    nt_hash: [1; 16],
                    sid: None,
                    unix: None,
                },
            )
            .await;
        cluster.kill(id).await;
        cluster.versions.insert(id, NEXT);
        cluster.start(id).await;
        cluster.store(id).wait_serving(SOON).await.unwrap();
        cluster.authority().await;
    }
    until("the next level", || {
        cluster
            .nodes
            .values()
            .all(|store| store.status().level == NEXT.newest)
    })
    .await;
    // A newer program among them speaks what they do.
    cluster.kill(2).await;
    cluster.versions.insert(
        2,
        Versions {
            oldest: NEXT.newest,
            newest: NEXT.newest + 1,
        },
    );
    cluster.start(2).await;
    cluster.store(2).wait_serving(SOON).await.unwrap();
    // One that has forgotten what they speak is turned away.
    cluster.kill(2).await;
    cluster.versions.insert(
        2,
        Versions {
            oldest: NEXT.newest + 1,
            newest: NEXT.newest + 2,
        },
    );
    cluster.start(2).await;
    assert!(
        cluster
            .store(2)
            .wait_serving(Duration::from_secs(2))
            .await
            .is_err()
    );
    assert_eq!(cluster.store(1).status().level, NEXT.newest);
}
