//! A cache that has missed a change of its file is not written back.
#![allow(clippy::unwrap_used, reason = "a failing test may panic")]

use crate::common::*;
use crate::golden::compare;
use persistence_model::{BeforeChange::*, FreshnessCommand as F, *};
use smb_types::{FileTime, LeaseState, NtStatus, OplockLevel};

const FILE: u64 = 10;

fn before(w: &World, open: OpenId) -> BeforeChange {
    w.state.before_change(open, ChangeOf::Data)
}

fn change(w: &mut World, open: OpenId) -> Outcome {
    w.run(Command::Freshness(F::Change(open, ChangeOf::Data)))
}

/// The open of a client that has not answered the break for a client at another node.
fn hung(choice: OnBreakTimeout, with_lease: bool) -> (World, OpenId, [At; 2]) {
    let mut w = World::new();
    let instead_of = Box::new(w.state.share(ShareId(2)).unwrap().settings.clone());
    let settings = ShareSettings {
        on_break_timeout: choice,
        ..(*instead_of).clone()
    };
    w.run(Command::ShareChange {
        share: ShareId(2),
        settings,
        instead_of,
    });
    let (a, b) = (w.session(1, 1), w.session(2, 2));
    let grant = w.opened(match with_lease {
        true => request(a).on(2).leased(1, LeaseState::RWH),
        false => request(a).on(2).oplock(OplockLevel::Batch),
    });
    w.waits(request(b).on(2));
    w.now += 35_000;
    w.run(Command::Expire { at_most: u32::MAX });
    (w, grant.open, [a, b])
}

#[test]
fn a_hung_client_writes_until_another_one_changes_the_file() {
    for with_lease in [true, false] {
        let (mut w, first, [_, b]) = hung(OnBreakTimeout::ByShare, with_lease);
        let second = w.opened(request(b).on(2)).open;
        assert_eq!((before(&w, first), before(&w, second)), (Nothing, Propose));
        assert_eq!(change(&mut w, second), Outcome::Done);
        assert_eq!(w.last.interested, [NodeId(1), NodeId(2)]);
        assert_eq!(
            (before(&w, first), before(&w, second)),
            (Refuse, ProposeOnce)
        );
        w.close(b, second);
        assert_eq!(
            change(&mut w, first),
            Outcome::Refused(NtStatus::FILE_INVALID)
        );
    }
}

#[test]
fn an_overwriting_create_is_a_change_for_all_opens_of_the_lease() {
    let (mut w, first, [a, b]) = hung(OnBreakTimeout::ByShare, true);
    let reserve = Command::ReserveOpen(Box::new(request(b).on(2).overwriting()));
    assert_eq!(reserve.class(&w.state), Class::Persistent);
    assert!(matches!(w.run(reserve), Outcome::Reserved { .. }));
    let sibling = w.opened(request(a).on(2).leased(1, LeaseState::NONE)).open;
    assert_eq!((before(&w, first), before(&w, sibling)), (Refuse, Refuse));
}

#[test]
fn downgrade_admits_late_writes() {
    let (mut w, first, [_, b]) = hung(OnBreakTimeout::Downgrade, true);
    let second = w.opened(request(b).on(2)).open;
    change(&mut w, second);
    assert_eq!(before(&w, first), Nothing);
}

#[test]
fn a_resilient_handle_that_has_lost_its_lease_is_reclaimed_stale() {
    let mut w = World::new();
    let (a, b) = (w.session(1, 1), w.session(2, 2));
    let wanted = request(a).on(2).leased(1, LeaseState::RWH).durable(1);
    let open = w.opened(wanted).open;
    w.run(Command::SetResilient {
        open,
        timeout_ms: 60_000,
        by: a.incarnation,
    });
    w.synced(a, open);
    w.lose(a);
    let second = w.opened(request(b).on(2)).open;
    change(&mut w, second);
    let back = w.session(1, 2);
    let reclaim = ReclaimRequest {
        share: ShareId(2),
        kind: ReclaimKind::V1,
        ..reconnect(back, open, 1, Some(1))
    };
    let outcome = w.reclaim(reclaim);
    assert!(matches!(outcome, Outcome::Reclaimed(_)), "{outcome:?}");
    assert_eq!(before(&w, open), Refuse);
}

#[test]
fn after_a_local_change_only_a_client_with_nothing_to_write_back_goes_on() {
    for writes_back in [false, true] {
        let mut w = World::new();
        let at = w.session(1, 1);
        let open = w.opened(request(at).leased(1, LeaseState::RWH)).open;
        assert!(w.state.minds_local_change(file(FILE), at.incarnation));
        w.run(Command::Freshness(F::ChangedLocally(
            file(FILE),
            at.incarnation,
        )));
        assert_eq!(w.breaks(), [(LeaseState::NONE, true)]);
        assert!(!w.state.minds_local_change(file(FILE), at.incarnation));
        if writes_back {
            assert_eq!(
                change(&mut w, open),
                Outcome::Refused(NtStatus::FILE_INVALID)
            );
        }
        w.ack(1, 1, LeaseState::NONE);
        assert_eq!(before(&w, open), if writes_back { Refuse } else { Nothing });
    }
}

#[test]
fn a_change_over_smb_withdraws_the_recorded_time() {
    let mut w = World::new();
    let (a, b) = (w.session(1, 1), w.session(2, 2));
    let (open, other) = (w.opened(request(a)).open, w.opened(request(b)).open);
    let steps = [F::ProposeTime, F::ConfirmTime];
    let [propose, confirm] =
        steps.map(|it| Command::Freshness(it(open, FileTime(5), a.incarnation)));
    w.run(propose.clone());
    assert_eq!(before(&w, other), Propose);
    change(&mut w, other);
    w.run(confirm.clone());
    assert_eq!(
        (w.state.last_change(open), before(&w, open)),
        (None, Nothing)
    );
    w.run(propose);
    w.run(confirm);
    assert_eq!(w.state.last_change(open), Some(FileTime(5)));
    assert_eq!(w.state.before_change(other, ChangeOf::Times), Propose);
}

#[test]
fn the_bytes_of_level_nine_stay() {
    let mut w = World::new();
    let at = w.session(1, 1);
    let open = w.opened(request(at).leased(1, LeaseState::RWH)).open;
    let mut lines = String::new();
    for command in [
        F::ProposeTime(open, FileTime(5), at.incarnation),
        F::ConfirmTime(open, FileTime(5), at.incarnation),
        F::ChangedLocally(file(FILE), at.incarnation),
        F::FinalTimes(at.session, vec![(open, FileTime(6))]),
        F::Change(open, ChangeOf::Data),
        F::Change(open, ChangeOf::Times),
    ] {
        let command = Command::Freshness(command);
        assert_eq!(command.format(), 9);
        lines += &(hex::encode(codec::encode_command(&command)) + "\n");
        w.run(command);
        let records = w.state.all_records().into_iter();
        for (key, value) in records.filter(|(key, _)| key[0] == codec::Kind::Freshness as u8) {
            lines += &format!("{} {}\n", hex::encode(key), hex::encode(value));
        }
        assert_eq!(State::load(w.state.all_records()).unwrap(), w.state);
    }
    assert_eq!(compare("freshness.hex", &lines), lines);
}
