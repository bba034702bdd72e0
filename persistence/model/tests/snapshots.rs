//! Snapshots and shadow copy sets: made once, kept by their rule, and never without their records.
#![allow(clippy::unwrap_used, reason = "a failing test may panic")]

use crate::common::*;
use crate::golden::compare;
use persistence_model::ShadowCommand::{Abort, Commit, Expire, Expose, Recover, Renew, Start};
use persistence_model::*;
use proptest::prelude::*;

const SHARE: ShareId = ShareId(1);
/// 2024-01-01 00:00 UTC.
const MONDAY: u64 = 1_704_067_200;
const BAD_STATE: Outcome = Outcome::Rejected(Rejection::Changed);

fn of_share(command: SnapshotCommand) -> Command {
    Command::Snapshot(SHARE, command)
}

fn begin(time_s: u64, origin: SnapshotOrigin, node: u64) -> Command {
    let state = SnapshotState::Making(NodeId(node), Incarnation(node));
    of_share(SnapshotCommand::Add(
        time_s,
        Snapshot {
            volume: 9,
            origin,
            method: Some(SnapshotMethod::Copies),
            state,
        },
    ))
}

fn finish(time_s: u64) -> Command {
    let content = SnapshotContent {
        location: "/there".into(),
        bytes: Some(5),
        flaws: vec!["late".into()],
    };
    of_share(SnapshotCommand::Finish(time_s, Ok(content)))
}

fn schedule(hourly: u16, daily: u16, weekly: u16) -> Command {
    of_share(SnapshotCommand::Configure(
        Some(SnapshotMethod::Program),
        Retention {
            hourly,
            daily,
            weekly,
        },
    ))
}

fn step(step: ShadowCommand) -> Command {
    Command::Shadow(guid(1), step)
}

fn backup() -> [Command; 7] {
    let context = ShadowCommand::SetContext {
        client: "host".into(),
        is_writable: true,
        is_kept: false,
    };
    [
        step(context),
        step(Start),
        step(ShadowCommand::Add(guid(2), SHARE)),
        begin(7, SnapshotOrigin::Backup(guid(1)), 1),
        finish(7),
        step(Commit),
        step(Expose),
    ]
}

fn all(w: &mut World, commands: &[Command]) {
    commands
        .iter()
        .for_each(|command| assert_eq!(w.run(command.clone()), Outcome::Done, "{command:?}"));
}

fn ready(w: &World) -> Vec<u64> {
    let all = &w.state.snapshots_of(SHARE).unwrap().snapshots;
    all.iter()
        .filter_map(|(time_s, one)| one.content().map(|_| *time_s))
        .collect()
}

fn exposed(w: &World) -> Option<Share> {
    w.state
        .share_by_name("ca@{02020202-0202-0202-0202-020202020202}")
        .cloned()
}

#[test]
fn each_hour_has_one_and_days_and_weeks_keep_their_first() {
    let w = &mut World::new();
    all(
        w,
        &[
            schedule(3, 2, 2),
            begin(MONDAY + 3601, SnapshotOrigin::Operator, 1),
            finish(MONDAY + 3601),
        ],
    );
    for time_s in (0..=17 * 24 + 5).map(|hour| MONDAY + 3600 * hour) {
        for command in [begin(time_s, SnapshotOrigin::Schedule, 1), finish(time_s)] {
            all(w, &[command]);
            assert_eq!(
                w.run(begin(time_s + 9, SnapshotOrigin::Schedule, 2)),
                BAD_STATE
            );
        }
    }
    let kept: Vec<_> = ready(w)
        .iter()
        .map(|time_s| (time_s - MONDAY) / 3600)
        .map(|hour| (hour / 24, hour % 24))
        .collect();
    assert_eq!(
        kept,
        [
            (0, 1),
            (7, 0),
            (14, 0),
            (16, 0),
            (17, 0),
            (17, 3),
            (17, 4),
            (17, 5)
        ]
    );
    all(
        w,
        &[
            schedule(0, 0, 0),
            begin(1, SnapshotOrigin::Operator, 1),
            finish(1),
        ],
    );
    assert_eq!(ready(w).len(), 9, "without a schedule all stay");
    assert_eq!(
        w.run(schedule(449, 0, 0)),
        Outcome::Rejected(Rejection::LimitReached)
    );
}

#[test]
fn another_node_goes_on_with_the_backup_of_a_dead_one() {
    let (w, again) = (
        &mut World::new(),
        begin(8, SnapshotOrigin::Backup(guid(1)), 2),
    );
    all(w, &backup()[..4]);
    assert_eq!([w.run(step(Commit)), w.run(again.clone())], [BAD_STATE; 2]);
    w.kill(1);
    assert_eq!(
        w.run(finish(7)),
        Outcome::Rejected(Rejection::StaleIncarnation)
    );
    all(
        w,
        &[
            again,
            finish(8),
            step(Commit),
            step(Commit),
            step(Expose),
            step(Expose),
            of_share(SnapshotCommand::Remove(7)),
        ],
    );
    assert!(!exposed(w).unwrap().settings.read_only);
    all(w, &[step(Recover)]);
    let Share { id, settings, .. } = exposed(w).unwrap();
    let change = Command::ShareChange {
        share: id,
        settings: ShareSettings {
            read_only: false,
            ..settings.clone()
        },
        instead_of: Box::new(settings),
    };
    assert_eq!(w.run(change), Outcome::Rejected(Rejection::ShadowCopy));
}

#[test]
fn a_forgotten_set_expires_with_share_and_snapshot() {
    for (last, time_ms) in [(Renew, 1_800_000), (Recover, 7 * 86_400_000)] {
        let w = &mut World::new();
        all(w, &[&backup()[..], &[step(last)]].concat());
        w.now += time_ms - 1;
        assert_eq!((w.run(step(Expire)), ready(w)), (BAD_STATE, vec![7]));
        w.now += 1;
        all(w, &[step(Expire)]);
        assert_eq!(
            (exposed(w), ready(w), w.state.shadow_sets().count()),
            (None, vec![], 0)
        );
    }
}

fn others() -> [Command; 9] {
    let [failed, remove, forget] = [
        SnapshotCommand::Finish(7, Err("full".into())),
        SnapshotCommand::Remove(7),
        SnapshotCommand::Forget(7),
    ]
    .map(of_share);
    [
        failed,
        remove,
        forget,
        schedule(1, 2, 3),
        step(Renew),
        step(Recover),
        step(ShadowCommand::Delete(guid(2))),
        step(Abort),
        step(Expire),
    ]
}

#[test]
fn the_bytes_of_level_five_stay() {
    let w = &mut World::new();
    all(
        w,
        &[
            &backup()[..],
            &[schedule(1, 2, 3), begin(9, SnapshotOrigin::Schedule, 2)],
        ]
        .concat(),
    );
    let records = w
        .state
        .all_records()
        .into_iter()
        .filter(|(key, _)| key[0] >= 23)
        .flat_map(<[_; 2]>::from);
    let commands = backup()
        .into_iter()
        .chain(others())
        .map(|command| codec::encode_command(&command));
    let lines: String = records
        .chain(commands)
        .map(|bytes| hex::encode(bytes) + "\n")
        .collect();
    assert_eq!(compare("snapshots.hex", &lines), lines);
}

#[test]
fn the_next_share_of_a_directory_gets_its_snapshots() {
    let w = &mut World::new();
    let config = w.state.share_config(SHARE).unwrap();
    let made = |time_s| begin(time_s, SnapshotOrigin::Operator, 1);
    all(
        w,
        &[
            schedule(1, 0, 0),
            made(5),
            finish(5),
            made(6),
            Command::ShareRemove { share: SHARE },
        ],
    );
    assert_eq!(w.state.all_snapshots().count(), 0);
    w.state.set_level(8);
    let (records, kind) = (w.state.all_records(), [codec::Kind::ClusterOptions as u8]);
    let (_, value) = records.iter().find(|(key, _)| key[..] == kind).unwrap();
    let lines = hex::encode(value) + "\n";
    assert_eq!(compare("removed-shares.hex", &lines), lines);
    assert_eq!(State::load(records).unwrap(), w.state);
    for (name, below, ready) in [
        ("inner", "/a", &[][..]),
        ("same", "/", &[true, false]),
        ("alias", "", &[]),
    ] {
        let mut config = config.clone();
        config.settings.path += below;
        let (name, placement) = (name.to_owned(), SharePlacement::AllNodes);
        let add = ShareDefinition::Add {
            name,
            config,
            placement,
        };
        let Outcome::ShareAdded { share } = w.run(Command::ShareDefine(Box::new(add))) else {
            panic!("the share is not added");
        };
        let list = w.state.snapshots_of(share).cloned().unwrap_or_default();
        let found: Vec<_> = list
            .snapshots
            .values()
            .map(|it| it.content().is_some())
            .collect();
        assert_eq!((&found[..], list.keep.total()), (ready, 0));
    }
    assert!(w.state.all_records().iter().all(|(key, _)| key[..] != kind));
}

proptest! {
    #![proptest_config(ProptestConfig { failure_persistence: None, rng_seed: prop::test_runner::RngSeed::Fixed(37), ..ProptestConfig::default() })]

    #[test]
    fn no_shadow_share_is_left_to_show_the_present(begun in 0..=7usize, picks in prop::collection::vec(0..19usize, 0..12)) {
        let w = &mut World::new();
        all(w, &backup()[..begun]);
        let commands = [&backup()[..], &others(), &[1, 4, 5].map(|id| Command::ShareRemove { share: ShareId(id) })].concat();
        for pick in picks {
            w.now += 100_000;
            w.run(commands[pick].clone());
            prop_assert!(exposed(w).is_none_or(|share| w.state.exposed_by(share.id).is_some()));
        }
        prop_assert_eq!(&State::load(w.state.all_records()).unwrap(), &w.state);
        let (restored, _) = w.state.clone().restored(LogTime(w.now), &RestoreOptions::default()).unwrap();
        prop_assert!(restored.shares().all(|share| !share.name.contains('@')));
    }
}
