//! Disk space and size of files that grow, on the file system of this machine.
#![allow(clippy::unwrap_used, reason = "tests")]

use std::{os::unix::fs::MetadataExt as _, path::Path};

use persistence_model::ShareOption;
use smb_proto::{fsctl::code, message::set_info::SetInfoRequest};
use smb_types::{FileId, NtStatus};

use crate::rig::{
    machine::{Machine, plain},
    requests::{Outcome, on_disk},
};

const MIB: u64 = 1 << 20;

async fn client(directory: &Path, is_thick: bool) -> Machine {
    let rig = on_disk(directory);
    if is_thick {
        rig.set_option("plain", ShareOption::ThickProvisioning);
    }
    Machine::new(&rig, 1, "plain").await
}

async fn set_end(client: &mut Machine, file: FileId, end: u64) -> Outcome<()> {
    let end = end.to_le_bytes().to_vec();
    client.set(&SetInfoRequest::file(20, file, end)).await
}

/// The size, and the whole MiB that it takes on disk.
fn on_disk_of(path: &Path) -> (u64, u64) {
    let metadata = path.metadata().unwrap();
    (metadata.len(), metadata.blocks() * 512 / MIB)
}

fn more_than_is_free(directory: &Path) -> u64 {
    let volume = rustix::fs::statvfs(directory).unwrap();
    volume.f_blocks * volume.f_frsize + (1 << 30)
}

// MS-FSA 2.1.5.15.5
#[tokio::test]
async fn a_file_gets_its_space_when_it_grows_or_does_not_grow() {
    let dir = tempfile::tempdir().unwrap();
    let (client, path) = (&mut client(dir.path(), true).await, dir.path().join("f"));
    let (file, too_large) = (
        client.open(&plain("f")).await,
        more_than_is_free(dir.path()),
    );
    set_end(client, file, 8 * MIB).await.unwrap();
    assert_eq!(on_disk_of(&path), (8 * MIB, 8));
    let full = Err(NtStatus::DISK_FULL);
    assert_eq!(set_end(client, file, too_large).await, full);
    assert_eq!(client.write(file, too_large, b"x").await, full);
    assert_eq!(on_disk_of(&path), (8 * MIB, 8));
    client.write(file, 40 * MIB, b"x").await.unwrap();
    assert_eq!(on_disk_of(&path), (40 * MIB + 1, 40));
}

// MS-FSA 2.1.5.10.37
#[tokio::test]
async fn a_sparse_file_gets_its_space_when_it_loses_the_attribute() {
    let dir = tempfile::tempdir().unwrap();
    let (client, path) = (&mut client(dir.path(), true).await, dir.path().join("f"));
    let (file, too_large) = (
        client.open(&plain("f")).await,
        more_than_is_free(dir.path()),
    );
    client.fsctl(file, code::SET_SPARSE, &[1]).await.unwrap();
    set_end(client, file, too_large).await.unwrap();
    let filled = client.fsctl(file, code::SET_SPARSE, &[0]).await;
    assert_eq!(filled, Err(NtStatus::DISK_FULL));
    set_end(client, file, 8 * MIB).await.unwrap();
    assert_eq!(on_disk_of(&path), (8 * MIB, 0));
    client.fsctl(file, code::SET_SPARSE, &[0]).await.unwrap();
    assert_eq!(on_disk_of(&path), (8 * MIB, 8));
}

#[tokio::test]
async fn a_thin_share_has_a_disk_of_64_tb_where_the_file_system_does() {
    // tmpfs has files up to the largest offset.
    let dir = tempfile::tempdir_in("/dev/shm").unwrap();
    let client = &mut client(dir.path(), false).await;
    let (file, size) = (client.open(&plain("f")).await, 64 << 40);
    set_end(client, file, size - MIB).await.unwrap();
    client.write(file, size - 1, b"x").await.unwrap();
    assert_eq!(on_disk_of(&dir.path().join("f")), (size, 0));
    let beyond = client.write(file, i64::MAX.cast_unsigned() - 1, b"x").await;
    assert_eq!(beyond, Err(NtStatus::INVALID_PARAMETER));
}
