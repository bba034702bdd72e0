//! `file-mode` and `directory-mode` hold at every depth.
#![allow(clippy::unwrap_used, reason = "tests")]

use std::{os::unix::fs::MetadataExt as _, path::Path};

use lab::Need;
use persistence_model::{Command as Record, ShareOption, UnixUser};
use smb_types::{AccessMask, Dialect, NtStatus};

use crate::rig::{
    Rig,
    machine::{Machine, existing, folder, plain},
    requests::on_disk,
};

const DIRECTORIES: [&str; 3] = ["a", r"a\b", r"a\b\c"];
const FILES: [&str; 4] = ["f", r"a\f", r"a\b\f", r"a\b\c\f"];

async fn create_tree(rig: &Rig) {
    let mut alice = Machine::new(rig, 1, "plain").await;
    let directories = DIRECTORIES.map(|name| folder(plain(name)));
    for request in directories.into_iter().chain(FILES.map(plain)) {
        let file = alice.open(&request).await;
        alice.close(file).await;
    }
}

fn on_disk_of(root: &Path, name: &str) -> std::fs::Metadata {
    std::fs::metadata(root.join(name.replace('\\', "/"))).unwrap()
}

fn modes<const N: usize>(root: &Path, names: [&str; N]) -> [String; N] {
    names.map(|name| format!("{:o}", on_disk_of(root, name).mode() & 0o7777))
}

#[tokio::test]
async fn the_modes_hold_at_every_depth_whoever_owns_the_files() {
    let own = UnixUser {
        uid: rustix::process::geteuid().as_raw(),
        gid: Some(rustix::process::getegid().as_raw()),
    };
    for (map, force_user) in [(false, None), (false, Some(own)), (true, None)] {
        let directory = tempfile::tempdir().unwrap();
        let rig = on_disk(directory.path());
        let (name, unix) = ("alice".to_owned(), map.then_some(own));
        rig.store.apply(&Record::UserMap { name, unix });
        rig.set_share("plain", |share| {
            (share.map, share.force_user) = (map, force_user)
        });
        rig.set_option("plain", ShareOption::FileMode(0o660));
        rig.set_option("plain", ShareOption::DirectoryMode(0o2770));
        create_tree(&rig).await;
        assert_eq!(modes(directory.path(), FILES), ["660"; 4], "{map}");
        assert_eq!(modes(directory.path(), DIRECTORIES), ["2770"; 3], "{map}");
    }
}

#[tokio::test]
async fn file_mode_alone_keeps_other_users_out_at_every_depth() {
    let directory = tempfile::tempdir().unwrap();
    let rig = on_disk(directory.path());
    rig.set_option("plain", ShareOption::FileMode(0o600));
    create_tree(&rig).await;
    assert_eq!(modes(directory.path(), FILES), ["600"; 4]);
    let mut bob = rig.connect();
    bob.negotiate(&[Dialect::Smb311]).await;
    assert_eq!(bob.log_on("bob", "hidden", 0).await, NtStatus::SUCCESS);
    bob.tree("plain").await;
    let mut bob = Machine::over(bob);
    for name in FILES {
        let mut request = existing(name);
        request.desired_access = AccessMask::READ_DATA;
        assert_eq!(
            bob.create(&request).await,
            Err(NtStatus::ACCESS_DENIED),
            "{name}"
        );
    }
}

#[tokio::test]
async fn a_setgid_directory_passes_its_group_to_every_depth() {
    lab::require!(Need::Root);
    let directory = tempfile::tempdir().unwrap();
    let rig = on_disk(directory.path());
    let force = |gid| {
        let user = Some(UnixUser { uid: 4711, gid });
        rig.set_share("plain", |share| share.force_user = user);
    };
    rig.set_option("plain", ShareOption::FileMode(0o660));
    rig.set_option("plain", ShareOption::DirectoryMode(0o2770));
    force(Some(5000));
    let mut alice = Machine::new(&rig, 2, "plain").await;
    alice.open(&folder(plain("a"))).await;
    force(Some(6000));
    create_tree(&rig).await;
    let groups = FILES.map(|name| on_disk_of(directory.path(), name).gid());
    assert_eq!(groups, [6000, 5000, 5000, 5000]);
}
