//! Format level 6: the fence setting, storage sessions, failed fences, handles that wait for the
//! storage, options of shares.
#![allow(clippy::unwrap_used, reason = "tests")]

use persistence_model::*;

use crate::common::*;
use crate::golden::compare;

const CA: ShareId = ShareId(1);

fn set(levels: &[&str], instead_of: Option<FenceSettings>) -> Command {
    let settings = FenceSettings {
        levels: levels.iter().map(|&level| level.into()).collect(),
        ..FenceSettings::default()
    };
    Command::Fence(FenceCommand::Set {
        settings,
        instead_of,
    })
}

fn storage(mounts: u64, mount_point: &str) -> NodeStorage {
    let session = |client| CephSession {
        fsid: "21832b29-a9b0-4d16-bffa-2922b9ff51e7".into(),
        client: 4115 + client,
        mount_point: mount_point.into(),
        share: CA,
    };
    NodeStorage {
        ceph: (0..mounts).map(session).collect(),
        has_other: false,
    }
}

fn report(incarnation: u64, storage: NodeStorage) -> Command {
    Command::Fence(FenceCommand::Storage {
        node: NodeId(2),
        by: Incarnation(incarnation),
        storage,
    })
}

fn failure(reason: Option<&str>) -> Command {
    Command::Fence(FenceCommand::Failure {
        node: NodeId(2),
        incarnation: Incarnation(2),
        reason: reason.map(Into::into),
    })
}

#[test]
fn a_fence_level_is_a_name_and_never_a_path() {
    let mut w = World::new();
    for bad in ["", "/bin/sh", "../x", ".hidden", "a b", "-x"] {
        let outcome = w.run(set(&[bad], None));
        assert_eq!(outcome, Outcome::Rejected(Rejection::InvalidName), "{bad}");
    }
    assert_eq!(w.run(set(&["ceph", "ipmi"], None)), Outcome::Done);
    assert!(w.state.fence_settings().unwrap().evicts_ceph_sessions());
    assert_eq!(w.run(set(&[], None)), Outcome::Rejected(Rejection::Changed));
}

#[test]
fn sessions_outlive_their_incarnation_and_failures_do_not() {
    let (mut w, node) = (World::new(), NodeId(2));
    w.run(report(2, storage(1, "/srv")));
    w.run(failure(Some("no route")));
    assert_eq!(w.state.fence_failure(node), Some("no route"));
    w.run(failure(None));
    assert_eq!(w.state.fence_failure(node), None);
    w.run(failure(Some("no route")));
    w.kill(2);
    assert_eq!(w.state.fence_failure(node), None);
    assert_eq!(
        w.run(report(2, storage(2, "/srv"))),
        Outcome::Rejected(Rejection::StaleIncarnation)
    );
    let next = w.join(2);
    assert_eq!(w.state.fence_failure(node), None);
    assert_eq!(w.state.node_storage(node, next), None);
    assert_eq!(
        w.state.node_storage(node, Incarnation(2)),
        Some(&storage(1, "/srv"))
    );
    w.run(report(next.0, storage(2, "/srv")));
    assert_eq!(w.state.node_storage(node, Incarnation(2)), None);
    w.kill(2);
    w.run(Command::NodeRemove { node });
    assert_eq!(w.state.last_node_storage(node), None);
}

#[test]
fn the_largest_report_fits_into_a_log_entry() {
    let mut w = World::new();
    let largest = report(2, storage(256, &"m".repeat(220)));
    assert!(codec::encode_command(&largest).len() < 128 << 10);
    assert_eq!(w.run(largest), Outcome::Done);
    for larger in [storage(257, "/srv"), storage(256, &"m".repeat(221))] {
        let outcome = w.run(report(2, larger));
        assert_eq!(outcome, Outcome::Rejected(Rejection::LimitReached));
    }
}

#[test]
fn the_handles_of_a_client_that_waits_for_the_storage_do_not_time_out() {
    let mut w = World::new();
    let (waiting, absent) = (w.session(1, 1), w.session(2, 1));
    let own = [1, 2].map(|n| {
        let request = request(waiting).of(n.into(), &format!("own{n}"));
        w.opened(request.persistent(n)).open
    });
    let other = w.opened(request(absent).of(3, "other").persistent(3)).open;
    w.kill(1);
    let back = w.session(1, 2);
    // NFS keeps a dead client's state for 90 s; the handles have 60 s.
    for _ in 0..90 {
        w.now += 1000;
        let waits = Command::ReclaimWaits(back.session, CA, Some(own[0]));
        assert_eq!(w.run(waits), Outcome::Done);
        w.run(Command::Expire { at_most: 10 });
    }
    assert!(own.iter().all(|open| w.state.open(*open).is_some()));
    assert!(w.state.open(other).is_none());
    // Without its session the client is away again.
    w.lose(back);
    assert_eq!(
        w.run(Command::ReclaimWaits(back.session, CA, None)),
        Outcome::Rejected(Rejection::NoSuchSession)
    );
    w.now += 60_000;
    w.run(Command::Expire { at_most: 10 });
    assert_eq!(w.state.open_count(), 0);
}

#[test]
fn options_go_with_their_share() {
    let mut w = World::new();
    let before = w.state.all_records();
    let trim = |on| Command::ShareOptionSet(CA, ShareOption::TrimAll, on);
    w.run(trim(true));
    assert!(w.state.share_has(CA, &ShareOption::TrimAll));
    assert!(!w.state.share_has(ShareId(2), &ShareOption::TrimAll));
    w.run(trim(false));
    assert_eq!(w.state.all_records(), before);
    w.run(trim(true));
    w.run(Command::ShareRemove { share: CA });
    assert!(!w.state.share_has(CA, &ShareOption::TrimAll));
    assert_eq!(w.run(trim(true)), Outcome::Rejected(Rejection::NoSuchShare));
}

#[test]
fn the_bytes_of_level_six_stay() {
    let mut w = World::new();
    let at = w.session(1, 1);
    let mut lines = String::new();
    for command in [
        set(&["ceph", "ipmi"], None),
        report(2, storage(1, "/srv")),
        failure(Some("no route")),
        Command::ReclaimWaits(at.session, CA, Some(OpenId(7))),
        Command::ShareOptionSet(CA, ShareOption::TrimAll, true),
        Command::ClusterKeyCreate(persistence_model::ClusterKey([1; 32])),
        Command::ClusterKeyCreate(persistence_model::ClusterKey([2; 32])),
    ] {
        assert_eq!(command.format(), 6);
        lines += &format!("{}\n", hex::encode(codec::encode_command(&command)));
        assert_eq!(w.run(command), Outcome::Done);
    }
    let renamed = Command::StreamRenamed {
        open: OpenId(7),
        file: persistence_model::FileKey {
            volume: 1,
            inode: 2,
            generation: 3,
            stream: 4,
        },
        by: persistence_model::Incarnation(5),
    };
    lines += &format!("{}\n", hex::encode(codec::encode_command(&renamed)));
    let records = w.state.all_records().into_iter();
    for (key, value) in records.filter(|(key, _)| key[0] >= codec::Kind::FenceSettings as u8) {
        lines += &format!("{} {}\n", hex::encode(key), hex::encode(value));
    }
    assert_eq!(compare("fence.hex", &lines), lines);
    assert_eq!(State::load(w.state.all_records()).unwrap(), w.state);
}

fn addresses(incarnation: u64, address: &str) -> Command {
    let session = storage(1, "/srv").ceph.remove(0);
    Command::Fence(FenceCommand::Addresses {
        node: NodeId(2),
        by: Incarnation(incarnation),
        addresses: vec![MountAddress {
            fsid: session.fsid,
            client: session.client,
            address: address.into(),
        }],
    })
}

#[test]
fn the_address_of_a_mount_counts_for_its_incarnation_only() {
    let (mut w, node) = (World::new(), NodeId(2));
    let [known, unknown] = storage(2, "/srv").ceph.try_into().unwrap();
    w.run(addresses(2, "192.0.2.12:0/7"));
    w.run(report(2, storage(2, "/srv")));
    w.kill(2);
    assert_eq!(w.state.mount_address(node, &known), Some("192.0.2.12:0/7"));
    assert_eq!(w.state.mount_address(node, &unknown), None);
    assert_eq!(
        w.run(addresses(2, "192.0.2.12:0/8")),
        Outcome::Rejected(Rejection::StaleIncarnation)
    );
    let next = w.join(2);
    w.run(report(next.0, storage(1, "/srv")));
    assert_eq!(w.state.mount_address(node, &known), None);
    assert_eq!(
        w.run(addresses(next.0, &"1".repeat(64 << 10))),
        Outcome::Rejected(Rejection::LimitReached)
    );
    w.kill(2);
    w.run(Command::NodeRemove { node });
    assert_eq!(w.state.mount_addresses(node, Incarnation(2)), []);
}

#[test]
fn the_bytes_of_mount_addresses_stay() {
    let (mut w, command) = (World::new(), addresses(2, "192.0.2.12:0/7"));
    assert_eq!(command.format(), 7);
    let mut lines = format!("{}\n", hex::encode(codec::encode_command(&command)));
    assert_eq!(w.run(command), Outcome::Done);
    let records = w.state.all_records().into_iter();
    for (key, value) in records.filter(|(key, _)| key[0] == codec::Kind::NodeMounts as u8) {
        lines += &format!("{} {}\n", hex::encode(key), hex::encode(value));
    }
    assert_eq!(compare("mount-addresses.hex", &lines), lines);
    assert_eq!(State::load(w.state.all_records()).unwrap(), w.state);
}
