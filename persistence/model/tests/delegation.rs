//! A node that decides about files by itself: what it grants is what the log would, what it does is
//! seen by no other node, and it has no right that another one was given.
#![allow(clippy::unwrap_used, reason = "a failing test may panic")]

use crate::common::*;
use crate::golden::compare;
use persistence_model::*;
use smb_types::{AccessMask, CreateOptions, NtStatus, ShareAccess};

/// Node 1 decides about these files.
fn delegated(w: &mut World, files: &[Option<FileKey>]) {
    let command = Command::Delegate {
        node: NodeId(1),
        incarnation: Incarnation(1),
        files: files.to_vec(),
    };
    assert_eq!(w.run(command), Outcome::Done);
}

fn here(w: &mut World, r: &OpenRequest) -> Option<Outcome> {
    w.locally(&Command::OpenFile(Box::new(r.clone())), true)
}

fn granted(w: &mut World, r: &OpenRequest) -> Grant {
    match here(w, r) {
        Some(Outcome::Opened(grant)) => grant,
        other => panic!("{other:?}"),
    }
}

fn bring(w: &mut World, files: &[FileKey], back: Vec<Grip>) -> Outcome {
    w.flush(files);
    w.run(Command::BringOpens {
        node: NodeId(1),
        incarnation: Incarnation(1),
        opens: vec![],
        files: vec![],
        back,
    })
}

fn close_here(w: &mut World, open: OpenId) -> Option<Outcome> {
    let close = Command::CloseOpen {
        open,
        by: Incarnation(1),
    };
    w.locally(&close, true)
}

#[test]
fn a_local_open_is_in_no_record_until_it_is_brought() {
    let mut w = World::new();
    let at = w.session(1, 1);
    let wanted = request(at).on(2).leased(1, RWH).durable(1);
    assert_eq!(here(&mut w, &wanted), None, "the file is not delegated");
    delegated(&mut w, &[Some(file(10))]);
    w.state.take_changes();
    let records = w.state.all_records();

    let grant = granted(&mut w, &wanted);
    assert_eq!(grant.lease.unwrap().state, RWH);
    assert!(w.state.open(grant.open).is_some(), "readers see it");
    assert_eq!(
        (w.state.take_changes(), w.state.all_records()),
        (vec![], records)
    );

    assert_eq!(bring(&mut w, &[file(10)], vec![]), Outcome::Done);
    assert!(!w.state.has_local_opens());
    assert_eq!(
        w.state.open(grant.open).unwrap().lease,
        grant.lease.map(|l| l.id)
    );
    assert!(w.state.take_changes().len() >= 2, "now it is a record");
    let caching = request(at).on(2).leased(2, RWH);
    assert_eq!(here(&mut w, &caching), None, "a cache is for the log");
    w.close(at, grant.open);
    assert!(
        here(&mut w, &wanted).is_some(),
        "and it is open nowhere again"
    );
}

#[test]
fn what_concerns_others_is_left_to_the_log() {
    let mut w = World::new();
    let (at, other) = (w.session(1, 1), w.session(2, 1));
    delegated(&mut w, &[Some(file(10))]);
    for r in [
        request(at).persistent(1),
        request(at).overwriting(),
        request(at).replayed(),
        request(at).directory().leased(2, RH),
        request(at)
            .directory()
            .access(AccessMask::DELETE, ShareAccess::ALL),
        request(at).of(11, "b.txt"),
        OpenRequest {
            file: None,
            ..request(at)
        },
        OpenRequest {
            file: Some(FileKey {
                stream: 1,
                ..file(10)
            }),
            ..request(at)
        },
    ] {
        assert_eq!(here(&mut w, &r), None, "{r:?}");
    }
    let grant = granted(&mut w, &request(at).leased(1, RH));
    granted(&mut w, &request(at).leased(1, RH));
    assert_eq!(
        here(&mut w, &request(other).leased(1, RH)),
        None,
        "a cache would have to be broken"
    );
    let met = Command::OpenFile(Box::new(request(other)));
    assert_eq!(w.state.local_files_met_by(&met), [file(10)]);
    let exclusive = request(at)
        .leased(1, RH)
        .access(AccessMask::WRITE_DATA, ShareAccess::NONE);
    assert_eq!(
        here(&mut w, &exclusive),
        Some(Outcome::Refused(NtStatus::SHARING_VIOLATION))
    );
    assert_eq!(
        close_here(&mut w, grant.open),
        Some(Outcome::Closed { delete: None })
    );
    assert_eq!(close_here(&mut w, grant.open), None);
}

#[test]
fn a_file_that_goes_with_its_only_open_is_in_no_record() {
    let mut w = World::new();
    let at = w.session(1, 1);
    delegated(&mut w, &[Some(file(10))]);
    w.state.take_changes();
    let deleting = OpenRequest {
        create_options: CreateOptions::DELETE_ON_CLOSE,
        ..request(at).access(AccessMask::DELETE, ShareAccess::ALL)
    };
    let alone = granted(&mut w, &deleting).open;
    assert_eq!(here(&mut w, &request(at)), None, "who comes now is seen");
    assert_eq!(close_here(&mut w, alone), None, "the file is still there");
    assert!(w.state.removed_here(LogTime(w.now), alone));
    let closed = Some(Outcome::Closed { delete: None });
    assert_eq!(close_here(&mut w, alone), closed);
    assert!(w.state.take_changes().is_empty() && !w.state.has_local_opens());

    let seen = granted(&mut w, &deleting).open;
    bring(&mut w, &[file(10)], vec![]);
    assert!(!w.state.removed_here(LogTime(w.now), seen));
    let close = Command::CloseOpen {
        open: seen,
        by: Incarnation(1),
    };
    let Outcome::Closed { delete: Some(gone) } = w.run(close) else {
        panic!("the records remember that it goes");
    };
    assert_eq!(gone.file, file(10));
}

#[test]
fn no_local_open_stands_beside_one_that_deletes_on_close() {
    for deletes in [false, true] {
        let mut w = World::new();
        let (at, other) = (w.session(1, 1), w.session(2, 1));
        delegated(&mut w, &[Some(file(10))]);
        let mut first = request(at)
            .on(2)
            .access(AccessMask::DELETE, ShareAccess::ALL);
        (first.create_options).set(CreateOptions::DELETE_ON_CLOSE, deletes);
        w.opened(first);
        let reader = request(other).on(2).access(READ, ShareAccess::ALL);
        assert_eq!(here(&mut w, &reader).is_none(), deletes);
    }
}

#[test]
fn an_open_beside_a_record_changes_nothing_of_it() {
    let mut w = World::new();
    let (at, other) = (w.session(1, 1), w.session(2, 1));
    delegated(&mut w, &[Some(file(10))]);
    let known = w.opened(
        request(at)
            .on(2)
            .leased(1, RH)
            .access(READ, ShareAccess::ALL),
    );
    w.state.take_changes();
    let records = w.state.all_records();

    let reader = request(other).on(2).access(READ, ShareAccess::ALL);
    let beside = granted(&mut w, &reader);
    // The same client under the same lease has the same cache.
    let again = granted(
        &mut w,
        &request(at)
            .on(2)
            .leased(1, RH)
            .access(READ, ShareAccess::ALL),
    );
    assert_eq!(again.lease, known.lease);
    for disturbs in [
        request(other).on(2).leased(2, R),
        request(other).on(2).access(READ, ShareAccess::WRITE),
        request(other)
            .on(2)
            .access(AccessMask::DELETE, ShareAccess::ALL),
    ] {
        assert_eq!(here(&mut w, &disturbs), None, "{disturbs:?}");
    }
    assert_eq!(
        (w.state.take_changes(), w.state.all_records()),
        (vec![], records)
    );
    assert_eq!(
        close_here(&mut w, beside.open),
        Some(Outcome::Closed { delete: None })
    );

    let beside = granted(&mut w, &reader);
    // The log closes what it knows of, and then hears of the rest.
    w.run(Command::OpenClose { open: known.open });
    assert_eq!(
        here(&mut w, &request(at).on(2).leased(3, RWH)),
        None,
        "not alone"
    );
    bring(&mut w, &[file(10)], vec![]);
    assert!(
        w.state
            .file(&file(10))
            .unwrap()
            .opens
            .contains(&beside.open)
    );
    assert_eq!(w.state.open(again.open), None, "its lease has gone");
    w.close(other, beside.open);
    assert_eq!(w.state.file_count(), 0);
}

#[test]
fn another_node_needs_the_holders_consent() {
    let mut w = World::new();
    let (at, there) = (w.session(1, 1), w.session(2, 2));
    delegated(&mut w, &[Some(file(10))]);
    let open = Command::OpenFile(Box::new(request(there)));
    let Outcome::Delegated {
        grip,
        node: NodeId(1),
    } = w.run(open.clone())
    else {
        panic!("{:?}", w.last);
    };
    assert!(w.state.file(&file(10)).is_none(), "nothing has changed");
    let consented = |grip| Command::Consented {
        grip,
        shared_ms: 600_000,
        command: Box::new(open.clone()),
    };
    let stale = Grip {
        grant: grip.grant + 1,
        ..grip
    };
    assert!(matches!(w.run(consented(stale)), Outcome::Delegated { .. }));
    let Outcome::Opened(grant) = w.run(consented(grip)) else {
        panic!("{:?}", w.last);
    };
    w.close(there, grant.open);
    // Both use it: the log decides for a while.
    delegated(&mut w, &[Some(file(10))]);
    assert_eq!(here(&mut w, &request(at)), None);
    w.now += 600_000;
    delegated(&mut w, &[Some(file(10))]);
    granted(&mut w, &request(at));
}

#[test]
fn all_files_go_to_the_only_node_with_clients() {
    let mut w = World::new();
    let (at, there) = (w.session(1, 1), w.session(2, 2));
    delegated(&mut w, &[None]);
    assert_eq!(here(&mut w, &request(at)), None, "node 2 has a client");
    w.lose(there);
    delegated(&mut w, &[None]);
    let grant = granted(&mut w, &request(at).of(77, "any"));
    let (grip, holder) = w.state.holder_of(file(78)).unwrap();
    assert_eq!((grip.file, holder.node), (None, NodeId(1)));
    // A file of its own goes before all files.
    bring(&mut w, &[file(77)], vec![grip]);
    assert_eq!(
        (w.state.holder_of(file(78)), w.state.is_in_force(grip)),
        (None, false)
    );
    w.close(at, grant.open);
    delegated(&mut w, &[None]);
    w.kill(1);
    assert_eq!(w.state.holder_of(file(78)), None, "it ends with its holder");
    let there = w.session(2, 2);
    w.opened(request(there));
}

fn locked(open: OpenId, offset: u64, fail_immediately: bool) -> Command {
    Command::Lock {
        open,
        elements: vec![ByteRangeLock {
            offset,
            length: 10,
            exclusive: true,
        }],
        fail_immediately,
        sequence: None,
        by: Incarnation(1),
    }
}

fn freed(open: OpenId, offset: u64) -> Command {
    Command::Unlock {
        open,
        ranges: vec![(offset, 10)],
        sequence: None,
        by: Incarnation(1),
    }
}

#[test]
fn a_local_lock_excludes_this_nodes_clients_and_is_in_no_record_until_it_is_brought() {
    let mut w = World::new();
    let at = w.session(1, 1);
    let shared = request(at).on(2).access(RW_ACCESS, ShareAccess::ALL);
    let (a, b) = (w.opened(shared.clone()).open, w.opened(shared).open);
    assert_eq!(
        w.locally(&locked(a, 0, true), true),
        None,
        "the file is not delegated"
    );
    delegated(&mut w, &[Some(file(10))]);
    w.state.take_changes();
    let records = w.state.all_records();
    let here = |w: &mut World, command| w.locally(&command, true);
    let refused = |status| Some(Outcome::Refused(status));

    assert_eq!(here(&mut w, locked(a, 0, true)), Some(Outcome::LockGranted));
    assert_eq!(
        here(&mut w, locked(b, 5, true)),
        refused(NtStatus::LOCK_NOT_GRANTED)
    );
    assert_eq!(here(&mut w, locked(b, 5, false)), None, "it has to wait");
    assert_eq!(
        here(&mut w, locked(b, 10, true)),
        Some(Outcome::LockGranted)
    );
    assert!(w.state.lock_conflict(&file(10), b, 3, 1, false));
    assert!(!w.state.lock_conflict(&file(10), a, 3, 1, true));
    assert_eq!((w.state.lock_count(a), w.state.locks(b).count()), (1, 1));
    assert_eq!(
        here(&mut w, freed(a, 10)),
        refused(NtStatus::RANGE_NOT_LOCKED)
    );
    assert_eq!(
        (w.state.take_changes(), w.state.all_records()),
        (vec![], records)
    );

    w.flush(&[file(10)]);
    assert!(!w.state.is_locked_here(file(10)));
    assert!(w.state.lock_conflict(&file(10), b, 3, 1, false));
    assert_eq!(
        here(&mut w, locked(a, 20, true)),
        Some(Outcome::LockGranted)
    );
    assert_eq!(here(&mut w, freed(a, 20)), Some(Outcome::Done));
    assert_eq!(here(&mut w, freed(a, 0)), None, "the log frees it");
    assert_eq!(w.run(freed(a, 0)), Outcome::Done);
    assert_eq!(here(&mut w, locked(a, 0, true)), Some(Outcome::LockGranted));
    w.close(at, a);
    assert!(!w.state.lock_conflict(&file(10), b, 3, 1, false));
}

#[test]
fn a_local_lock_is_taken_once_for_its_sequence_number_also_across_a_flush() {
    let mut w = World::new();
    let at = w.session(1, 1);
    let open = w
        .opened(request(at).access(RW_ACCESS, ShareAccess::ALL))
        .open;
    delegated(&mut w, &[Some(file(10))]);
    let numbered = |mut command: Command, number| {
        if let Command::Lock { sequence, .. } | Command::Unlock { sequence, .. } = &mut command {
            *sequence = Some(LockSequence { index: 1, number });
        }
        command
    };
    let lock = |number| numbered(locked(open, 0, true), number);
    let unlock = |number| numbered(freed(open, 0), number);
    assert_eq!(w.run(lock(1)), Outcome::LockGranted);
    assert_eq!(w.locally(&lock(1), true), Some(Outcome::LockAlreadyDone));
    assert_eq!(w.run(unlock(2)), Outcome::Done);
    w.state.take_changes();

    // The record still has the number 2, which comes again.
    for (command, first) in [
        (lock(3), Outcome::LockGranted),
        (unlock(4), Outcome::Done),
        (lock(2), Outcome::LockGranted),
        (unlock(5), Outcome::Done),
    ] {
        assert_eq!(w.locally(&command, true), Some(first));
        assert_eq!(w.locally(&command, true), Some(Outcome::LockAlreadyDone));
    }
    assert_eq!(w.state.take_changes(), []);
    assert_eq!(w.state.local_files_met_by(&unlock(5)), [file(10)]);

    let [flush] = &w.flush(&[file(10)])[..] else {
        panic!("one entry has it all");
    };
    assert!(!w.state.has_local_records());
    assert_eq!(w.run(unlock(5)), Outcome::LockAlreadyDone);
    assert_eq!(w.run(lock(2)), Outcome::LockGranted);
    assert_eq!(w.run(flush.clone()), Outcome::Done);
    assert_eq!(w.run(lock(2)), Outcome::LockAlreadyDone, "a late duplicate");

    assert!(upgrade::encode_at(8, flush).is_err());
    let bytes = hex::encode(codec::encode_command(flush)) + "\n";
    assert_eq!(compare("lock-sequences.hex", &bytes), bytes);
}

#[test]
fn what_outlives_its_client_or_is_open_elsewhere_has_its_locks_in_the_records() {
    let mut w = World::new();
    let at = w.session(1, 1);
    delegated(&mut w, &[Some(file(10)), Some(file(11))]);
    let durable = w.opened(request(at).on(2).leased(1, RWH).durable(1)).open;
    assert_eq!(w.locally(&locked(durable, 0, true), true), None);
    let plain = request(at)
        .of(11, "b.txt")
        .access(RW_ACCESS, ShareAccess::ALL);
    let held = w.opened(plain.clone()).open;
    let granted = Some(Outcome::LockGranted);
    assert_eq!(w.locally(&locked(held, 0, true), true), granted);
    assert_eq!(
        here(&mut w, &plain.clone().leased(2, RH)),
        None,
        "the cache could have it outlive its node"
    );
    let there = w.session(2, 2);
    let consented = Command::Consented {
        grip: w.state.holder_of(file(11)).unwrap().0,
        shared_ms: 1,
        command: Box::new(Command::OpenFile(Box::new(
            request(there)
                .of(11, "b.txt")
                .access(RW_ACCESS, ShareAccess::ALL),
        ))),
    };
    assert!(matches!(w.run(consented), Outcome::Opened(_)));
    assert_eq!(w.locally(&locked(held, 20, true), true), None);
}

#[test]
fn a_late_request_for_a_file_gets_nothing_from_the_holder_of_all() {
    let mut w = World::new();
    let at = w.session(1, 1);
    delegated(&mut w, &[None]);
    let late = Command::Delegate {
        node: NodeId(2),
        incarnation: Incarnation(2),
        files: vec![Some(file(10))],
    };
    w.run(late);
    let holder = w.state.holder_of(file(10)).unwrap().1;
    assert_eq!(holder.node, NodeId(1));
    granted(&mut w, &request(at));
}

fn renaming(open: OpenId, to: &str, target: Option<FileKey>) -> Command {
    Command::RenameIntent {
        open,
        new_path: to.into(),
        replace: true,
        target,
        claim: Some(NameClaim::new(file(1), to)),
        by: Incarnation(1),
    }
}

fn renamed(open: OpenId) -> Command {
    Command::RenameDone {
        open,
        done: true,
        by: Incarnation(1),
    }
}

fn name_here(w: &mut World, command: &Command) -> Option<Outcome> {
    w.locally(command, true)
}

#[test]
fn the_holder_of_all_files_renames_without_a_record() {
    let mut w = World::new();
    let at = w.session(1, 1);
    delegated(&mut w, &[Some(file(10))]);
    let open = granted(&mut w, &request(at).leased(1, RWH)).open;
    let intent = renaming(open, "new.txt", Some(file(11)));
    assert_eq!(name_here(&mut w, &intent), None, "others give names, too");
    delegated(&mut w, &[None]);
    w.state.take_changes();
    let replaced = granted(&mut w, &request(at).of(11, "new.txt")).open;
    assert_eq!(name_here(&mut w, &intent), None, "the target is open");
    close_here(&mut w, replaced);
    assert_eq!(w.locally(&intent, false), None);

    assert_eq!(name_here(&mut w, &intent), Some(Outcome::Done));
    assert_eq!(here(&mut w, &request(at).leased(1, RWH)), None);
    assert_eq!(name_here(&mut w, &renamed(open)), Some(Outcome::Done));
    assert_eq!(&*w.state.open(open).unwrap().path, "new.txt");
    close_here(&mut w, open).unwrap();
    assert!(w.state.take_changes().is_empty() && !w.state.has_local_opens());
}

#[test]
fn a_name_that_is_claimed_locally_is_given_by_no_other_open() {
    let mut w = World::new();
    let at = w.session(1, 1);
    delegated(&mut w, &[None]);
    let open = granted(&mut w, &request(at)).open;
    let second = granted(&mut w, &request(at).of(11, "b.txt")).open;
    name_here(&mut w, &renaming(open, "new", None)).unwrap();
    let rival = renaming(second, "NEW", None);
    assert_eq!(name_here(&mut w, &rival), None);
    assert_eq!(w.state.local_files_met_by(&rival), [file(10), file(11)]);

    let name = NameClaim::new(file(1), "New");
    let there = w.session(2, 2);
    let create = Command::ReserveOpen(Box::new(OpenRequest {
        file: None,
        claim: Some(name),
        ..request(there).of(12, "New")
    }));
    let Outcome::Delegated { grip, .. } = w.run(create.clone()) else {
        panic!("{:?}", w.last);
    };
    bring(&mut w, &[file(10), file(11)], vec![grip]);
    assert_eq!(w.run(create), Outcome::MustWait { file: name.key() });
    assert_eq!(name_here(&mut w, &renamed(open)), None, "the log has it");
    assert_eq!(w.run(renamed(open)), Outcome::Done);
}

#[test]
fn a_mark_for_deletion_is_local_unless_it_must_outlive_the_node() {
    let mut w = World::new();
    let at = w.session(1, 1);
    delegated(&mut w, &[None]);
    let mark = |open| Command::SetDeletePending {
        open,
        on: true,
        by: Incarnation(1),
    };
    let on_ca = granted(&mut w, &request(at).of(11, "b.txt")).open;
    assert_eq!(name_here(&mut w, &mark(on_ca)), None);
    w.state.take_changes();

    let open = granted(&mut w, &request(at).on(2)).open;
    assert_eq!(name_here(&mut w, &mark(open)), Some(Outcome::Done));
    assert_eq!(here(&mut w, &request(at).on(2)), None);
    assert_eq!(close_here(&mut w, open), None, "the file is still there");
    assert!(w.state.removed_here(LogTime(w.now), open));
    let closed = Some(Outcome::Closed { delete: None });
    assert_eq!(close_here(&mut w, open), closed);
    assert!(w.state.take_changes().is_empty());

    let open = granted(&mut w, &request(at).on(2)).open;
    name_here(&mut w, &mark(open)).unwrap();
    bring(&mut w, &[file(10)], vec![]);
    let pending = Outcome::Refused(NtStatus::DELETE_PENDING);
    assert_eq!(w.open(request(at).on(2)), pending);
    assert_eq!(w.close(at, open).map(|gone| gone.file), Some(file(10)));
}

#[test]
fn an_ended_session_leaves_what_its_client_may_come_back_for() {
    let mut w = World::new();
    let at = w.session(1, 1);
    delegated(&mut w, &[Some(file(10)), Some(file(11))]);
    let kept = granted(&mut w, &request(at).on(2).leased(1, RWH).durable(1));
    let gone = granted(&mut w, &request(at).on(2).of(11, "b.txt"));
    w.lose(at);
    bring(&mut w, &[file(10), file(11)], vec![]);
    assert!(w.state.open(kept.open).unwrap().is_detached());
    assert_eq!(w.state.open(gone.open), None);
}

#[test]
fn bytes_of_format_3_stay() {
    let mut w = World::new();
    let at = w.session(1, 1);
    delegated(&mut w, &[Some(file(10)), None]);
    let grant = granted(&mut w, &request(at).on(2).leased(1, RWH).durable(1));
    let LocalRecords { opens, files } = w.state.local_records(&[file(10)]);
    let grip = Grip {
        file: Some(file(10)),
        grant: 7,
    };
    let commands = [
        Command::Delegate {
            node: NodeId(1),
            incarnation: Incarnation(1),
            files: vec![None, Some(file(10))],
        },
        Command::BringOpens {
            node: NodeId(1),
            incarnation: Incarnation(1),
            opens,
            files,
            back: vec![grip],
        },
        Command::Consented {
            grip,
            shared_ms: 600_000,
            command: Box::new(Command::CloseOpen {
                open: grant.open,
                by: Incarnation(1),
            }),
        },
    ];
    let mut lines = String::new();
    for command in commands {
        assert_eq!(command.format(), 3);
        lines += &format!("{}\n", hex::encode(codec::encode_command(&command)));
    }
    let is_delegation = |(key, _): &&(Vec<u8>, Vec<u8>)| key[0] == codec::Kind::Delegation as u8;
    for (key, value) in w.state.all_records().iter().filter(is_delegation) {
        lines += &format!("{} {}\n", hex::encode(key), hex::encode(value));
    }
    assert_eq!(compare("delegations.hex", &lines), lines);
    for line in lines.lines().take(3) {
        codec::decode_command(&hex::decode(line).unwrap()).unwrap();
    }
}
