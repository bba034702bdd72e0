//! The class of each command: what it waits for before it is answered. The reasons are in
//! docs/design/commands.md, Table of classes.
#![allow(clippy::unwrap_used, reason = "a failing test may panic")]

use crate::common::*;
use persistence_model::*;
use smb_types::{AccessMask, CreateOptions, NtStatus, OplockLevel, ShareAccess};

fn class(w: &World, command: &Command) -> Class {
    command.class(&w.state)
}

fn open(r: OpenRequest) -> Command {
    Command::OpenFile(Box::new(r))
}

fn lock(at: At, open: OpenId) -> Command {
    let elements = vec![ByteRangeLock {
        offset: 0,
        length: 1,
        exclusive: true,
    }];
    Command::Lock {
        open,
        elements,
        fail_immediately: true,
        sequence: None,
        by: at.incarnation,
    }
}

/// All that a persistent open does, and what its client gives back.
#[test]
fn of_a_persistent_open() {
    let mut w = World::new();
    let a = w.session(1, 1);
    assert_eq!(
        class(&w, &open(request(a).persistent(1))),
        Class::Persistent
    );
    let id = w.opened(request(a).leased(1, RWH).persistent(1)).open;
    let by = a.incarnation;
    for promise in [
        lock(a, id),
        Command::Unlock {
            open: id,
            ranges: vec![(0, 1)],
            sequence: None,
            by,
        },
        Command::RenameIntent {
            open: id,
            new_path: "b".into(),
            replace: false,
            target: None,
            claim: None,
            by,
        },
        Command::RenameDone {
            open: id,
            done: true,
            by,
        },
        Command::RenameDone {
            open: id,
            done: false,
            by,
        },
        Command::SetDeletePending {
            open: id,
            on: true,
            by,
        },
        Command::SetDeletePending {
            open: id,
            on: false,
            by,
        },
        Command::SetResilient {
            open: id,
            timeout_ms: 0,
            by,
        },
        Command::OplockAck {
            open: id,
            level: OplockLevel::None,
            by,
        },
        Command::LeaseAck {
            client_guid: guid(1),
            key: guid(1),
            state: R,
        },
        Command::ReclaimOpen(Box::new(reconnect(a, OpenId(77), 1, Some(1)))),
        Command::Expire { at_most: u32::MAX },
    ] {
        assert_eq!(class(&w, &promise), Class::Persistent, "{promise:?}");
    }
    for release in [
        Command::CloseOpen { open: id, by },
        Command::EndReplay { open: id, by },
        Command::AbortOpen { open: id, by },
        Command::DisconnectOpens {
            session: a.session,
            why: DisconnectReason::ConnectionLost,
        },
        Command::DisconnectOpens {
            session: a.session,
            why: DisconnectReason::TreeDisconnect(vec![id]),
        },
        Command::BreakUndeliverable {
            target: BreakTarget::Lease(LeaseId {
                client_guid: guid(1),
                key: guid(1),
            }),
        },
        Command::DeleteDone {
            delete: DeleteId {
                file: file(10),
                link: 0,
            },
        },
    ] {
        assert_eq!(class(&w, &release), Class::Volatile, "{release:?}");
    }
}

/// A client that takes from a persistent open waits for the disk, whatever it has itself; one that
/// does not take from it does not wait.
#[test]
fn of_those_who_meet_one() {
    let mut w = World::new();
    let (a, b) = (w.session(1, 1), w.session(2, 2));
    let held = w.opened(request(a).leased(1, RH).persistent(1)).open;
    let stat = request(b).access(AccessMask::READ_ATTRIBUTES, ShareAccess::ALL);
    assert_eq!(class(&w, &open(stat)), Class::Volatile, "touches nothing");
    assert_eq!(
        class(&w, &open(request(b))),
        Class::Volatile,
        "RH goes with another open"
    );
    assert_eq!(
        class(&w, &open(request(b).overwriting())),
        Class::Persistent,
        "ends the cache"
    );
    assert_eq!(
        class(&w, &open(request(b).access(RW_ACCESS, ShareAccess::NONE))),
        Class::Persistent,
        "asks the other to close"
    );
    let plain = w.opened(request(b)).open;
    let io = |kind| Command::BreakForIo {
        file: file(10),
        by_open: Some(plain),
        kind,
    };
    assert_eq!(class(&w, &io(IoKind::Read)), Class::Volatile);
    assert_eq!(class(&w, &io(IoKind::Write)), Class::Persistent);
    assert_eq!(class(&w, &lock(b, plain)), Class::Persistent);
    assert_eq!(
        class(
            &w,
            &Command::BreakForIo {
                file: file(10),
                by_open: Some(held),
                kind: IoKind::Write
            }
        ),
        Class::Volatile,
        "its own"
    );
    let by = b.incarnation;
    assert_eq!(
        class(
            &w,
            &Command::SetDeletePending {
                open: plain,
                on: true,
                by
            }
        ),
        Class::Persistent
    );
    let rename = Command::RenameIntent {
        open: plain,
        new_path: "b".into(),
        replace: false,
        target: None,
        claim: None,
        by,
    };
    assert_eq!(class(&w, &rename), Class::Persistent);
    assert_eq!(
        class(
            &w,
            &Command::RenameDone {
                open: plain,
                done: true,
                by
            }
        ),
        Class::Persistent,
        "the other is found by its path"
    );
    assert_eq!(
        class(
            &w,
            &Command::RenameDone {
                open: plain,
                done: false,
                by
            }
        ),
        Class::Volatile
    );
    assert_eq!(
        class(&w, &Command::CloseOpen { open: plain, by }),
        Class::Volatile
    );
    // A plain oplock is as much of a promise as a lease.
    let shared = w
        .opened(
            request(a)
                .of(11, "b")
                .oplock(OplockLevel::LevelII)
                .persistent(2),
        )
        .open;
    assert_eq!(
        w.state.open(shared).unwrap().oplock.level,
        OplockLevel::LevelII
    );
    assert_eq!(class(&w, &open(request(b).of(11, "b"))), Class::Volatile);
    assert_eq!(
        class(&w, &open(request(b).of(11, "b").overwriting())),
        Class::Persistent
    );
}

#[test]
fn of_an_open_that_shares_a_lease() {
    let mut w = World::new();
    let a = w.session(1, 1);
    w.opened(request(a).leased(1, R).persistent(1));
    assert_eq!(class(&w, &open(request(a).leased(1, R))), Class::Volatile);
    assert_eq!(
        class(&w, &open(request(a).leased(1, RWH))),
        Class::Persistent,
        "the lease grows for both"
    );
}

#[test]
fn of_a_listing_that_changes() {
    let mut w = World::new();
    let a = w.session(1, 1);
    let changed = |by: Option<u8>| Command::DirectoryChanged {
        parent: file(10),
        by: by.map(|key| LeaseId {
            client_guid: guid(1),
            key: guid(key),
        }),
    };
    assert_eq!(class(&w, &changed(None)), Class::Volatile);
    w.opened(
        request(a)
            .directory()
            .access(READ, ShareAccess::ALL)
            .leased(1, RH)
            .persistent(1),
    );
    assert_eq!(class(&w, &changed(None)), Class::Persistent);
    assert_eq!(
        class(&w, &changed(Some(1))),
        Class::Volatile,
        "who did it knows"
    );
}

/// A deletion is promised by the reply on a continuously available share; taking the promise back
/// must not be forgotten anywhere.
#[test]
fn of_deletions() {
    let mut w = World::new();
    let a = w.session(1, 1);
    let by = a.incarnation;
    let on_close = |r: OpenRequest| OpenRequest {
        create_options: CreateOptions::DELETE_ON_CLOSE,
        ..r.access(AccessMask::DELETE, ShareAccess::ALL)
    };
    for (share, expected) in [(1, Class::Persistent), (2, Class::Volatile)] {
        let id = w
            .opened(
                request(a)
                    .on(share)
                    .of(20 + share, "x")
                    .access(AccessMask::DELETE, ShareAccess::ALL),
            )
            .open;
        assert_eq!(
            class(
                &w,
                &Command::SetDeletePending {
                    open: id,
                    on: true,
                    by
                }
            ),
            expected
        );
        assert_eq!(
            class(
                &w,
                &Command::SetDeletePending {
                    open: id,
                    on: false,
                    by
                }
            ),
            Class::Volatile,
            "nothing to take back"
        );
        assert_eq!(
            w.run(Command::SetDeletePending {
                open: id,
                on: true,
                by
            }),
            Outcome::Done
        );
        assert_eq!(
            class(
                &w,
                &Command::SetDeletePending {
                    open: id,
                    on: false,
                    by
                }
            ),
            Class::Persistent
        );
        let id = w
            .opened(on_close(request(a).on(share).of(30 + share, "y")))
            .open;
        assert_eq!(class(&w, &Command::CloseOpen { open: id, by }), expected);
    }
    // A mark asks those to close who keep the file only in case; at the end of a session, too.
    let b = w.session(2, 2);
    w.opened(
        request(b)
            .of(40, "z")
            .access(READ, ShareAccess::ALL)
            .leased(2, RH)
            .persistent(2),
    );
    let mark = w.opened(on_close(request(a).of(40, "z"))).open;
    let ends = [
        Command::DisconnectOpens {
            session: a.session,
            why: DisconnectReason::ConnectionLost,
        },
        Command::DisconnectOpens {
            session: a.session,
            why: DisconnectReason::TreeDisconnect(vec![mark]),
        },
    ];
    ends.iter()
        .for_each(|end| assert_eq!(class(&w, end), Class::Persistent));
}

/// A virtual machine that moves takes its old open from the other host.
#[test]
fn of_an_application_that_moves() {
    let mut w = World::new();
    let (a, b) = (w.session(1, 1), w.session(2, 2));
    let app = |r: OpenRequest| OpenRequest {
        app_instance: Some(AppInstance {
            id: guid(9),
            version: None,
        }),
        ..r
    };
    w.opened(app(request(a).persistent(1)));
    assert_eq!(class(&w, &open(app(request(b)))), Class::Persistent);
    assert_eq!(
        class(&w, &open(app(request(b).of(11, "other")))),
        Class::Volatile
    );
}

#[test]
fn of_nodes_users_and_shares() {
    let w = World::new();
    let (node, incarnation) = (NodeId(1), Incarnation(1));
    for word in [
        Command::NodeEnd {
            node,
            incarnation,
            at_most: u32::MAX,
        },
        Command::NodeDrain { node, on: true },
        Command::NodeRemove { node },
        Command::NodeJoin {
            node,
            name: "n".into(),
            addresses: addresses(),
            boot_id: "b".into(),
        },
        Command::ShareRemove { share: ShareId(1) },
        Command::UserEnable {
            name: "u".into(),
            enabled: false,
        },
        Command::TokenUse { hash: [0; 32] },
        Command::ShareAdd {
            name: "s".into(),
            settings: settings(true, true),
            placement: SharePlacement::Owner(None),
        },
        Command::ShareMove {
            share: ShareId(1),
            to: None,
            instead_of: None,
        },
        Command::NodeListen {
            node,
            by: incarnation,
            add: vec![],
            remove: vec![],
        },
    ] {
        assert_eq!(class(&w, &word), Class::Persistent, "{word:?}");
    }
}

#[test]
fn the_withdrawn_change_of_class_is_refused() {
    let mut w = World::new();
    let a = w.session(1, 1);
    let open = w.opened(request(a).persistent(1)).open;
    let weaken = Command::SetOpenClass {
        open,
        class: Class::Volatile,
        by: a.incarnation,
    };
    assert_eq!(w.run(weaken), Outcome::Refused(NtStatus::NOT_SUPPORTED));
    assert!(w.state.open(open).unwrap().is_persistent());
}

#[test]
fn a_lock_is_synced_if_its_durable_handle_could_be_reclaimed_without_it() {
    let mut w = World::new();
    let a = w.session(1, 1);
    let alone = w.opened(request(a).leased(1, RWH).durable(1)).open;
    let shared = w
        .opened(request(a).of(11, "b").leased(2, RH).durable(2))
        .open;
    for (open, later) in [(alone, Class::Persistent), (shared, Class::Durable)] {
        assert_eq!(class(&w, &lock(a, open)), Class::Persistent);
        assert_eq!(w.run(lock(a, open)), Outcome::LockGranted);
        assert_eq!(class(&w, &lock(a, open)), later);
    }
}
