//! The records of failover journals (format level 8).
#![allow(clippy::unwrap_used, reason = "tests")]

use persistence_model::JournalCommand::{Begin, Claim, Failed, Finish, Found, Release};
use persistence_model::*;
use smb_types::NtStatus;

use crate::common::*;
use crate::golden::compare_with_level_8;

fn holder(w: &World, node: u64, token: u64) -> JournalHolder {
    let node = NodeId(node);
    JournalHolder {
        node,
        incarnation: w.state.node(node).unwrap().incarnation,
        token,
    }
}

fn is_done(w: &mut World, command: impl Into<Command>) -> bool {
    w.run(command.into()) == Outcome::Done
}

/// A persistent handle at node 1, on a share with journals.
fn writer() -> (World, FileKey, ShareId) {
    let mut w = World::new();
    let at = w.session(1, 1);
    let (file, share) = (w.opened(request(at).persistent(1)).file, request(at).share);
    for other in Vec::from_iter(w.state.nested_with(share)) {
        w.run(Command::ShareRemove { share: other });
    }
    (w, file, share)
}

#[test]
fn only_the_file_of_one_disconnected_client_gets_a_journal() {
    for obstacle in ["none", "connected", "other client", "shared use", "off"] {
        let (mut w, file, share) = writer();
        let other = w.session(2, 1);
        match obstacle {
            "other client" => _ = w.opened(request(other).persistent(2)),
            "shared use" => _ = w.run(Command::ShareOptionSet(share, ShareOption::SharedUse, true)),
            "off" => {
                _ = w.run(Command::ShareOptionSet(
                    share,
                    ShareOption::NoFailoverJournal,
                    true,
                ))
            }
            _ => {}
        }
        if obstacle != "connected" {
            w.kill(1);
        }
        let begin = Begin(file, holder(&w, 2, 1));
        assert_eq!(is_done(&mut w, begin), obstacle == "none", "{obstacle}");
    }
}

#[test]
fn a_journal_has_one_holder_and_outlasts_its_handle() {
    let (mut w, file, share) = writer();
    w.kill(1);
    w.join(1);
    let [first, again, next] =
        [(2, 1), (2, 2), (1, 3)].map(|(node, token)| holder(&w, node, token));
    assert!(is_done(&mut w, Begin(file, first)));
    assert!(is_done(&mut w, Release(file, first, vec![])));
    assert!(is_done(&mut w, Claim(file, again)));
    for late in [
        Begin(file, next),
        Release(file, first, vec![]),
        Finish(file, first),
        Claim(file, next),
    ] {
        assert!(!is_done(&mut w, late));
    }
    let open = w.state.detached_opens().next().unwrap().id;
    w.run(Command::OpenClose { open });
    assert!(!is_done(&mut w, Command::ShareRemove { share }));
    let other = w.session(2, 1);
    assert_eq!(w.open(request(other)), Outcome::MustWait { file });
    w.kill(2);
    assert!(is_done(&mut w, Claim(file, next)));
    assert!(is_done(&mut w, Failed(file, next, "full".into())));
    assert_eq!(w.refused(request(other)), NtStatus::FILE_NOT_AVAILABLE);
    assert!(is_done(&mut w, Finish(file, next)));
    w.opened(request(other));
    assert_eq!(w.state.journals_begun(share), 1);
}

#[test]
fn a_restore_keeps_the_journals_of_the_handles_that_it_keeps() {
    for keep_handles in [false, true] {
        let (mut w, file, _) = writer();
        w.kill(1);
        let begin = Begin(file, holder(&w, 2, 1));
        assert!(is_done(&mut w, begin));
        let options = RestoreOptions {
            keep_handles,
            ..RestoreOptions::default()
        };
        let (state, _) = w.state.restored(LogTime::default(), &options).unwrap();
        let holder = state.journal_of(file).map(|it| state.journal_node(it));
        assert_eq!(holder, keep_handles.then_some(None));
    }
}

#[test]
fn the_bytes_stay() {
    let (mut w, file, share) = writer();
    let by = holder(&w, 2, 7);
    w.kill(1);
    assert!(is_done(&mut w, Begin(file, by)));
    let commands = [
        Begin(file, by),
        Found(w.state.journal_of(file).unwrap().clone()),
        Claim(file, by),
        Failed(file, by, "x".into()),
        Release(file, by, vec![OpenId(3)]),
        Finish(file, by),
    ];
    let option = Command::ShareOptionSet(share, ShareOption::NoFailoverJournal, true);
    let lines = (0..).zip(commands.map(Command::from)).chain([(7, option)]);
    compare_with_level_8("journals.hex", lines);
}
