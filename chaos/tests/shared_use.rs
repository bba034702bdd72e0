//! A share with `shared-use`: this test is the local program.
#![allow(clippy::unwrap_used, reason = "tests")]

use std::fs::File;

use bytes::Bytes;
use chaos::client::file::HeldLock;
use chaos::client::timeline::{Entry, Event};
use chaos::client::{Mount, MountOptions, OpenPlan, PersistentFile, Session, Timeline, Tree, Try};
use chaos::cluster::Cluster;
use rustix::fs::{FlockOperation, fcntl_lock};
use smb_proto::message::oplock_break::{LeaseBreakAck, OplockBreakResponse};
use smb_types::{Guid, LeaseState, NtStatus};

use crate::office::{share, start};
use crate::samba_tools::until;

const LOCK: HeldLock = HeldLock {
    offset: 0,
    length: 10,
    exclusive: true,
};

#[tokio::test(flavor = "multi_thread")]
async fn locks_and_caches_are_shared_with_local_programs() {
    let cluster = start("127.0.145").await;
    let root = share(&cluster, "both", "ca=on shared-use=on").await;
    cached_writes_arrive_before_a_local_read(&cluster, &root).await;

    let (nodes, name) = (cluster.endpoints(), &cluster.net_name);
    let options = MountOptions::new(nodes, name, "both", cluster.identity());
    let mount = Mount::connect(options, 0, Timeline::default());
    let file = PersistentFile::open(&mount.await.unwrap(), OpenPlan::read_write("db"))
        .await
        .unwrap();
    let local = File::options().write(true).open(root.join("db")).unwrap();
    let locks_locally = || fcntl_lock(&local, FlockOperation::NonBlockingLockExclusive).is_ok();
    assert!(locks_locally());
    let refusal = file.lock(LOCK).await.unwrap_err();
    assert_eq!(refusal.status(), Some(NtStatus::LOCK_NOT_GRANTED));
    fcntl_lock(&local, FlockOperation::Unlock).unwrap();
    file.lock(LOCK).await.unwrap();
    assert!(!locks_locally());

    // The node that takes the handle over takes its lock in the kernel, too.
    cluster.kill(0).unwrap();
    file.write(0, Bytes::from_static(b"x")).await.unwrap();
    assert!(!locks_locally());
    file.unlock(LOCK).await.unwrap();
    assert!(locks_locally());
    file.close().await.unwrap();
    cluster.stop().await.unwrap();
}

async fn cached_writes_arrive_before_a_local_read(cluster: &Cluster, root: &std::path::Path) {
    let (session, mut breaks) = Session::connect(cluster.nodes[1].smb, &cluster.identity(), 0)
        .await
        .unwrap();
    let tree = Tree::connect(&session, "HOLDFAST", "both").await.unwrap();
    let lease_key = Guid([1; 16]);
    let plan = OpenPlan {
        lease: Some((lease_key, LeaseState::RWH)),
        ..OpenPlan::read_write("report")
    };
    let opened = tree.create(&plan.request(), Try::default()).await.unwrap();
    let granted = chaos::client::tree::lease_grant(&opened).unwrap();
    assert_eq!(granted.state, LeaseState::RWH);
    let path = root.join("report");
    let program = tokio::task::spawn_blocking(move || std::fs::read(path).unwrap());
    let Some(OplockBreakResponse::LeaseNotification(notice)) = breaks.recv().await else {
        panic!("no lease break");
    };
    let data = Bytes::from_static(b"cached");
    tree.write(opened.file_id, 0, data, Try::default())
        .await
        .unwrap();
    let ack = LeaseBreakAck {
        flags: 0,
        lease_key,
        state: notice.new_state,
    };
    tree.acknowledge_lease(ack).await.unwrap();
    assert_eq!(program.await.unwrap(), b"cached");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_handle_outlasts_the_kernel_lock_of_its_frozen_node() {
    let cluster = start("127.0.145").await;
    let root = share(&cluster, "both", "ca=on shared-use=on").await;
    let options = MountOptions::new(
        cluster.endpoints(),
        &cluster.net_name,
        "both",
        cluster.identity(),
    );
    let timeline = Timeline::default();
    let mount = Mount::connect(options, 0, timeline.clone()).await.unwrap();
    // Only the witness tells this client of a frozen node, and only that node names the witnesses.
    let is_registered = |entry: &Entry| matches!(entry.event, Event::WitnessRegistered { .. });
    until(async || timeline.entries().iter().any(is_registered)).await;
    let timeout = std::time::Duration::from_secs(10);
    let file = PersistentFile::open(
        &mount,
        OpenPlan {
            timeout,
            ..OpenPlan::read_write("db")
        },
    )
    .await
    .unwrap();
    file.lock(LOCK).await.unwrap();
    cluster.signal(0, rustix::process::Signal::STOP).unwrap();
    let mut write = std::pin::pin!(file.write(0, Bytes::from_static(b"x")));
    // The lock cannot be told from a local program's, so the client is told to retry.
    let early = tokio::time::timeout(2 * timeout, &mut write).await;
    assert!(early.is_err(), "{early:?}");
    // As a fence does.
    cluster.kill(0).unwrap();
    write.await.unwrap();
    let local = File::options().write(true).open(root.join("db")).unwrap();
    assert!(fcntl_lock(&local, FlockOperation::NonBlockingLockExclusive).is_err());
    cluster.stop().await.unwrap();
}
