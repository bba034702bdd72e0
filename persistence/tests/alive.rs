//! Alive is who applies: a node that answers and applies nothing of what the others decide leaves
//! service, its clients and the barriers go on, and everybody is told why.
#![allow(clippy::unwrap_used, reason = "a failing test may panic")]

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use crate::common::Cluster;
use crate::common::*;
use persistence::{Scope, Store};
use persistence_model::*;
use raftstore::{Point, Reaction, Watcher};

/// Heartbeats, renewals and most other commands are shorter.
pub(crate) const SHORT_BYTES: usize = 1400;

fn add_user(name: &str) -> Command {
    Command::UserAdd {
        name: name.to_owned(),
        nt_hash: [7; 16],
        sid: None,
        unix: None,
    }
}

/// A command that does not fit into one frame of 1500 bytes.
pub(crate) fn long_share() -> Command {
    let settings = ShareSettings {
        path: "/srv/long".into(),
        comment: "x".repeat(2000),
        ..ShareSettings::default()
    };
    Command::ShareAdd {
        name: "long".into(),
        settings,
        placement: SharePlacement::AllNodes,
    }
}

/// The node of this cluster that gives no leases and has the highest id, and another one.
async fn follower_and_other(cluster: &Cluster) -> (u64, u64) {
    let leader = cluster.authority().await;
    let mut rest = cluster.ids().into_iter().rev().filter(|id| *id != leader);
    (rest.next().unwrap(), rest.next().unwrap())
}

/// Has a user disabled at a sound node, and says whether the stalled one still served then.
async fn disable(cluster: &Cluster, via: u64, stalled: u64) -> bool {
    let disabled = Command::UserEnable {
        name: "anna".to_owned(),
        enabled: false,
    };
    assert_eq!(cluster.run(via, disabled).await, Outcome::Done);
    cluster.store(stalled).lease_valid()
        && cluster.store(stalled).with_state(|state| {
            state
                .users()
                .any(|user| user.name == "anna" && !user.disabled)
        })
}

async fn reason(store: &Store, of: u64) -> String {
    tokio::time::timeout(SOON, async {
        loop {
            if let Some(because) = store.quorum().await.stalled.get(&NodeId(of)) {
                return because.clone();
            }
        }
    })
    .await
    .unwrap()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_that_only_short_messages_reach_leaves_service() {
    let cluster = Cluster::new(3, ClusterOptions::of_silence()).await;
    cluster.run(1, add_user("anna")).await;
    let (cut_off, sound) = follower_and_other(&cluster).await;
    cluster.session(1, cut_off).await;
    let mut events = cluster.store(sound).watch_new(Scope::All);
    let others = cluster.ids().into_iter().filter(|id| *id != cut_off);
    for other in others {
        cluster.faults.narrow(other, cut_off, SHORT_BYTES);
        cluster.faults.narrow(cut_off, other, SHORT_BYTES);
    }
    let added = cluster.run(sound, long_share()).await;
    assert!(matches!(added, Outcome::ShareAdded { .. }), "{added:?}");
    // Neither disabled there nor out of service: that answer would be a lie.
    assert!(!disable(&cluster, sound, cut_off).await);
    death(&mut events, NodeId(cut_off)).await;
    assert!(!cluster.store(cut_off).lease_valid());
    let because = reason(cluster.store(sound), cut_off).await;
    assert!(
        because.contains("large ones do not") && because.contains("MTU"),
        "{because}"
    );
    // It hears the same, a little later.
    let hears = async {
        while cluster.store(cut_off).status().stalled.as_ref() != Some(&because) {
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    };
    tokio::time::timeout(SOON, hears).await.unwrap();
    // It does not begin again before it can take part, and does when the link is mended.
    cluster.faults.heal();
    cluster.store(cut_off).wait_serving(SOON).await.unwrap();
    assert_eq!(cluster.store(cut_off).status().stalled, None);
    let is_there = |state: &State| state.shares().any(|share| share.name == "long");
    assert!(cluster.store(cut_off).with_state(is_there));
}

/// One node waits at a point, again and again, until it is released.
struct Hangs {
    node: u64,
    point: Point,
    released: Arc<AtomicBool>,
}

impl Watcher for Hangs {
    fn at(&self, node: u64, point: Point) -> Reaction {
        if (node, point) == (self.node, self.point) && !self.released.load(Ordering::SeqCst) {
            Reaction::Hold
        } else {
            Reaction::Go
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_whose_disk_or_machine_hangs_leaves_service() {
    for point in [Point::ApplyWait, Point::LogWait] {
        let cluster = Cluster::new(3, ClusterOptions::of_silence()).await;
        cluster.run(1, add_user("anna")).await;
        let (stuck, sound) = follower_and_other(&cluster).await;
        let mut events = cluster.store(sound).watch_new(Scope::All);
        let released = Arc::new(AtomicBool::new(false));
        cluster.faults.set_watcher(Arc::new(Hangs {
            node: stuck,
            point,
            released: released.clone(),
        }));
        assert!(!disable(&cluster, sound, stuck).await, "{point}");
        // A node with a stalled disk first applies from memory.
        let changes = async {
            for count in 0..=u32::MAX {
                cluster.run(sound, add_user(&format!("user{count}"))).await;
            }
        };
        tokio::select! {
            _ = death(&mut events, NodeId(stuck)) => {}
            () = changes => unreachable!("the changes do not end"),
        }
        released.store(true, Ordering::SeqCst);
        cluster.store(stuck).wait_serving(SOON).await.unwrap();
    }
}

/// It applies one command after the other, each late, and is never without one: that is no reason
/// to send its clients away.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_slow_node_that_gets_on_keeps_its_lease() {
    struct Slow(u64);
    impl Watcher for Slow {
        fn at(&self, node: u64, point: Point) -> Reaction {
            if (node, point) == (self.0, Point::ApplyWait) {
                Reaction::Wait(Duration::from_millis(700))
            } else {
                Reaction::Go
            }
        }
    }
    let cluster = Cluster::new(3, ClusterOptions::of_silence()).await;
    let (slow, sound) = follower_and_other(&cluster).await;
    let before = cluster.store(slow).incarnation();
    cluster.faults.set_watcher(Arc::new(Slow(slow)));
    let until = tokio::time::Instant::now() + cluster.options.lease * 3;
    let mut count = 0;
    while tokio::time::Instant::now() < until {
        cluster.run(sound, add_user(&format!("user{count}"))).await;
        count += 1;
    }
    assert_eq!(cluster.store(slow).incarnation(), before);
}
