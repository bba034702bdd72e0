//! A node that makes and overwrites files by itself: it grants what the log would, and the log
//! takes over at any step.
#![allow(clippy::unwrap_used, reason = "a failing test may panic")]

use crate::common::*;
use persistence_model::*;
use smb_types::{CreateAction, NtStatus};

const BY: Incarnation = Incarnation(1);

/// Node 1 decides about all files.
fn world() -> (World, At) {
    let mut w = World::new();
    let at = w.session(1, 1);
    let all = Command::Delegate {
        node: NodeId(1),
        incarnation: BY,
        files: vec![None],
    };
    assert_eq!(w.run(all), Outcome::Done);
    w.state.take_changes();
    (w, at)
}

fn new(at: At, name: &str) -> OpenRequest {
    OpenRequest {
        file: None,
        path: name.into(),
        claim: Some(NameClaim::new(file(1), name)),
        ..request(at).on(2)
    }
}

fn reserve(r: &OpenRequest) -> Command {
    Command::ReserveOpen(Box::new(r.clone()))
}

fn confirm(open: OpenId) -> Command {
    Command::ConfirmOpen {
        open,
        file: file(10),
        create_action: CreateAction::Created,
        is_directory: false,
        by: BY,
    }
}

fn here(w: &mut World, command: &Command) -> Option<Outcome> {
    w.locally(command, true)
}

fn reserved(outcome: Option<Outcome>) -> OpenId {
    match outcome {
        Some(Outcome::Reserved { open, .. }) => open,
        other => panic!("{other:?}"),
    }
}

/// Brings what a command would meet, as its proposer does.
fn bring_for(w: &mut World, command: &Command, back: Vec<Grip>) {
    let met = w.state.local_files_met_by(command);
    w.flush(&met);
    let bring = Command::BringOpens {
        node: NodeId(1),
        incarnation: BY,
        opens: vec![],
        files: vec![],
        back,
    };
    assert_eq!(w.run(bring), Outcome::Done);
}

#[test]
fn a_create_comes_to_the_same_wherever_the_log_takes_over() {
    let kinds: [fn(At) -> OpenRequest; 4] = [
        |at| new(at, "new"),
        |at| new(at, "new").leased(1, RWH).durable(1),
        |at| request(at).on(2).overwriting(),
        |at| request(at).on(2).overwriting().leased(1, RWH).durable(1),
    ];
    for (kind, local_steps) in kinds.iter().flat_map(|kind| [(kind, 1), (kind, 2)]) {
        let (mut by_log, at) = world();
        let id = reserved(Some(by_log.run(reserve(&kind(at)))));
        let Outcome::Opened(expected) = by_log.run(confirm(id)) else {
            panic!("{:?}", by_log.last);
        };

        let (mut w, at) = world();
        let open = reserved(here(&mut w, &reserve(&kind(at))));
        let outcome = if local_steps == 2 {
            let outcome = here(&mut w, &confirm(open)).unwrap();
            assert!(w.state.take_changes().is_empty());
            bring_for(&mut w, &Command::CloseOpen { open, by: BY }, vec![]);
            outcome
        } else {
            bring_for(&mut w, &confirm(open), vec![]);
            assert_eq!(here(&mut w, &confirm(open)), None, "the log has it");
            w.run(confirm(open))
        };
        assert_eq!(outcome, Outcome::Opened(Grant { open, ..expected }));
        let record = w.state.open(open).unwrap().clone();
        assert_eq!(&Open { id, ..record }, by_log.state.open(id).unwrap());
        assert!(!w.state.has_local_opens());
        assert_eq!(w.state.file_count(), 1);
    }
}

#[test]
fn what_is_given_up_leaves_nothing() {
    let (mut w, at) = world();
    for r in [new(at, "new"), request(at).on(2).overwriting()] {
        let open = reserved(here(&mut w, &reserve(&r)));
        let abort = Command::AbortOpen { open, by: BY };
        assert_eq!(here(&mut w, &abort), Some(Outcome::Done));
        assert!(w.state.take_changes().is_empty() && !w.state.has_local_opens());
        assert_eq!(w.state.file_count(), 0);
    }
    let open = reserved(here(&mut w, &reserve(&new(at, "new"))));
    w.lose(at);
    bring_for(&mut w, &confirm(open), vec![]);
    let closed = Outcome::Refused(NtStatus::FILE_CLOSED);
    assert_eq!((w.run(confirm(open)), w.state.file_count()), (closed, 0));
}

#[test]
fn a_name_that_is_reserved_locally_is_given_by_no_other_node() {
    let (mut w, at) = world();
    let open = reserved(here(&mut w, &reserve(&new(at, "new"))));
    assert_eq!(here(&mut w, &reserve(&new(at, "NEW"))), None);
    let there = w.session(2, 2);
    let rival = reserve(&new(there, "New"));
    assert_eq!(here(&mut w, &reserve(&new(there, "other"))), None);
    let Outcome::Delegated { grip, .. } = w.run(rival.clone()) else {
        panic!("{:?}", w.last);
    };
    bring_for(&mut w, &rival, vec![grip]);
    let name = NameClaim::new(file(1), "new").key();
    assert_eq!(w.run(rival.clone()), Outcome::MustWait { file: name });
    assert!(matches!(w.run(confirm(open)), Outcome::Opened(_)));
    reserved(Some(w.run(rival)));
}

#[test]
fn what_meets_another_open_or_must_last_is_left_to_the_log() {
    let (mut w, at) = world();
    for r in [
        new(at, "new").on(1).persistent(1),
        new(at, "new").durable(1).replayed(),
        new(at, "new:stream"),
        request(at).on(2),
    ] {
        assert_eq!(here(&mut w, &reserve(&r)), None, "{r:?}");
    }
    let given_up = w.locally(&reserve(&new(at, "new")), false);
    assert_eq!(given_up, None);

    let reader = request(at).on(2);
    let read = Command::OpenFile(Box::new(reader.clone()));
    let open = reserved(here(&mut w, &reserve(&reader.clone().overwriting())));
    assert_eq!(here(&mut w, &read), None);
    here(&mut w, &Command::AbortOpen { open, by: BY }).unwrap();

    let open = reserved(here(&mut w, &reserve(&new(at, "new"))));
    here(&mut w, &read).unwrap();
    assert_eq!(here(&mut w, &reserve(&reader.overwriting())), None);
    assert_eq!(here(&mut w, &confirm(open)), None, "another came first");
    bring_for(&mut w, &confirm(open), vec![]);
    assert!(matches!(w.run(confirm(open)), Outcome::Opened(_)));
    assert_eq!(w.state.file(&file(10)).unwrap().opens.len(), 2);
}
