//! The stored form of the options of shares and of the cluster (format level 6).
#![allow(clippy::unwrap_used, reason = "tests")]

use std::fmt::Write as _;

use persistence_model::*;

use crate::common::*;
use crate::golden::compare;

fn of_shares() -> Vec<ShareOption> {
    use Audited::{Delete, Denied, Open, Permissions, Read, Rename, Sacl, Write};
    let patterns = || vec!["*.tmp".to_owned()];
    let audited = [Open, Read, Write, Rename, Delete, Permissions, Denied, Sacl];
    vec![
        ShareOption::FileMode(0o660),
        ShareOption::DirectoryMode(0o770),
        ShareOption::ForceIdentity,
        ShareOption::Guest,
        ShareOption::Hidden,
        ShareOption::HomeFolders,
        ShareOption::HideFiles(patterns()),
        ShareOption::VetoFiles(patterns()),
        ShareOption::Recycle,
        ShareOption::RecycleDays(30),
        ShareOption::RecycleExclude(patterns()),
        ShareOption::OfflineCaching(OfflineCaching::Documents),
        ShareOption::OfflineCaching(OfflineCaching::Programs),
        ShareOption::OfflineCaching(OfflineCaching::Disabled),
        ShareOption::BytesPerSecond(1 << 20),
        ShareOption::OperationsPerSecond(500),
        ShareOption::DfsRoot,
        ShareOption::DfsLinks([("old".to_owned(), vec![r"fs\new".to_owned()])].into()),
        ShareOption::Audit(audited.into()),
        ShareOption::Apple,
        ShareOption::TimeMachine,
        ShareOption::TimeMachineSize(1 << 40),
        ShareOption::Posix,
        ShareOption::SharedUse,
        ShareOption::Compress,
    ]
}

fn of_the_cluster() -> Vec<ClusterOption> {
    vec![
        ClusterOption::MinDialect(0x0311),
        ClusterOption::Ciphers(vec![4, 2]),
        ClusterOption::NtlmOff,
        ClusterOption::NtlmUsers(vec!["scanner".to_owned()]),
        ClusterOption::NtlmNetworks(vec!["192.0.2.0/24".parse().unwrap()]),
        ClusterOption::MapToGuest,
        ClusterOption::DirectoryIds,
        ClusterOption::AuditRequired,
        ClusterOption::AuditSyslog,
        ClusterOption::AuditSize(1 << 30),
        ClusterOption::AppleNfsAces,
        ClusterOption::CompressionOff,
        ClusterOption::Quic(Box::new(QuicKeys {
            chain: "chain".to_owned(),
            key: "key".to_owned(),
            client_authorities: "authorities".to_owned(),
            reset_secret: [7; 32],
        })),
        ClusterOption::QuicPort(4443),
        ClusterOption::QuicAllow(vec!["issuer:Laptops".to_owned()]),
        ClusterOption::QuicDeny(vec!["issuer:Lost".to_owned()]),
    ]
}

fn commands(on: bool) -> impl Iterator<Item = Command> {
    let of_share = move |option| Command::ShareOptionSet(ShareId(1), option, on);
    let of_cluster = move |option| Command::ClusterOptionSet(option, on);
    let of_shares = of_shares().into_iter().map(of_share);
    of_shares.chain(of_the_cluster().into_iter().map(of_cluster))
}

#[test]
fn the_bytes_of_options_stay() {
    let (mut w, mut lines) = (World::new(), String::new());
    let before = w.state.all_records();
    for command in commands(true) {
        assert_eq!(command.format(), 6);
        writeln!(lines, "{}", hex::encode(codec::encode_command(&command))).unwrap();
        assert_eq!(w.run(command), Outcome::Done);
    }
    let kinds = [codec::Kind::ShareOptions, codec::Kind::ClusterOptions].map(|kind| kind as u8);
    for (key, value) in w.state.all_records() {
        if kinds.contains(&key[0]) {
            writeln!(lines, "{} {}", hex::encode(key), hex::encode(value)).unwrap();
        }
    }
    assert_eq!(compare("options.hex", &lines), lines);
    assert_eq!(State::load(w.state.all_records()).unwrap(), w.state);
    for command in commands(false) {
        assert_eq!(w.run(command), Outcome::Done);
    }
    assert_eq!(w.state.all_records(), before);
}

#[test]
fn thick_provisioning_needs_level_7() {
    let command = Command::ShareOptionSet(ShareId(1), ShareOption::ThickProvisioning, true);
    let compress = Command::ShareOptionSet(ShareId(1), ShareOption::Compress, true);
    assert_eq!(command.format(), 7);
    let lines = [compress, command]
        .map(|it| hex::encode(codec::encode_command(&it)) + "\n")
        .concat();
    assert_eq!(compare("thick.hex", &lines), lines);
    let state = State::default();
    assert_eq!(
        state.options_of_new_share(),
        [ShareOption::ThickProvisioning]
    );
}

#[test]
fn following_folder_links_needs_level_9() {
    let command = Command::ShareOptionSet(ShareId(1), ShareOption::FollowFolderLinks, true);
    assert_eq!(command.format(), 9);
    let line = hex::encode(codec::encode_command(&command)) + "\n";
    assert_eq!(compare("folder-links.hex", &line), line);
}

#[test]
fn advisory_locks_need_level_9() {
    let command = Command::ShareOptionSet(ShareId(1), ShareOption::AdvisoryLocks, true);
    assert_eq!(command.format(), 9);
    let line = hex::encode(codec::encode_command(&command)) + "\n";
    assert_eq!(compare("advisory-locks.hex", &line), line);
}

#[test]
fn the_choice_about_pipes_over_quic_needs_level_seven() {
    let (mut w, mut lines) = (World::new(), String::new());
    assert_eq!(w.state.quic_pipes(), None);
    for are_open in [false, true] {
        let command = Command::ClusterOptionSet(ClusterOption::QuicPipes(are_open), true);
        assert_eq!(command.format(), 7);
        writeln!(lines, "{}", hex::encode(codec::encode_command(&command))).unwrap();
        w.run(command);
        let stored = State::load(w.state.all_records()).unwrap();
        assert_eq!(stored.quic_pipes(), Some(are_open));
    }
    assert_eq!(compare("quic-pipes.hex", &lines), lines);
}

#[test]
fn desired_encryption_needs_level_eight() {
    let (mut w, option) = (World::new(), ClusterOption::EncryptionDesired);
    assert!(!w.state.cluster_has(&option));
    let command = Command::ClusterOptionSet(option.clone(), true);
    assert_eq!(command.format(), 8);
    let line = hex::encode(codec::encode_command(&command)) + "\n";
    assert_eq!(compare("desired-encryption.hex", &line), line);
    w.run(command);
    assert!(
        State::load(w.state.all_records())
            .unwrap()
            .cluster_has(&option)
    );
}

#[test]
fn a_connected_client_keeps_its_negotiate_response() {
    let mut w = World::new();
    w.session(1, 1);
    let client = w.state.sessions().next().unwrap().client_guid;
    let (share, before) = (
        w.state.shares().next().unwrap().id,
        w.state.negotiate_offer(),
    );
    w.run(Command::ShareOptionSet(share, ShareOption::DfsRoot, true));
    w.state.set_level(8);
    let records = w.state.all_records();
    let kind = [codec::Kind::ClusterOptions as u8];
    let (_, value) = records.iter().find(|(key, _)| key[..] == kind).unwrap();
    let lines = hex::encode(value) + "\n";
    assert_eq!(compare("kept-offers.hex", &lines), lines);
    let stored = State::load(records).unwrap();
    assert!(stored.negotiate_offer().has_dfs);
    assert_eq!(stored.kept_offer(client), Some(before));
    w.run(Command::ShareOptionSet(share, ShareOption::DfsRoot, false));
    assert_eq!(w.state.kept_offer(client), None);
}

#[test]
fn a_keytab_changes_the_negotiate_response_of_new_clients_only() {
    let report = |node, has_one| Command::Keytab(NodeId(node), has_one);
    for at_first in [true, false] {
        let mut w = World::new();
        let before = w.state.settings();
        w.run(Command::ClusterSet {
            settings: ClusterSettings {
                signing_required: false,
                ..w.state.settings()
            },
            instead_of: Box::new(before),
        });
        w.session(1, 1);
        let (client, version) = (
            w.state.sessions().next().unwrap().client_guid,
            w.state.configuration_version(),
        );
        // The end of an upgrade, and then a rolling restart with another configuration.
        for (node, has_one) in [(1, at_first), (2, at_first), (1, !at_first), (2, !at_first)] {
            w.run(report(node, has_one));
            let told = w
                .state
                .kept_offer(client)
                .unwrap_or(w.state.negotiate_offer());
            assert_eq!(told.requires_signing, at_first);
        }
        assert_eq!(w.state.negotiate_offer().requires_signing, !at_first);
        assert_eq!(w.state.configuration_version(), version);
    }
    let mut w = World::new();
    w.state.set_level(8);
    w.run(report(2, true));
    let (records, kind) = (w.state.all_records(), [codec::Kind::ClusterOptions as u8]);
    let (_, value) = records.iter().find(|(key, _)| key[..] == kind).unwrap();
    let lines = format!(
        "{}\n{}\n",
        hex::encode(upgrade::encode_at(8, &report(2, true)).unwrap()),
        hex::encode(value)
    );
    assert_eq!(compare("keytabs.hex", &lines), lines);
}
