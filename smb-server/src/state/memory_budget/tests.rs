//! Shares, order and the limit, without a server.

use futures::FutureExt as _;

use super::*;

const MIB: usize = 1 << 20;
const POOL: &[Pool] = &[Pool::Responses];
const BOTH: &[Pool] = &[Pool::Responses, Pool::FastResponses];

fn account(budget: &Arc<MemoryBudget>, user: usize) -> Arc<Account> {
    budget.account(Some(format!("S-1-5-21-1-2-3-{user}").parse().unwrap()))
}

fn take_all(account: &Arc<Account>) -> Vec<Reservation> {
    std::iter::from_fn(|| account.try_reserve(POOL, MIB)).collect()
}

#[test]
fn more_connections_do_not_give_a_user_the_node() {
    let budget = Arc::default();
    let held: Vec<_> = (0..2000).map(|_| take_all(&account(&budget, 1))).collect();
    assert_eq!((held[0].len(), budget.used_bytes()), (64, 144 * MIB));
    assert_eq!(take_all(&account(&budget, 2)).len(), 16);
    drop(held);
    assert_eq!((budget.used_bytes(), budget.users.lock().len()), (0, 0));
}

#[test]
fn busy_users_converge_on_equal_shares() {
    let budget = Arc::default();
    let mut users = [1, 2, 3, 4].map(|user| (account(&budget, user), Vec::new()));
    for _ in 0..200 {
        for (account, held) in &mut users {
            held.pop();
            held.extend(take_all(account));
        }
    }
    let shares = users.map(|(_, held)| held.len());
    assert!(shares.iter().all(|it| (31..=33).contains(it)), "{shares:?}");
}

#[tokio::test(start_paused = true)]
async fn a_full_node_serves_waiters_in_order_and_small_requests_at_once() {
    let budget = Arc::default();
    let mut held: Vec<_> = (10..1000)
        .flat_map(|user| take_all(&account(&budget, user)))
        .collect();
    assert_eq!(budget.used_bytes(), 256 * MIB);
    let [first, cancelled, late] = [1, 2, 3].map(|user| account(&budget, user));
    assert!(cancelled.reserve(POOL, MIB).now_or_never().is_none());
    let mut waiting = Box::pin(first.reserve(POOL, 2 * MIB));
    held.pop();
    assert!((&mut waiting).now_or_never().is_none());
    assert!(
        late.try_reserve(POOL, MIB).is_none(),
        "it does not overtake"
    );
    assert!(late.try_reserve(POOL, 64 << 10).is_some());
    held.pop();
    assert!(waiting.now_or_never().is_some());
    assert!(cancelled.try_reserve(POOL, MIB).is_some());
}

/// Sends one response, which takes the client so long.
async fn send(account: &Arc<Account>, bytes: usize, takes: Duration) {
    let mut response = account.try_reserve(BOTH, bytes).unwrap();
    response.begin_transfer();
    tokio::time::advance(takes).await;
}

#[tokio::test(start_paused = true)]
async fn only_connections_that_move_data_quickly_keep_the_fast_lane() {
    let budget = Arc::default();
    let _full: Vec<_> = (10..1000)
        .flat_map(|user| take_all(&account(&budget, user)))
        .collect();
    let [slow, fast] = [1, 2].map(|user| account(&budget, user));
    let depth = |account: &Arc<Account>| {
        Vec::from_iter(std::iter::from_fn(|| account.try_reserve(BOTH, MIB))).len()
    };
    assert_eq!((depth(&slow), depth(&fast)), (1, 1));
    send(&slow, 8 * MIB, Duration::from_secs(40)).await;
    for _ in 0..500 {
        send(&fast, MIB, Duration::from_millis(25)).await;
    }
    // Half a second at 40 MiB/s, less the socket's buffers.
    assert!((13..=14).contains(&depth(&fast)));
    assert_eq!(depth(&slow), 0);
}
