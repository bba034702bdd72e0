//! A file keeps its large values whichever shares exist.

use std::sync::atomic::AtomicU64;

use smb_backend::{RemovedShares, StoredDescriptor, check_large_values, set_share_roots};

use super::snapshots::{job, take};
use super::*;

fn open_share(dir: &TempDir, path: &str) -> PosixBackend {
    let root = dir.path().join(path);
    std::fs::create_dir_all(&root).unwrap();
    smb_backend::ensure_marker(&root, smb_types::Guid([7; 16])).unwrap();
    PosixBackend::open_root(&root).unwrap()
}

fn make_large(fs: &PosixBackend, path: &str) {
    make(fs, path, b"")
        .set_security_descriptor(&descriptor(1))
        .unwrap();
    make(fs, &format!("{path}:s"), &vec![1; LARGE]);
}

fn assert_whole(fs: &dyn Backend, path: &str) {
    let stored = fs.security(&p(path)).unwrap().stored;
    assert!(stored == StoredDescriptor::Bytes(descriptor(1)));
    assert!(read(fs, &format!("{path}:s")) == vec![1; LARGE]);
}

/// Two repairs remove what no file uses.
fn repair_twice(fs: &PosixBackend) {
    for _ in 0..2 {
        let found = check_large_values(std::slice::from_ref(fs), true, &AtomicU64::new(0));
        assert_eq!(found.unwrap().damaged, 0);
    }
}

#[test]
fn an_inner_share_needs_no_outer_share() {
    let dir = tempfile::tempdir().unwrap();
    let (outer, inner) = (open_share(&dir, "outer"), open_share(&dir, "outer/a/inner"));
    make_large(&outer, r"a\inner\f");
    drop(outer);
    repair_twice(&inner);
    assert_whole(&inner, "f");
    assert_whole(&*take(&inner, &job("1", None), 7), "f");
    inner.unlink(&p("f"), None, Stability::Cached).unwrap();
    sh(
        &dir,
        "cd outer/.holdfast-volume.large; test -e released/$(ls files)",
    );
}

#[test]
fn an_outer_share_needs_no_inner_share() {
    let dir = tempfile::tempdir().unwrap();
    make_large(&open_share(&dir, "outer/inner"), "f");
    let outer = open_share(&dir, "outer");
    assert_whole(&outer, r"inner\f");
    sh(&dir, "mv outer/inner/f outer/f");
    assert_whole(&open_share(&dir, "outer"), "f");
}

#[test]
fn a_file_leaves_an_inner_share_that_the_outer_share_has_never_known() {
    let dir = tempfile::tempdir().unwrap();
    make_large(&open_share(&dir, "outer/a/inner"), "f");
    sh(&dir, "mv outer/a/inner/f outer/f");
    let outer = open_share(&dir, "outer");
    assert_whole(&*take(&outer, &job("1", None), 7), "f");
    assert_whole(&outer, "f");
}

#[test]
fn neither_a_check_nor_the_search_for_a_store_follows_a_link() {
    let dir = tempfile::tempdir().unwrap();
    let other = open_share(&dir, "other");
    make_large(&other, "f");
    make_large(&other, "g");
    let share = open_share(&dir, "share");
    sh(&dir, "mv other/f share/f; ln -s ../other share/link");
    let files = AtomicU64::new(0);
    let found = check_large_values(&[share], true, &files).unwrap();
    assert_eq!((found.damaged, files.into_inner()), (1, 2));
    assert_whole(&other, "g");
}

#[test]
fn a_repair_keeps_the_values_of_files_in_a_removed_share() {
    let dir = tempfile::tempdir().unwrap();
    let inner = open_share(&dir, "outer/inner");
    make_large(&inner, "f");
    assert_whole(&open_share(&dir, "outer"), r"inner\f");
    sh(&dir, "mv outer/inner/f outer/f");
    repair_twice(&inner);
    assert_whole(&open_share(&dir, "outer"), "f");
}

#[test]
fn a_file_that_has_moved_between_shares_outlives_the_first_share() {
    let dir = tempfile::tempdir().unwrap();
    make_large(&open_share(&dir, "first"), "f");
    // It has no volume id, and so knows only what is on disk, as after a restart.
    let second = open_share(&dir, "second");
    sh(&dir, "mv first/f second/f");
    let root = |name: &str| (dir.path().join(name), 77);
    set_share_roots(vec![root("first"), root("second")]);
    set_share_roots(vec![root("second")]);
    RemovedShares::take().unwrap().record();
    assert_whole(&second, "f");
}
