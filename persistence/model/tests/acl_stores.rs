//! The record of where a share's ACLs are.
#![allow(clippy::unwrap_used, reason = "a failing test may panic")]

use crate::common::*;
use crate::golden::compare;
use persistence_model::AclPlace::{Protected, Unprotected};
use persistence_model::*;
use smb_types::Guid;

const CA: ShareId = ShareId(1);
const CHANGED: Outcome = Outcome::Rejected(Rejection::Changed);

fn marker(w: &World) -> Guid {
    w.state.share(CA).unwrap().settings.volume.marker
}

fn found(marker: Guid, place: AclPlace) -> Command {
    Command::Volume(CA, VolumeCommand::Acls(AclCommand::Found(marker, place)))
}

fn step(marker: Guid, node: u64, step: AclStep) -> Command {
    let convert = AclCommand::Convert {
        markers: [marker].into(),
        node: NodeId(node),
        by: Incarnation(node),
        step,
    };
    Command::Volume(CA, VolumeCommand::Acls(convert))
}

const fn switch(from: AclPlace, to: AclPlace) -> AclStep {
    AclStep::Switch { from, to }
}

fn snapshot(time_s: u64, volume: u64) -> Command {
    let snapshot = Snapshot {
        volume,
        origin: SnapshotOrigin::Operator,
        method: None,
        state: SnapshotState::Ready(SnapshotContent {
            location: format!("/snapshots/{volume}"),
            ..SnapshotContent::default()
        }),
    };
    Command::Snapshot(CA, SnapshotCommand::Add(time_s, snapshot))
}

#[test]
fn the_first_finding_stays_through_a_removal_and_a_restore() {
    let mut w = World::new();
    let (marker, settings) = (marker(&w), w.state.share(CA).unwrap().settings.clone());
    assert_eq!(w.state.acl_place(CA), None);
    w.run(found(marker, Unprotected));
    w.run(found(marker, Protected));
    assert_eq!(w.state.acl_place(CA), Some(Unprotected));

    w.run(step(marker, 1, AclStep::Begin));
    let options = RestoreOptions::default();
    let (restored, _) = w.state.clone().restored(LogTime(1), &options).unwrap();
    assert_eq!(restored.acl_place(CA), Some(Unprotected));
    assert_eq!(restored.acl_converter(CA), None);

    w.run(Command::ShareRemove { share: CA });
    w.run(Command::ShareAdd {
        name: "again".to_owned(),
        settings,
        placement: SharePlacement::AllNodes,
    });
    let again = w.state.share_by_name("again").unwrap().id;
    assert_eq!(w.state.acl_place(again), Some(Unprotected));
}

#[test]
fn the_records_of_former_shares_are_limited() {
    let mut w = World::new();
    w.run(found(marker(&w), Protected));
    for n in 1..300_u128 {
        w.run(found(Guid(n.to_le_bytes()), Protected));
    }
    let records = w.state.all_records().into_iter();
    let kept = records.filter(|(key, _)| key[0] == codec::Kind::AclStore as u8);
    assert_eq!(kept.count(), 257);
    assert_eq!(w.state.acl_place(CA), Some(Protected));
}

#[test]
fn one_node_converts_and_its_end_leaves_the_old_place() {
    let mut w = World::new();
    let (marker, to_protected) = (marker(&w), switch(Unprotected, Protected));
    w.run(found(marker, Unprotected));
    assert_eq!(w.run(step(marker, 1, to_protected)), CHANGED);
    w.run(step(marker, 1, AclStep::Begin));
    assert_eq!(w.state.acl_converter(CA), Some(NodeId(1)));
    for other in [AclStep::Begin, to_protected, AclStep::End] {
        assert_eq!(w.run(step(marker, 2, other)), CHANGED);
    }
    w.kill(1);
    assert_eq!(w.state.acl_converter(CA), None);
    assert_ne!(w.run(step(marker, 1, to_protected)), Outcome::Done);
    assert_eq!(w.state.acl_place(CA), Some(Unprotected));
    assert_eq!(w.run(step(marker, 2, AclStep::Begin)), Outcome::Done);
}

#[test]
fn a_snapshot_keeps_the_place_of_its_time() {
    let mut w = World::new();
    let marker = marker(&w);
    w.run(step(marker, 1, AclStep::Begin));
    assert_eq!(w.run(snapshot(100, 71)), Outcome::Done);
    w.run(step(marker, 1, switch(Unprotected, Protected)));
    let places = |w: &World| w.state.acl_store(CA).unwrap().snapshots.clone();
    assert_eq!(places(&w), [(71, Unprotected)].into());
    w.run(snapshot(200, 72));
    w.run(step(marker, 1, switch(Protected, Unprotected)));
    assert_eq!(places(&w), [(72, Protected)].into());
}

#[test]
fn the_bytes_of_acl_stores_stay() {
    let mut w = World::new();
    let marker = marker(&w);
    w.run(snapshot(100, 71));
    let mut commands = vec![
        found(marker, Unprotected),
        step(marker, 1, AclStep::End),
        step(marker, 1, AclStep::Begin),
        step(marker, 1, switch(Unprotected, Protected)),
    ];
    let refusals = [
        VolumeRefusal::AclsNotWritable,
        VolumeRefusal::AclsNotReadable,
        VolumeRefusal::AclsUntrusted,
        VolumeRefusal::AclsDiffer(ShareId(2)),
        VolumeRefusal::AclsConverting,
    ];
    commands.extend(refusals.map(|refusal| {
        let report = VolumeCommand::Report {
            node: NodeId(2),
            by: Incarnation(2),
            refusal: Some(refusal),
            marker_inode: None,
        };
        Command::Volume(CA, report)
    }));
    let mut lines = String::new();
    for command in commands {
        assert_eq!(command.format(), 9);
        assert!(upgrade::encode_at(8, &command).is_err());
        lines += &format!("{}\n", hex::encode(codec::encode_command(&command)));
        assert_eq!(w.run(command), Outcome::Done);
    }
    let records = w.state.all_records().into_iter();
    for (key, value) in records.filter(|(key, _)| key[0] == codec::Kind::AclStore as u8) {
        lines += &format!("{} {}\n", hex::encode(key), hex::encode(value));
    }
    assert_eq!(compare("acl-stores.hex", &lines), lines);
    assert_eq!(State::load(w.state.all_records()).unwrap(), w.state);
}
