//! Snapshots as copies.

use std::{os::unix::fs::MetadataExt as _, time::Duration};

use smb_backend::{SnapshotJob, SnapshotProgress, SnapshotTool};

use super::*;

fn job(name: &str, previous: Option<&str>) -> SnapshotJob {
    let previous = previous.map(|name| format!(".holdfast-volume.snapshots/{name}"));
    SnapshotJob {
        tool: SnapshotTool::Copies,
        directory: String::new(),
        name: name.to_owned(),
        previous,
        quiet_after: Duration::ZERO,
        writable: false,
    }
}

fn take(fs: &PosixBackend, job: &SnapshotJob, volume: u64) -> Arc<dyn Backend> {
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
