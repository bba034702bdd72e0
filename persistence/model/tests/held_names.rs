//! A name is held while it changes, share modes span the streams of a file, and nested shares see
//! each other's opens.
#![allow(clippy::unwrap_used, reason = "a failing test may panic")]

use crate::common::*;
use persistence_model::*;
use smb_types::{AccessMask, CreateAction, CreateOptions, NtStatus, ShareAccess};

fn name(text: &str) -> Option<NameClaim> {
    Some(NameClaim::new(file(1), text))
}

fn announce(w: &mut World, at: At, open: OpenId, to: &str, target: Option<FileKey>) -> Outcome {
    w.run(Command::RenameIntent {
        open,
        new_path: to.into(),
        replace: true,
        target,
        claim: name(to),
        by: at.incarnation,
    })
}

fn conclude(w: &mut World, at: At, open: OpenId) {
    assert_eq!(
        w.run(Command::RenameDone {
            open,
            done: true,
            by: at.incarnation
        }),
        Outcome::Done
    );
}

fn stream(r: OpenRequest) -> OpenRequest {
    OpenRequest {
        file: r.file.map(|file| FileKey { stream: 1, ..file }),
        path: format!("{}:s", r.path),
        ..r
    }
}

#[test]
fn a_file_that_is_being_replaced_is_not_opened() {
    let mut w = World::new();
    let (a, b) = (w.session(1, 1), w.session(2, 2));
    let saving = w.opened(request(a).of(11, "temp")).open;
    assert_eq!(
        announce(&mut w, a, saving, "doc", Some(file(10))),
        Outcome::Done
    );
    let writer = OpenRequest {
        claim: name("DOC"),
        ..request(b).of(10, "doc")
    };
    let waits = Outcome::MustWait {
        file: name("doc").unwrap().key(),
    };
    assert_eq!(w.open(writer.clone()), waits);
    assert_eq!(
        w.run(Command::ReserveOpen(Box::new(writer.clone().overwriting()))),
        waits
    );
    conclude(&mut w, a, saving);
    w.opened(writer);
}

#[test]
fn a_file_with_an_open_stream_is_not_replaced() {
    let mut w = World::new();
    let at = w.session(1, 1);
    w.opened(stream(request(at).of(10, "doc")));
    let saving = w.opened(request(at).of(11, "temp")).open;
    assert_eq!(
        announce(&mut w, at, saving, "doc", Some(file(10))),
        Outcome::Refused(NtStatus::ACCESS_DENIED)
    );
}

#[test]
fn the_creator_is_the_first_opener() {
    let mut w = World::new();
    let (a, b) = (w.session(1, 1), w.session(2, 2));
    let claim = name("index.lock");
    let create = OpenRequest {
        file: None,
        claim,
        ..request(a).access(RW_ACCESS, ShareAccess::NONE)
    };
    let Outcome::Reserved { open, .. } = w.run(Command::ReserveOpen(Box::new(create))) else {
        panic!("{:?}", w.last);
    };
    let reader = OpenRequest {
        claim,
        ..request(b).access(READ, ShareAccess::ALL)
    };
    w.waits(reader.clone());
    let confirm = Command::ConfirmOpen {
        open,
        file: file(10),
        create_action: CreateAction::Created,
        is_directory: false,
        by: a.incarnation,
    };
    assert!(matches!(w.run(confirm), Outcome::Opened(_)));
    assert_eq!(w.refused(reader), NtStatus::SHARING_VIOLATION);
}

#[test]
fn nothing_enters_a_directory_while_it_moves() {
    let mut w = World::new();
    let (a, b) = (w.session(1, 1), w.session(2, 2));
    let moved = w.opened(request(a).of(10, "q\\a")).open;
    let directory = w.opened(request(b).of(20, "p").directory()).open;
    assert_eq!(announce(&mut w, b, directory, "r", None), Outcome::Done);
    assert_eq!(
        announce(&mut w, a, moved, "P\\sub\\a", None),
        Outcome::MustWait { file: file(20) }
    );
    w.waits(request(a).of(11, "p\\b"));
    w.waits(request(a).of(11, "r\\b"));
    w.opened(request(a).of(12, "pp\\b"));
    conclude(&mut w, b, directory);
    assert_eq!(&*w.state.open(moved).unwrap().path, "q\\a");
}

// MS-FSA 2.1.5.1.2.1
#[test]
fn a_stream_that_does_not_share_deletion_excludes_it_in_both_orders() {
    for stream_first in [true, false] {
        let mut w = World::new();
        let at = w.session(1, 1);
        let mut both = [
            request(at).access(AccessMask::DELETE, ShareAccess::ALL),
            stream(request(at).access(READ, ShareAccess::READ)),
        ];
        if stream_first {
            both.reverse();
        }
        let [first, second] = both;
        w.opened(first);
        assert_eq!(w.refused(second), NtStatus::SHARING_VIOLATION);
        w.opened(stream(request(at).access(READ, ShareAccess::ALL)));
    }
}

#[test]
fn a_reservation_records_that_its_stream_is_missing_as_durably_as_itself() {
    let mut w = World::new();
    let (at, other) = (w.session(1, 1), w.session(2, 2));
    let claim = Some(NameClaim::new(file(1), "f"));
    let create = OpenRequest {
        claim,
        create_guid: Some(smb_types::Guid([7; 16])),
        durability: RequestedDurability::Persistent { timeout_ms: 0 },
        ..stream(request(at))
    };
    let Outcome::Reserved { open, .. } = w.run(Command::ReserveOpen(Box::new(create))) else {
        panic!("{:?}", w.last);
    };
    let claim_by = |by| Command::ClaimName { open, claim, by };
    let action = |w: &World| w.state.open(open).unwrap().create_action;
    assert_eq!(
        w.run(claim_by(other.incarnation)),
        Outcome::Refused(NtStatus::FILE_CLOSED)
    );
    assert_eq!(action(&w), CreateAction::Opened);
    assert_eq!(claim_by(at.incarnation).class(&w.state), Class::Persistent);
    assert_eq!(w.run(claim_by(at.incarnation)), Outcome::Done);
    assert_eq!(action(&w), CreateAction::Created);
}

#[test]
fn a_new_stream_comes_before_a_later_mark_of_its_file() {
    let mut w = World::new();
    let at = w.session(1, 1);
    let open = w
        .opened(request(at).access(AccessMask::DELETE, ShareAccess::ALL))
        .open;
    let create = stream(request(at).access(READ, ShareAccess::ALL));
    let reserve = Command::ReserveOpen(Box::new(OpenRequest {
        file: None,
        ..create.clone()
    }));
    let Outcome::Reserved { open: reserved, .. } = w.run(reserve) else {
        panic!("{:?}", w.last);
    };
    let by = at.incarnation;
    assert_eq!(
        w.run(Command::SetDeletePending { open, on: true, by }),
        Outcome::Done
    );
    let confirm = Command::ConfirmOpen {
        open: reserved,
        file: create.file.unwrap(),
        create_action: CreateAction::Created,
        is_directory: false,
        by,
    };
    assert!(matches!(w.run(confirm), Outcome::Opened(_)));
    assert_eq!(w.refused(create), NtStatus::DELETE_PENDING);
}

#[test]
fn a_renamed_stream_is_held_until_its_open_has_the_new_key() {
    let mut w = World::new();
    let at = w.session(1, 1);
    let unnamed = request(at).access(RW_ACCESS, ShareAccess::DELETE);
    let (open, named) = (w.opened(unnamed.clone()).open, stream(unnamed.clone()));
    assert_eq!(announce(&mut w, at, open, &named.path, None), Outcome::Done);
    w.waits(named.clone());
    let (file, by) = (named.file.unwrap(), at.incarnation);
    assert_eq!(
        w.run(Command::StreamRenamed { open, file, by }),
        Outcome::Done
    );
    assert_eq!(w.refused(named), NtStatus::SHARING_VIOLATION);
    w.opened(unnamed);
}

/// Share 4 is the directory `Dept` of share 2.
fn nested() -> (World, At) {
    let mut w = World::new();
    let settings = ShareSettings {
        path: "/srv/Dept".into(),
        ..settings(true, false)
    };
    w.run(Command::ShareAdd {
        name: "dept".into(),
        settings,
        placement: SharePlacement::AllNodes,
    });
    let at = w.session(1, 1);
    (w, at)
}

#[test]
fn a_directory_with_a_file_that_is_open_in_another_share_does_not_move() {
    let (mut w, at) = nested();
    let disk = w
        .opened(request(at).on(4).of(10, "vm\\disk").persistent(1))
        .open;
    assert_eq!(w.state.opens_at(ShareId(2), "dept\\VM\\disk")[0].id, disk);
    for (inode, path) in [(20, "dept\\vm"), (21, "DEPT")] {
        let directory = w.opened(request(at).on(2).of(inode, path).directory()).open;
        assert_eq!(
            announce(&mut w, at, directory, "other", None),
            Outcome::Refused(NtStatus::ACCESS_DENIED)
        );
        w.close(at, directory);
    }
}

#[test]
fn an_open_in_another_share_follows_its_file_or_keeps_it_there() {
    let (mut w, at) = nested();
    let inner = w.opened(request(at).on(4).of(10, "a")).open;
    let outer = w.opened(request(at).on(2).of(10, "Dept\\a")).open;
    assert_eq!(
        announce(&mut w, at, outer, "a", None),
        Outcome::Refused(NtStatus::ACCESS_DENIED)
    );
    assert_eq!(announce(&mut w, at, outer, "Dept\\b", None), Outcome::Done);
    conclude(&mut w, at, outer);
    assert_eq!(&*w.state.open(inner).unwrap().path, "b");
    assert_eq!(announce(&mut w, at, inner, "c", None), Outcome::Done);
    conclude(&mut w, at, inner);
    assert_eq!(&*w.state.open(outer).unwrap().path, "Dept\\c");
}

#[test]
fn only_its_own_streams_keep_a_file_in_another_share() {
    let denied = Outcome::Refused(NtStatus::ACCESS_DENIED);
    // File 11 had the name when its stream was opened, and was then moved outside SMB.
    for (inode, expected) in [(10, denied), (11, Outcome::Done)] {
        let (mut w, at) = nested();
        w.opened(stream(request(at).on(4).of(inode, "a")));
        let outer = w.opened(request(at).on(2).of(10, "Dept\\a")).open;
        assert_eq!(announce(&mut w, at, outer, "a", None), expected);
    }
}

#[test]
fn a_unix_client_renames_a_directory_over_its_own_open_files() {
    for options in [CreateOptions::POSIX, CreateOptions::APPLE] {
        let mut w = World::new();
        let (a, b) = (w.session(1, 1), w.session(2, 2));
        let own = w.opened(request(a).of(11, "d\\own")).open;
        let foreign = w.opened(request(b).of(12, "d\\foreign")).open;
        let windows = w.opened(request(a).of(20, "d").directory()).open;
        let unix = unix_directory(&mut w, a, options);
        let denied = Outcome::Refused(NtStatus::ACCESS_DENIED);
        assert_eq!(announce(&mut w, a, unix, "e", None), denied);
        w.close(b, foreign);
        assert_eq!(announce(&mut w, a, windows, "e", None), denied);
        assert_eq!(announce(&mut w, a, unix, "e", None), Outcome::Done);
        let delete = Command::SetDeletePending {
            open: own,
            on: true,
            by: a.incarnation,
        };
        assert_eq!(w.run(delete.clone()), Outcome::MustWait { file: file(20) });
        conclude(&mut w, a, unix);
        assert_eq!(&*w.state.open(own).unwrap().path, "e\\own");
        assert_eq!(w.run(delete), Outcome::Done);
    }
}

fn unix_directory(w: &mut World, at: At, create_options: CreateOptions) -> OpenId {
    let request = OpenRequest {
        create_options,
        ..request(at).of(20, "d").directory()
    };
    w.opened(request).open
}

#[test]
fn a_handle_beneath_an_interrupted_rename_is_looked_for_in_both_places() {
    let mut w = World::new();
    let a = w.session(1, 1);
    let own = w.opened(request(a).of(11, "d\\own").persistent(1)).open;
    let directory = unix_directory(&mut w, a, CreateOptions::POSIX);
    assert_eq!(announce(&mut w, a, directory, "e", None), Outcome::Done);
    w.kill(1);
    let back = w.session(1, 2);
    let Outcome::Reclaimed(grant) = w.reclaim(reconnect(back, own, 1, None)) else {
        panic!("the handle is lost")
    };
    assert_eq!(grant.path, "d\\own");
    assert_eq!(grant.pending_path.as_deref(), Some("e\\own"));
    conclude(&mut w, back, own);
    assert_eq!(&*w.state.open(own).unwrap().path, "e\\own");
}

#[test]
fn a_mac_replays_a_create_before_its_new_session_has_apple_s_extensions() {
    let mut w = World::new();
    let a = w.session(1, 1);
    let first = OpenRequest {
        create_options: CreateOptions::APPLE,
        ..request(a).persistent(1)
    };
    let open = w.opened(first).open;
    w.kill(1);
    let back = w.session(1, 2);
    let outcome = w.open(request(back).persistent(1).replayed());
    assert!(!matches!(outcome, Outcome::Refused(_)), "{outcome:?}");
    assert!(!w.state.open(open).unwrap().is_detached());
}

#[test]
fn a_hard_link_is_deleted_apart_from_the_others_in_a_nested_share() {
    let (mut w, at) = nested();
    let a = w.opened(request(at).on(4).of(10, "a")).open;
    let same = w.opened(request(at).on(4).of(10, "b")).open;
    let mut deleting = request(at).on(2).of(10, "dept\\B");
    deleting.create_options = CreateOptions::DELETE_ON_CLOSE;
    let deleting = w.opened(deleting).open;
    assert_eq!(w.close(at, deleting), None);
    let is_marked = |open| w.state.is_marked(w.state.open(open).unwrap());
    assert_eq!((is_marked(a), is_marked(same)), (false, true));
    w.opened(request(at).on(4).of(10, "a"));
    assert_eq!(w.close(at, same).unwrap().path, "dept\\B");
}

#[test]
fn a_posix_rename_leaves_a_directory_alone_that_differs_in_case() {
    let mut w = World::new();
    let at = w.session(1, 1);
    let posix = |r: OpenRequest| OpenRequest {
        create_options: CreateOptions::POSIX,
        ..r
    };
    let apart = w.opened(posix(request(at).of(10, "data\\db"))).open;
    let within = w.opened(posix(request(at).of(11, "Data\\log"))).open;
    let directory = w.opened(posix(request(at).of(20, "Data").directory())).open;
    // A Windows open does not say which of the two it is in.
    let unclear = w.opened(request(at).of(12, "DATA\\x")).open;
    let refused = Outcome::Refused(NtStatus::ACCESS_DENIED);
    assert_eq!(announce(&mut w, at, directory, "New", None), refused);
    w.close(at, unclear);
    assert_eq!(announce(&mut w, at, directory, "New", None), Outcome::Done);
    conclude(&mut w, at, directory);
    let path = |open| &*w.state.open(open).unwrap().path;
    assert_eq!((path(apart), path(within)), ("data\\db", "New\\log"));
}

#[test]
fn a_replay_takes_a_new_name_over_from_a_live_node_when_its_session_has_ended() {
    let mut w = World::new();
    let reserve = |at, replay| {
        Command::ReserveOpen(Box::new(OpenRequest {
            file: None,
            claim: name("a.txt"),
            replay,
            ..request(at).persistent(1)
        }))
    };
    let first = w.session(1, 1);
    let Outcome::Reserved { open, .. } = w.run(reserve(first, false)) else {
        panic!("{:?}", w.last);
    };
    let beside = w.session(1, 2);
    assert!(matches!(
        w.run(reserve(beside, true)),
        Outcome::OwnerAlive { .. }
    ));
    let second = w.session_after(1, 2, Some(first.session));
    let resumed = true;
    assert_eq!(
        w.run(reserve(second, true)),
        Outcome::Reserved { open, resumed }
    );
    // The first node may be creating the file: the barrier waits for that.
    let file = name("a.txt").unwrap().key();
    assert_eq!(w.last.interested, [first.node]);
    assert!(w.last.events.contains(&Event::FileChanged { file }));
}

#[test]
fn a_persistent_handle_is_reclaimed_by_the_name_that_its_client_knows() {
    let mut w = World::new();
    let at = w.session(1, 1);
    let open = w.opened(request(at).persistent(1).leased(1, RWH)).open;
    assert_eq!(announce(&mut w, at, open, "b.txt", None), Outcome::Done);
    conclude(&mut w, at, open);
    w.kill(1);
    let at = w.session(1, 2);
    w.state.set_level(6);
    let outcome = w.reclaim(reconnect(at, open, 1, Some(1)));
    assert_eq!(outcome, Outcome::Refused(NtStatus::INVALID_PARAMETER));
    w.state.set_level(7);
    let outcome = w.reclaim(reconnect(at, open, 1, Some(1)));
    assert!(matches!(outcome, Outcome::Reclaimed(grant) if grant.path == "b.txt"));
}

#[test]
fn a_session_that_is_replaced_at_another_node_may_report_its_rename_first() {
    let mut w = World::new();
    let (old, other) = (w.session(1, 1), w.session(2, 3));
    let (renaming, second) = (w.opened(request(old)).open, w.opened(request(other)).open);
    assert_eq!(
        announce(&mut w, old, renaming, "b.txt", None),
        Outcome::Done
    );
    let log_on = Command::SessionOpen {
        session: SessionId::of(Incarnation(2), 99),
        node: NodeId(2),
        incarnation: Incarnation(2),
        client_guid: guid(1),
        user: user(1),
        user_name: "u".into(),
        client_address: "c".into(),
        previous_session: Some(old.session),
    };
    assert_eq!(w.run(log_on.clone()), Outcome::MustWait { file: file(10) });
    conclude(&mut w, old, renaming);
    // The second try waits for nothing.
    assert_eq!(
        announce(&mut w, old, renaming, "c.txt", None),
        Outcome::Done
    );
    let ended = Some(old.session);
    assert_eq!(w.run(log_on), Outcome::SessionOpened { ended });
    assert_eq!(&*w.state.open(second).unwrap().path, "b.txt");
}

#[test]
fn a_rename_whose_node_dies_is_reported_by_another_open_of_the_file() {
    let mut w = World::new();
    let (renamer, away, live) = (w.session(1, 1), w.session(2, 2), w.session(3, 2));
    let plain = w.opened(request(renamer).of(10, "old")).open;
    let disconnected = w.opened(request(away).of(10, "old").persistent(7)).open;
    let open = w.opened(request(live).of(10, "old")).open;
    assert_eq!(announce(&mut w, renamer, plain, "new", None), Outcome::Done);
    w.lose(away);
    w.kill(1);
    let node = NodeId(2);
    assert!((w.last.events).contains(&Event::RenameInterrupted { open, node }));
    // The new name stays held, and the open begins no rename of its own.
    w.waits(OpenRequest {
        claim: name("new"),
        ..request(live).of(11, "new")
    });
    assert_eq!(
        announce(&mut w, live, open, "other", None),
        Outcome::Refused(NtStatus::FILE_NOT_AVAILABLE)
    );
    conclude(&mut w, live, open);
    assert_eq!(&*w.state.open(disconnected).unwrap().path, "new");
}

#[test]
fn a_file_is_not_renamed_and_changed_by_a_create_at_once() {
    let overwrite = |r: OpenRequest| r.overwriting();
    for change in [overwrite, stream] {
        let mut w = World::new();
        let (a, b) = (w.session(1, 1), w.session(2, 2));
        let moving = w.opened(request(a).of(10, "doc")).open;
        let create = change(OpenRequest {
            claim: name("doc"),
            ..request(b).of(10, "doc")
        });
        let reserve = Command::ReserveOpen(Box::new(create.clone()));
        let Outcome::Reserved { open, .. } = w.run(reserve.clone()) else {
            panic!("not reserved");
        };
        let waits = |file| Outcome::MustWait { file };
        let announced = announce(&mut w, a, moving, "new", None);
        assert_eq!(announced, waits(create.file.unwrap()));
        let by = b.incarnation;
        w.run(Command::AbortOpen { open, by });
        assert_eq!(announce(&mut w, a, moving, "new", None), Outcome::Done);
        assert_eq!(w.run(reserve), waits(file(10)));
    }
}

#[test]
fn writes_wait_for_a_create_whose_replay_would_overwrite_them() {
    let mut w = World::new();
    let (a, b) = (w.session(1, 1), w.session(2, 2));
    let (key, writer) = (file(10), w.opened(request(a).of(10, "doc")).open);
    let create = request(b).of(10, "doc").persistent(7).overwriting();
    let Outcome::Reserved { open, .. } = w.run(Command::ReserveOpen(Box::new(create))) else {
        panic!("not reserved");
    };
    let write = Command::BreakForIo {
        file: key,
        by_open: Some(writer),
        kind: IoKind::Write,
    };
    assert!(w.state.must_break_for(&key, writer, IoKind::Write));
    assert!(!w.state.must_break_for(&key, writer, IoKind::Read));
    assert_eq!(w.run(write.clone()), Outcome::MustWait { file: key });
    w.run(Command::ConfirmOpen {
        open,
        file: key,
        create_action: CreateAction::Overwritten,
        is_directory: false,
        by: b.incarnation,
    });
    assert!(!w.state.must_break_for(&key, writer, IoKind::Write));
    assert_eq!(w.run(write), Outcome::Done);
}
