//! The delegations of a folder's names and of a range of inode numbers: what their holder decides
//! alone, and which commands of other nodes need its consent.
#![allow(clippy::unwrap_used, reason = "a failing test may panic")]

use crate::common::*;
use persistence_model::*;
use smb_types::{CreateAction, NtStatus, ShareAccess};

/// Folders, each in a range of its own.
const OWN: u64 = 1000;
const OTHER: u64 = 2000;

/// Node 1 holds the folder `OWN` and the range of the files 0 to 63. Both nodes have a client.
fn holding() -> (World, At, At) {
    let mut w = World::new();
    let (here, there) = (w.session(1, 1), w.session(2, 2));
    delegate(&mut w, 1, &[file(OWN).contents(), file(10).range()]);
    (w, here, there)
}

fn delegate(w: &mut World, node: u64, keys: &[FileKey]) {
    w.run(Command::Delegate {
        node: NodeId(node),
        incarnation: Incarnation(node),
        files: keys.iter().copied().map(Some).collect(),
    });
}

/// An exclusive request for a name in a folder of the plain share; `inode`: the file exists.
fn named(at: At, folder: u64, name: &str, inode: Option<u64>) -> Command {
    let request = Box::new(OpenRequest {
        file: inode.map(file),
        path: format!("{folder}\\{name}"),
        claim: Some(NameClaim::new(file(folder), name)),
        ..request(at).on(2).access(RW_ACCESS, ShareAccess::NONE)
    });
    match inode {
        Some(_) => Command::OpenFile(request),
        None => Command::ReserveOpen(request),
    }
}

fn confirm(open: OpenId, inode: u64) -> Command {
    Command::ConfirmOpen {
        open,
        file: file(inode),
        create_action: CreateAction::Created,
        is_directory: false,
        by: Incarnation(1),
    }
}

fn here_in(w: &mut World, folder: u64, command: &Command) -> Option<Outcome> {
    w.locally_in(Some(file(folder)), command, true)
}

fn inside(folder: u64, command: Command) -> Command {
    Command::InFolder(file(folder), Box::new(command))
}

fn id_of(outcome: Option<Outcome>) -> OpenId {
    match outcome {
        Some(Outcome::Opened(Grant { open, .. }) | Outcome::Reserved { open, .. }) => open,
        other => panic!("{other:?}"),
    }
}

/// Runs a command with each consent that it needs: the keys that were given up, and its outcome.
fn with_consents(w: &mut World, command: &Command) -> (Vec<FileKey>, Outcome) {
    let (mut keys, mut outcome) = (Vec::new(), w.run(command.clone()));
    while let Outcome::Delegated { grip, .. } = outcome {
        keys.extend(grip.file);
        let files = w.state.local_files_under(&[grip]);
        w.flush(&files);
        outcome = w.run(Command::Consented {
            grip,
            shared_ms: 0,
            command: Box::new(command.clone()),
        });
    }
    (keys, outcome)
}

fn wanted(w: &World, folder: u64, command: &Command) -> Vec<FileKey> {
    (w.state).delegations_for((command, Some(file(folder))), NodeId(1), LogTime(w.now))
}

#[test]
fn the_holder_creates_and_opens_files_without_a_record() {
    let (mut w, at, _) = holding();
    w.state.take_changes();
    let open = id_of(here_in(&mut w, OWN, &named(at, OWN, "new", None)));
    assert_eq!(w.locally(&confirm(open, 64), true), None, "another range");
    assert_eq!(id_of(w.locally(&confirm(open, 63), true)), open);
    id_of(here_in(&mut w, OWN, &named(at, OWN, "old", Some(10))));
    assert_eq!(w.state.take_changes(), []);
}

#[test]
fn the_holder_needs_both_the_folder_and_the_range() {
    let (mut w, at, _) = holding();
    for (folder, inode) in [(OTHER, None), (OTHER, Some(10)), (OWN, Some(64))] {
        let command = named(at, folder, "a", inode);
        assert_eq!(here_in(&mut w, folder, &command), None, "{command:?}");
    }
    let linked = named(at, OWN, "a", Some(10));
    assert_eq!(w.locally(&linked, true), None, "it has no folder");
}

#[test]
fn a_file_that_was_moved_or_linked_outside_smb_keeps_its_local_opens() {
    for folder in [Some(OTHER), None] {
        let (mut w, at, there) = holding();
        delegate(&mut w, 2, &[file(OTHER).contents()]);
        let open = id_of(here_in(&mut w, OWN, &named(at, OWN, "a", Some(10))));
        let rival = named(there, OTHER, "moved", Some(10));
        let rival = folder.map_or(rival.clone(), |folder| inside(folder, rival));
        let refused = Outcome::Refused(NtStatus::SHARING_VIOLATION);
        assert_eq!(
            with_consents(&mut w, &rival),
            (vec![file(10).range()], refused)
        );
        assert!(w.state.open(open).is_some());
    }
}

#[test]
fn a_name_that_is_being_given_locally_is_neither_given_nor_opened_elsewhere() {
    for (has_folder, inode) in [(true, None), (true, Some(500)), (false, None)] {
        let (mut w, at, there) = holding();
        id_of(here_in(&mut w, OWN, &named(at, OWN, "new", None)));
        let rival = named(there, OWN, "NEW", inode);
        let rival = if has_folder {
            inside(OWN, rival)
        } else {
            rival
        };
        let (keys, outcome) = with_consents(&mut w, &rival);
        assert!(keys.contains(&file(OWN).contents()), "{keys:?}");
        assert!(matches!(outcome, Outcome::MustWait { .. }), "{outcome:?}");
    }
}

#[test]
fn a_recorded_file_waits_for_no_holder_and_is_not_opened_or_locked_locally() {
    let (mut w, at, there) = holding();
    let open = id_of(here_in(&mut w, OWN, &named(at, OWN, "a", Some(10))));
    let lock = Command::Lock {
        open,
        elements: vec![ByteRangeLock {
            offset: 0,
            length: 1,
            exclusive: true,
        }],
        fail_immediately: true,
        sequence: None,
        by: at.incarnation,
    };
    assert_eq!(here_in(&mut w, OWN, &lock), None);
    w.flush(&[file(10)]);
    let attributes = request(at)
        .on(2)
        .access(smb_types::AccessMask::READ_ATTRIBUTES, ShareAccess::ALL);
    assert_eq!(
        here_in(&mut w, OWN, &Command::OpenFile(Box::new(attributes))),
        None
    );
    let rival = inside(OWN, named(there, OWN, "a", Some(10)));
    assert_eq!(w.run(rival), Outcome::Refused(NtStatus::SHARING_VIOLATION));
}

#[test]
fn a_range_covers_the_names_of_its_folders_unless_they_have_their_own_holder() {
    let mut w = World::new();
    let (at, _) = (w.session(1, 1), w.session(2, 2));
    delegate(&mut w, 2, &[file(5).contents()]);
    delegate(&mut w, 1, &[file(5).range()]);
    assert_eq!(here_in(&mut w, 5, &named(at, 5, "a", None)), None);
    id_of(here_in(&mut w, 6, &named(at, 6, "a", None)));
}

#[test]
fn a_late_request_takes_nothing_from_a_wider_delegation() {
    let (mut w, ..) = holding();
    let before = w.state.delegation_count();
    delegate(
        &mut w,
        2,
        &[file(10), file(11).contents(), file(10).range()],
    );
    assert_eq!(w.state.delegation_count(), before);

    let mut w = World::new();
    w.run(Command::Delegate {
        node: NodeId(1),
        incarnation: Incarnation(1),
        files: vec![None],
    });
    delegate(&mut w, 1, &[file(10).range()]);
    delegate(&mut w, 2, &[file(10).range(), file(OWN).contents()]);
    assert_eq!(w.state.delegation_count(), 1);
}

#[test]
fn a_node_asks_only_for_what_is_free_and_lets_it_decide() {
    let (mut w, at, there) = holding();
    let open = named(at, OTHER, "a", Some(64));
    assert_eq!(
        wanted(&w, OTHER, &open),
        [file(OTHER).contents(), file(64).range()]
    );
    assert_eq!(wanted(&w, OWN, &named(at, OWN, "a", Some(10))), []);
    let on_ca = Command::OpenFile(Box::new(request(at).of(64, "a")));
    assert_eq!(wanted(&w, OTHER, &on_ca), []);

    // Two nodes use this range, so a new file is asked for alone.
    delegate(&mut w, 2, &[file(64).range()]);
    assert_eq!(wanted(&w, OTHER, &open), []);
    let new = id_of(here_in(&mut w, OWN, &named(at, OWN, "new", None)));
    assert_eq!(wanted(&w, OWN, &confirm(new, 65)), []);
    w.run(Command::Consented {
        grip: w.state.holder_of(file(64)).unwrap().0,
        shared_ms: 1000,
        command: Box::new(named(there, OTHER, "b", Some(66))),
    });
    assert_eq!(wanted(&w, OWN, &confirm(new, 65)), [file(65)]);
}

#[test]
fn a_snapshot_keeps_a_local_reservation_unless_its_node_has_ended() {
    let (mut w, at, _) = holding();
    let open = id_of(here_in(&mut w, OWN, &named(at, OWN, "new", None)));
    let mut snapshot = World {
        state: State::load(w.state.all_records()).unwrap(),
        ..World::new()
    };
    let is_kept = |snapshot: &World| {
        let mut state = State::load(snapshot.state.all_records()).unwrap();
        state.adopt_local(&w.state, NodeId(1));
        state.open(open).is_some()
    };
    assert!(is_kept(&snapshot));
    snapshot.kill(1);
    assert!(!is_kept(&snapshot));
    snapshot.join(1);
    assert!(!is_kept(&snapshot));
}

#[test]
fn folders_and_ranges_need_format_level_9() {
    let format = |key| {
        let (node, incarnation, files) = (NodeId(1), Incarnation(1), vec![Some(key)]);
        Command::Delegate {
            node,
            incarnation,
            files,
        }
        .format()
    };
    assert_eq!(
        [file(1), file(1).contents(), file(1).range()].map(format),
        [3, 9, 9]
    );
}

#[test]
fn the_third_range_brings_its_block_unless_another_node_works_there() {
    let (mut w, at, _) = holding();
    let wants = |w: &World, inode| wanted(w, OWN, &named(at, OWN, "a", Some(inode))).len();
    assert_eq!(wants(&w, 64), 1);
    delegate(&mut w, 1, &[file(64).range()]);
    assert_eq!([wants(&w, 128), wants(&w, 1024)], [14, 1]);
    let open = id_of(here_in(&mut w, OWN, &named(at, OWN, "new", None)));
    assert_eq!(wanted(&w, OWN, &confirm(open, 128)).len(), 14);
    delegate(&mut w, 2, &[file(512).range()]);
    assert_eq!(wants(&w, 128), 1);
}
