//! Managed storage, evicted mounts, and timeouts during share outages (format level 8).
#![allow(clippy::unwrap_used, reason = "tests")]

use persistence_model::StorageCommand::{
    Add, EntryRemoved, EntryRestored, Evicted, Monitors, MountGone, Remove, Replace,
};
use persistence_model::*;

use crate::common::*;
use crate::golden::compare_with_level_8;

const ADDRESS: &str = "192.0.2.11:0/7";

fn storage(mount_point: &str) -> ManagedStorage {
    let key = |user: &str| CephKey {
        user: user.into(),
        secret: "c2VjcmV0".into(),
    };
    ManagedStorage {
        file_system: "cephfs".into(),
        path: "/".into(),
        mount_point: mount_point.into(),
        data_pool: Some("fast".into()),
        uses_kernel: false,
        fsid: "f".into(),
        monitors: "192.0.2.1".into(),
        mount_key: key("m"),
        fence_key: key("f"),
    }
}

fn evicted() -> StorageCommand {
    Evicted(vec![Eviction {
        address: ADDRESS.into(),
        client: 5,
        mount_point: "/m".into(),
        node: Some(NodeId(1)),
        boot_id: "b".into(),
        gone_at: None,
    }])
}

#[test]
fn a_storage_changes_only_its_keys_and_stays_while_it_has_shares() {
    let mut w = World::new();
    let used = w.state.shares().next().unwrap().settings.path.clone();
    for (command, is_done) in [
        (Add("a".into(), storage(&used)), true),
        (Add("a".into(), storage("/other")), false),
        (Add("b".into(), storage(&format!("{used}/inner"))), false),
        (
            Add(
                "b".into(),
                ManagedStorage {
                    fsid: "g".into(),
                    ..storage("/other")
                },
            ),
            false,
        ),
        (
            Add(
                "b".into(),
                ManagedStorage {
                    monitors: "new".into(),
                    ..storage("/other")
                },
            ),
            true,
        ),
        (Remove("a".into()), false),
        (Remove("b".into()), true),
    ] {
        assert!(!format!("{command:?}").contains("c2VjcmV0"));
        assert_eq!(
            w.run(command.clone().into()) == Outcome::Done,
            is_done,
            "{command:?}"
        );
    }
    let copy = RestoreOptions {
        renamed: Some(("COPY".into(), guid(9))),
        ..RestoreOptions::default()
    };
    let (copy, left) = w.state.clone().restored(LogTime(0), &copy).unwrap();
    assert_eq!((copy.storages().len(), left.storages), (0, 1));
    let has_key = |(_, value): &(_, Vec<u8>)| value.windows(8).any(|it| it == b"c2VjcmV0");
    assert!(w.state.all_records().iter().any(has_key) && !copy.all_records().iter().any(has_key));
    let (restored, _) = w
        .state
        .restored(LogTime(0), &RestoreOptions::default())
        .unwrap();
    assert_eq!(
        Vec::from_iter(restored.storages().values().map(|it| &it.monitors)),
        ["new"]
    );
}

#[test]
fn a_restored_cluster_takes_another_storage_and_follows_its_monitors() {
    let mut w = World::new();
    let used = w.state.shares().next().unwrap().settings.path.clone();
    let other = |mount_point| ManagedStorage {
        fsid: "g".into(),
        ..storage(mount_point)
    };
    let moved = |fsid: &str| Monitors {
        fsid: fsid.into(),
        monitors: fsid.into(),
    };
    w.run(Add("a".into(), storage(&used)).into());
    let replace = Replace("a".into(), other(&used));
    assert_ne!(w.run(replace.clone().into()), Outcome::Done, "it is served");
    let options = RestoreOptions::default();
    w.state = w.state.clone().restored(LogTime(0), &options).unwrap().0;
    assert_ne!(
        w.run(Replace("a".into(), other("/x")).into()),
        Outcome::Done
    );
    for command in [replace, moved("g"), moved("f")] {
        assert!(upgrade::encode_at(upgrade::LAST_RELEASE, &command.clone().into()).is_err());
        assert_eq!(w.run(command.into()), Outcome::Done);
    }
    let now = &w.state.storages()["a"];
    assert_eq!((&*now.fsid, &*now.monitors), ("g", "g"));
}

#[test]
fn an_eviction_is_forgotten_only_after_its_mount_is_gone() {
    let mut w = World::new();
    for (command, left) in [
        (evicted(), 1),
        (evicted(), 1),
        (EntryRemoved(ADDRESS.into()), 1),
        (MountGone(ADDRESS.into()), 1),
        (EntryRemoved(ADDRESS.into()), 0),
    ] {
        w.run(command.into());
        assert_eq!(w.state.storage_history().evictions.len(), left);
    }
}

#[test]
fn a_persistent_handle_has_its_whole_timeout_after_an_outage_of_its_share() {
    let mut w = World::new();
    let at = w.session(1, 1);
    let id = w.opened(request(at).persistent(1)).open;
    w.kill(1);
    let (open, mut state) = (w.state.open(id).unwrap().clone(), w.state);
    let (since, timeout) = (open.away.as_ref().unwrap().since, open.timeout_ms);
    let report = |state: &mut State, now, trouble| {
        for (node, by) in Vec::from_iter(
            state
                .nodes()
                .filter(|it| it.is_live())
                .map(|it| (it.id, it.incarnation)),
        ) {
            state.apply(
                now,
                &Command::ShareReport {
                    node,
                    by,
                    share: open.share,
                    trouble,
                },
            );
        }
    };
    let survives = |state: &mut State, now| {
        state.apply(now, &Command::Expire { at_most: 10 });
        state.open(id).is_some()
    };
    report(&mut state, since, Some(ShareTrouble::NoDirectory));
    assert!(survives(&mut state, since.plus(timeout)));
    let back = since.plus(2 * timeout - 1);
    report(&mut state, back, None);
    assert!(survives(&mut state, back.plus(1)));
    assert_eq!(state.disconnected_at(id, back), since);
    assert!(survives(&mut state, back.plus(timeout - 1)));
    assert!(!survives(&mut state, back.plus(timeout)));
}

#[test]
fn the_bytes_stay() {
    let mut w = World::new();
    let commands = [
        Add("a".into(), storage("/m")),
        Remove("b".into()),
        evicted(),
        MountGone(ADDRESS.into()),
        EntryRemoved("x".into()),
        EntryRestored("y".into()),
    ]
    .map(Command::from);
    commands
        .iter()
        .for_each(|command| _ = w.run(command.clone()));
    let option =
        Command::ClusterOptionSet(ClusterOption::Storages(w.state.storages().clone()), true);
    compare_with_level_8(
        "storage.hex",
        (0..).zip(commands.into_iter().chain([option])),
    );
}
