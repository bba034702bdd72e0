use std::collections::VecDeque;

use futures::{FutureExt as _, future::BoxFuture};

use super::*;

const fn flow(client: u64, file: u64) -> Flow {
    Flow { client, file }
}

/// Each flow keeps `depth` requests in flight, on a storage that completes them in order. Gives the
/// completions of each flow, and how often it had to wait.
fn serve(capacity: usize, flows: &[(Flow, usize)]) -> Vec<(usize, usize)> {
    let queue = FairQueue::new(capacity);
    let mut counts = vec![(0, 0); flows.len()];
    let mut waiting: Vec<(usize, BoxFuture<'_, Held>)> = Vec::new();
    let mut storage = VecDeque::new();
    let mut new: Vec<usize> = (0..flows.len())
        .flat_map(|at| vec![at; flows[at].1])
        .collect();
    for _ in 0..4000 {
        for at in new.drain(..) {
            let mut taking = queue.take(flows[at].0, 1).boxed();
            match (&mut taking).now_or_never() {
                Some(held) => storage.push_back((at, held)),
                None => {
                    counts[at].1 += 1;
                    waiting.push((at, taking));
                }
            }
        }
        assert!(storage.len() <= capacity && storage.len() == queue.holders());
        let (at, held) = storage.pop_front().unwrap();
        queue.give_back(&held);
        counts[at].0 += 1;
        new.push(at);
        waiting.retain_mut(|(at, taking)| {
            let held = taking.now_or_never();
            held.map(|held| storage.push_back((*at, held))).is_none()
        });
    }
    counts
}

#[test]
fn a_log_writer_never_waits_for_busy_disks() {
    for disks in [1, 8] {
        let mut flows: Vec<_> = (0..disks).map(|file| (flow(1, file), 32)).collect();
        flows.push((flow(1, 99), 1));
        let (done, waited) = serve(64, &flows)[flows.len() - 1];
        assert!(done > 50 && waited == 0, "{disks}: {done}, {waited}");
    }
}

#[test]
fn a_client_with_many_files_gets_little_more_than_one_with_a_single_file() {
    let mut flows: Vec<_> = (0..50).map(|file| (flow(1, file), 4)).collect();
    flows.push((flow(2, 0), 64));
    let counts = serve(64, &flows);
    assert!(counts[50].0 > 4000 / 3, "{counts:?}");
    let of_files = || counts[..50].iter().map(|(done, _)| *done);
    assert!(
        of_files().max() <= of_files().min().map(|least| least + 5),
        "{counts:?}"
    );
}

#[test]
fn a_waiter_that_leaves_holds_nothing() {
    let queue = FairQueue::new(1);
    let first = queue.try_take(flow(1, 1), 1).unwrap();
    let mut waiters = [2, 3, 4].map(|client| Some(queue.take(flow(client, 1), 1).boxed()));
    for waiter in waiters.iter_mut().flatten() {
        assert!(waiter.now_or_never().is_none());
    }
    waiters[1] = None;
    queue.give_back(&first);
    // It was admitted, and has not noticed.
    waiters[0] = None;
    let last = waiters[2].take().unwrap().now_or_never().unwrap();
    queue.give_back(&last);
    let state = queue.0.lock();
    assert!(state.used == 0 && state.by_file.is_empty() && state.waiting.is_empty());
}
