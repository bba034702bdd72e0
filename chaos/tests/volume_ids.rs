//! All nodes agree on a file's identity. Judged by what a second client can open while the first
//! has the file unshared. `/dev/shm` stands for a second file system.
#![allow(clippy::unwrap_used, reason = "tests")]

use std::net::SocketAddr;
use std::os::unix::fs::{PermissionsExt as _, symlink};
use std::path::Path;
use std::sync::OnceLock;

use bytes::Bytes;
use chaos::client::{ClientIdentity, OpenPlan, Session, Tree, Try};
use chaos::cluster::{CA_SHARE, Cluster, ClusterOptions};
use smb_backend::name::MARKER;
use smb_types::{CreateDisposition, FileId, NtStatus, ShareAccess};

use crate::samba_tools::{node_log, operator, until};

/// Waits until the node serves the share.
pub(crate) async fn connect(node: SocketAddr, client: &ClientIdentity, share: &str) -> Tree {
    let tree = OnceLock::new();
    until(async || {
        let Ok((session, _breaks)) = Session::connect(node, client, 0).await else {
            return false;
        };
        let connected = Tree::connect(&session, &node.ip().to_string(), share).await;
        connected.is_ok_and(|connected| tree.set(connected).is_ok())
    })
    .await;
    tree.into_inner().unwrap()
}

#[tokio::test(flavor = "multi_thread")]
async fn the_first_shares_of_a_file_system_get_one_id_although_added_at_once() {
    let mut cluster = Cluster::start(&ClusterOptions::default()).await.unwrap();
    let disk = tempfile::tempdir_in("/dev/shm").unwrap();
    // No share contains another one: they have a hard link in common.
    let [a, b, c] = ["a", "b", "c"].map(|name| {
        let directory = disk.path().join(name);
        make_directory(&directory);
        format!("share add {name}={},ca", directory.display())
    });
    tokio::join!(
        operator(&cluster, 0, &a),
        operator(&cluster, 1, &b),
        operator(&cluster, 2, &c)
    );
    let holder = Holder::open(&cluster, "a", "disk").await;
    for name in ["b/disk", "c/disk"] {
        std::fs::hard_link(disk.path().join("a/disk"), disk.path().join(name)).unwrap();
    }
    for (node, share) in [(1, "b"), (2, "c")] {
        assert_excluded_after_restart(&mut cluster, node, share).await;
    }
    holder.write().await;
    let log = node_log(&cluster);
    assert!(
        !log.contains("different volume ids"),
        "a repair was needed: {log}"
    );
    cluster.stop().await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn a_volume_that_is_restored_onto_another_gets_its_id() {
    let mut cluster = Cluster::start(&ClusterOptions::default()).await.unwrap();
    let old = tempfile::tempdir_in("/dev/shm").unwrap();
    let link = cluster.directory().join("second");
    symlink(old.path(), &link).unwrap();
    operator(&cluster, 0, &format!("share add second={}", link.display())).await;
    let new = cluster
        .directory()
        .join("shares")
        .join(CA_SHARE)
        .join("new");
    make_directory(&new);
    let holder = Holder::open(&cluster, CA_SHARE, "new\\disk").await;

    std::fs::remove_file(&link).unwrap();
    until_not_served(&cluster, "second").await;
    std::fs::copy(old.path().join(MARKER), new.join(MARKER)).unwrap();
    symlink(&new, &link).unwrap();
    assert_excluded(&cluster, 1, "second").await;
    // The share that was there first has kept its clients.
    holder.write().await;
    assert_excluded_after_restart(&mut cluster, 2, "second").await;
    cluster.stop().await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn a_handle_follows_its_share_to_another_id() {
    let cluster = Cluster::start(&ClusterOptions::default()).await.unwrap();
    let disk = tempfile::tempdir_in("/dev/shm").unwrap();
    let [first, new] = ["first", "new"].map(|name| disk.path().join(name));
    let [old, link] = ["old", "second"].map(|name| cluster.directory().join(name));
    for directory in [&first, &new, &old] {
        make_directory(directory);
    }
    symlink(&old, &link).unwrap();
    for (name, path) in [("first", &first), ("second", &link)] {
        operator(
            &cluster,
            0,
            &format!("share add {name}={},ca", path.display()),
        )
        .await;
    }
    let mut holder = Holder::open(&cluster, "first", "disk").await;
    std::fs::hard_link(first.join("disk"), new.join("disk")).unwrap();

    // While the first share is away, the second one brings its id to the file system.
    std::fs::rename(first.join(MARKER), first.join("away")).unwrap();
    std::fs::remove_file(&link).unwrap();
    until_not_served(&cluster, "first").await;
    until_not_served(&cluster, "second").await;
    std::fs::copy(old.join(MARKER), new.join(MARKER)).unwrap();
    symlink(&new, &link).unwrap();
    for node in &cluster.nodes {
        connect(node.smb, &cluster.identity(), "second").await;
    }
    std::fs::rename(first.join("away"), first.join(MARKER)).unwrap();
    holder.reclaim(&cluster, 1, "first").await;
    holder.write().await;
    assert_excluded(&cluster, 2, "second").await;
    cluster.stop().await.unwrap();
}

async fn until_not_served(cluster: &Cluster, share: &str) {
    let finding = format!("share {share} is not served");
    let status = async || cluster.command(0, &["status"]).await.unwrap().1;
    until(async || status().await.matches(&finding).count() == cluster.nodes.len()).await;
}

/// A client of the first node with an unshared persistent handle.
struct Holder(Tree, FileId, OpenPlan);

impl Holder {
    async fn open(cluster: &Cluster, share: &str, path: &str) -> Self {
        let tree = connect(cluster.nodes[0].smb, &cluster.identity(), share).await;
        let plan = OpenPlan {
            share_access: ShareAccess::NONE,
            ..OpenPlan::read_write(path)
        };
        let opened = tree
            .create(&plan.durable_request(true), Try::default())
            .await;
        Self(tree, opened.unwrap().file_id, plan)
    }

    async fn reclaim(&mut self, cluster: &Cluster, node: usize, share: &str) {
        self.0 = connect(cluster.nodes[node].smb, &cluster.identity(), share).await;
        let request = self.2.reclaim_request(self.1, None);
        self.1 = self
            .0
            .create(&request, Try::default())
            .await
            .unwrap()
            .file_id;
    }

    async fn write(&self) {
        let written = self
            .0
            .write(self.1, 0, Bytes::from_static(b"mine"), Try::default());
        written.await.unwrap();
    }
}

async fn assert_excluded_after_restart(cluster: &mut Cluster, node: usize, share: &str) {
    cluster.kill(node).unwrap();
    cluster.restart(node).await.unwrap();
    assert_excluded(cluster, node, share).await;
}

async fn assert_excluded(cluster: &Cluster, node: usize, share: &str) {
    let tree = connect(cluster.nodes[node].smb, &cluster.identity(), share).await;
    let plan = OpenPlan {
        disposition: CreateDisposition::Open,
        ..OpenPlan::read_write("disk")
    };
    let opened = tree.create(&plan.request(), Try::default()).await;
    let refused = opened.expect_err("two writers");
    assert_eq!(refused.status(), Some(NtStatus::SHARING_VIOLATION));
}

fn make_directory(path: &Path) {
    std::fs::create_dir(path).unwrap();
    std::fs::set_permissions(path, std::fs::Permissions::from_mode(0o777)).unwrap();
}
