//! The recycle bin and symbolic links on the server's disk.
#![allow(clippy::unwrap_used, reason = "tests")]

use std::os::unix::fs::{PermissionsExt as _, symlink};
use std::path::{Path, PathBuf};

use persistence_model::ShareOption;
use smb_proto::message::create::CreateRequest;
use smb_types::{AccessMask, CreateOptions};

use crate::rig::{
    Rig,
    machine::{Machine, existing},
    requests::on_disk,
};

/// A share with a recycle bin, and with these files in directories that everyone may change.
fn share(root: &Path, files: &[&str]) -> Rig {
    for file in files.iter().map(|file| root.join(file)) {
        std::fs::create_dir_all(file.parent().unwrap()).unwrap();
        std::fs::write(&file, "text").unwrap();
        for path in file.ancestors().take_while(|path| *path != root) {
            std::fs::set_permissions(path, std::fs::Permissions::from_mode(0o777)).unwrap();
        }
    }
    let rig = on_disk(root);
    rig.set_option("plain", ShareOption::Recycle);
    rig.set_option("plain", ShareOption::RecycleDays(30));
    rig
}

async fn delete(rig: &Rig, names: &[&str]) {
    let mut client = Machine::new(rig, 1, "plain").await;
    for name in names {
        let request = CreateRequest {
            desired_access: AccessMask::DELETE,
            create_options: CreateOptions::DELETE_ON_CLOSE,
            ..existing(name)
        };
        let file_id = client.open(&request).await;
        client.close(file_id).await;
    }
}

/// The paths of the files in a bin, below their day.
fn kept(bin: &Path) -> Vec<String> {
    let (mut found, mut stack) = (Vec::new(), vec![bin.to_owned()]);
    while let Some(path) = stack.pop() {
        if let Ok(entries) = path.read_dir() {
            stack.extend(entries.map(|entry| entry.unwrap().path()));
        } else {
            let below_day: PathBuf = path.strip_prefix(bin).unwrap().iter().skip(1).collect();
            found.push(below_day.display().to_string());
        }
    }
    found.sort();
    found
}

#[tokio::test]
async fn expiry_removes_links_and_not_their_targets() {
    let directory = tempfile::tempdir().unwrap();
    let at = |path| directory.path().join(path);
    let rig = share(directory.path(), &["bob/d/f", ".recycle/2001-01-02/old"]);
    for (target, link) in [
        ("../bob", ".recycle/2001-01-01"),
        ("../../bob/d", ".recycle/2001-01-02/folder"),
        ("../../bob/d/f", ".recycle/2001-01-02/file"),
        ("nowhere", ".recycle/2001-01-02/broken"),
    ] {
        symlink(target, at(link)).unwrap();
    }
    smb_server::recycle_bin::expire(&rig.server).await;
    assert!(at("bob/d/f").exists());
    assert_eq!(at(".recycle").read_dir().unwrap().count(), 0);
}

#[tokio::test]
async fn a_bin_that_is_a_link_keeps_files_and_never_expires() {
    let directory = tempfile::tempdir().unwrap();
    let rig = share(directory.path(), &["photos/2001-01-01/old", "a", "b"]);
    symlink("photos", directory.path().join(".recycle")).unwrap();
    delete(&rig, &["a", "b"]).await;
    smb_server::recycle_bin::expire(&rig.server).await;
    assert_eq!(kept(&directory.path().join("photos")), ["a", "b", "old"]);
}

#[tokio::test]
async fn a_file_below_a_linked_folder_is_kept_under_its_real_path() {
    let directory = tempfile::tempdir().unwrap();
    let at = |path| directory.path().join(path);
    let rig = share(directory.path(), &["a/b/one", "a/b/two", "a/b/stays"]);
    symlink("a/b", at("folder")).unwrap();
    symlink("a/b/stays", at("link")).unwrap();
    delete(&rig, &[r"folder\one", r"folder\two", "link"]).await;
    assert_eq!(kept(&at(".recycle")), ["a/b/one", "a/b/two"]);
    assert!(at("a/b/stays").exists() && !at("link").is_symlink());
}
