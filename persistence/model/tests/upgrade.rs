//! The forms of the last release are read and written until the level rises, and converted then.
#![allow(clippy::unwrap_used, reason = "a failing test may panic")]

use std::collections::BTreeMap;

use persistence_model::codec::Kind;
use persistence_model::upgrade::{LAST_RELEASE, NEWEST, UpgradeError, encode_at};
use persistence_model::*;

use crate::common::*;
use crate::golden::{compare, line_of};

type Records = BTreeMap<Vec<u8>, Vec<u8>>;

const OPTIONS: [u8; 1] = [Kind::ClusterOptions as u8];

/// The options that level 8 stored, in the order of their numbers: file and line of their bytes.
const STORED: [(&str, usize); 10] = [
    ("kept-offers.hex", 0),
    ("keytabs.hex", 1),
    ("removed-shares.hex", 0),
    ("volume_ids.hex", 3),
    ("desired-encryption.hex", 0),
    ("incidents.hex", 4),
    ("incidents.hex", 5),
    ("storage.hex", 6),
    ("storage.hex", 7),
    ("journals.hex", 6),
];

/// The one option in a golden record, or in a golden `ClusterOptionSet`.
fn option_in((file, line): (&str, usize)) -> Vec<u8> {
    let envelope = line_of(file, line);
    let payload = &envelope[12..envelope.len() - 4];
    if envelope[4] == Kind::Command as u8 {
        return payload[1..payload.len() - 1].to_vec();
    }
    assert_eq!(payload[0], 1, "{file} has one option");
    payload[1..].to_vec()
}

/// An options record with every kind of run-time state, as version 0.5.0 writes it.
fn options_of_level_8() -> Vec<u8> {
    let payload = [vec![10], STORED.map(option_in).concat()].concat();
    let length = u32::try_from(payload.len()).unwrap().to_le_bytes();
    let body = [b"HFR1", &[OPTIONS[0], 0, 1, 0], &length, &payload[..]].concat();
    [&body[..], &crc32fast::hash(&body).to_le_bytes()].concat()
}

/// A cluster at level 8, and its stored records.
fn of_level_8() -> (World, Records) {
    let mut w = World::new();
    let mut stored = Records::from_iter(w.state.all_records());
    stored.insert(OPTIONS.to_vec(), options_of_level_8());
    w.state = State::load(stored.clone()).unwrap();
    w.state.set_level(8);
    (w, stored)
}

/// Writes the changes as the store does, and checks that nothing is missing or left over.
fn store(state: &mut State, stored: &mut Records) {
    for (key, value) in state.take_changes() {
        match value {
            Some(value) => _ = stored.insert(key, value),
            None => _ = stored.remove(&key),
        }
    }
    assert_eq!(Vec::from_iter(stored.clone()), state.all_records());
    assert_eq!(State::load(stored.clone()).unwrap(), *state);
}

fn own_records(stored: &Records) -> impl Iterator<Item = (&Vec<u8>, &Vec<u8>)> {
    stored
        .iter()
        .filter(|(key, _)| key[0] >= Kind::KeptOffers as u8)
}

/// One of each command that level 8 had as a configuration.
fn moved_commands(state: &State) -> [Command; 4] {
    let journal = state.journals().next().unwrap();
    [
        Command::Keytab(NodeId(3), true),
        Command::Incident(IncidentCommand::KeepOutOfService(NodeId(3))),
        StorageCommand::EntryRestored("x".into()).into(),
        JournalCommand::Finish(journal.file, journal.holder.unwrap()).into(),
    ]
}

#[test]
fn the_options_of_level_8_are_read_and_written_unchanged() {
    let (mut w, mut stored) = of_level_8();
    let state = &w.state;
    assert_eq!(state.cluster_options().count(), 3);
    assert!(state.kept_offer(guid(1)).is_some());
    assert_eq!(state.has_keytab(NodeId(2)), Some(true));
    assert_eq!(state.incidents().lost_files, ["vms\\a"]);
    assert_eq!(
        state.storage_history().served_again[&ShareId(1)],
        LogTime(9)
    );
    assert_eq!(state.journals().len(), 1);
    assert_eq!(state.journals_begun(ShareId(1)), 1);
    store(&mut w.state, &mut stored);
    assert_eq!(stored[&OPTIONS[..]], options_of_level_8());
    for command in moved_commands(&w.state) {
        let before = stored.clone();
        assert_eq!(w.run(command), Outcome::Done);
        store(&mut w.state, &mut stored);
        assert_ne!(stored[&OPTIONS[..]], before[&OPTIONS[..]]);
        assert_eq!(own_records(&stored).count(), 0);
    }
}

#[test]
fn the_rise_of_the_level_moves_the_run_time_state_into_records() {
    let (mut w, mut stored) = of_level_8();
    let (before, version) = (w.state.clone(), w.state.configuration_version());
    assert!(!w.state.is_upgrade_finished());
    w.state.set_level(9);
    assert!(w.state.is_upgrade_finished());
    store(&mut w.state, &mut stored);
    assert_eq!(
        (&w.state, w.state.configuration_version()),
        (&before, version)
    );
    let kinds = own_records(&stored).map(|(key, _)| key[0]);
    assert!(kinds.eq(Kind::KeptOffers as u8..=Kind::JournalsBegun as u8));
    let line = |(key, value)| format!("{} {}\n", hex::encode(key), hex::encode(value));
    let options = stored.get_key_value(&OPTIONS[..]);
    let mut lines: String = options
        .into_iter()
        .chain(own_records(&stored))
        .map(line)
        .collect();
    for command in moved_commands(&w.state) {
        lines += &(hex::encode(encode_at(9, &command).unwrap()) + "\n");
        assert_eq!(w.run(command), Outcome::Done);
        let changes = w.state.clone().take_changes();
        assert!(changes.iter().all(|(key, _)| key[..] != OPTIONS));
        store(&mut w.state, &mut stored);
    }
    assert_eq!(compare("own-records.hex", &lines), lines);
}

#[test]
fn state_that_is_stored_in_both_forms_is_refused() {
    let (mut w, mut stored) = of_level_8();
    w.state.set_level(9);
    store(&mut w.state, &mut stored);
    stored.insert(OPTIONS.to_vec(), options_of_level_8());
    assert_eq!(State::load(stored).unwrap_err(), codec::DecodeError::Key);
}

#[test]
fn a_moved_command_is_written_for_the_last_release_also_with_a_consent() {
    for command in moved_commands(&of_level_8().0.state) {
        let consented = Command::Consented {
            grip: Grip {
                file: Some(file(300)),
                grant: 70_000,
            },
            shared_ms: 1000,
            command: Box::new(command.clone()),
        };
        let [plain, wrapped] = [&command, &consented].map(|it| encode_at(8, it).unwrap());
        assert!(plain[6] <= 8 && wrapped[6] <= 8, "{command:?}");
        assert!(wrapped[..wrapped.len() - 4].ends_with(&plain[12..plain.len() - 4]));
        assert_eq!(codec::decode_command(&plain).unwrap(), command);
        assert_eq!(codec::decode_command(&wrapped).unwrap(), consented);
        assert_eq!(encode_at(NEWEST, &consented).unwrap()[6], 9);
    }
}

#[test]
fn a_cluster_older_than_the_last_release_only_removes_nodes() {
    let mut w = World::new();
    let join = Command::NodeJoin {
        node: NodeId(1),
        name: "n1".into(),
        addresses: addresses(),
        boot_id: "b".into(),
    };
    for level in upgrade::FIRST..LAST_RELEASE {
        w.state.set_level(level);
        let too_old = Err(UpgradeError::TooOld { level });
        assert_eq!(w.state.check_level(), too_old);
        assert_eq!(w.state.check_command(&join), too_old);
        assert_eq!(
            w.state.check_command(&Command::Expire { at_most: 1 }),
            too_old
        );
        assert_eq!(
            w.state
                .check_command(&Command::NodeRemove { node: NodeId(3) }),
            Ok(())
        );
    }
    w.state.set_level(LAST_RELEASE);
    assert_eq!(
        w.state.check_level().and(w.state.check_command(&join)),
        Ok(())
    );
}
