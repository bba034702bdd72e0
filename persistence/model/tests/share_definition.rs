//! A share's settings and options change as one value, or in a safe order below format level 7.
#![allow(clippy::unwrap_used, reason = "tests")]

use persistence_model::*;

use crate::common::*;
use crate::golden::compare;

const CA: ShareId = ShareId(1);

fn veto(pattern: &str) -> ShareOption {
    ShareOption::VetoFiles(vec![pattern.to_owned()])
}

fn add(options: &[ShareOption]) -> Command {
    Command::ShareDefine(Box::new(ShareDefinition::Add {
        name: "homes".to_owned(),
        config: ShareConfig::new(ShareSettings::default(), options.to_vec()),
        placement: SharePlacement::AllNodes,
    }))
}

fn change(w: &World, edit: impl Fn(&mut ShareConfig)) -> Command {
    let before = w.state.share_config(CA).unwrap();
    let mut config = before.clone();
    edit(&mut config);
    Command::ShareDefine(Box::new(ShareDefinition::Change {
        share: CA,
        config,
        instead_of: Box::new(before),
    }))
}

#[test]
fn one_command_adds_a_share_with_one_value_of_each_option() {
    let mut w = World::new();
    let command = add(&[ShareOption::HomeFolders, veto("a"), veto("b")]);
    let Outcome::ShareAdded { share } = w.run(command) else {
        panic!("the share is added")
    };
    let options = w.state.share_config(share).unwrap().options;
    assert_eq!(options, [ShareOption::HomeFolders, veto("b")].into());
    let refused = w.run(add(&[ShareOption::Guest]));
    assert_eq!(refused, Outcome::Rejected(Rejection::Exists));
    assert_eq!(w.state.shares_with(&ShareOption::Guest).count(), 0);
}

#[test]
fn a_change_that_was_made_from_other_options_changes_nothing() {
    let mut w = World::new();
    let stale = change(&w, |config| {
        config.settings.read_only = true;
        config.options.insert(ShareOption::Guest);
    });
    w.run(Command::ShareOptionSet(CA, veto("a"), true));
    let before = w.state.share_config(CA);
    assert_eq!(w.run(stale), Outcome::Rejected(Rejection::Changed));
    assert_eq!(w.state.share_config(CA), before);
}

#[test]
fn another_root_or_identity_closes_handles_that_wait_for_their_client() {
    for (option, stays) in [
        (ShareOption::Hidden, true),
        (ShareOption::HomeFolders, false),
        (ShareOption::ForceIdentity, false),
    ] {
        let mut w = World::new();
        let at = w.session(1, 1);
        let open = w.opened(request(at).persistent(1)).open;
        w.lose(at);
        let command = change(&w, |config| {
            config.settings.force_user = Some(UnixUser { uid: 7, gid: None });
            config.options.insert(option.clone());
        });
        assert_eq!(w.run(command), Outcome::Done);
        assert_eq!(w.state.open(open).is_some(), stays, "{option:?}");
    }
}

/// Bit 0: guests; 1: read-only; 2: home folders; 3 and 4: the vetoed name; 5: forced identity.
fn config_of(bits: u8, plain: &ShareSettings) -> ShareConfig {
    let is_set = |bit: u8| bits >> bit & 1 == 1;
    let settings = ShareSettings {
        read_only: is_set(1),
        ..plain.clone()
    };
    let options = [
        is_set(0).then_some(ShareOption::Guest),
        is_set(2).then_some(ShareOption::HomeFolders),
        is_set(3).then(|| veto(if is_set(4) { "a" } else { "b" })),
        is_set(5).then_some(ShareOption::ForceIdentity),
    ];
    ShareConfig::new(settings, options.into_iter().flatten())
}

/// Guests may connect; clients may write, leave their folder, use `a`, use `b`, work as
/// themselves, work as the forced user.
fn allowed(config: &ShareConfig) -> [bool; 7] {
    if config.settings == config.closed_settings() {
        return [false; 7];
    }
    let forces = config.options.contains(&ShareOption::ForceIdentity);
    let is_free = |name: &str| {
        !config.options.iter().any(
            |option| matches!(option, ShareOption::VetoFiles(all) if all.iter().any(|one| one == name)),
        )
    };
    [
        config.options.contains(&ShareOption::Guest),
        !config.settings.read_only,
        !config.options.contains(&ShareOption::HomeFolders),
        is_free("a"),
        is_free("b"),
        !forces,
        forces,
    ]
}

#[test]
fn every_step_of_an_older_cluster_stays_within_the_old_or_the_new_share() {
    let mut w = World::new();
    let plain = w.state.share_config(CA).unwrap().settings;
    for (from, to) in (0..64).flat_map(|from| (0..64).map(move |to| (from, to))) {
        let (before, after) = (config_of(from, &plain), config_of(to, &plain));
        let reset = change(&w, |config| config.clone_from(&before));
        assert_eq!(w.run(reset), Outcome::Done);
        for step in after.steps_from(CA, &before) {
            assert!(step.format() < level::SHARE_DEFINITION);
            assert_eq!(w.run(step), Outcome::Done);
            let now = allowed(&w.state.share_config(CA).unwrap());
            let is_within = |end| now.iter().zip(allowed(end)).all(|(now, end)| end || !now);
            assert!(is_within(&before) || is_within(&after), "{from} to {to}");
        }
        assert_eq!(w.state.share_config(CA), Some(after));
    }
}

#[test]
fn the_bytes_of_definitions_stay() {
    let (mut w, mut lines) = (World::new(), String::new());
    let hidden = change(&w, |config| _ = config.options.insert(ShareOption::Hidden));
    for command in [hidden, add(&[ShareOption::HomeFolders, veto("*.exe")])] {
        assert_eq!(command.format(), level::SHARE_DEFINITION);
        lines += &format!("{}\n", hex::encode(codec::encode_command(&command)));
        assert!(!matches!(w.run(command), Outcome::Rejected(_)));
    }
    assert_eq!(compare("share-definitions.hex", &lines), lines);
    assert_eq!(State::load(w.state.all_records()).unwrap(), w.state);
}
