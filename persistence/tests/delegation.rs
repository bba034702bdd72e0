//! Nodes that decide by themselves who opens a file: without an entry of the log as long as no
//! other node wants it, and never against another client's right.
#![allow(clippy::unwrap_used, reason = "a failing test may panic")]

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use crate::common::Cluster;
use crate::common::*;
use persistence::Scope;
use persistence_model::*;
use raftstore::{Point, Reaction, Watcher};
use smb_types::{Guid, LeaseState};
use tokio::time::timeout;

fn file(inode: u64) -> FileKey {
    FileKey {
        volume: 1,
        inode,
        generation: 1,
        stream: 0,
    }
}

/// A client that wants to cache all it can.
fn caching(at: At, inode: u64) -> OpenRequest {
    OpenRequest {
        file: Some(file(inode)),
        path: format!("{inode}"),
        oplock: RequestedOplock::Lease(RequestedLease {
            key: Guid([inode as u8; 16]),
            state: LeaseState::RWH,
            parent_key: None,
            epoch: 0,
            version: 2,
        }),
        ..request(at)
    }
}

async fn close(cluster: &Cluster, at: At, open: OpenId) {
    let close = Command::CloseOpen {
        open,
        by: at.incarnation,
    };
    assert_eq!(
        cluster.run(at.node.0, close).await,
        Outcome::Closed { delete: None }
    );
}

/// Opens and closes a file until its node decides about it.
pub(crate) async fn until_delegated(cluster: &Cluster, at: At, inode: u64) {
    let store = cluster.store(at.node.0);
    let by_itself = async {
        let before = store.opened_locally();
        while store.opened_locally() == before {
            let open = cluster.opened(caching(at, inode)).await.open;
            close(cluster, at, open).await;
        }
    };
    timeout(SOON, by_itself).await.unwrap();
}

/// Without a fence, the records must show each file that a node may change.
fn never_blocking(options: ClusterOptions) -> ClusterOptions {
    let fence = persistence::Fence::UnsafeAssumeDead;
    ClusterOptions { fence, ..options }
}

/// The only node with clients decides about all files, and the log hears of none of it.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn opens_that_concern_no_other_node_are_in_no_log() {
    let cluster = Cluster::new(3, never_blocking(ClusterOptions::default())).await;
    let at = cluster.session(1, 2).await;
    until_delegated(&cluster, at, 1).await;
    let store = cluster.store(2);
    let before = (store.opened_locally(), store.status().raft.committed);
    for inode in 10..1010 {
        let open = cluster.opened(caching(at, inode)).await.open;
        close(&cluster, at, open).await;
    }
    let after = (store.opened_locally(), store.status().raft.committed);
    assert_eq!(after.0 - before.0, 1000);
    assert!(after.1 - before.1 < 50, "{before:?}, {after:?}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn without_a_fence_readers_and_frequent_writers_are_in_no_log() {
    let cluster = Cluster::new(3, ClusterOptions::default()).await;
    let at = cluster.session(1, 2).await;
    until_delegated(&cluster, at, 1).await;
    let is_local = async |request| {
        let before = cluster.store(2).opened_locally();
        close(&cluster, at, cluster.opened(request).await.open).await;
        cluster.store(2).opened_locally() > before
    };
    let reader = OpenRequest {
        granted_access: smb_types::AccessMask::READ_DATA,
        ..caching(at, 2)
    };
    assert!(is_local(reader).await);
    assert!(!is_local(caching(at, 3)).await);
}

/// New files cost their node no entry, and another node's client meets a name that is being given.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn new_files_are_in_no_log_until_another_node_wants_a_name() {
    let cluster = Cluster::new(3, never_blocking(ClusterOptions::default())).await;
    let at = cluster.session(1, 2).await;
    until_delegated(&cluster, at, 1).await;
    let name = NameClaim::new(file(2), "new");
    let reserve = |at| {
        Command::ReserveOpen(Box::new(OpenRequest {
            file: None,
            claim: Some(name),
            ..request(at)
        }))
    };
    let reserved = async || match cluster.run(2, reserve(at)).await {
        Outcome::Reserved { open, .. } => open,
        other => panic!("{other:?}"),
    };
    let finish = async |open, inode| {
        let confirm = Command::ConfirmOpen {
            open,
            file: file(inode),
            create_action: smb_types::CreateAction::Created,
            is_directory: false,
            by: at.incarnation,
        };
        assert!(matches!(cluster.run(2, confirm).await, Outcome::Opened(_)));
        close(&cluster, at, open).await;
    };
    let before = cluster.store(2).status().raft.committed;
    for inode in 10..1010 {
        finish(reserved().await, inode).await;
    }
    assert!(cluster.store(2).status().raft.committed - before < 100);

    let there = cluster.session(2, 3).await;
    let open = reserved().await;
    let waits = Outcome::MustWait { file: name.key() };
    assert_eq!(cluster.run(3, reserve(there)).await, waits);
    finish(open, 5).await;
    let outcome = cluster.run(3, reserve(there)).await;
    assert!(matches!(outcome, Outcome::Reserved { .. }), "{outcome:?}");
}

/// Another node's client gets the file as if all had been in the log: the client that caches is
/// asked first.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn another_nodes_open_finds_what_was_opened() {
    let cluster = Cluster::new(3, ClusterOptions::default()).await;
    let (a, b) = (cluster.session(1, 2).await, cluster.session(2, 3).await);
    until_delegated(&cluster, a, 1).await;
    let mut events = cluster.store(2).watch_new(Scope::News);
    let held = cluster.opened(caching(a, 1)).await;
    assert_eq!(held.lease.unwrap().state, LeaseState::RWH);
    let wanted = Command::OpenFile(Box::new(caching(b, 1)));
    let waits = Outcome::MustWait { file: file(1) };
    assert_eq!(cluster.run(3, wanted.clone()).await, waits);
    let told = async {
        loop {
            if let Event::LeaseBreak { nodes, .. } = &*events.next().await.unwrap().event {
                return nodes.clone();
            }
        }
    };
    assert_eq!(timeout(SOON, told).await.unwrap(), [NodeId(2)]);
    close(&cluster, a, held.open).await;
    let outcome = cluster.run(3, wanted).await;
    let Outcome::Opened(got) = outcome else {
        panic!("{outcome:?}");
    };
    assert_eq!(got.lease.unwrap().state, LeaseState::RWH);
    let again = Command::OpenFile(Box::new(caching(a, 1)));
    assert_eq!(cluster.run(2, again).await, waits);
}

/// What lasts is known to all nodes, and promised by all of them.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_open_that_lasts_comes_into_the_records() {
    let cluster = Cluster::new(3, ClusterOptions::default()).await;
    let at = cluster.session(1, 2).await;
    until_delegated(&cluster, at, 1).await;
    let open = cluster.opened(caching(at, 1)).await.open;
    let other = cluster.store(3);
    let known = async {
        while other.with_state(|state| state.open(open).is_none()) {
            other.read_barrier().await.unwrap();
        }
    };
    timeout(SOON, known).await.unwrap();
    close(&cluster, at, open).await;
    assert!(
        cluster
            .store(2)
            .with_state(|state| state.open(open).is_none())
    );
}

/// A holder that does not answer is waited for until it is declared dead, and no longer.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_dead_holder_blocks_its_file_until_its_death_is_confirmed() {
    let mut cluster = Cluster::new(3, ClusterOptions::of_silence()).await;
    let leader = cluster.authority().await;
    let mut others = cluster.ids().into_iter().filter(|id| *id != leader);
    let (holder, other) = (others.next().unwrap(), others.next().unwrap());
    let (a, b) = (
        cluster.session(1, holder).await,
        cluster.session(2, other).await,
    );
    until_delegated(&cluster, a, 1).await;
    cluster.opened(caching(a, 1)).await;
    cluster.faults.isolate(holder, &cluster.ids());
    assert!(cluster.store(holder).lease_valid());
    let wanted = cluster.run(other, Command::OpenFile(Box::new(caching(b, 1))));
    let waits = Outcome::MustWait { file: file(1) };
    assert_eq!(timeout(SOON, wanted).await.unwrap(), waits);
    cluster.opened(caching(b, 2)).await;
    cluster.store(other).confirm_dead(a.node).await.unwrap();
    let got = cluster.opened(caching(b, 1)).await;
    assert_eq!(got.lease.unwrap().state, LeaseState::RWH);
    assert!(
        !cluster.store(holder).lease_valid(),
        "two decide about the file at once"
    );
    cluster.kill(holder).await;
}

/// Opens beneath a directory do not move with it unnoticed.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_directory_that_moves_finds_what_is_open_beneath_it() {
    let cluster = Cluster::new(3, ClusterOptions::default()).await;
    let (a, b) = (cluster.session(1, 2).await, cluster.session(2, 3).await);
    until_delegated(&cluster, a, 1).await;
    let directory = OpenRequest {
        file: Some(file(70)),
        path: "dir".into(),
        is_directory: true,
        ..request(b)
    };
    let directory = cluster.opened(directory).await.open;
    let beneath = OpenRequest {
        path: "dir\\1".into(),
        oplock: RequestedOplock::None,
        ..caching(a, 1)
    };
    let open = cluster.opened(beneath).await.open;
    let rename = Command::RenameIntent {
        open: directory,
        new_path: "moved".into(),
        replace: false,
        target: None,
        claim: None,
        by: b.incarnation,
    };
    let refused = Outcome::Refused(smb_types::NtStatus::ACCESS_DENIED);
    assert_eq!(cluster.run(3, rename.clone()).await, refused);
    close(&cluster, a, open).await;
    assert_eq!(cluster.run(3, rename).await, Outcome::Done);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_file_that_is_opened_once_is_locked_locally_beside_many_recorded_locks() {
    let cluster = Cluster::new(3, ClusterOptions::default()).await;
    let (at, _elsewhere) = (cluster.session(1, 2).await, cluster.session(2, 3).await);
    let (open, by) = (cluster.opened(caching(at, 1)).await.open, at.incarnation);
    let lock = |offsets: std::ops::Range<u64>| Command::Lock {
        open,
        elements: Vec::from_iter(offsets.map(|offset| ByteRangeLock {
            offset,
            length: 1,
            exclusive: true,
        })),
        fail_immediately: true,
        sequence: None,
        by,
    };
    assert_eq!(cluster.run(2, lock(0..3000)).await, Outcome::LockGranted);
    let unlock = |offset| Command::Unlock {
        open,
        ranges: vec![(offset, 1)],
        sequence: None,
        by,
    };
    let until_local = async {
        let mut is_local = false;
        while !is_local {
            assert_eq!(cluster.run(2, lock(3000..3001)).await, Outcome::LockGranted);
            is_local = (cluster.store(2)).with_state(|state| state.is_locked_here(file(1)));
            assert_eq!(cluster.run(2, unlock(1500)).await, Outcome::Done);
            assert_eq!(cluster.run(2, unlock(3000)).await, Outcome::Done);
            assert_eq!(cluster.run(2, lock(1500..1501)).await, Outcome::LockGranted);
        }
    };
    timeout(SOON, until_local).await.unwrap();
}

/// Locks of a file that no other node has open cost no entry, and another node's client meets them.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn locks_are_in_no_log_until_another_node_opens_the_file() {
    let cluster = Cluster::new(3, ClusterOptions::default()).await;
    let (a, b) = (cluster.session(1, 2).await, cluster.session(2, 3).await);
    until_delegated(&cluster, a, 1).await;
    let shared = |at| OpenRequest {
        oplock: RequestedOplock::None,
        ..caching(at, 1)
    };
    let open = cluster.opened(shared(a)).await.open;
    let lock = |fail_immediately| Command::Lock {
        open,
        elements: vec![ByteRangeLock {
            offset: 0,
            length: 10,
            exclusive: true,
        }],
        fail_immediately,
        sequence: None,
        by: a.incarnation,
    };
    let unlock = Command::Unlock {
        open,
        ranges: vec![(0, 10)],
        sequence: None,
        by: a.incarnation,
    };
    let before = cluster.store(2).status().raft.committed;
    for _ in 0..200 {
        assert_eq!(cluster.run(2, lock(true)).await, Outcome::LockGranted);
        assert_eq!(cluster.run(2, unlock.clone()).await, Outcome::Done);
    }
    assert!(cluster.store(2).status().raft.committed - before < 100);
    assert_eq!(cluster.run(2, lock(true)).await, Outcome::LockGranted);

    let there = cluster.opened(shared(b)).await.open;
    let is_locked = || {
        let look = |state: &State| state.lock_conflict(&file(1), there, 5, 1, false);
        cluster.store(3).with_state(look)
    };
    assert!(is_locked());
    assert_eq!(cluster.run(2, unlock).await, Outcome::Done);
    cluster.store(3).read_barrier().await.unwrap();
    assert!(!is_locked());
}

/// A name that the holder of all files is about to give is free at no node.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_local_rename_keeps_its_name_from_all_nodes() {
    let cluster = Cluster::new(3, ClusterOptions::default()).await;
    let a = cluster.session(1, 2).await;
    until_delegated(&cluster, a, 1).await;
    for node in [2, 3] {
        let rival = cluster.session(2, node).await;
        let name = NameClaim::new(file(70), &format!("new-{node}"));
        let open = cluster.opened(caching(a, node)).await.open;
        let intent = Command::RenameIntent {
            open,
            new_path: format!("new-{node}"),
            replace: false,
            target: None,
            claim: Some(name),
            by: a.incarnation,
        };
        assert_eq!(cluster.run(2, intent).await, Outcome::Done);
        let create = Command::ReserveOpen(Box::new(OpenRequest {
            file: None,
            path: format!("NEW-{node}"),
            claim: Some(name),
            ..request(rival)
        }));
        let waits = Outcome::MustWait { file: name.key() };
        assert_eq!(cluster.run(node, create.clone()).await, waits);
        let done = Command::RenameDone {
            open,
            done: true,
            by: a.incarnation,
        };
        assert_eq!(cluster.run(2, done).await, Outcome::Done);
        assert_ne!(cluster.run(node, create).await, waits);
    }
}

/// The holder of all files consents while an open and its lock are both local.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_open_with_a_lock_survives_the_consent_for_all_files() {
    let cluster = Cluster::new(3, ClusterOptions::default()).await;
    let a = cluster.session(1, 2).await;
    until_delegated(&cluster, a, 1).await;
    let b = cluster.session(2, 3).await;
    let alone = |at| OpenRequest {
        oplock: RequestedOplock::None,
        share_access: smb_types::ShareAccess::NONE,
        ..caching(at, 2)
    };
    let lock = Command::Lock {
        open: cluster.opened(alone(a)).await.open,
        elements: vec![ByteRangeLock {
            offset: 0,
            length: 10,
            exclusive: true,
        }],
        fail_immediately: true,
        sequence: None,
        by: a.incarnation,
    };
    assert_eq!(cluster.run(2, lock).await, Outcome::LockGranted);
    let refused = Outcome::Refused(smb_types::NtStatus::SHARING_VIOLATION);
    assert_eq!(
        cluster.run(3, Command::OpenFile(Box::new(alone(b)))).await,
        refused
    );
}

/// A holder that lives and does not consent is reported by the node whose client waits.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_consent_that_does_not_come_is_reported() {
    struct Withholds(AtomicBool);
    impl Watcher for Withholds {
        fn at(&self, _node: u64, point: Point) -> Reaction {
            if point == Point::DelegationBeforeEnd && self.0.load(Ordering::SeqCst) {
                Reaction::Hold
            } else {
                Reaction::Go
            }
        }
    }
    let cluster = Cluster::new(3, ClusterOptions::default()).await;
    let (a, b) = (cluster.session(1, 2).await, cluster.session(2, 3).await);
    until_delegated(&cluster, a, 1).await;
    let withholds = Arc::new(Withholds(AtomicBool::new(true)));
    cluster.faults.set_watcher(withholds.clone());
    let (store, open) = (cluster.store(3), Command::OpenFile(Box::new(caching(b, 1))));
    let reported = async {
        while store.unresponsive_holders() != [NodeId(2)] {
            let waited = store
                .propose_within(open.clone(), Duration::from_secs(1))
                .await;
            assert!(waited.is_err(), "{waited:?}");
        }
    };
    timeout(SOON, reported).await.unwrap();
    withholds.0.store(false, Ordering::SeqCst);
    cluster.opened(caching(b, 1)).await;
    assert_eq!(store.unresponsive_holders(), []);
}

/// The opens of 16 files with long paths are larger than a log entry.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn many_opens_with_long_paths_reach_another_node() {
    let cluster = Cluster::new(3, ClusterOptions::default()).await;
    let a = cluster.session(1, 2).await;
    until_delegated(&cluster, a, 1).await;
    let b = cluster.session(2, 3).await;
    let long = |at, inode| OpenRequest {
        path: format!("{inode:04050}"),
        ..caching(at, inode)
    };
    for inode in (10..26).flat_map(|inode| [inode; 3]) {
        cluster.opened(long(a, inode)).await;
    }
    let outcome = cluster
        .run(3, Command::OpenFile(Box::new(long(b, 10))))
        .await;
    assert_eq!(outcome, Outcome::MustWait { file: file(10) });
    assert_eq!(cluster.store(3).with_state(State::open_count), 48);
}

/// The holder of all files would have to consent to each of them.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn while_a_fence_fails_other_nodes_open_and_create_unrelated_files() {
    let fence = persistence::Fence::Command {
        program: "/bin/false".into(),
        args: Vec::new(),
        timeout: SOON,
    };
    let options = ClusterOptions {
        fence,
        ..ClusterOptions::of_silence()
    };
    let cluster = Cluster::new(3, options).await;
    let leader = cluster.authority().await;
    let silent = *cluster.ids().iter().find(|id| **id != leader).unwrap();
    until_delegated(&cluster, cluster.session(1, silent).await, 1).await;
    cluster.faults.isolate(silent, &cluster.ids());
    let at = cluster.session(2, leader).await;
    cluster.opened(caching(at, 2)).await;
    let reserve = Command::ReserveOpen(Box::new(OpenRequest {
        file: None,
        claim: Some(NameClaim::new(file(3), "new")),
        ..request(at)
    }));
    let outcome = cluster.run(leader, reserve).await;
    assert!(matches!(outcome, Outcome::Reserved { .. }));
}

/// The records show the folder before a change is decided locally, and not for longer than needed.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn without_a_fence_a_series_of_changes_announces_its_folder() {
    let cluster = Cluster::new(3, ClusterOptions::default()).await;
    let at = cluster.session(1, 2).await;
    until_delegated(&cluster, at, 1).await;
    let (store, folder) = (cluster.store(2), file(2));
    let is_announced = || store.with_state(|it| it.is_late_writer(at.node, folder.contents()));
    let mut inodes = 10..;
    let mut is_local = async || {
        let before = store.opened_locally();
        let open = Command::OpenFile(Box::new(caching(at, inodes.next().unwrap())));
        let Ok(Outcome::Opened(grant)) = store.propose_in(Some(folder), open).await else {
            panic!("the file is free");
        };
        close(&cluster, at, grant.open).await;
        store.opened_locally() > before
    };
    assert!(!is_local().await && !is_announced());
    let series = async { while !is_local().await {} };
    timeout(SOON, series).await.unwrap();
    assert!(is_announced());
    crate::fence::until(|| !is_announced()).await;
}
