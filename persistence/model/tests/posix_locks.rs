//! Byte-range locks of opens with the POSIX context, against fcntl(2) byte by byte.
#![allow(clippy::unwrap_used, reason = "tests")]

use persistence_model::*;
use proptest::prelude::*;
use smb_types::{CreateOptions, NtStatus};

use crate::common::*;

const BYTES: u64 = 12;

fn posix_open(w: &mut World, at: At, guid: u8) -> OpenId {
    let mut request = request(at).persistent(guid);
    request.create_options = CreateOptions::POSIX;
    w.opened(request).open
}

/// The lock on each byte: exclusive, shared or none.
fn modes(state: &State, open: OpenId) -> Vec<Option<bool>> {
    let mode = |byte| {
        let covers = |l: &&ByteRangeLock| (l.offset..l.offset + l.length).contains(&byte);
        let found: Vec<_> = state.locks(open).filter(covers).collect();
        assert!(found.len() < 2, "{found:?} overlap");
        found.first().map(|lock| lock.exclusive)
    };
    (0..BYTES).map(mode).collect()
}

proptest! {
    #![proptest_config(ProptestConfig { failure_persistence: None, ..ProptestConfig::default() })]

    #[test]
    fn a_lock_replaces_splits_and_merges(
        steps in prop::collection::vec((0..2usize, 0..8u64, 1..5u64, any::<Option<bool>>()), 1..30)
    ) {
        let mut w = World::new();
        let at = [w.session(1, 1), w.session(2, 2)];
        let open = [posix_open(&mut w, at[0], 1), posix_open(&mut w, at[1], 2)];
        let mut expected = [0, 1].map(|_| (0..BYTES).map(|_| None).collect::<Vec<Option<bool>>>());
        for (who, offset, length, mode) in steps {
            let range = usize::try_from(offset).unwrap()..usize::try_from(offset + length).unwrap();
            let mut is_granted = true;
            if let Some(exclusive) = mode {
                let others = expected[1 - who][range.clone()].iter().flatten();
                is_granted = !others.into_iter().any(|other| exclusive || *other);
                let outcome = w.lock(at[who], open[who], offset, length, exclusive);
                prop_assert_eq!(outcome == Outcome::LockGranted, is_granted);
            } else {
                let outcome = w.run(Command::Unlock {
                    open: open[who],
                    ranges: vec![(offset, length)],
                    sequence: None,
                    by: at[who].incarnation,
                });
                prop_assert!(!matches!(outcome, Outcome::Refused(_)), "{:?}", outcome);
            }
            if is_granted {
                expected[who][range].fill(mode);
            }
            prop_assert_eq!(&modes(&w.state, open[who]), &expected[who]);
            let runs = expected[who].chunk_by(|a, b| a == b).filter(|run| run[0].is_some());
            prop_assert_eq!(w.state.lock_count(open[who]), runs.count());
        }
        prop_assert_eq!(&State::load(w.state.all_records()).unwrap(), &w.state);
    }
}

#[test]
fn locks_are_advisory_among_posix_opens_and_mandatory_towards_windows() {
    let mut w = World::new();
    let (a, b) = (w.session(1, 1), w.session(2, 2));
    let (holder, other) = (posix_open(&mut w, a, 1), posix_open(&mut w, b, 2));
    let windows = w.opened(request(b).persistent(3)).open;
    assert_eq!(w.lock(a, holder, 0, 10, true), Outcome::LockGranted);
    assert_eq!(w.lock(b, windows, 20, 10, true), Outcome::LockGranted);
    // The holder's node dies: its persistent handle keeps the lock.
    w.kill(1);
    let blocks = |open, offset| w.state.lock_conflict(&file(10), open, offset, 1, true);
    assert!(!blocks(other, 5));
    assert!(blocks(windows, 5));
    assert!(blocks(other, 25));
    let refused = Outcome::Refused(NtStatus::LOCK_NOT_GRANTED);
    assert_eq!(w.lock(b, other, 5, 1, false), refused);
}
