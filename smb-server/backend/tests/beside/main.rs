//! Things that the posix backend keeps beside a share's files, or shows in another way.
#![allow(clippy::unwrap_used, reason = "tests")]

mod acl_stores;
mod former_shares;
mod kernel_handles;
mod large_values;
mod leftovers;
mod links;
mod mapped_names;
mod moments;
mod replacing;
mod restored;
mod rewrite;
mod snapshots;

use std::sync::Arc;

use smb_backend::{
    Backend, BackendFile, FileKind, OpenHow, PosixBackend, RelPath, Stability, Want,
};
use tempfile::TempDir;

/// More than any file system takes in an attribute.
const LARGE: usize = 200_000;

fn share() -> (TempDir, PosixBackend) {
    let dir = tempfile::tempdir().unwrap();
    let backend = PosixBackend::open_root(dir.path()).unwrap();
    (dir, backend)
}

fn p(path: &str) -> RelPath {
    RelPath::parse_smb(path).unwrap()
}

/// A file, or `file:stream`.
fn open_as(fs: &dyn Backend, name: &str, how: &OpenHow) -> Arc<dyn BackendFile> {
    let opened = name.split_once(':').map_or_else(
        || fs.open(&p(name), how),
        |(file, stream)| fs.open_stream(&p(file), stream, how),
    );
    opened.unwrap().file
}

fn open(fs: &dyn Backend, name: &str) -> Arc<dyn BackendFile> {
    open_as(fs, name, &OpenHow::existing(Want::READ_WRITE))
}

fn make(fs: &dyn Backend, name: &str, data: &[u8]) -> Arc<dyn BackendFile> {
    let file = open_as(fs, name, &OpenHow::create_new(FileKind::File));
    file.write_at(0, data, Stability::Cached).unwrap();
    file
}

fn read(fs: &dyn Backend, name: &str) -> Vec<u8> {
    let mut data = Vec::new();
    open_as(fs, name, &OpenHow::existing(Want::READ))
        .read_onto(0, 2 * LARGE, &mut data)
        .unwrap();
    data
}

/// One of many that no attribute takes.
fn descriptor(number: u8) -> Vec<u8> {
    [vec![0; 100_000], vec![number]].concat()
}

/// A program beside SMB.
fn sh(dir: &TempDir, script: &str) {
    let status = std::process::Command::new("sh")
        .args(["-ec", script])
        .current_dir(dir)
        .status();
    assert!(status.unwrap().success(), "{script}");
}
