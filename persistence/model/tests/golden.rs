//! The format as bytes: commands of a small story and the records they leave. Once a version is
//! released, its bytes in `golden/` stay, and a new format gets new ones. (`HOLDFAST_BLESS=1`
//! writes them.)
#![allow(clippy::unwrap_used, reason = "a failing test may panic")]

use crate::common::*;
use persistence_model::*;
use smb_types::{AccessMask, CreateOptions, OplockLevel, ShareAccess};

/// One record of every kind, most variants of commands.
fn story() -> Vec<Command> {
    let (node, incarnation, by) = (NodeId(1), Incarnation(1), Incarnation(1));
    let session = SessionId::of(incarnation, 1);
    let at = At {
        client: 1,
        node,
        incarnation,
        session,
    };
    let join = |n: u64| Command::NodeJoin {
        node: NodeId(n),
        name: format!("n{n}"),
        addresses: addresses(),
        boot_id: "boot".into(),
    };
    let open = |n: u64| OpenId(0x2_0000_0000 + n);
    let mut gone = request(at)
        .of(13, "gone")
        .access(AccessMask::DELETE, ShareAccess::ALL);
    gone.create_options = CreateOptions::DELETE_ON_CLOSE;
    let app = OpenRequest {
        app_instance: Some(AppInstance {
            id: guid(9),
            version: Some((1, 2)),
        }),
        ..request(at)
            .of(12, "c")
            .oplock(OplockLevel::Batch)
            .durable(3)
    };
    let address = |text: &str| text.parse().unwrap();
    let strict = ClusterSettings {
        encryption_required: true,
        lockout_threshold: 2,
        list_anonymously: true,
        ..ClusterSettings::default()
    };
    vec![
        Command::ClusterInit {
            net_name: "HOLDFAST".into(),
            server_guid: guid(0xC1),
        },
        join(1),
        join(2),
        Command::NodeDrain {
            node: NodeId(2),
            on: true,
        },
        Command::ShareAdd {
            name: "ca".into(),
            settings: settings(true, false),
            placement: SharePlacement::AllNodes,
        },
        Command::UserAdd {
            name: "anna".into(),
            nt_hash: [7; 16],
            sid: None,
            unix: None,
        },
        Command::UserMap {
            name: "anna".into(),
            unix: Some(UnixUser {
                uid: 1001,
                gid: Some(100),
            }),
        },
        Command::GroupAdd {
            name: "staff".into(),
            comment: "all".into(),
            gid: Some(50),
        },
        Command::GroupChange {
            name: "staff".into(),
            comment: Some("most".into()),
            gid: Some(None),
        },
        Command::GroupMember {
            group: "staff".into(),
            member: user(1),
            on: true,
        },
        Command::GroupAdd {
            name: "gone".into(),
            comment: String::new(),
            gid: None,
        },
        Command::GroupRemove {
            name: "gone".into(),
        },
        Command::TokenAdd {
            hash: [8; 32],
            ttl_ms: 60_000,
        },
        Command::SessionOpen {
            session,
            node,
            incarnation,
            client_guid: guid(1),
            user: user(1),
            user_name: "anna".into(),
            client_address: "127.0.0.1:50000".into(),
            previous_session: Some(SessionId(9)),
        },
        Command::OpenFile(Box::new(request(at).leased(1, RWH).persistent(1))),
        Command::ReserveOpen(Box::new(OpenRequest {
            file: None,
            ..request(at).of(11, "new").persistent(2)
        })),
        Command::OpenFile(Box::new(app)),
        Command::OpenFile(Box::new(gone)),
        Command::Lock {
            open: open(1),
            elements: vec![ByteRangeLock {
                offset: 0,
                length: 10,
                exclusive: true,
            }],
            fail_immediately: true,
            sequence: Some(LockSequence {
                index: 1,
                number: 2,
            }),
            by,
        },
        Command::RenameIntent {
            open: open(1),
            new_path: "b.txt".into(),
            replace: false,
            target: None,
            claim: None,
            by,
        },
        Command::CloseOpen { open: open(4), by },
        Command::BreakForIo {
            file: file(10),
            by_open: None,
            kind: IoKind::Security,
        },
        Command::EndReplay { open: open(3), by },
        Command::OpenClose { open: open(3) },
        Command::ClientBlock {
            network: "192.0.2.0/24".parse().unwrap(),
            reason: "broken".into(),
        },
        Command::ClientBlock {
            network: "2001:db8::7".parse().unwrap(),
            reason: String::new(),
        },
        Command::ClientUnblock {
            network: "2001:db8::7".parse().unwrap(),
        },
        Command::Expire { at_most: u32::MAX },
        Command::NodeDrain {
            node: NodeId(2),
            on: false,
        },
        Command::ShareAdd {
            name: "vm".into(),
            settings: settings(true, true),
            placement: SharePlacement::Owner(Some(NodeId(1))),
        },
        Command::ShareAdd {
            name: "db".into(),
            settings: settings(true, false),
            placement: SharePlacement::Owner(None),
        },
        Command::ShareMove {
            share: ShareId(2),
            to: None,
            instead_of: Some(NodeId(1)),
        },
        Command::ShareMove {
            share: ShareId(2),
            to: Some(NodeId(1)),
            instead_of: None,
        },
        Command::NodeListen {
            node: NodeId(2),
            by: Incarnation(2),
            add: vec![address("192.0.2.12:445"), address("[2001:db8::12]:445")],
            remove: vec![address("127.0.0.1:445")],
        },
        Command::ShareReport {
            node: NodeId(2),
            by: Incarnation(2),
            share: ShareId(2),
            trouble: Some(ShareTrouble::NoMarker),
        },
        join(3),
        Command::NodeEnd {
            node: NodeId(3),
            incarnation: Incarnation(3),
            at_most: 70_000,
        },
        Command::NodeRemove { node: NodeId(3) },
        Command::UserAdd {
            name: "otto".into(),
            nt_hash: [7; 16],
            sid: None,
            unix: None,
        },
        Command::ClusterSet {
            settings: strict,
            instead_of: Box::default(),
        },
        Command::LogonFailed {
            name: "otto".into(),
        },
        Command::LogonSucceeded {
            name: "otto".into(),
        },
        Command::LogonFailed {
            name: "otto".into(),
        },
        Command::LogonFailed {
            name: "otto".into(),
        },
        Command::UserUnlock {
            name: "otto".into(),
        },
        Command::UserSetPassword {
            name: "otto".into(),
            nt_hash: [8; 16],
        },
        Command::LogonFailed {
            name: "otto".into(),
        },
        Command::LogonFailed {
            name: "otto".into(),
        },
        Command::AdminTokenAdd(AdminToken {
            name: "backup".into(),
            hash: [9; 32],
            role: AdminRole::Viewer,
            made_unix_s: 1_700_000_000,
            expires_unix_s: None,
        }),
        Command::DomainSet {
            domain: Some(Box::new(Domain {
                realm: "HOLD.TEST".into(),
                name: Some(("HOLD".into(), "S-1-5-21-1-2-3".parse().unwrap())),
                account: "FILES$".into(),
                controller: Some("dc1.hold.test".into()),
                keytab: vec![5, 2],
                password: Some("one".into()),
                next_password: Some("two".into()),
                password_set_unix_s: 1_700_000_000,
            })),
            instead_of: None,
        },
        Command::DateNote(DateMark {
            since: LogTime(3),
            unix_ms: 1_700_000_000_000,
        }),
    ]
}

pub(crate) fn compare(name: &str, text: &str) -> String {
    let path = format!("{}/tests/golden/{name}", env!("CARGO_MANIFEST_DIR"));
    if std::env::var_os("HOLDFAST_BLESS").is_some() {
        std::fs::write(&path, text).unwrap();
    }
    std::fs::read_to_string(&path).unwrap()
}

/// The bytes in a line of a golden file.
pub(crate) fn line_of(name: &str, line: usize) -> Vec<u8> {
    let path = format!("{}/tests/golden/{name}", env!("CARGO_MANIFEST_DIR"));
    let text = std::fs::read_to_string(path).unwrap();
    hex::decode(text.lines().nth(line).unwrap()).unwrap()
}

/// Compares commands with these lines of a golden file of level 8, in both directions. `upgrade.rs`
/// reads the other lines.
pub(crate) fn compare_with_level_8(name: &str, lines: impl IntoIterator<Item = (usize, Command)>) {
    for (line, command) in lines {
        let golden = line_of(name, line);
        assert_eq!(
            upgrade::encode_at(8, &command).unwrap(),
            golden,
            "{command:?}"
        );
        assert_eq!(codec::decode_command(&golden).unwrap(), command);
    }
}

#[test]
fn commands_and_records_are_read_and_written() {
    let mut w = World {
        state: State::new(),
        now: 0,
        last: Applied {
            outcome: Outcome::Done,
            events: vec![],
            interested: vec![],
        },
        next_session: 1,
    };
    let mut lines = String::new();
    for command in story() {
        w.now += 10;
        let outcome = w.run(command.clone());
        assert!(
            !matches!(outcome, Outcome::Rejected(_) | Outcome::Refused(_)),
            "{command:?}: {outcome:?}"
        );
        lines += &format!(
            "{} {}\n",
            hex::encode(codec::encode_command(&command)),
            hex::encode(codec::encode_applied(&w.last))
        );
    }
    let records: String = w
        .state
        .all_records()
        .iter()
        .map(|(k, v)| format!("{} {}\n", hex::encode(k), hex::encode(v)))
        .collect();
    assert_eq!(compare("commands.hex", &lines), lines);
    assert_eq!(compare("records.hex", &records), records);
    let read = |name| {
        compare(name, "")
            .lines()
            .map(|l| {
                l.split_once(' ')
                    .map(|(k, v)| (hex::decode(k).unwrap(), hex::decode(v).unwrap()))
                    .unwrap()
            })
            .collect::<Vec<_>>()
    };
    if std::env::var_os("HOLDFAST_BLESS").is_some() {
        compare("commands.hex", &lines);
        compare("records.hex", &records);
        return;
    }
    assert_eq!(State::load(read("records.hex")).unwrap(), w.state);
    let mut again = State::new();
    for (i, (command, applied)) in read("commands.hex").into_iter().enumerate() {
        let command = codec::decode_command(&command).unwrap();
        let now = LogTime(10 * (i as u64 + 1));
        assert_eq!(
            again.apply(now, &command),
            codec::decode_applied(&applied).unwrap()
        );
    }
    assert_eq!(again, w.state);
    let mut kinds: std::collections::BTreeSet<u8> =
        w.state.all_records().iter().map(|(k, _)| k[0]).collect();
    // These have bytes of their own: `locks.rs`, `delegation.rs`, `addresses.rs`.
    assert!(kinds.insert(codec::Kind::LockPage as u8));
    assert!(kinds.insert(codec::Kind::Delegation as u8));
    assert!(kinds.insert(codec::Kind::PublicAddress as u8));
    // And `snapshots.rs`.
    kinds.extend([codec::Kind::Snapshots as u8, codec::Kind::ShadowSet as u8]);
    // And `cached_writes.rs`.
    kinds.insert(codec::Kind::CachedWrites as u8);
    // And `kernel_handles.rs`.
    kinds.insert(codec::Kind::KernelHandle as u8);
    // And `crowds.rs`, `handle_state.rs`.
    kinds.extend([codec::Kind::Lease as u8, codec::Kind::HandleState as u8]);
    // And `volumes.rs`.
    kinds.insert(codec::Kind::ShareVolume as u8);
    // And `upgrade.rs`.
    kinds.extend(codec::Kind::KeptOffers as u8..=codec::Kind::AclStore as u8);
    // And `blocked_files.rs`.
    kinds.extend(codec::Kind::LateWriter as u8..=codec::Kind::NodeWatchdog as u8);
    kinds.insert(codec::Kind::FenceLock as u8);
    // And `share_servers.rs`.
    kinds.insert(codec::Kind::ShareServers as u8);
    // And `freshness.rs`.
    kinds.insert(codec::Kind::Freshness as u8);
    // And `devices.rs`.
    kinds.insert(codec::Kind::Device as u8);
    // And `fence.rs`.
    kinds.extend(
        [
            codec::Kind::FenceSettings,
            codec::Kind::NodeFence,
            codec::Kind::NodeMounts,
            codec::Kind::FlushMark,
            codec::Kind::ShareOptions,
            codec::Kind::ClusterKey,
            codec::Kind::ClusterOptions,
        ]
        .map(|kind| kind as u8),
    );
    assert_eq!(
        kinds,
        codec::Kind::RECORDS.map(|kind| kind as u8).into(),
        "the story leaves a record of every kind"
    );
}
