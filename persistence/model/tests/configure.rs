//! A transaction does what its trial on a copy has done, or nothing.
#![allow(clippy::unwrap_used, reason = "a failing test may panic")]

use crate::common::*;
use crate::golden::compare;
use persistence_model::*;
use proptest::prelude::*;
use proptest::test_runner::RngSeed;
use smb_types::Sid;

fn world() -> World {
    let mut w = World::new();
    let at = w.session(1, 1);
    w.opened(request(at).persistent(1));
    w
}

fn transaction(version: u32, commands: Vec<Command>) -> Command {
    Command::Configure(ConfigCommand::Transaction { version, commands })
}

/// One of few commands, so that they collide.
fn command(state: &State, (kind, a, b): (u8, u8, u32)) -> Command {
    let (name, comment, gid) = (format!("n{a}"), String::new(), Some(b));
    let (sid, share) = (Sid::new(5, &[21, 7, 7, 7, b]), ShareId(a.into()));
    let plain = ShareConfig::new(ShareSettings::default(), []);
    let define = |definition| Command::ShareDefine(Box::new(definition));
    match kind {
        0 => Command::GroupAdd { name, comment, gid },
        1 => Command::Configure(ConfigCommand::GroupRestore {
            name,
            sid,
            comment,
            gid,
        }),
        2 => Command::GroupMember {
            group: name,
            member: sid,
            on: true,
        },
        3 => Command::GroupRemove { name },
        4 => define(ShareDefinition::Add {
            name,
            config: plain,
            placement: SharePlacement::AllNodes,
        }),
        5 => Command::ShareRemove { share },
        6 => {
            let before = state.share_config(share).unwrap_or(plain);
            let config = ShareConfig::new(before.settings.clone(), [ShareOption::HomeFolders]);
            define(ShareDefinition::Change {
                share,
                config,
                instead_of: Box::new(before),
            })
        }
        _ => Command::ClusterSet {
            settings: ClusterSettings {
                break_timeout_ms: b * 20_000,
                ..state.settings()
            },
            instead_of: Box::new(state.settings()),
        },
    }
}

proptest! {
    #![proptest_config(ProptestConfig { rng_seed: RngSeed::Fixed(1), ..ProptestConfig::default() })]

    #[test]
    fn the_dry_run_and_the_real_run_agree(steps in prop::collection::vec((0..8_u8, 1..4_u8, 0..3_u32), 1..5)) {
        let mut w = world();
        let (before, mut copy) = (w.state.clone(), w.state.configuration());
        let (mut commands, mut rejection) = (Vec::new(), None);
        for step in steps {
            commands.push(command(&copy, step));
            let outcome = copy.apply(LogTime::default(), commands.last().unwrap()).outcome;
            rejection = rejection.or(Some(outcome).filter(|it| matches!(it, Outcome::Rejected(_))));
        }
        let outcome = w.run(transaction(before.configuration_version(), commands));
        match rejection {
            Some(rejection) => prop_assert_eq!((outcome, w.state), (rejection, before)),
            None => prop_assert_eq!((outcome, w.state.configuration()), (Outcome::Done, copy)),
        }
    }
}

#[test]
fn a_plan_is_outdated_by_another_operator_and_not_by_clients() {
    let mut w = world();
    let planned = transaction(
        w.state.configuration_version(),
        vec![command(&w.state, (1, 1, 1))],
    );
    let lines = hex::encode(codec::encode_command(&planned)) + "\n";
    assert_eq!(
        (compare("configure.hex", &lines), planned.format()),
        (lines, 7)
    );
    w.session(1, 2);
    assert_eq!(w.run(planned.clone()), Outcome::Done);
    assert_eq!(w.run(planned), Outcome::Rejected(Rejection::Changed));
}

#[test]
fn an_open_file_rejects_the_whole_change_of_its_directory() {
    let mut w = world();
    let (before, share) = (w.state.clone(), w.state.opens().next().unwrap().share);
    let instead_of = Box::new(before.share_config(share).unwrap());
    let mut config = (*instead_of).clone();
    config.settings.path += "/other";
    let moves = Command::ShareDefine(Box::new(ShareDefinition::Change {
        share,
        config,
        instead_of,
    }));
    let both = transaction(
        before.configuration_version(),
        vec![command(&before, (0, 1, 1)), moves],
    );
    assert_eq!(
        (w.run(both), w.state),
        (Outcome::Rejected(Rejection::Changed), before)
    );
}
