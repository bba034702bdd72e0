//! Snapshots by copying, while clients at all nodes change the share.
#![allow(clippy::unwrap_used, reason = "tests")]

use std::cell::Cell;
use std::path::Path;

use chaos::client::{OpenPlan, Session, Tree, Try};
use chaos::cluster::{Cluster, ClusterOptions, PLAIN_SHARE, USER};
use smb_proto::info::{FileClass, FileRenameInformation, RenameFlags};
use smb_proto::message::set_info::SetInfoRequest;
use smb_types::{AccessMask, FileId};

use crate::samba_tools::{has, operator, samba};

const MOVED: usize = 20;
/// The counters and the folders lie far apart in a copy.
const FILLERS: usize = 300;

async fn open(tree: &Tree, name: &str) -> FileId {
    let mut request = OpenPlan::read_write(name).request();
    request.desired_access |= AccessMask::DELETE;
    tree.create(&request, Try::default()).await.unwrap().file_id
}

/// Raises three counters in turn, each at another node.
async fn count(trees: &[Tree], is_over: &Cell<bool>) {
    let mut files = Vec::new();
    for (number, tree) in trees.iter().enumerate() {
        files.push((tree, open(tree, &format!(r"{number}\counter")).await));
    }
    for value in (1_u64..).take_while(|_| !is_over.get()) {
        for (tree, file) in &files {
            let text = format!("{value:010}").into();
            tree.write(*file, 0, text, Try::default()).await.unwrap();
        }
    }
}

/// Moves files from folder to folder, at all nodes.
async fn move_files(trees: &[Tree], is_over: &Cell<bool>) {
    let mut files = Vec::new();
    for (number, tree) in (0..MOVED).zip(trees.iter().cycle()) {
        files.push((tree, open(tree, &format!(r"0\moved{number}")).await));
    }
    for round in (1_usize..).take_while(|_| !is_over.get()) {
        for (number, (tree, file)) in files.iter().enumerate() {
            let mut buffer = Vec::new();
            let info = FileRenameInformation {
                flags: RenameFlags::NONE,
                file_name: format!(r"{}\moved{number}", (round + number) % 3),
            };
            info.encode(&mut buffer);
            let request = SetInfoRequest::file(FileClass::Rename.to_wire(), *file, buffer);
            tree.set_info(&request, Try::default()).await.unwrap();
        }
    }
}

fn counters(root: &Path) -> [u64; 3] {
    let read = |at| std::fs::read_to_string(root.join(format!("{at}/counter")));
    [0, 1, 2].map(|at| read(at).unwrap().parse().unwrap())
}

fn check(snapshot: &Path) {
    let [first, second, third] = counters(snapshot);
    let existed = first >= second && second >= third && first <= third + 1;
    assert!(existed, "counters {first}, {second}, {third}");
    for number in 0..MOVED {
        let places = (0..3).filter(|at| snapshot.join(format!("{at}/moved{number}")).exists());
        assert_eq!(places.count(), 1, "moved{number}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_copy_shows_a_state_that_existed() {
    let cluster = Cluster::start(&ClusterOptions::default()).await.unwrap();
    let root = cluster.directory().join("shares").join(PLAIN_SHARE);
    let fill = format!(
        "umask 0; for d in 0 1 2; do mkdir $d; printf 0 >$d/counter
        for n in $(seq {FILLERS}); do echo $n >$d/$n; done; done
        for n in $(seq 0 {}); do echo $n >0/moved$n; done",
        MOVED - 1
    );
    let mut shell = std::process::Command::new("sh");
    let filled = shell.args(["-ec", &fill]).current_dir(&root).status();
    assert!(filled.unwrap().success());
    let mut trees = Vec::new();
    for node in &cluster.nodes {
        let connected = Session::connect(node.smb, &cluster.identity(), 0).await;
        let (session, _) = connected.unwrap();
        trees.push(
            Tree::connect(&session, "HOLDFAST", PLAIN_SHARE)
                .await
                .unwrap(),
        );
    }
    let is_over = Cell::new(false);
    let snapshots = async {
        for node in 0..3 {
            let said = operator(&cluster, node, &format!("snapshot create {PLAIN_SHARE}")).await;
            has(&said, "ready");
        }
        let choice = format!("snapshot schedule {PLAIN_SHARE} --method copies");
        operator(&cluster, 0, &choice).await;
        let backup = format!("fss_create_expose backup ro {PLAIN_SHARE}");
        let said = samba(&cluster, 1, USER, &["rpcclient", "HOST", "-c", &backup]).await;
        has(&said, "exposed as a snapshot");
        is_over.set(true);
    };
    tokio::join!(
        count(&trees, &is_over),
        move_files(&trees, &is_over),
        snapshots
    );

    let all = root.join(".holdfast-volume.snapshots").read_dir().unwrap();
    let all: Vec<_> = all.map(|entry| entry.unwrap().path()).collect();
    all.iter().for_each(|snapshot| check(snapshot));
    let moments: std::collections::BTreeSet<_> = all.iter().map(|it| counters(it)).collect();
    assert_eq!(
        moments.len(),
        4,
        "the clients have worked between the snapshots"
    );
    cluster.stop().await.unwrap();
}
