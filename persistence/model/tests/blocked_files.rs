//! A node that ends without a fence blocks the files that it could write, and no others.
#![allow(clippy::unwrap_used, reason = "tests")]

use persistence_model::*;
use smb_types::{AccessMask, CreateOptions, ShareAccess};

use crate::common::*;
use crate::golden::compare;

const SILENT: NodeId = NodeId(1);
const OLD: Incarnation = Incarnation(1);
const RELEASE: Command = Command::Fence(FenceCommand::Release {
    node: SILENT,
    incarnation: OLD,
});

fn end_unfenced(fenced_volumes: Vec<u64>, at_most: u32) -> Command {
    let unfenced = UnfencedNode {
        node: SILENT,
        incarnation: OLD,
        fenced_volumes,
    };
    Command::Fence(FenceCommand::EndUnfenced { unfenced, at_most })
}

fn fall_silent(w: &mut World) {
    assert_eq!(w.run(end_unfenced(Vec::new(), u32::MAX)), Outcome::Done);
    assert!(!w.state.node(SILENT).unwrap().is_live());
}

fn settled(w: &World) -> Command {
    Command::Fence(FenceCommand::Settled {
        node: SILENT,
        by: OLD,
        writers: w.state.late_writers_of(SILENT).cloned().collect(),
    })
}

fn may_change(inode: u64) -> Command {
    Command::Fence(FenceCommand::MayChange {
        node: SILENT,
        by: OLD,
        files: vec![(file(inode), ShareId(1), "a.txt".into())],
    })
}

fn reading(at: At) -> OpenRequest {
    request(at).access(READ, ShareAccess::ALL)
}

#[test]
fn only_the_files_that_it_could_write_wait_until_their_release() {
    let mut w = World::new();
    let (a, b) = (w.session(1, 1), w.session(2, 2));
    let disk = w.opened(request(a).persistent(1)).open;
    w.opened(request(a).of(11, "plain.txt"));
    let image = w.opened(reading(a).of(12, "image").persistent(2)).open;
    fall_silent(&mut w);

    let back = w.session(1, 2);
    let reclaimed = w.reclaim(reconnect(back, image, 2, None));
    assert!(matches!(reclaimed, Outcome::Reclaimed(_)), "{reclaimed:?}");
    w.opened(request(b).of(13, "other.txt"));
    let attributes = AccessMask::READ_ATTRIBUTES;
    w.opened(
        request(b)
            .of(11, "plain.txt")
            .access(attributes, ShareAccess::ALL),
    );
    w.waits(request(b).of(11, "plain.txt"));
    w.waits(reading(b).of(11, "plain.txt"));
    let waits = Outcome::MustWait { file: file(10) };
    assert_eq!(w.reclaim(reconnect(back, disk, 1, None)), waits);

    // The handle outlives its timeout, and has all of it after the release.
    for release in [false, true] {
        w.now += 3_600_000;
        if release {
            assert_eq!(w.run(RELEASE), Outcome::Done);
        }
        w.run(Command::Expire { at_most: 100 });
    }
    let reclaimed = w.reclaim(reconnect(back, disk, 1, None));
    assert!(matches!(reclaimed, Outcome::Reclaimed(_)), "{reclaimed:?}");
    w.opened(request(b).of(11, "plain.txt"));
    assert_eq!(w.state.late_writers_of(SILENT).count(), 0);
}

#[test]
fn an_open_at_another_node_neither_writes_nor_locks() {
    let mut w = World::new();
    let (a, b) = (w.session(1, 1), w.session(2, 2));
    w.opened(request(a));
    let other = w.opened(request(b)).open;
    fall_silent(&mut w);
    let waits = Outcome::MustWait { file: file(10) };
    assert_eq!(w.lock(b, other, 0, 1, true), waits);
    assert!(!w.state.must_break_for(&file(10), other, IoKind::Read));
    assert!(w.state.must_break_for(&file(10), other, IoKind::Write));
    let write = Command::BreakForIo {
        file: file(10),
        by_open: Some(other),
        kind: IoKind::Write,
    };
    assert_eq!(w.run(write.clone()), waits);
    w.join(1);
    assert_eq!(w.run(write), Outcome::Done);
}

/// The client is faster than the failure detector, so the node has no open when it ends.
#[test]
fn an_open_that_was_taken_counts_until_its_node_has_settled_it() {
    for has_settled in [false, true] {
        let mut w = World::new();
        let a = w.session(1, 1);
        let disk = w.opened(request(a).persistent(1)).open;
        let back = w.session_after(1, 2, Some(a.session));
        w.reclaim(reconnect(back, disk, 1, None));
        assert!(!w.state.is_blocked(file(10)), "its node lives");
        if has_settled {
            w.run(settled(&w));
        }
        fall_silent(&mut w);
        let waits = w.state.must_break_for(&file(10), disk, IoKind::Write);
        assert_eq!(waits, !has_settled);
    }
}

#[test]
fn a_late_report_settles_no_newer_record() {
    let mut w = World::new();
    w.run(may_change(10));
    let late = settled(&w);
    w.run(may_change(10));
    w.run(late);
    fall_silent(&mut w);
    assert!(w.state.is_blocked(file(10)));
}

#[test]
fn a_node_that_could_write_nothing_blocks_nothing() {
    let mut w = World::new();
    let a = w.session(1, 1);
    w.opened(reading(a));
    w.opened(request(a).of(11, "folder").directory());
    let closed = w.opened(request(a).of(12, "closed")).open;
    w.close(a, closed);
    let gone = w.session(2, 1);
    w.opened(request(gone).of(13, "disconnected").persistent(1));
    w.lose(gone);
    fall_silent(&mut w);
    assert_eq!(w.state.unfenced_nodes().count(), 0);
}

#[test]
fn evidence_or_a_fence_of_the_volume_blocks_nothing() {
    let with_writer = || {
        let mut w = World::new();
        let a = w.session(1, 1);
        w.opened(request(a));
        w.run(may_change(11));
        w
    };
    let (mut crashed, mut evicted) = (with_writer(), with_writer());
    crashed.kill(1);
    evicted.run(end_unfenced(vec![file(10).volume], u32::MAX));
    for w in [crashed, evicted] {
        assert_eq!(w.state.unfenced_nodes().count(), 0);
        assert_eq!(w.state.late_writers_of(SILENT).count(), 0);
    }
}

#[test]
fn an_open_that_has_not_had_its_turn_blocks_its_file_too() {
    let mut w = World::new();
    let (a, b) = (w.session(1, 1), w.session(2, 2));
    w.opened(reading(a).of(9, "first"));
    w.opened(request(a));
    w.run(end_unfenced(Vec::new(), 1));
    assert!(w.state.is_ending(SILENT));
    w.waits(request(b));
}

#[test]
fn no_name_is_given_or_removed_that_the_node_may_still_change() {
    let mut w = World::new();
    let (a, b) = (w.session(1, 1), w.session(2, 2));
    let name = NameClaim::new(file(2), "new.txt");
    let create = |at| {
        Command::ReserveOpen(Box::new(OpenRequest {
            file: None,
            claim: Some(name),
            ..request(at).of(0, "new.txt")
        }))
    };
    w.run(create(a));
    let deleting = OpenRequest {
        create_options: CreateOptions::DELETE_ON_CLOSE,
        ..request(a).access(AccessMask::DELETE, ShareAccess::ALL)
    };
    let open = w.opened(deleting).open;
    assert!(w.close(a, open).is_some());
    fall_silent(&mut w);
    assert_eq!(w.run(create(b)), Outcome::MustWait { file: name.key() });
    assert_eq!(w.state.due_deletes().count(), 0);

    w.run(RELEASE);
    let is_due = |event: &Event| matches!(event, Event::DeleteDue { .. });
    assert!(w.last.events.iter().any(is_due));
    assert!(matches!(w.run(create(b)), Outcome::Reserved { .. }));
}

#[test]
fn a_local_decision_neither_hides_a_change_nor_opens_a_blocked_file() {
    let mut w = World::new();
    w.run(may_change(11));
    fall_silent(&mut w);
    let b = w.session(2, 2);
    w.run(Command::Delegate {
        node: b.node,
        incarnation: b.incarnation,
        files: vec![None],
    });
    let permit = Permit {
        uses: &|_| true,
        is_settled: true,
        folder: None,
        may_change: &|_, change| change == LocalChange::File(file(12)),
    };
    let mut is_local = |request| {
        let open = Command::OpenFile(Box::new(request));
        (w.state.decide_locally(LogTime(w.now), &open, permit)).is_some()
    };
    assert!(!is_local(request(b)) && is_local(reading(b)));
    assert!(is_local(request(b).of(12, "announced")));
    assert!(!is_local(reading(b).of(11, "blocked")));
}

#[test]
fn an_announced_folder_blocks_its_files_and_names_and_no_others() {
    let mut w = World::new();
    let (a, b) = (w.session(1, 1), w.session(2, 2));
    let (busy, other) = (file(2), file(3));
    w.opened(reading(a).of(12, "image").persistent(2));
    w.run(Command::Fence(FenceCommand::MayChange {
        node: SILENT,
        by: OLD,
        files: vec![(busy.contents(), ShareId(1), "*".into())],
    }));
    fall_silent(&mut w);
    let open = |request| Command::OpenFile(Box::new(request));
    let inside = |folder, command| Command::InFolder(folder, Box::new(command));
    let create = |folder| {
        let new = OpenRequest {
            file: None,
            claim: Some(NameClaim::new(folder, "new.txt")),
            ..request(b).of(0, "new.txt")
        };
        inside(folder, Command::ReserveOpen(Box::new(new)))
    };
    let waits = Outcome::MustWait {
        file: busy.contents(),
    };
    assert_eq!(w.run(inside(busy, open(reading(b)))), waits);
    assert_eq!(w.run(create(busy)), waits);
    // A file with hard links has no folder.
    assert_eq!(w.run(open(reading(b))), waits);

    let attributes = request(b).access(AccessMask::READ_ATTRIBUTES, ShareAccess::ALL);
    let back = w.session(1, 2);
    let replay = OpenRequest {
        replay: true,
        ..reading(back).of(12, "image").persistent(2)
    };
    for free in [
        inside(busy, open(attributes)),
        inside(busy, open(replay)),
        inside(other, open(request(b).of(11, "elsewhere"))),
        create(other),
    ] {
        let outcome = w.run(free);
        let is_granted = matches!(
            outcome,
            Outcome::Opened(_) | Outcome::Replayed(_) | Outcome::Reserved { .. }
        );
        assert!(is_granted, "{outcome:?}");
    }
    w.run(RELEASE);
    assert!(matches!(w.run(create(busy)), Outcome::Reserved { .. }));

    assert!(upgrade::encode_at(8, &create(busy)).is_err());
    let line = hex::encode(codec::encode_command(&inside(busy, RELEASE)));
    assert_eq!(compare("in-folder.hex", &line), line);
}

fn locked(open: OpenId) -> Command {
    Command::Fence(FenceCommand::Locked(FenceLock { open, by: OLD }))
}

fn lock_lost(w: &World, inode: u64) -> Command {
    let mut writers = w.state.late_writers_of(SILENT);
    let writer = writers.find(|it| it.file == file(inode)).unwrap();
    Command::Fence(FenceCommand::LockLost(writer.clone()))
}

#[test]
fn a_lost_lock_frees_a_file_only_if_all_its_writers_held_it() {
    let mut w = World::new();
    let (a, b) = (w.session(1, 1), w.session(2, 2));
    let owner = AccessMask::WRITE_DATA.union(AccessMask::WRITE_DAC);
    let owner = request(a).of(12, "acl").access(owner, ShareAccess::ALL);
    for request in [request(a).persistent(1), request(a).of(11, "two"), owner] {
        let open = w.opened(request).open;
        assert_eq!(w.run(locked(open)), Outcome::Done);
    }
    w.opened(request(a).of(11, "two"));
    fall_silent(&mut w);
    for (inode, is_freed) in [(10, true), (11, false), (12, false)] {
        assert_eq!(w.run(lock_lost(&w, inode)) == Outcome::Done, is_freed);
        assert_eq!(w.state.is_blocked(file(inode)), !is_freed);
    }
    w.waits(request(b).of(11, "two"));
}

#[test]
fn the_last_lost_lock_frees_the_node() {
    let mut w = World::new();
    let a = w.session(1, 1);
    let disk = w.opened(request(a).persistent(1)).open;
    let mut commands = vec![locked(disk)];
    w.run(locked(disk));
    let records = w.state.all_records();
    assert_eq!(State::load(records.clone()).unwrap(), w.state);
    fall_silent(&mut w);
    w.now += 3_600_000;
    commands.push(lock_lost(&w, 10));
    assert_eq!(w.run(lock_lost(&w, 10)), Outcome::Done);
    assert_eq!(w.state.unfenced_nodes().count(), 0);
    w.run(Command::Expire { at_most: 100 });
    let back = w.session(1, 2);
    let reclaimed = w.reclaim(reconnect(back, disk, 1, None));
    assert!(matches!(reclaimed, Outcome::Reclaimed(_)), "{reclaimed:?}");

    let (key, value) = records.last().unwrap();
    assert_eq!(key[0], codec::Kind::FenceLock as u8);
    let mut lines = Vec::from_iter(
        commands
            .iter()
            .map(|it| hex::encode(codec::encode_command(it))),
    );
    lines.push(format!("{} {}\n", hex::encode(key), hex::encode(value)));
    assert_eq!(
        compare("fence-locks.hex", &lines.join("\n")),
        lines.join("\n")
    );
}

#[test]
fn the_bytes_of_blocked_files_stay() {
    let mut w = World::new();
    let watchdog = NodeWatchdog {
        node: NodeId(2),
        incarnation: Incarnation(2),
        timeout_ms: 30_000,
    };
    let mut lines = String::new();
    let mut run = |w: &mut World, command: Command| {
        assert_eq!(command.format(), 9);
        assert!(upgrade::encode_at(8, &command).is_err());
        lines += &format!("{}\n", hex::encode(codec::encode_command(&command)));
        assert_eq!(w.run(command), Outcome::Done);
    };
    run(&mut w, Command::Fence(FenceCommand::Watchdog(watchdog)));
    run(&mut w, may_change(10));
    let report = settled(&w);
    run(&mut w, report);
    run(&mut w, may_change(11));
    run(&mut w, end_unfenced(vec![77], 10_000));
    let records = w.state.all_records();
    assert_eq!(State::load(records.clone()).unwrap(), w.state);
    run(&mut w, RELEASE);
    let kinds = codec::Kind::LateWriter as u8..=codec::Kind::NodeWatchdog as u8;
    for (key, value) in records.iter().filter(|(key, _)| kinds.contains(&key[0])) {
        lines += &format!("{} {}\n", hex::encode(key), hex::encode(value));
    }
    assert_eq!(compare("blocked-files.hex", &lines), lines);

    assert_eq!(w.state.watchdog_timeout_ms(NodeId(2)), Some(30_000));
    w.join(2);
    assert_eq!(w.state.watchdog_timeout_ms(NodeId(2)), None);
}
