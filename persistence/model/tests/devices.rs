//! Failover storage: its owner follows the nodes, and its shares and floating IPs follow the owner.
#![allow(clippy::unwrap_used, reason = "a failing test may panic")]

use std::{collections::BTreeSet, net::IpAddr};

use crate::common::*;
use crate::golden::compare;
use device_owner::{Command as Change, Fence, Grant, Node as Machine, Phase};
use persistence_model::*;

const NAME: &str = "vms";
const SHARE: ShareId = ShareId(1);

fn address() -> IpAddr {
    IpAddr::from([192, 0, 2, 100])
}

fn device(w: &World) -> Device {
    w.state.device(NAME).unwrap().clone()
}

/// The storage of the world's shares.
fn define(w: &World, fence: Fence) -> Command {
    let config = DeviceConfig {
        source: match fence {
            Fence::Drbd => DeviceSource::Drbd("r0".into()),
            _ => DeviceSource::Disk {
                path: "/dev/sdb".into(),
                id: Some("naa.1".into()),
            },
        },
        file_system: DeviceFileSystem {
            kind: FileSystemKind::Xfs,
            uuid: [7; 16],
        },
        mount_point: w.state.share(SHARE).unwrap().settings.path.clone(),
        mount_options: "uquota".into(),
        floating_ips: [address()].into(),
    };
    let define = DeviceCommand::Define {
        config,
        fence,
        key_prefix: 0xAB,
    };
    define.of(NAME)
}

fn admit() -> Command {
    let admit = DeviceCommand::Admit {
        last_key: Grant(0),
        members: BTreeSet::from([NodeId(1), NodeId(2)]),
    };
    admit.of(NAME)
}

fn report(w: &World, node: u64, change: Change) -> Command {
    let node = NodeId(node);
    let by = w.state.node(node).unwrap().incarnation;
    DeviceCommand::Change { node, by, change }.of(NAME)
}

fn tell(w: &mut World, node: u64, change: Change) -> Outcome {
    w.run(report(w, node, change))
}

fn stand_by(w: &mut World, node: u64) -> Outcome {
    tell(
        w,
        node,
        Change::Standby(Machine(node), device(w).ownership.grant),
    )
}

/// Node 1 serves a storage with the shares, node 2 is its standby, and node 3 lacks the device.
fn served(fence: Fence) -> World {
    let mut w = World::new();
    let define = define(&w, fence);
    assert_eq!(w.run(define), Outcome::Done);
    assert_eq!(w.run(admit()), Outcome::Done);
    assert_eq!(stand_by(&mut w, 1), Outcome::Done);
    assert_eq!(tell(&mut w, 1, Change::Mounted(Grant(1))), Outcome::Done);
    assert_eq!(stand_by(&mut w, 2), Outcome::Done);
    w
}

#[test]
fn only_a_checked_node_gets_the_storage_of_a_dead_owner() {
    let mut w = served(Fence::Reservations);
    assert_ne!(stand_by(&mut w, 3), Outcome::Done);
    let late = report(&w, 1, Change::Mounted(Grant(1)));
    assert!(w.state.is_changing_owner(SHARE));
    for node in [1, 2] {
        w.run(Command::ShareReport {
            node: NodeId(node),
            by: Incarnation(node),
            share: SHARE,
            trouble: None,
        });
    }
    let could_serve =
        |w: &World| Vec::from_iter(w.state.nodes().map(|it| w.state.could_serve(it, SHARE)));
    assert_eq!(could_serve(&w), [true, true, false]);
    assert!(!w.state.node(NodeId(2)).unwrap().serves(SHARE));
    w.kill(1);
    let taking = device(&w);
    assert_eq!(
        (taking.owner(), taking.serving_owner()),
        (Some(NodeId(2)), None)
    );
    assert_eq!(taking.key_of(taking.ownership.grant), 0xAB_0000_0002);
    assert!(w.state.is_changing_owner(SHARE));
    w.join(1);
    assert_ne!(w.run(late), Outcome::Done);
    assert!(!w.state.node(NodeId(1)).unwrap().serves(SHARE));
}

#[test]
fn a_drained_owner_leaves_as_soon_as_there_is_a_standby() {
    let mut w = served(Fence::Reservations);
    let phase = |w: &World| device(w).ownership.phase_of(Machine(1));
    tell(&mut w, 2, Change::Unfit(Machine(2)));
    w.run(Command::NodeDrain {
        node: NodeId(1),
        on: true,
    });
    assert_eq!(phase(&w), Some(Phase::Serving));
    stand_by(&mut w, 2);
    assert_eq!(phase(&w), Some(Phase::Leaving));
}

#[test]
fn without_reservations_the_next_owner_waits_for_the_power_fence() {
    let mut w = served(Fence::PowerOff);
    w.kill(1);
    assert_eq!(device(&w).owner(), None);
    let powered_off = |it| DeviceCommand::PoweredOff(NodeId(1), Incarnation(it)).of(NAME);
    assert_ne!(w.run(powered_off(9)), Outcome::Done);
    assert_eq!(w.run(powered_off(1)), Outcome::Done);
    assert_eq!(device(&w).owner(), Some(NodeId(2)));
}

#[test]
fn an_outdated_disk_is_served_only_on_request_and_without_its_handles() {
    let mut w = served(Fence::Drbd);
    let at = w.session(1, 1);
    let open = w.opened(request(at).persistent(1)).open;
    assert_eq!(tell(&mut w, 1, Change::Outdate(Grant(1))), Outcome::Done);
    w.kill(1);
    stand_by(&mut w, 2);
    assert_eq!(device(&w).owner(), None);
    assert!(w.state.open(open).is_some());
    assert_eq!(tell(&mut w, 2, Change::Trust(Machine(2))), Outcome::Done);
    stand_by(&mut w, 2);
    assert_eq!(device(&w).owner(), Some(NodeId(2)));
    assert!(w.state.open(open).is_none());
}

#[test]
fn a_restored_cluster_mounts_nothing_unchecked_and_a_copy_has_no_device() {
    let w = served(Fence::Reservations);
    let restored = |options: &RestoreOptions| {
        let (state, _) = w.state.clone().restored(LogTime(0), options).unwrap();
        state.device(NAME).cloned()
    };
    let same = restored(&RestoreOptions::default()).unwrap();
    assert!(same.ownership.is_paused && same.members.is_empty() && same.key_prefix == 0);
    let copy = RestoreOptions {
        renamed: Some(("COPY".into(), guid(9))),
        ..RestoreOptions::default()
    };
    assert_eq!(restored(&copy), None);
}

#[test]
fn commands_and_record_keep_their_bytes_and_need_level_9() {
    let (w, grant, node) = (served(Fence::Drbd), Grant(2), Machine(3));
    let changes = [
        Change::Standby(node, grant),
        Change::Unfit(node),
        Change::Mounted(grant),
        Change::Released {
            grant,
            is_unmounted: true,
        },
        Change::Move(node),
        Change::Ended(node),
        Change::PoweredOff(grant),
        Change::Outdate(grant),
        Change::InSync(grant, 4),
        Change::Pause,
        Change::TakeKeys(grant, 5),
        Change::Resume(grant),
        Change::Trust(node),
    ];
    let fences = [Fence::Reservations, Fence::Drbd, Fence::PowerOff];
    let mut commands = Vec::from(fences.map(|it| define(&World::new(), it)));
    commands.extend([
        admit(),
        DeviceCommand::Remove.of(NAME),
        DeviceCommand::PoweredOff(NodeId(1), Incarnation(2)).of(NAME),
    ]);
    commands.extend(changes.map(|it| report(&w, 1, it)));
    let mut lines = Vec::new();
    for command in &commands {
        assert!(upgrade::encode_at(upgrade::LAST_RELEASE, command).is_err());
        lines.push(hex::encode(codec::encode_command(command)) + "\n");
    }
    let records = w.state.all_records();
    let (key, value) = (records.iter())
        .find(|it| it.0[0] == codec::Kind::Device as u8)
        .unwrap();
    lines.push(format!("{} {}\n", hex::encode(key), hex::encode(value)));
    let lines = lines.concat();
    assert_eq!(compare("devices.hex", &lines), lines);
    assert_eq!(
        device(&w),
        *State::load(records).unwrap().device(NAME).unwrap()
    );
}
