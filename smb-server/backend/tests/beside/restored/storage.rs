//! The gate where the storage shows other owners and modes, and in the copies of a snapshot.

use std::os::unix::fs::PermissionsExt as _;

use lab::{Namespaces, Need};
use smb_backend::{SnapshotProgress, StorageProbe, journal::JournalName};

use super::{super::snapshots::job, *};

/// Uses a share twice on a FUSE mount, and checks that health has nothing to report.
fn use_on(directory: &std::path::Path, name: &str, options: &str) -> Share {
    let mut share = Share {
        root: directory.to_owned(),
        marker: Guid([1; 16]),
    };
    share.sh(&format!(
        "mkdir -m 777 {name}.disk {name}; bindfs {options} {name}.disk {name}"
    ));
    share.root.push(name);
    smb_backend::ensure_marker(&share.root, share.marker).unwrap();
    for file in ["a", "b"] {
        let fs = share.open().unwrap();
        make(&fs, file, b"");
        make(&fs, &format!("{file}:s"), &[1; LARGE]);
        assert!(read(&fs, "a:s") == [1; LARGE]);
        JournalName::directory(&fs).unwrap();
        assert_eq!(fs.probe_storage(), StorageProbe::Answers);
    }
    assert_eq!(share.findings(), []);
    share
}

#[test]
fn the_servers_user_is_the_one_that_the_storage_shows() {
    lab::require!(Need::Root, Need::Fuse);
    let Some(directory) = lab::isolated(Namespaces::Mounts, "true") else {
        return;
    };
    // As NFS with `root_squash`.
    let squashed = use_on(&directory, "squashed", "--map=0/65534");
    squashed.sh(&format!("chown {USER} {}", OwnFile::Journals.name()));
    let refused = JournalName::all(&squashed.open().unwrap());
    assert!(matches!(refused, Err(BackendError::Untrusted(_))));
    let fixed = use_on(&directory, "fixed", "--force-user=77 --perms=a+rwX");
    fixed.sh("cd ..; umount -l squashed fixed");
}

#[test]
fn a_mount_is_not_taken_for_a_directory_of_the_servers() {
    lab::require!(Need::Mounts);
    let name = OwnFile::Journals.name();
    let setup = format!("mkdir {name}; mount -t tmpfs -o mode=700 none {name}");
    let Some(directory) = lab::isolated(Namespaces::Mounts, &setup) else {
        return;
    };
    let refused = JournalName::all(&PosixBackend::open_root(&directory).unwrap());
    assert!(
        refused
            .unwrap_err()
            .to_string()
            .contains("is a mount point")
    );
}

#[test]
fn a_snapshot_makes_no_refused_store_the_servers() {
    let (dir, fs) = share();
    let store = dir.path().join(OwnFile::LargeValues.name());
    std::fs::create_dir(&store).unwrap();
    std::fs::set_permissions(&store, std::fs::Permissions::from_mode(0o777)).unwrap();
    let made = fs.make_snapshot(&job("1", None), &SnapshotProgress::default());
    let made = made.unwrap();
    assert!(made.flaws[0].ends_with(OwnFile::LargeValues.name()));
    sh(&dir, &format!("rmdir {}", made.location));
}

#[test]
fn a_refused_store_hides_no_values_of_another_share() {
    let (dir, outer) = share();
    sh(&dir, "mkdir inner; mkdir -m 777 .holdfast-volume.large");
    let inner = PosixBackend::open_root(&dir.path().join("inner")).unwrap();
    make(&inner, "f", b"");
    make(&inner, "f:s", &[1; LARGE]);
    assert!(read(&outer, r"inner\f:s") == [1; LARGE]);
}

#[test]
fn a_share_is_probed_when_a_user_has_taken_all_names() {
    let (dir, _) = share();
    sh(&dir, "touch $(seq -f .holdfast-volume.probe.%g 0 63)");
    let fs = PosixBackend::open_root(dir.path()).unwrap();
    assert!(fs.capabilities().writable);
}
