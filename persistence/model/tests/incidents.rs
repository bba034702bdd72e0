//! Crashes, lost handles, and nodes that stay drained (format level 8).
#![allow(clippy::unwrap_used, reason = "tests")]

use persistence_model::IncidentCommand::{Acknowledge, Crashed, EndQuarantine, KeepOutOfService};
use persistence_model::*;

use crate::common::*;
use crate::golden::compare_with_level_8;

const NODE: NodeId = NodeId(1);

fn command(incident: IncidentCommand) -> Command {
    Command::Incident(incident)
}

fn state(w: &World) -> NodeState {
    w.state.node(NODE).unwrap().state
}

/// Restarts the node, which reports its crash twice.
fn crash(w: &mut World, unix_s: u64) -> NodeState {
    let incarnation = w.state.node(NODE).unwrap().incarnation;
    w.join(NODE.0);
    for _ in 0..2 {
        w.run(command(Crashed {
            node: NODE,
            incarnation,
            unix_s,
            quarantine_s: 600,
        }));
    }
    state(w)
}

#[test]
fn the_third_crash_in_ten_minutes_starts_a_quarantine_that_outlasts_restarts() {
    let mut w = World::new();
    for unix_s in [0, 500, 700] {
        assert_eq!(crash(&mut w, unix_s), NodeState::Up);
    }
    assert_eq!(crash(&mut w, 800), NodeState::Draining);
    assert_eq!(w.state.incidents().crashes[&NODE].unacknowledged, 4);
    assert_eq!(
        w.run(command(Acknowledge(3))),
        Outcome::Rejected(Rejection::Changed)
    );
    w.run(command(Acknowledge(4)));
    assert_eq!(w.state.incidents().crashes[&NODE].unacknowledged, 0);
    w.join(NODE.0);
    assert_eq!(
        (state(&w), w.state.quarantined_until(NODE)),
        (NodeState::Draining, Some(1400))
    );
    w.run(command(EndQuarantine(NODE)));
    assert_eq!(state(&w), NodeState::Up);
}

#[test]
fn the_last_file_server_is_not_quarantined() {
    let mut w = World::new();
    for other in 2..=w.state.nodes().count() {
        w.kill(other as u64);
    }
    assert!((0..4).all(|unix_s| crash(&mut w, unix_s) == NodeState::Up));
}

#[test]
fn only_an_operator_ends_maintenance() {
    let mut w = World::new();
    w.kill(NODE.0);
    w.run(command(KeepOutOfService(NODE)));
    assert!((0..4).all(|unix_s| crash(&mut w, unix_s) == NodeState::Draining));
    w.run(command(EndQuarantine(NODE)));
    assert_eq!(state(&w), NodeState::Draining);
    w.kill(NODE.0);
    assert_eq!(
        w.run(Command::NodeDrain {
            node: NODE,
            on: false
        }),
        Outcome::Done
    );
    w.join(NODE.0);
    assert_eq!(state(&w), NodeState::Up);
}

#[test]
fn every_lost_handle_is_an_event_and_a_persistent_one_is_an_incident() {
    let mut w = World::new();
    let at = w.session(1, 1);
    let (plain, persistent) = (
        w.opened(request(at)).open,
        w.opened(request(at).persistent(1)).open,
    );
    let lost = |events: &[Event]| {
        Vec::from_iter(events.iter().filter_map(|event| match event {
            Event::HandleLost(lost) => Some((lost.open, lost.cause)),
            _ => None,
        }))
    };
    w.kill(1);
    assert_eq!(lost(&w.last.events), [(plain, LossCause::NodeEnded)]);
    assert_eq!(w.state.incidents().lost_handles, 0);
    let deadline = w.state.open(persistent).unwrap().expires_at().unwrap();
    let expired = w.state.apply(deadline, &Command::Expire { at_most: 10 });
    assert_eq!(lost(&expired.events), [(persistent, LossCause::Expired)]);
    let stored = State::load(w.state.all_records()).unwrap();
    assert_eq!(stored.incidents().lost_handles, 1);
    assert!(stored.incidents().lost_files[0].ends_with("\\a.txt"));
}

#[test]
fn a_directory_that_its_client_never_reclaims_is_no_incident() {
    let mut w = World::new();
    let at = w.session(1, 1);
    let directory = OpenRequest {
        is_directory: true,
        ..request(at).persistent(1)
    };
    let open = w.opened(directory).open;
    w.kill(1);
    let deadline = w.state.open(open).unwrap().expires_at().unwrap();
    w.state.apply(deadline, &Command::Expire { at_most: 10 });
    assert!(w.state.open(open).is_none());
    assert_eq!(w.state.incidents().lost_handles, 0);
}

#[test]
fn the_bytes_stay() {
    let crashed = Crashed {
        node: NODE,
        incarnation: Incarnation(2),
        unix_s: 3,
        quarantine_s: 4,
    };
    let commands = [
        crashed,
        Acknowledge(5),
        KeepOutOfService(NODE),
        EndQuarantine(NODE),
    ]
    .map(command);
    let ignored = ClusterOption::ReadinessIgnored(vec!["fence".to_owned()]);
    let option = (5, Command::ClusterOptionSet(ignored, true));
    compare_with_level_8("incidents.hex", (0..).zip(commands).chain([option]));
}
