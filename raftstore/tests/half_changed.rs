//! A leader that is lost while it changes the voters: the other nodes continue, and agree on them.
#![allow(clippy::unwrap_used, reason = "tests")]

use std::time::Duration;

use crate::common::simulated::Machines;
use raftstore::{Class, RaftStore};
use tokio::time::Instant;

/// Simulated time for an election and a change of the voters.
const SOON: Duration = Duration::from_secs(20);
/// Turns of the runtime between the arrival of the change at another node and the loss of the leader.
const TURNS: std::ops::Range<usize> = 0..20;
/// Turns of the runtime in which everything that can be done without time passing is done.
const STEPS_A_MILLISECOND: u64 = 1000;

fn shows_voter(store: &RaftStore) -> bool {
    store.status().members.get(&4).is_some_and(|it| it.voter)
}

/// Node 4 becomes a voter beside 1, 2 and 3; node 1, which leads, is cut off meanwhile. Returns
/// whether the change was unfinished then.
async fn lost_after(turns: usize) -> bool {
    let mut machines = Machines::new(3, turns as u64).await;
    machines.join(4).await;
    let leader = machines.store(1).clone();
    let asked = tokio::spawn(async move { leader.promote(4).await });
    let others = [2, 3, 4].map(|node| machines.store(node).clone());
    // Step by step, because the commit follows at once: the clock is the test's, and stands
    // still while any task has something to do.
    for step in 1.. {
        if others.iter().any(shows_voter) {
            break;
        }
        assert!(!asked.is_finished(), "unseen: {:?}", asked.await);
        if step % STEPS_A_MILLISECOND == 0 {
            tokio::time::advance(Duration::from_millis(1)).await;
        }
        tokio::task::yield_now().await;
    }
    for _ in 0..turns {
        tokio::task::yield_now().await;
    }
    for other in 2..=4 {
        machines.faults.cut(1, other);
        machines.faults.cut(other, 1);
    }
    let was_unfinished = !asked.is_finished();
    let set = async |store: &RaftStore| {
        let proposed = store.propose(b"a=x".to_vec(), Class::Persistent, SOON);
        proposed.await.unwrap();
    };
    set(&others[0]).await;
    // The next leader may lack the entry, and every change can be repeated.
    others[0].promote(4).await.unwrap();
    let begun = Instant::now();
    while !(others.iter()).all(|it| shows_voter(it) && !it.status().half_changed) {
        assert!(
            begun.elapsed() < SOON,
            "lost after {turns} turns: no agreement"
        );
        set(&others[0]).await;
        tokio::time::advance(Duration::from_millis(1)).await;
    }
    asked.abort();
    for (store, _) in machines.nodes.values() {
        store.shutdown().await;
    }
    was_unfinished
}

#[test]
fn a_change_of_the_voters_is_made_whole_by_the_next_leader() {
    // By default a turn polls 61 tasks, which is enough for the whole change.
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .start_paused(true)
        .event_interval(4)
        .build()
        .unwrap();
    let mut interrupted = 0;
    for turns in TURNS {
        interrupted += usize::from(runtime.block_on(lost_after(turns)));
    }
    assert!(interrupted > 0, "no leader was lost during the change");
    println!("{interrupted} of {} were interrupted", TURNS.len());
}
