//! Shares of one file system get one volume id, and their open files follow.
#![allow(clippy::unwrap_used, reason = "a failing test may panic")]

use std::path::Path;

use crate::common::*;
use crate::golden::compare_with_level_8;
use persistence_model::*;
use smb_types::{NtStatus, ShareAccess};

/// With the volume ids 1 and 2.
const A: ShareId = ShareId(4);
const B: ShareId = ShareId(5);
const NOT_YET: Outcome = Outcome::Rejected(Rejection::Changed);
const TWO_IDS: VolumeRefusal = VolumeRefusal::TwoIds {
    found_by: NodeId(1),
    shares: [B, A],
};

#[test]
fn a_handle_keeps_its_lease_locks_and_share_mode() {
    let mut w = world();
    let (ann, bob) = (w.session(1, 1), w.session(2, 2));
    // A node of version 0.4.0 has given a file of A the id of B.
    let disk = open(ann, A, 2)
        .access(RW_ACCESS, ShareAccess::NONE)
        .leased(7, RW);
    let held = w.opened(disk).open;
    for offset in 0..20 {
        w.lock(ann, held, offset, 1, true);
    }
    release(&mut w, B);
    assert_eq!(w.run(unify()), NOT_YET, "its client is connected");
    w.lose(ann);
    assert_eq!(w.run(unify()), Outcome::Done);
    assert_eq!(w.state.share(B).unwrap().settings.volume.id, 1);
    assert_eq!(State::load(w.state.all_records()).unwrap(), w.state);

    let back = w.session(1, 3);
    let request = ReclaimRequest {
        share: A,
        ..reconnect(back, held, 1, Some(7))
    };
    let Outcome::Reclaimed(grant) = w.reclaim(request) else {
        panic!("{:?}", w.last)
    };
    assert_eq!((grant.file, grant.lease.unwrap().state), (file(10), RW));
    assert_eq!(w.state.locks(held).count(), 20);
    assert_eq!(w.refused(open(bob, B, 1)), NtStatus::SHARING_VIOLATION);
}

#[test]
fn no_id_changes_while_a_node_may_use_it() {
    let mut w = world();
    let outer = add(&mut w, "/mnt", 9);
    release(&mut w, B);
    assert_eq!(w.run(unify()), NOT_YET, "the outer share reaches its files");
    release(&mut w, outer);
    w.run(refusal(3, B, None));
    use ShareTrouble::{Hung, NoMarker, OtherVolume, ReadOnly};
    for found in [None, Some(Hung), Some(ReadOnly), Some(OtherVolume)] {
        w.run(trouble(3, B, found));
        assert_eq!(w.run(unify()), NOT_YET, "{found:?}");
    }
    w.run(trouble(3, B, Some(NoMarker)));
    release(&mut w, A);
    assert_eq!(w.run(unify()), Outcome::Done);
    assert!(
        !w.state.can_unify_volume(&[A, B].into(), 2),
        "the first proposal wins"
    );

    w.run(trouble(3, B, None));
    let instead_of = Box::new(w.state.share(B).unwrap().settings.clone());
    let mut settings = (*instead_of).clone();
    settings.volume.id = 2;
    let change = Command::ShareChange {
        share: B,
        settings,
        instead_of,
    };
    assert_eq!(w.run(change), NOT_YET);
}

#[test]
fn one_finding_stops_every_share_that_reaches_the_files() {
    let mut w = world();
    let outer = add(&mut w, "/mnt", 9);
    let stopped = |w: &World| [A, B, outer].map(|it| w.state.volume_id_conflict(it).is_some());
    release(&mut w, B);
    release(&mut w, outer);
    assert_eq!(stopped(&w), [false, true, true]);
    w.run(refusal(1, B, None));
    assert_eq!(
        stopped(&w),
        [false; 3],
        "the other nodes have only followed"
    );
    release(&mut w, B);
    w.run(unify());
    assert_eq!(stopped(&w), [false; 3]);
}

#[test]
fn of_two_opens_that_exclude_each_other_the_earlier_one_stays() {
    for rivalry in ["none", "share mode", "lock", "write cache"] {
        for volumes in [[1, 2], [2, 1]] {
            let mut w = world();
            let mut opens = Vec::new();
            for (client, volume) in (1..).zip(volumes) {
                w.now += 1;
                let at = w.session(client, 1);
                let mut request = match rivalry {
                    "share mode" => open(at, A, volume).access(RW_ACCESS, ShareAccess::READ),
                    "write cache" => open(at, A, volume).leased(client, RWH),
                    _ => open(at, A, volume).leased(client, RH),
                };
                request.create_options = smb_types::CreateOptions::DELETE_ON_CLOSE;
                let id = w.opened(request).open;
                if rivalry == "lock" {
                    w.lock(at, id, 0, 1, true);
                }
                w.lose(at);
                opens.push(id);
            }
            release(&mut w, B);
            assert_eq!(w.run(unify()), Outcome::Done);
            opens.truncate(if rivalry == "none" { 2 } else { 1 });
            let record = w.state.file(&file(10)).unwrap();
            assert!(record.opens.iter().eq(&opens), "{rivalry}: {record:?}");
            assert!(record.marked.is_empty() && w.state.pending_deletes().next().is_none());
        }
    }
}

#[test]
fn a_share_that_stays_on_the_old_file_system_keeps_its_id_and_clients() {
    let mut w = world();
    let stays = add(&mut w, "/old", 2);
    let (ann, bob) = (w.session(1, 1), w.session(2, 2));
    let held = w.opened(open(ann, stays, 2));
    let mut request = open(bob, B, 2);
    request.file = Some(FileKey {
        volume: 2,
        ..file(11)
    });
    request.create_options = smb_types::CreateOptions::DELETE_ON_CLOSE;
    let deleted = w.opened(request).open;
    w.close(bob, deleted).unwrap();
    release(&mut w, B);
    assert_eq!(w.run(unify()), Outcome::Done);
    assert_eq!(w.state.share(stays).unwrap().settings.volume.id, 2);
    assert_eq!(w.state.open(held.open).unwrap().file, Some(held.file));
    assert!(w.state.pending_deletes().map(|it| it.file).eq([file(11)]));
}

#[test]
fn a_local_open_does_not_make_a_replica_differ() {
    let mut w = world();
    let ann = w.session(1, 1);
    w.opened(open(ann, B, 2));
    w.lose(ann);
    release(&mut w, B);
    let bob = w.session(2, 1);
    w.run(Command::Delegate {
        node: bob.node,
        incarnation: bob.incarnation,
        files: vec![Some(file(10))],
    });
    let mut replica = w.state.clone();
    let local = w.locally(&Command::OpenFile(Box::new(request(bob).on(A.0))), true);
    assert!(matches!(local, Some(Outcome::Opened(_))));
    assert_eq!(w.run(unify()), Outcome::Done);
    replica.apply(LogTime(w.now), &unify());
    assert_eq!(replica, w.state);
}

#[test]
fn a_file_system_within_a_share_keeps_the_id_of_its_last_share() {
    let mut w = world();
    w.state.set_level(7);
    w.run(Command::ShareRemove { share: A });
    w.state.set_level(8);
    w.run(Command::ShareRemove { share: B });
    assert_eq!(w.state.former_volumes().count(), 0);
    add(&mut w, "/mnt", 9);
    assert!(w.state.former_volumes().eq([(Path::new("/mnt/b"), 2)]));
    for id in 100..400 {
        let share = add(&mut w, &format!("/mnt/{id}"), id);
        w.run(Command::ShareRemove { share });
    }
    assert!(
        w.state
            .former_volumes()
            .map(|(_, id)| id)
            .eq((144..400).rev())
    );
}

#[test]
fn the_bytes_of_level_eight_stay() {
    let commands = [
        unify(),
        refusal(1, B, Some(TWO_IDS)),
        refusal(1, B, Some(VolumeRefusal::IdNotChecked)),
    ];
    let lines = (0..).zip(commands);
    compare_with_level_8("volume_ids.hex", lines);
}

fn world() -> World {
    let mut w = World::new();
    assert_eq!([add(&mut w, "/mnt/a", 1), add(&mut w, "/mnt/b", 2)], [A, B]);
    w
}

fn add(w: &mut World, path: &str, id: u64) -> ShareId {
    let marker = guid(u8::try_from(w.state.shares().count()).unwrap());
    let added = w.run(Command::ShareAdd {
        name: path.replace('/', "-"),
        settings: ShareSettings {
            path: path.to_owned(),
            volume: Volume { marker, id },
            ..settings(true, false)
        },
        placement: SharePlacement::AllNodes,
    });
    let Outcome::ShareAdded { share } = added else {
        panic!("{added:?}")
    };
    share
}

fn open(at: At, share: ShareId, volume: u64) -> OpenRequest {
    OpenRequest {
        file: Some(FileKey { volume, ..file(10) }),
        ..request(at).on(share.0).persistent(at.client)
    }
}

fn unify() -> Command {
    let shares = [A, B].into();
    Command::Volume(B, VolumeCommand::Unify { shares, id: 1 })
}

fn trouble(node: u64, share: ShareId, trouble: Option<ShareTrouble>) -> Command {
    Command::ShareReport {
        node: NodeId(node),
        by: Incarnation(node),
        share,
        trouble,
    }
}

fn refusal(node: u64, share: ShareId, refusal: Option<VolumeRefusal>) -> Command {
    let report = VolumeCommand::Report {
        node: NodeId(node),
        by: Incarnation(node),
        refusal,
        marker_inode: None,
    };
    Command::Volume(share, report)
}

/// All nodes stop serving a share.
fn release(w: &mut World, share: ShareId) {
    for node in 1..=3 {
        w.run(trouble(node, share, Some(ShareTrouble::OtherVolume)));
        w.run(refusal(node, share, Some(TWO_IDS)));
    }
}
