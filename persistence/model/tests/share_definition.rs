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

#[test]
fn the_bytes_of_definitions_stay() {
    let (mut w, mut lines) = (World::new(), String::new());
    let hidden = change(&w, |config| _ = config.options.insert(ShareOption::Hidden));
    for command in [hidden, add(&[ShareOption::HomeFolders, veto("*.exe")])] {
        assert_eq!(command.format(), 7);
        lines += &format!("{}\n", hex::encode(codec::encode_command(&command)));
        assert!(!matches!(w.run(command), Outcome::Rejected(_)));
    }
    assert_eq!(compare("share-definitions.hex", &lines), lines);
    assert_eq!(State::load(w.state.all_records()).unwrap(), w.state);
}
