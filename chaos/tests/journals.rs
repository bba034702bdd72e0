//! Failover journals that a restore brings back to a running cluster.
#![allow(clippy::unwrap_used, reason = "tests")]

use std::fs;
use std::os::unix::fs::{MetadataExt as _, PermissionsExt as _, symlink};
use std::path::{Path, PathBuf};

use chaos::client::{ClientError, ClientIdentity, OpenPlan, Session, Tree, Try};
use chaos::cluster::{CA_SHARE, Cluster, ClusterOptions, PLAIN_SHARE, Storage};
use smb_types::{FileId, NtStatus};

use crate::samba_tools::{has, operator, until};

const DISK: &str = "disk.vhdx";
const JOURNALS: &str = ".holdfast-volume.journals";
/// A directory takes the place of Ceph's recovery.
const START: &str = "#!/bin/sh\nshift\nHOLDFAST_FAULTS_BLOCKED_FILES=${0%/*}/blocked exec \"$@\"\n";

struct World {
    cluster: Cluster,
    folder: tempfile::TempDir,
    identity: ClientIdentity,
}

/// A persistent handle of the disk.
struct Vm {
    plan: OpenPlan,
    tree: Tree,
    id: FileId,
}

impl Vm {
    async fn write(&self, offset: u64, data: &'static [u8]) {
        let written = self
            .tree
            .write(self.id, offset, data.into(), Try::default());
        written.await.unwrap();
    }
}

fn copy(from: &Path, to: &Path) {
    let mut cp = std::process::Command::new("cp");
    assert!(cp.arg("-a").args([from, to]).status().unwrap().success());
}

impl World {
    /// The backup has a disk with "old data", and a journal that makes it "old writes". The share
    /// has merged that journal.
    async fn with_backup(loopback: &str) -> Self {
        let folder = tempfile::tempdir().unwrap();
        let at = |name: &str| folder.path().join(name);
        for directory in ["blocked", "backup", "shares"] {
            fs::create_dir(at(directory)).unwrap();
        }
        for share in [CA_SHARE, PLAIN_SHARE] {
            fs::create_dir(at("shares").join(share)).unwrap();
        }
        fs::write(at("start"), START).unwrap();
        fs::set_permissions(at("start"), fs::Permissions::from_mode(0o755)).unwrap();
        let options = ClusterOptions {
            loopback: Some(loopback.to_owned()),
            storage: Some(Storage {
                directory: at("shares"),
                start_with: Some(at("start")),
            }),
            ..ClusterOptions::default()
        };
        let cluster = Cluster::start(&options).await.unwrap();
        let world = Self {
            identity: cluster.identity(),
            cluster,
            folder,
        };
        let mut vm = world.start_vm(0).await;
        vm.write(0, b"old data").await;
        let inode = world.shared(DISK).metadata().unwrap().ino();
        let link = world.folder.path().join(format!("blocked/{inode}"));
        symlink(world.shared(DISK), &link).unwrap();
        vm.tree.session.connection.sever();
        world.fail_over(&mut vm, 1).await;
        vm.write(4, b"writes").await;
        assert_eq!(world.read(DISK), "old data");
        for name in [DISK, JOURNALS] {
            copy(&world.shared(name), &world.folder.path().join("backup"));
        }
        fs::remove_file(link).unwrap();
        until(async || world.journals().is_empty()).await;
        vm.tree.close(vm.id, Try::default()).await.unwrap();
        assert_eq!(world.read(DISK), "old writes");
        world
    }

    fn shared(&self, name: &str) -> PathBuf {
        self.folder.path().join("shares").join(CA_SHARE).join(name)
    }

    fn read(&self, name: &str) -> String {
        fs::read_to_string(self.shared(name)).unwrap()
    }

    fn restore(&self, name: &str) {
        copy(
            &self.folder.path().join("backup").join(name),
            &self.shared(""),
        );
    }

    /// The ids of the journals in the share.
    fn journals(&self) -> Vec<String> {
        let names = fs::read_dir(self.shared(JOURNALS)).unwrap();
        let names = names.map(|it| it.unwrap().file_name().into_string().unwrap());
        Vec::from_iter(names.map(|it| it.rsplit('-').next().unwrap().to_owned()))
    }

    async fn connect(&self, node: usize) -> Tree {
        let connected = Session::connect(self.cluster.nodes[node].smb, &self.identity, 0).await;
        let (session, _) = connected.unwrap();
        Tree::connect(&session, "HOLDFAST", CA_SHARE).await.unwrap()
    }

    async fn start_vm(&self, node: usize) -> Vm {
        let (plan, tree) = (OpenPlan::virtual_disk(DISK), self.connect(node).await);
        let opened = tree
            .create(&plan.durable_request(true), Try::default())
            .await;
        let id = opened.unwrap().file_id;
        Vm { plan, tree, id }
    }

    async fn fail_over(&self, vm: &mut Vm, node: usize) {
        let (request, tree) = (
            vm.plan.reclaim_request(vm.id, None),
            self.connect(node).await,
        );
        vm.id = tree.create(&request, Try::default()).await.unwrap().file_id;
        vm.tree = tree;
    }

    /// The status with which a new open is refused.
    async fn refusal(&self, node: usize, name: &str) -> Option<NtStatus> {
        let (tree, request) = (
            self.connect(node).await,
            OpenPlan::read_write(name).request(),
        );
        match tree.create(&request, Try::default()).await {
            Ok(opened) => tree
                .close(opened.file_id, Try::default())
                .await
                .map(|_| None)
                .unwrap(),
            Err(error) => Some(ClientError::status(&error).unwrap()),
        }
    }

    async fn restart(&mut self, node: usize) {
        self.cluster.kill(node).unwrap();
        self.cluster.restart(node).await.unwrap();
        self.cluster.wait_ready().await.unwrap();
    }

    async fn status(&self) -> String {
        self.cluster.command(2, &["status"]).await.unwrap().1
    }

    /// Restarts a node, and waits until the cluster has reported the journal or has merged it.
    async fn find_journal(&mut self) {
        self.restart(2).await;
        self.connect(2).await;
        until(async || self.journals().is_empty() || self.status().await.contains("is blocked"))
            .await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_journal_that_is_copied_back_is_not_replayed_over_a_running_disk() {
    let mut world = World::with_backup("127.0.147").await;
    world.restore(DISK);
    let mut vm = world.start_vm(0).await;
    vm.write(0, b"the running VM").await;
    world.restore(JOURNALS);
    let id = world.journals().remove(0);
    world.find_journal().await;
    assert_eq!(world.read(DISK), "the running VM");
    let status = world.status().await;
    has(&status, &format!("journal {id}"));
    has(&status, "holdfast journal discard");

    // The handle and the block outlast the handle's node.
    world.restart(0).await;
    world.fail_over(&mut vm, 1).await;
    vm.write(14, b" writes on").await;
    assert_eq!(
        world.refusal(0, DISK).await,
        Some(NtStatus::FILE_NOT_AVAILABLE)
    );
    let apply = ["journal", "apply", "--share", CA_SHARE, "--id", &id];
    let (code, said) = world.cluster.command(0, &apply).await.unwrap();
    assert_eq!(code, Some(65), "{said}");
    has(&said, "disk.vhdx is open");

    let discard = format!("journal discard --share {CA_SHARE} --id {id}");
    has(
        &operator(&world.cluster, 0, &discard).await,
        "was discarded",
    );
    assert_eq!(world.refusal(0, DISK).await, None);
    assert_eq!(world.read(DISK), "the running VM writes on");

    // A running cluster finds a journal too, and notices its deletion.
    world.restore(JOURNALS);
    until(async || world.refusal(1, DISK).await.is_some()).await;
    fs::remove_dir_all(world.shared(JOURNALS)).unwrap();
    until(async || world.refusal(1, DISK).await.is_none()).await;
    assert_eq!(world.read(DISK), "the running VM writes on");
    world.cluster.stop().await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn a_restored_journal_is_not_merged_into_another_file_with_its_inode_number() {
    let mut world = World::with_backup("127.0.148").await;
    fs::rename(world.shared(DISK), world.shared("notes.txt")).unwrap();
    fs::write(world.shared("notes.txt"), "a note.").unwrap();
    world.restore(DISK);
    world.restore(JOURNALS);
    let id = world.journals().remove(0);
    world.find_journal().await;
    assert_eq!(world.read("notes.txt"), "a note.");
    assert_eq!(world.refusal(0, "notes.txt").await, None);
    assert_eq!(
        world.refusal(0, DISK).await,
        Some(NtStatus::FILE_NOT_AVAILABLE)
    );
    has(&world.status().await, "holdfast journal apply");

    let apply = format!("journal apply --share {CA_SHARE} --id {id}");
    has(&operator(&world.cluster, 1, &apply).await, "was applied");
    assert_eq!(world.refusal(1, DISK).await, None);
    assert_eq!(
        [world.read(DISK), world.read("notes.txt")],
        ["old writes", "a note."]
    );
    until(async || !world.status().await.contains("journal_")).await;
    world.cluster.stop().await.unwrap();
}
