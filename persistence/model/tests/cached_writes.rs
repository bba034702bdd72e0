//! A durable open is reclaimed only when its writes are known to have survived.
#![allow(clippy::unwrap_used, reason = "a failing test may panic")]

use crate::common::*;
use crate::golden::compare;
use persistence_model::WriteState::{Lost, Synced, Unsynced};
use persistence_model::*;
use smb_types::{CreateOptions, NtStatus, OplockLevel, ShareAccess};

const FINAL: u64 = WritesReport::FINAL;
const NOT_YET: Outcome = Outcome::Refused(NtStatus::FILE_NOT_AVAILABLE);
const TOO_LATE: Outcome = Outcome::Refused(NtStatus::FILE_CLOSED);

fn durable(at: At) -> OpenRequest {
    request(at).oplock(OplockLevel::Batch).durable(1)
}

fn world() -> (World, At, OpenId) {
    let mut w = World::new();
    let at = w.session(1, 1);
    let open = w.opened(durable(at)).open;
    (w, at, open)
}

fn report(at: At, open: OpenId, number: u64, state: WriteState) -> Command {
    Command::ReportWrites(vec![WritesReport {
        open,
        session: at.session,
        number,
        state,
    }])
}

fn reclaim(w: &mut World, at: At, open: OpenId) -> Outcome {
    w.reclaim(ReclaimRequest {
        kind: ReclaimKind::V1,
        ..reconnect(at, open, 1, None)
    })
}

#[test]
fn a_reclaim_waits_for_the_first_verdict_and_lost_writes_refuse_it() {
    let (mut w, at, open) = world();
    w.kill(1);
    let back = w.session(1, 2);
    assert_eq!(reclaim(&mut w, back, open), NOT_YET);
    assert_eq!(w.run(report(at, open, FINAL, Lost)), Outcome::Done);
    assert!(matches!(
        &w.last.events[0],
        Event::WritesLost { path, node: NodeId(1), .. } if path == "a.txt"
    ));
    w.run(report(at, open, FINAL, Synced));
    assert_eq!(w.last.events, []);
    let refused = Outcome::Refused(NtStatus::FILE_INVALID);
    assert_eq!(reclaim(&mut w, back, open), refused);
    // The client can open the file again.
    w.opened(request(back));
    assert!(w.state.open(open).is_none() && w.state.cached_writes(open).is_none());
}

#[test]
fn a_late_report_never_hides_a_write() {
    let (mut w, at, open) = world();
    w.run(report(at, open, 2, Unsynced));
    w.run(report(at, open, 1, Synced));
    w.lose(at);
    let back = w.session(1, 1);
    assert_eq!(reclaim(&mut w, back, open), NOT_YET);
    w.run(report(at, open, FINAL, Synced));
    let outcome = reclaim(&mut w, back, open);
    assert!(matches!(outcome, Outcome::Reclaimed(_)));
    assert_eq!(w.run(report(back, open, 3, Unsynced)), Outcome::Done);
    w.run(report(at, open, FINAL, Synced));
    assert_eq!(w.state.cached_writes(open).unwrap().state, Unsynced);
}

#[test]
fn a_write_is_refused_when_its_open_may_be_reclaimed_without_it() {
    let ends: [fn(&mut World, At, OpenId); 3] = [
        |w, at, _| drop(w.lose(at)),
        |w, _, _| w.kill(1),
        |w, at, open| drop(w.run(report(at, open, FINAL, Synced))),
    ];
    for end in ends {
        let (mut w, at, open) = world();
        w.run(report(at, open, 1, Synced));
        end(&mut w, at, open);
        assert_eq!(w.run(report(at, open, 2, Unsynced)), TOO_LATE);
        assert_eq!(w.state.cached_writes(open).unwrap().state, Synced);
    }
}

#[test]
fn opens_without_cached_writes_and_older_levels_need_no_report() {
    type Change = fn(&mut World, &mut OpenRequest);
    let changes: [Change; 3] = [
        |_, r| *r = r.clone().access(READ, ShareAccess::ALL),
        |_, r| r.create_options = CreateOptions::WRITE_THROUGH,
        |w, _| w.state.set_level(6),
    ];
    for change in changes {
        let mut w = World::new();
        let mut wanted = durable(w.session(1, 1));
        change(&mut w, &mut wanted);
        let open = w.opened(wanted).open;
        w.kill(1);
        assert!(w.state.cached_writes(open).is_none());
        let back = w.session(1, 2);
        assert!(matches!(reclaim(&mut w, back, open), Outcome::Reclaimed(_)));
    }
}

#[test]
fn only_a_report_of_synced_writes_may_be_forgotten() {
    let (w, at, open) = world();
    let classes = [Synced, Unsynced, Lost].map(|state| report(at, open, 1, state).class(&w.state));
    assert_eq!(
        classes,
        [Class::Volatile, Class::Persistent, Class::Persistent]
    );
}

#[test]
fn the_bytes_of_level_seven_stay() {
    let (mut w, at, open) = world();
    let mut lines = String::new();
    for (number, state) in [(1, Synced), (2, Unsynced), (FINAL, Lost)] {
        if state == Lost {
            w.kill(1);
        }
        let command = report(at, open, number, state);
        assert_eq!(command.format(), 7);
        lines += &hex::encode(codec::encode_command(&command));
        assert_eq!(w.run(command), Outcome::Done);
        lines += &format!(" {}\n", hex::encode(codec::encode_applied(&w.last)));
    }
    let records = w.state.all_records().into_iter();
    for (key, value) in records.filter(|(key, _)| key[0] == codec::Kind::CachedWrites as u8) {
        lines += &format!("{} {}\n", hex::encode(key), hex::encode(value));
    }
    assert_eq!(compare("cached-writes.hex", &lines), lines);
    assert_eq!(State::load(w.state.all_records()).unwrap(), w.state);
}
