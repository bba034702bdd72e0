use std::pin::pin;

use super::*;

const SHARE: ShareId = ShareId(7);

#[test]
fn a_share_hangs_from_its_oldest_call_on_and_answers_when_that_returns() {
    let ios = ShareIos::default();
    let (io, mut all) = (ios.of(SHARE, "data", 2), ios.hung());
    let mut watch = io.watch();
    let first = io.try_slot().unwrap();
    let since = io.oldest().unwrap();
    let second = io.try_slot().unwrap();
    assert!(io.try_slot().is_none(), "two calls and no more");
    ios.check_calls(since + HUNG_AFTER / 2);
    assert!(!watch.has_changed().unwrap() && !all.has_changed().unwrap());
    ios.check_calls(since + HUNG_AFTER);
    assert_eq!(*watch.borrow_and_update(), Some(since));
    assert_eq!(all.borrow_and_update().get(&SHARE), Some(&since));
    drop(first);
    ios.check_calls(since + 2 * HUNG_AFTER);
    assert!(io.is_hung_since().is_some(), "the second call hangs, too");
    drop(second);
    ios.check_calls(since + 2 * HUNG_AFTER);
    assert_eq!(io.is_hung_since(), None);
    assert!(all.borrow_and_update().is_empty());
    assert_eq!(io.oldest(), None);
}

#[tokio::test]
async fn no_slot_is_held_while_work_waits_for_something_else() {
    let io = ShareIos::default().of(SHARE, "data", 1);
    let (sender, receiver) = tokio::sync::oneshot::channel();
    let waits = async {
        assert!(
            io.under_way() == 1 && io.is_held(),
            "this poll holds the slot"
        );
        drop(io.slot().await);
        let received = receiver.await.unwrap();
        assert!(
            io.under_way() == 1 && io.is_held(),
            "and so does the next one"
        );
        received
    };
    let sends = async {
        let slot = io.slot().await;
        sender.send(5).unwrap();
        tokio::task::yield_now().await;
        drop(slot);
    };
    let first = io.try_slot().unwrap();
    assert!(io.try_slot().is_none());
    let waits = pin!(waits);
    let (received, ()) = tokio::join!(io.run(first, waits), sends);
    assert_eq!(received, 5);
    assert!(io.try_slot().is_some());
}

#[test]
fn the_queue_has_an_end() {
    let io = ShareIos::default().of(SHARE, "data", 1);
    let first = io.queue(1);
    assert!(first.is_some() && io.queue(1).is_none());
    drop(first);
    assert!(io.queue(1).is_some());
}
