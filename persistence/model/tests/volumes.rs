//! Ownership of a share's volume, and nodes that refuse their directory.
#![allow(clippy::unwrap_used, reason = "a failing test may panic")]

use crate::common::*;
use crate::golden::compare;
use persistence_model::*;
use smb_types::Guid;

const CA: ShareId = ShareId(1);
const COPY: VolumeRefusal = VolumeRefusal::OtherDirectory {
    node: NodeId(1),
    marker_inode: 99,
};

fn report(node: u64, refusal: Option<VolumeRefusal>, marker_inode: Option<u64>) -> Command {
    let report = VolumeCommand::Report {
        node: NodeId(node),
        by: Incarnation(node),
        refusal,
        marker_inode,
    };
    Command::Volume(CA, report)
}

fn confirm(node: u64, marker_inode: u64) -> Command {
    let node = NodeId(node);
    Command::Volume(CA, VolumeCommand::Confirm { node, marker_inode })
}

fn restored(state: &State, is_copy: bool) -> State {
    let options = RestoreOptions {
        renamed: is_copy.then(|| ("COPY".to_owned(), Guid([9; 16]))),
        keep_handles: false,
    };
    state.clone().restored(LogTime(1), &options).unwrap().0
}

fn change(state: &mut State, edit: impl Fn(&mut ShareSettings)) {
    let before = state.share(CA).unwrap().settings.clone();
    let mut settings = before.clone();
    edit(&mut settings);
    let command = Command::ShareChange {
        share: CA,
        settings,
        instead_of: Box::new(before),
    };
    assert_eq!(state.apply(LogTime(2), &command).outcome, Outcome::Done);
}

#[test]
fn a_restore_takes_over_once_and_a_copy_waits_for_the_operator() {
    let mut w = World::new();
    w.run(report(1, None, Some(12)));
    w.run(report(2, Some(COPY), None));
    let ownership = |state: &State| state.share_volume(CA).ownership;
    let taken_over = Command::Volume(CA, VolumeCommand::TakenOver);

    let mut new = restored(&w.state, false);
    let volume = new.share_volume(CA);
    assert_eq!(volume.ownership, VolumeOwnership::TakingOver);
    assert!(volume.marker_inode.is_none() && volume.refusals.is_empty());
    new.apply(LogTime(2), &taken_over);
    assert_eq!(ownership(&new), VolumeOwnership::ByMarker);

    let mut copy = restored(&w.state, true);
    copy.apply(LogTime(2), &taken_over);
    assert_eq!(ownership(&copy), VolumeOwnership::NotAdopted);
    let again = restored(&copy, false);
    assert_eq!(ownership(&again), VolumeOwnership::NotAdopted);
    copy.apply(LogTime(2), &Command::Volume(CA, VolumeCommand::TakeOver));
    assert_eq!(ownership(&copy), VolumeOwnership::TakingOver);
}

#[test]
fn a_copy_needs_no_adoption_for_a_directory_with_another_marker() {
    let mut copy = restored(&World::new().state, true);
    copy.set_level(7);
    change(&mut copy, |settings| settings.path = "/link".to_owned());
    assert_eq!(copy.share_volume(CA).ownership, VolumeOwnership::NotAdopted);
    change(&mut copy, |settings| settings.volume.marker = Guid([5; 16]));
    assert_eq!(copy.share_volume(CA).ownership, VolumeOwnership::ByMarker);
}

#[test]
fn a_refusal_outlasts_its_incarnation_and_goes_with_its_share() {
    let mut w = World::new();
    w.run(report(2, Some(COPY), None));
    assert_eq!(w.state.volume_refusal(NodeId(2), CA), None);
    w.run(Command::ShareReport {
        node: NodeId(2),
        by: Incarnation(2),
        share: CA,
        trouble: Some(ShareTrouble::OtherVolume),
    });
    assert_eq!(w.state.volume_refusal(NodeId(2), CA), Some(&COPY));
    w.run(Command::NodeEnd {
        node: NodeId(2),
        incarnation: Incarnation(2),
        at_most: u32::MAX,
    });
    assert_ne!(w.run(report(2, None, Some(99))), Outcome::Done);
    assert_eq!(w.state.share_volume(CA).refusals[&NodeId(2)], COPY);
    w.run(confirm(2, 99));
    let volume = w.state.share_volume(CA);
    assert_eq!((volume.marker_inode, volume.refusals.len()), (Some(99), 0));
    w.run(Command::ShareRemove { share: CA });
    assert_eq!(w.state.share_volume(CA).marker_inode, None);
    let refused = w.run(confirm(2, 99));
    assert_eq!(refused, Outcome::Rejected(Rejection::NoSuchShare));
}

#[test]
fn the_bytes_of_volumes_stay() {
    let mut w = World::new();
    let refusals = [
        VolumeRefusal::OtherCluster("FILES (1)".to_owned()),
        VolumeRefusal::NotAdopted,
        VolumeRefusal::TakingOver,
        VolumeRefusal::TakeoverFailed("full".to_owned()),
        VolumeRefusal::NotCompared(NodeId(3)),
        VolumeRefusal::UnknownDirectory,
        COPY,
    ];
    let mut commands = vec![
        Command::Volume(CA, VolumeCommand::TakenOver),
        Command::Volume(CA, VolumeCommand::TakeOver),
        confirm(1, 11),
        report(1, None, Some(12)),
    ];
    commands.extend(refusals.map(|refusal| report(2, Some(refusal), None)));
    let mut lines = String::new();
    for command in commands {
        assert_eq!(command.format(), 7);
        lines += &format!("{}\n", hex::encode(codec::encode_command(&command)));
        assert_eq!(w.run(command), Outcome::Done);
    }
    let records = w.state.all_records().into_iter();
    for (key, value) in records.filter(|(key, _)| key[0] == codec::Kind::ShareVolume as u8) {
        lines += &format!("{} {}\n", hex::encode(key), hex::encode(value));
    }
    assert_eq!(compare("volumes.hex", &lines), lines);
    assert_eq!(State::load(w.state.all_records()).unwrap(), w.state);
}
