//! Snapshots as copies, and their large values.

use std::os::unix::fs::{MetadataExt as _, PermissionsExt as _};
use std::{sync::atomic::AtomicU64, time::Duration};

use smb_backend::{SnapshotJob, SnapshotProgress, SnapshotTool, StoredDescriptor};

use super::*;

pub(super) fn job(name: &str, previous: Option<&str>) -> SnapshotJob {
    let previous = previous.map(|name| format!(".holdfast-volume.snapshots/{name}"));
    SnapshotJob {
        tool: SnapshotTool::Copies,
        directory: String::new(),
        name: name.to_owned(),
        previous,
        quiet_after: Duration::ZERO,
        writers: None,
        writable: false,
    }
}

pub(super) fn take(fs: &PosixBackend, job: &SnapshotJob, volume: u64) -> Arc<dyn Backend> {
    let made = fs.make_snapshot(job, &SnapshotProgress::default()).unwrap();
    assert_eq!(made.flaws, [""; 0]);
    fs.snapshot(&made.location, volume).unwrap()
}

#[test]
fn a_copy_has_data_streams_rights_and_holes_as_they_were() {
    let (dir, fs) = share();
    sh(
        &dir,
        "mkdir d; truncate -s 1G disk; echo x >>disk; ln -s d/a link; ln -s /etc out; mkfifo pipe",
    );
    let (file, stream) = (
        make(&fs, r"d\a", b"old"),
        make(&fs, r"d\a:s", &vec![1; LARGE]),
    );
    file.set_security_descriptor(&vec![0; 100_000]).unwrap();
    let (rights, about) = (file.security().unwrap(), file.metadata().unwrap());
    let then = take(&fs, &job("1", None), 7);
    file.write_at(0, b"new", Stability::Cached).unwrap();
    file.set_security_descriptor(&[0; 20]).unwrap();
    stream.set_len(0).unwrap();

    assert_eq!(
        (read(&*then, "link"), read(&*then, r"D\A:s").len()),
        (b"old".to_vec(), LARGE)
    );
    assert_eq!(then.security(&p(r"d\a")).unwrap().stored, rights.stored);
    let seen = then.lookup(&p(r"d\a")).unwrap().metadata;
    assert_eq!(
        (seen.key.volume, seen.mode, seen.creation, seen.last_write),
        (7, about.mode, about.creation, about.last_write)
    );
    assert!(then.lookup(&p(r"out\passwd")).is_err());
    let disk = dir
        .path()
        .join(".holdfast-volume.snapshots/1/disk")
        .metadata()
        .unwrap();
    assert!(disk.len() > 1 << 30 && disk.blocks() < 1 << 14);
}

#[test]
fn only_unchanged_files_are_shared_with_the_copy_before() {
    let (dir, fs) = share();
    sh(
        &dir,
        "mkdir x y; printf 1 >x/f; printf 2 >y/f; touch -r x/f y/f; printf 3 >same",
    );
    take(&fs, &job("1", None), 1);
    sh(&dir, "mv x z; mv y x");
    let links = |then: &dyn Backend| then.lookup(&p("same")).unwrap().metadata.links;
    let second = take(&fs, &job("2", Some("1")), 2);
    let writable = take(
        &fs,
        &SnapshotJob {
            writable: true,
            ..job("3", Some("2"))
        },
        3,
    );
    assert_eq!(
        (
            read(&*second, r"x\f"),
            links(&*second),
            links(&*writable),
            links(&fs)
        ),
        (b"2".to_vec(), 2, 1, 1)
    );
    (0..2).for_each(|_| fs.remove_snapshot(&job("1", None)).unwrap());
    assert_eq!(
        (read(&*second, "same"), links(&*second)),
        (b"3".to_vec(), 1)
    );
}

#[test]
fn a_copy_is_made_and_removed_without_following_links() {
    let (dir, fs) = share();
    let outside = tempfile::tempdir().unwrap();
    let out = outside.path().display();
    sh(&dir, &format!("echo x >{out}/kept; ln -s {out} link"));
    let job = job("1", None);
    take(&fs, &job, 7);
    sh(&dir, "test -L .holdfast-volume.snapshots/1/link");
    fs.remove_snapshot(&job).unwrap();
    let script = format!("test ! -e .holdfast-volume.snapshots/1; test -s {out}/kept");
    sh(&dir, &script);
}

#[test]
fn a_link_in_the_place_of_their_directory_is_not_followed() {
    let (dir, fs) = share();
    sh(
        &dir,
        "mkdir -p users/1; ln -s users .holdfast-volume.snapshots",
    );
    assert!(
        fs.make_snapshot(&job("2", None), &SnapshotProgress::default())
            .is_err()
    );
    assert!(fs.remove_snapshot(&job("1", None)).is_err());
    sh(&dir, "test $(ls users) = 1");
}

/// Takes the directory as a file system would: at once, with all that lies in it. Then a client
/// writes, if the snapshot is called `late`.
const SNAPSHOT_PROGRAM: &str = r#"#!/bin/sh -e
cd "${0%/*}"
[ "$1" = create ] || exec rm -rf "$3"
cp -a "$2" "$3"
if [ "$3" = late ]; then touch -d tomorrow outer/.holdfast-volume.large/files/*/*; fi
echo "$PWD/$3"
"#;

#[test]
fn large_values_from_other_shares_are_kept_as_they_were() {
    // The volume of a share holds for all files of a process on that file system.
    let name = "snapshots::large_values_from_other_shares_are_kept_as_they_were";
    let dir = tempfile::tempdir().unwrap();
    if std::env::var_os("HOLDFAST_TEST_ALONE").is_none() {
        let own = std::env::current_exe().unwrap().display().to_string();
        return sh(
            &dir,
            &format!(
                "HOLDFAST_TEST_ALONE=1 '{own}' --exact {name} --nocapture | grep 'ok. 1 passed' >said"
            ),
        );
    }
    let program = dir.path().join("program");
    std::fs::write(&program, SNAPSHOT_PROGRAM).unwrap();
    std::fs::set_permissions(&program, std::fs::Permissions::from_mode(0o755)).unwrap();
    sh(&dir, "mkdir -p outer/inner");
    let roots = ["outer", "outer/inner"].map(|path| dir.path().join(path));
    smb_backend::set_share_roots(roots.iter().map(|root| (root.clone(), 5)).collect());
    let shares = roots.each_ref().map(|root| {
        let marker = smb_backend::ensure_marker(root, smb_types::Guid([7; 16])).unwrap();
        PosixBackend::open_share(root, marker, 5).unwrap()
    });
    let path = |share: usize, file: u8| format!("{}{file}", [r"inner\", ""][share]);
    let files = [0, 1].map(|number| {
        let (fs, path) = (&shares[usize::from(number)], path(number.into(), number));
        let file = make(fs, &path, b"");
        file.set_security_descriptor(&descriptor(number)).unwrap();
        (file, make(fs, &format!("{path}:s"), &vec![number; LARGE]))
    });
    let job = |share: usize, name: &str, tool: &SnapshotTool| SnapshotJob {
        tool: tool.clone(),
        directory: roots[share].display().to_string(),
        ..job(name, None)
    };
    let (program, mut taken) = (SnapshotTool::Program(program), Vec::new());
    for (share, tool) in [
        (0, &program),
        (1, &program),
        (0, &SnapshotTool::Copies),
        (1, &SnapshotTool::Copies),
    ] {
        let job = job(share, &taken.len().to_string(), tool);
        taken.push((
            share,
            take(&shares[share], &job, 10 + taken.len() as u64),
            job,
        ));
    }
    let late = job(1, "late", &program);
    let made = shares[1].make_snapshot(&late, &SnapshotProgress::default());
    assert_eq!(
        made.unwrap().flaws,
        ["its large streams changed in the meantime: 0"]
    );
    shares[1].remove_snapshot(&late).unwrap();

    for (file, stream) in files {
        file.set_security_descriptor(&[0; 20]).unwrap();
        stream.set_len(1).unwrap();
    }
    let repair = |()| smb_backend::check_large_values(&shares, true, &AtomicU64::new(0)).unwrap();
    assert_eq!([(); 2].map(repair)[1].deleted, 2);
    for (share, then, job) in taken {
        for number in [0, 1] {
            let path = path(share, number);
            assert!(
                read(&*then, &format!("{path}:s")) == vec![number; LARGE],
                "{job:?}"
            );
            let stored = then.security(&p(&path)).unwrap().stored;
            assert!(
                stored == StoredDescriptor::Bytes(descriptor(number)),
                "{job:?}"
            );
        }
        shares[share].remove_snapshot(&job).unwrap();
    }
    sh(
        &dir,
        "rmdir outer/.holdfast-volume.snapshots outer/inner/.holdfast-volume.snapshots",
    );
}
