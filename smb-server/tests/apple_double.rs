//! The conversion of `._` files on a real file system: who causes it, and that it loses nothing.
#![allow(clippy::unwrap_used, reason = "tests")]

use std::os::unix::fs::PermissionsExt as _;

use persistence_model::ShareOption;
use smb_backend::{Backend as _, PosixBackend, RelPath};
use smb_proto::message::create::CreateRequest;
use smb_types::{AccessMask, CreateDisposition, NtStatus, ShareAccess};

use crate::rig::{
    Rig,
    machine::{Machine, existing, plain},
    requests::on_disk,
};

const FORK: &str = "f:AFP_Resource";
/// The ids of two entries of AppleDouble.
const RESOURCE_FORK: u32 = 2;
const COMMENT: u32 = 4;

fn apple_double(entries: &[(u32, &str)]) -> Vec<u8> {
    let number = |count: usize| u32::try_from(count).unwrap().to_be_bytes();
    let mut head = [&b"\x00\x05\x16\x07\x00\x02\x00\x00"[..], &[0; 16]].concat();
    head.extend(&number(entries.len())[2..]);
    let mut data = Vec::new();
    for (id, value) in entries {
        let offset = 26 + 12 * entries.len() + data.len();
        head.extend([id.to_be_bytes(), number(offset), number(value.len())].concat());
        data.extend(value.bytes());
    }
    [head, data].concat()
}

/// A share with `f`, and `._f` with a resource fork. Alice owns neither.
struct Share {
    directory: tempfile::TempDir,
    rig: Rig,
}

impl Share {
    fn new() -> Self {
        let directory = tempfile::tempdir().unwrap();
        let rig = on_disk(directory.path());
        let share = Self { directory, rig };
        share.put("f", b"data");
        share.put("._f", &apple_double(&[(RESOURCE_FORK, "fork")]));
        share.rig.set_option("plain", ShareOption::Apple);
        share
    }

    fn put(&self, name: &str, data: &[u8]) {
        std::fs::write(self.directory.path().join(name), data).unwrap();
        self.chmod(name, 0o666);
    }

    fn chmod(&self, name: &str, mode: u32) {
        let mode = std::fs::Permissions::from_mode(mode);
        std::fs::set_permissions(self.directory.path().join(name), mode).unwrap();
    }

    async fn client(&self) -> Machine {
        Machine::new(&self.rig, 1, "plain").await
    }

    /// Whether `._f` exists, and how many streams `f` has.
    fn state(&self) -> (bool, usize) {
        let disk = PosixBackend::open_root(self.directory.path()).unwrap();
        let streams = disk.streams(&RelPath::parse_smb("f").unwrap()).unwrap();
        (self.directory.path().join("._f").exists(), streams.len())
    }
}

const UNTOUCHED: (bool, usize) = (true, 0);
const CONVERTED: (bool, usize) = (false, 1);

fn reading(name: &str) -> CreateRequest {
    CreateRequest {
        desired_access: AccessMask::READ_DATA,
        ..existing(name)
    }
}

#[tokio::test]
async fn a_granted_open_of_the_file_or_its_fork_converts() {
    for name in ["f", FORK] {
        let share = Share::new();
        let mut client = share.client().await;
        client.open(&reading(name)).await;
        assert_eq!(share.state(), CONVERTED, "{name}");
        let fork = client.open(&reading(FORK)).await;
        assert_eq!(client.read(fork).await, b"fork");
    }
}

#[tokio::test]
async fn a_refused_open_changes_nothing() {
    let share = Share::new();
    let mut client = share.client().await;
    for name in ["f", FORK] {
        let request = CreateRequest {
            desired_access: AccessMask::WRITE_OWNER,
            ..existing(name)
        };
        assert!(client.create(&request).await.is_err(), "{name}");
    }
    assert!(client.create(&reading("f:other")).await.is_err());
    let new = CreateRequest {
        create_disposition: CreateDisposition::Create,
        ..plain("f")
    };
    assert_eq!(
        client.create(&new).await,
        Err(NtStatus::OBJECT_NAME_COLLISION)
    );
    assert_eq!(share.state(), UNTOUCHED);

    share.chmod("._f", 0o600);
    let unshared = CreateRequest {
        share_access: ShareAccess::NONE,
        ..existing("f")
    };
    client.open(&unshared).await;
    share.chmod("._f", 0o666);
    assert_eq!(
        client.create(&reading("f")).await,
        Err(NtStatus::SHARING_VIOLATION)
    );
    assert_eq!(share.state(), UNTOUCHED);
}

#[tokio::test]
async fn a_read_only_share_is_not_changed() {
    let share = Share::new();
    share.rig.set_share("plain", |share| share.read_only = true);
    let mut client = share.client().await;
    assert_eq!(
        client.create(&plain("f")).await,
        Err(NtStatus::ACCESS_DENIED)
    );
    assert!(client.create(&reading(FORK)).await.is_err());
    client.open(&reading("f")).await;
    assert_eq!(share.state(), UNTOUCHED);
}

#[tokio::test]
async fn the_client_must_be_able_to_write_the_file_and_to_read_and_delete_the_source() {
    for (name, mode) in [("f", 0o644), ("._f", 0o622), ("", 0o755)] {
        let share = Share::new();
        let mut client = share.client().await;
        client.open(&reading("")).await;
        share.chmod(name, mode);
        assert!(client.create(&reading(FORK)).await.is_err(), "{name}");
        client.open(&reading("f")).await;
        assert_eq!(share.state(), UNTOUCHED, "{name}");
    }
}

#[tokio::test]
async fn a_source_stays_unless_all_of_it_is_stored() {
    let share = Share::new();
    share.put(
        "._f",
        &apple_double(&[(RESOURCE_FORK, "fork"), (COMMENT, "a")]),
    );
    let mut client = share.client().await;
    client.open(&reading("f")).await;
    assert_eq!(share.state(), UNTOUCHED);

    let fork = client.open(&plain(FORK)).await;
    client.write(fork, 0, b"old fork").await.unwrap();
    client.close(fork).await;
    for newer in ["new", "old", "a new and longer fork"] {
        share.put("._f", &apple_double(&[(RESOURCE_FORK, newer)]));
        client.open(&reading("f")).await;
        let fork = client.open(&reading(FORK)).await;
        assert_eq!(client.read(fork).await, b"old fork");
        client.close(fork).await;
        assert_eq!(share.state(), (true, 1), "{newer}");
    }
    // This is what a crash in the middle of a conversion leaves.
    share.put("._f", &apple_double(&[(RESOURCE_FORK, "old fork, whole")]));
    let fork = client.open(&reading(FORK)).await;
    assert_eq!(client.read(fork).await, b"old fork, whole");
    assert_eq!(share.state(), CONVERTED);
}
