//! A file is replaced by a copy of itself.

use std::os::unix::fs::MetadataExt as _;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

use smb_backend::{BackendError, Ea, Metadata, Rewrite, Stability::Cached, check_large_values};

use super::*;

/// Not a multiple of any step.
const SIZE: u64 = (40 << 20) + 12_345;
/// Data at the start, across two steps, and before the hole at the end.
const OFFSETS: [u64; 3] = [0, (4 << 20) - 3, 30 << 20];

fn disk() -> (TempDir, PosixBackend) {
    let (dir, fs) = share();
    sh(&dir, "mkdir vm");
    let file = make(&fs, r"vm\disk", b"");
    file.set_len(SIZE).unwrap();
    for at in OFFSETS {
        file.write_at(at, b"sector", Cached).unwrap();
    }
    make(&fs, r"vm\disk:large", &vec![7; LARGE]);
    make(&fs, r"vm\disk:small", b"zone");
    file.set_security_descriptor(&descriptor(1)).unwrap();
    let (name, value) = ("A".to_owned(), b"b".to_vec());
    file.set_eas(&[Ea { name, value }]).unwrap();
    sh(&dir, "chmod 2750 vm/disk; touch -d 2020-02-02 vm/disk");
    (dir, fs)
}

fn begin(fs: &PosixBackend) -> smb_backend::Result<Rewrite> {
    let path = p(r"vm\disk");
    fs.begin_rewrite(&path, fs.key_at(&path).unwrap())
}

fn names(dir: &TempDir) -> usize {
    dir.path().join("vm").read_dir().unwrap().count()
}

#[test]
fn the_copy_has_everything_but_the_inode() {
    let (dir, fs) = disk();
    let on_disk = dir.path().join("vm/disk");
    let look = || {
        let file = open(&fs, r"vm\disk");
        let more = (file.security().unwrap().stored, file.eas().unwrap());
        let streams = [r"vm\disk:large", r"vm\disk:small"].map(|name| read(&fs, name));
        (file.metadata().unwrap(), more, streams)
    };
    let (data, before) = (std::fs::read(&on_disk).unwrap(), look());
    let (rewrite, copied) = (begin(&fs).unwrap(), AtomicU64::new(0));
    let count = |bytes| copied.fetch_add(bytes, Relaxed) < SIZE;
    rewrite.copy(&count).unwrap();
    assert_eq!(
        open_as(&fs, "vm", &OpenHow::existing(Want::READ))
            .names()
            .unwrap(),
        ["disk"]
    );
    rewrite.replace().unwrap();

    let after = look();
    assert_ne!(after.0.key, before.0.key);
    let Metadata {
        key,
        change,
        allocation,
        last_access,
        ..
    } = before.0;
    assert_eq!(
        Metadata {
            key,
            change,
            allocation,
            last_access,
            ..after.0
        },
        before.0
    );
    assert!((after.1, after.2) == (before.1, before.2));
    assert!(std::fs::read(&on_disk).unwrap() == data);
    assert!(
        on_disk.metadata().unwrap().blocks() * 512 < 1 << 20,
        "holes"
    );
    assert_eq!((copied.into_inner(), names(&dir)), (SIZE, 1));
    let fs = [fs];
    for _ in 0..2 {
        smb_backend::free_released_values(&fs, &AtomicU64::new(0)).unwrap();
    }
    let found = check_large_values(&fs, false, &AtomicU64::new(0)).unwrap();
    assert_eq!(
        (
            found.owners,
            found.copies,
            found.orphans + found.deleted,
            found.damaged
        ),
        (1, 0, 0, 0)
    );
}

#[test]
fn a_file_that_changes_meanwhile_stays() {
    for change in [
        "printf new | dd of=vm/disk conv=notrunc status=none",
        "ln vm/disk link",
        "mv vm/disk away; touch vm/disk",
    ] {
        let (dir, fs) = disk();
        let rewrite = begin(&fs).unwrap();
        rewrite.copy(&|_| true).unwrap();
        sh(&dir, change);
        let key = fs.key_at(&p(r"vm\disk")).unwrap();
        let refused = rewrite.replace();
        assert!(
            matches!(refused, Err(BackendError::KeyMismatch { .. })),
            "{change}"
        );
        assert_eq!((fs.key_at(&p(r"vm\disk")).unwrap(), names(&dir)), (key, 1));
    }
}

#[test]
fn an_interrupted_copy_goes_with_the_next_attempt_or_the_directory() {
    let (dir, fs) = disk();
    let cancelled = begin(&fs).unwrap();
    assert!(cancelled.copy(&|_| false).is_err());
    drop(cancelled);
    assert_eq!(names(&dir), 1);

    let (stalled, next) = (begin(&fs).unwrap(), begin(&fs).unwrap());
    assert!(stalled.replace().is_err(), "its copy is gone");
    assert_eq!(names(&dir), 2);
    assert!(!fs.is_dir_empty(&p("vm")).unwrap());
    fs.unlink(&p(r"vm\disk"), None, Cached).unwrap();
    fs.remove_dir(&p("vm"), None, Cached).unwrap();
    drop(next);
}

#[test]
fn a_file_with_hard_links_is_refused() {
    let (dir, fs) = disk();
    sh(&dir, "ln vm/disk link");
    assert!(matches!(begin(&fs), Err(BackendError::NotSupported { .. })));
}
