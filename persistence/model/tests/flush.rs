//! Local grants enter the records as they were granted, once, in entries that fit into the log; and
//! the table of delegations returns to its size.
#![allow(clippy::unwrap_used, reason = "a failing test may panic")]

use crate::common::*;
use crate::golden::compare;
use persistence_model::*;
use proptest::prelude::*;
use smb_types::Sid;

const BY: Incarnation = Incarnation(1);
/// `raftstore::Limits::command_bytes_max`.
const ENTRY_BYTES_MAX: usize = 128 << 10;

fn delegate(files: Vec<Option<FileKey>>) -> Command {
    Command::Delegate {
        node: NodeId(1),
        incarnation: BY,
        files,
    }
}

/// Node 1 holds all files.
fn world() -> (World, At) {
    let mut w = World::new();
    let at = w.session(1, 1);
    w.run(delegate(vec![None]));
    (w, at)
}

fn open_locally(w: &mut World, r: OpenRequest) -> OpenId {
    match w.locally(&Command::OpenFile(Box::new(r)), true) {
        Some(Outcome::Opened(grant)) => grant.open,
        other => panic!("{other:?}"),
    }
}

fn lock_locally(w: &mut World, open: OpenId, locks: impl IntoIterator<Item = (u64, bool)>) {
    let range = |(offset, exclusive)| ByteRangeLock {
        offset,
        length: 10,
        exclusive,
    };
    let elements = locks.into_iter().map(range).collect();
    let lock = Command::Lock {
        open,
        elements,
        fail_immediately: true,
        sequence: None,
        by: BY,
    };
    assert_eq!(w.locally(&lock, true), Some(Outcome::LockGranted));
}

fn stacked() -> (World, At, OpenId) {
    let (mut w, at) = world();
    let open = open_locally(&mut w, request(at).on(2));
    for lock in [(100, true), (0, true), (0, false)] {
        lock_locally(&mut w, open, [lock]);
    }
    (w, at, open)
}

#[test]
fn stacked_locks_are_recorded_as_they_were_granted() {
    let (mut w, at, open) = stacked();
    w.flush(&[file(10)]);
    let mut w = World {
        state: State::load(w.state.all_records()).unwrap(),
        ..w
    };
    let other = w.opened(request(at).on(2)).open;
    assert_eq!(w.state.lock_count(open), 3);
    assert!(w.state.lock_conflict(&file(10), other, 100, 1, true));
}

#[test]
fn a_flush_that_is_sent_again_changes_nothing() {
    let (mut w, at, open) = stacked();
    let flush = w.flush(&[file(10)]).remove(0);
    assert_eq!(w.run(flush.clone()), Outcome::Done);
    assert_eq!(w.state.lock_count(open), 3, "shared locks do not double");
    w.close(at, open);
    let later = open_locally(&mut w, request(at).on(2));
    assert_eq!(w.run(flush), Outcome::Done);
    assert!(w.state.open(open).is_none() && w.state.is_local(later));
}

#[test]
fn a_snapshot_has_a_flush_or_leaves_it_local() {
    for is_in_snapshot in [false, true] {
        let (mut w, _, open) = stacked();
        let mut other = State::load(w.state.all_records()).unwrap();
        let flush = w
            .state
            .next_flush((NodeId(1), BY), &mut vec![file(10)], WithLocks::Yes)
            .unwrap();
        if is_in_snapshot {
            other.apply(LogTime(w.now), &flush);
        }
        let mut loaded = State::load(other.all_records()).unwrap();
        loaded.adopt_local(&w.state, NodeId(1));
        assert_eq!(loaded.is_local(open), !is_in_snapshot);
        assert_eq!(loaded.lock_count(open), 3);
        for state in [&mut loaded, &mut other] {
            state.apply(LogTime(w.now), &flush);
        }
        assert_eq!(loaded, other);
        assert_eq!(loaded.lock_count(open), 3);
    }
}

#[test]
fn delegations_that_have_ended_leave_the_table() {
    let mut w = World::new();
    let (_, there) = (w.session(1, 1), w.session(2, 2));
    let expire = |state: &mut State, now| {
        drop(state.apply(LogTime(now), &Command::Expire { at_most: u32::MAX }))
    };
    for inode in 0..70_000 {
        w.state
            .apply(LogTime(1), &delegate(vec![Some(file(inode))]));
        let (grip, _) = w
            .state
            .holder_of(file(inode))
            .expect("a full table makes room");
        let command = Box::new(Command::EndReplay {
            open: OpenId(0),
            by: there.incarnation,
        });
        w.state.apply(
            LogTime(1),
            &Command::Consented {
                grip,
                shared_ms: 600_000,
                command,
            },
        );
    }
    expire(&mut w.state, 600_000);
    assert_eq!(w.state.delegation_count(), 1 << 16);
    assert_eq!(w.state.next_expiry(), Some(LogTime(600_001)));
    expire(&mut w.state, 600_001);
    assert_eq!(
        (w.state.delegation_count(), w.state.next_expiry()),
        (0, None)
    );

    w.run(delegate(vec![Some(file(1)), Some(file(2))]));
    let back = vec![w.state.holder_of(file(1)).unwrap().0];
    w.run(Command::BringOpens {
        node: NodeId(1),
        incarnation: BY,
        opens: vec![],
        files: vec![],
        back,
    });
    assert_eq!(w.state.delegation_count(), 1);
    w.kill(1);
    assert_eq!(w.state.delegation_count(), 0);
}

#[test]
fn nothing_is_decided_locally_beside_older_versions() {
    let (mut w, at) = world();
    w.state.set_level(5);
    assert_eq!(
        w.locally(&Command::OpenFile(Box::new(request(at))), true),
        None
    );
}

#[test]
fn bytes_of_a_flush_stay() {
    let (mut w, _, _) = stacked();
    let flush = w.flush(&[file(10)]).remove(0);
    assert_eq!(flush.format(), 6);
    let mut lines = format!("{}\n", hex::encode(codec::encode_command(&flush)));
    let records = w.state.all_records().into_iter();
    for (key, value) in records.filter(|(key, _)| key[0] == codec::Kind::FlushMark as u8) {
        lines += &format!("{} {}\n", hex::encode(key), hex::encode(value));
    }
    assert_eq!(compare("flush.hex", &lines), lines);
}

/// The largest forms that the server gives the commands that carry lists or paths.
#[test]
fn the_largest_commands_fit_into_an_entry() {
    let (_, at) = world();
    let key = FileKey {
        volume: u64::MAX,
        inode: u64::MAX,
        generation: u64::MAX,
        stream: u64::MAX,
    };
    let grip = Grip {
        file: Some(key),
        grant: u64::MAX,
    };
    // A path of 4,095 bytes whose characters are all mapped, and a stream name.
    let path = "x".repeat(3 * 4095 + 1024);
    let user = Sid::new(5, &[u32::MAX; 15]);
    let commands = [
        delegate(vec![Some(key); 1024]),
        Command::BringOpens {
            node: NodeId(1),
            incarnation: BY,
            opens: vec![],
            files: vec![],
            back: vec![grip; 1024],
        },
        Command::DisconnectOpens {
            session: at.session,
            why: DisconnectReason::TreeDisconnect(vec![OpenId(u64::MAX); 4096]),
        },
        Command::ReserveOpen(Box::new(OpenRequest {
            path: path.clone(),
            user,
            ..request(at).leased(1, RWH).persistent(1)
        })),
        Command::RenameIntent {
            open: OpenId(u64::MAX),
            new_path: path,
            replace: true,
            target: Some(key),
            claim: None,
            by: BY,
        },
    ];
    for command in commands {
        let consented = Command::Consented {
            grip,
            shared_ms: u64::MAX,
            command: Box::new(command),
        };
        assert!(codec::encode_command(&consented).len() < ENTRY_BYTES_MAX);
    }
}

proptest! {
    #![proptest_config(ProptestConfig {
        failure_persistence: None,
        cases: 6,
        rng_seed: proptest::test_runner::RngSeed::Fixed(46),
        ..ProptestConfig::default()
    })]

    #[test]
    fn every_flush_fits_into_an_entry(
        files in prop::collection::vec((prop_oneof![Just(16), 1..16usize], prop_oneof![Just(4096), 8..4096usize], 0..3usize), 2..5)
    ) {
        let (mut w, at) = world();
        let (mut keys, mut opens) = (Vec::new(), Vec::new());
        for (number, (count, bytes, locked)) in (1..).zip(files) {
            let path = format!("{number:0bytes$}");
            let r = request(at).on(2).of(number.into(), &path).leased(number, RWH);
            let of_file: Vec<OpenId> = (0..count).map(|_| open_locally(&mut w, r.clone())).collect();
            for open in of_file.iter().take(locked) {
                lock_locally(&mut w, *open, (0..1024).map(|n| (u64::MAX / 2 + n, false)));
            }
            keys.push(file(number.into()));
            opens.extend(of_file.into_iter().map(|open| (open, w.state.lock_count(open))));
        }
        for flush in w.flush(&keys) {
            prop_assert!(codec::encode_command(&flush).len() < ENTRY_BYTES_MAX);
        }
        prop_assert!(!w.state.has_local_records());
        for (open, locks) in opens {
            prop_assert!(w.state.open(open).is_some());
            prop_assert_eq!(w.state.lock_count(open), locks);
        }
    }
}
