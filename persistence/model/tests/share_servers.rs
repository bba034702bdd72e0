//! Two nodes use a share together only if their mounts are coherent.
#![allow(clippy::unwrap_used, reason = "a failing test may panic")]

use crate::common::*;
use crate::golden::compare;
use persistence_model::*;

const CA: ShareId = ShareId(1);
const DONE: Outcome = Outcome::Done;
const CHANGED: Outcome = Outcome::Rejected(Rejection::Changed);

const fn mount(id: u64) -> MountKey {
    MountKey {
        id,
        is_writable: true,
    }
}

fn report(share: ShareId, node: u64, server: ShareServer, verified: &[u64]) -> Command {
    let command = ServeCommand {
        node: NodeId(node),
        server,
        verified: verified.iter().copied().map(mount).collect(),
    };
    Command::Volume(share, VolumeCommand::Serve(Box::new(command)))
}

/// The node's next report about a mount.
fn next(w: &World, share: ShareId, node: u64, mount: MountKey) -> ShareServer {
    let last = w.state.share_servers(share);
    let last = last.and_then(|all| all.nodes.get(&NodeId(node)));
    ShareServer {
        by: w.state.node(NodeId(node)).unwrap().incarnation,
        number: last.map_or(0, |last| last.number + 1),
        mount,
        is_active: true,
    }
}

fn serve(w: &mut World, node: u64, id: u64, verified: &[u64]) -> Outcome {
    w.run(report(CA, node, next(w, CA, node, mount(id)), verified))
}

#[test]
fn an_unverified_mount_is_used_alone_until_its_node_ends_or_lets_go() {
    let mut w = World::new();
    assert_eq!(serve(&mut w, 1, 10, &[]), DONE);
    assert_eq!(serve(&mut w, 2, 20, &[]), CHANGED);
    assert_eq!(serve(&mut w, 2, 20, &[20, 30]), CHANGED, "not with node 1");
    w.kill(1);
    assert_eq!(serve(&mut w, 2, 20, &[]), DONE);
    assert_eq!(serve(&mut w, 3, 30, &[]), CHANGED);
    let mut release = next(&w, CA, 2, mount(20));
    release.is_active = false;
    assert_eq!(w.run(report(CA, 2, release, &[])), DONE);
    assert_eq!(serve(&mut w, 2, 20, &[]), DONE);
    assert_eq!(w.run(report(CA, 2, release, &[])), CHANGED, "it is late");
    assert_eq!(serve(&mut w, 3, 30, &[]), CHANGED);
    assert_eq!(serve(&mut w, 3, 20, &[]), DONE, "the same mount");
}

#[test]
fn a_verdict_lasts_as_long_as_its_mount() {
    let mut w = World::new();
    serve(&mut w, 1, 10, &[]);
    assert_eq!(serve(&mut w, 2, 20, &[10, 20]), DONE);
    w.kill(2);
    w.join(2);
    assert_eq!(serve(&mut w, 2, 21, &[]), CHANGED);
    assert_eq!(serve(&mut w, 2, 20, &[]), DONE);

    let instead_of = Box::new(w.state.share(CA).unwrap().settings.clone());
    let mut settings = (*instead_of).clone();
    settings.coherence = Some(Coherence {
        old_data: 1,
        ..Coherence::default()
    });
    w.run(Command::ShareChange {
        share: CA,
        settings,
        instead_of,
    });
    assert_eq!(serve(&mut w, 2, 20, &[]), CHANGED, "`share verify` failed");
}

#[test]
fn readers_need_no_check_and_nested_shares_have_one_server() {
    let mut w = World::new();
    let mut add = |name: &str, path: &str| {
        let mut settings = settings(false, false);
        settings.path = path.into();
        let added = w.run(Command::ShareAdd {
            name: name.into(),
            settings,
            placement: SharePlacement::AllNodes,
        });
        let Outcome::ShareAdded { share } = added else {
            panic!("{added:?}")
        };
        share
    };
    let (outer, inner) = (add("outer", "/n"), add("inner", "/n/inner"));
    let mut serve = |share, node, is_writable| {
        let mount = MountKey {
            id: node,
            is_writable,
        };
        w.run(report(share, node, next(&w, share, node, mount), &[]))
    };
    assert_eq!(serve(outer, 1, false), DONE);
    assert_eq!(serve(outer, 2, false), DONE);
    assert_eq!(serve(inner, 3, true), CHANGED);
}

#[test]
fn the_bytes_of_share_servers_stay() {
    use CoherenceFault::*;
    let mut w = World::new();
    let mut commands = vec![
        report(CA, 1, next(&w, CA, 1, mount(10)), &[]),
        report(CA, 2, next(&w, CA, 2, mount(20)), &[10, 20]),
        Command::ShareReport {
            node: NodeId(3),
            by: Incarnation(3),
            share: CA,
            trouble: Some(ShareTrouble::Standby),
        },
    ];
    let refusals = [
        VolumeRefusal::Incoherent {
            node: NodeId(1),
            kind: "nfs4".into(),
            faults: [Data, Names, Attributes, Inodes, Locks, Caches].into(),
        },
        VolumeRefusal::NotVerified,
        VolumeRefusal::HandingOver,
        VolumeRefusal::CachesExpiring,
    ];
    commands.extend(refusals.map(|refusal| {
        let report = VolumeCommand::Report {
            node: NodeId(3),
            by: Incarnation(3),
            refusal: Some(refusal),
            marker_inode: None,
        };
        Command::Volume(CA, report)
    }));
    let mut lines = String::new();
    for command in commands {
        assert_eq!(command.format(), 9);
        lines += &format!("{}\n", hex::encode(codec::encode_command(&command)));
        assert_eq!(w.run(command), DONE);
    }
    let records = w.state.all_records().into_iter();
    for (key, value) in records.filter(|(key, _)| key[0] == codec::Kind::ShareServers as u8) {
        lines += &format!("{} {}\n", hex::encode(key), hex::encode(value));
    }
    assert_eq!(compare("share-servers.hex", &lines), lines);
    assert_eq!(State::load(w.state.all_records()).unwrap(), w.state);
}
