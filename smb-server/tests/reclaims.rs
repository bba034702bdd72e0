//! A persistent handle after changes outside SMB, and replayed requests through it.
#![allow(missing_docs, reason = "a test")]
#![allow(clippy::unwrap_used, reason = "tests")]

use std::{fs, path::PathBuf};

use persistence_model::{OpenId, ShareOption};
use smb_proto::{
    Command, HeaderFlags,
    context::{CreateContextRequest, DurableReconnectV2, DurableRequestV2, dh2q},
    info::{FileClass, FileLinkInformation},
    message::{
        create::CreateRequest,
        lock::{LockElement, LockFlags, LockRequest},
        set_info::SetInfoRequest,
    },
};
use smb_server::{StoreExt as _, store::Store as _};
use smb_types::{FileId, Guid, NtStatus};

use crate::rig::{
    Rig,
    machine::{Machine, body, existing},
    requests::on_disk,
};

const CREATE_GUID: Guid = Guid([0x11; 16]);

/// A share with the open file `vm/disks/a`.
struct Scene {
    rig: Rig,
    directory: tempfile::TempDir,
    file_id: FileId,
}

fn request(context: CreateContextRequest) -> CreateRequest {
    CreateRequest {
        contexts: vec![context],
        ..existing(r"vm\disks\a")
    }
}

impl Scene {
    async fn new(timeout_ms: u32, options: &[ShareOption]) -> (Self, Machine) {
        let directory = tempfile::tempdir().unwrap();
        let rig = on_disk(directory.path());
        (options.iter()).for_each(|option| rig.set_option("data", option.clone()));
        let script = "umask 0; mkdir -p vm/disks other/deep; echo own >vm/disks/a";
        let mut sh = std::process::Command::new("sh");
        let made = sh.args(["-c", script]).current_dir(&directory).status();
        assert!(made.unwrap().success());
        let mut client = Machine::new(&rig, 1, "data").await;
        let persistent = CreateContextRequest::DurableRequestV2(DurableRequestV2 {
            timeout_ms,
            flags: dh2q::FLAG_PERSISTENT,
            create_guid: CREATE_GUID,
        });
        let file_id = client.open(&request(persistent)).await;
        let scene = Self {
            rig,
            directory,
            file_id,
        };
        (scene, client)
    }

    fn at(&self, path: &str) -> PathBuf {
        self.directory.path().join(path)
    }

    async fn reconnect(&self, mut old: Machine) -> Machine {
        old.client.hang_up();
        old.client.served.await.unwrap();
        Machine::new(&self.rig, 1, "data").await
    }

    async fn reclaim(&self, client: &mut Machine) -> Result<FileId, NtStatus> {
        let context = CreateContextRequest::DurableReconnectV2(DurableReconnectV2 {
            file_id: self.file_id,
            flags: dh2q::FLAG_PERSISTENT,
            create_guid: CREATE_GUID,
        });
        client.create(&request(context)).await
    }
}

#[tokio::test]
async fn a_file_that_was_moved_outside_smb_is_found_by_its_identity() {
    for (from, to) in [
        ("vm/disks/a", "vm/disks/b"),
        ("vm/disks/a", "other/deep/b"),
        ("vm", "other/moved"),
    ] {
        let (scene, client) = Scene::new(0, &[]).await;
        fs::rename(scene.at(from), scene.at(to)).unwrap();
        fs::create_dir_all(scene.at("vm/disks")).unwrap();
        fs::write(scene.at("vm/disks/a"), "another file").unwrap();
        std::os::unix::fs::symlink("..", scene.at("vm/circle")).unwrap();
        let mut client = scene.reconnect(client).await;
        let file_id = scene.reclaim(&mut client).await.unwrap();
        assert_eq!(client.read(file_id).await, b"own\n", "{from} to {to}");
    }
}

#[tokio::test]
async fn the_client_of_a_deleted_file_is_not_told_to_try_again() {
    let (scene, client) = Scene::new(0, &[]).await;
    fs::remove_file(scene.at("vm/disks/a")).unwrap();
    let mut client = scene.reconnect(client).await;
    assert_eq!(
        scene.reclaim(&mut client).await,
        Err(NtStatus::FILE_INVALID)
    );
}

#[tokio::test]
async fn a_handle_does_not_time_out_while_its_client_is_told_to_try_again() {
    let (scene, mut client) = Scene::new(5000, &[ShareOption::SharedUse]).await;
    let lock = LockRequest {
        lock_sequence_index: 0,
        lock_sequence_number: 0,
        file_id: scene.file_id,
        locks: vec![LockElement {
            offset: 0,
            length: 1,
            flags: LockFlags::EXCLUSIVE | LockFlags::FAIL_IMMEDIATELY,
        }],
    };
    let locked = client
        .ask(Command::Lock, body(|out| lock.encode(out)))
        .await;
    assert_eq!(locked.0.status(), NtStatus::SUCCESS);
    let mut client = scene.reconnect(client).await;
    // As the descriptor of a frozen node would.
    let holder = fs::File::options().write(true).open(scene.at("vm/disks/a"));
    let holder = holder.unwrap();
    let expiry = || {
        let open = OpenId(scene.file_id.persistent);
        (scene.rig.store).with_state(|state| state.open(open).unwrap().expires_at().unwrap())
    };
    let first = expiry();
    while expiry() == first {
        // The node closes a descriptor of the file at each try, which frees this process's lock.
        rustix::fs::fcntl_lock(&holder, rustix::fs::FlockOperation::LockExclusive).unwrap();
        let refused = scene.reclaim(&mut client).await;
        assert_eq!(refused, Err(NtStatus::FILE_NOT_AVAILABLE));
        assert!(scene.rig.store.log_time() < first.plus(60_000));
    }
    drop(holder);
    scene.reclaim(&mut client).await.unwrap();
}

#[tokio::test]
async fn a_replayed_link_does_not_collide_with_its_first_try() {
    let (scene, mut machine) = Scene::new(0, &[]).await;
    let link = FileLinkInformation {
        replace_if_exists: false,
        file_name: "b".to_owned(),
    };
    let class = FileClass::Link.to_wire();
    let request = SetInfoRequest::file(class, scene.file_id, body(|out| link.encode(out)));
    for (is_replay, expected) in [
        (false, NtStatus::SUCCESS),
        (true, NtStatus::SUCCESS),
        (false, NtStatus::OBJECT_NAME_COLLISION),
    ] {
        let mut header = machine.client.header(Command::SetInfo);
        header.flags.set(HeaderFlags::REPLAY_OPERATION, is_replay);
        let id = header.message_id;
        let message = machine.client.encode(header, |out| request.encode(out));
        machine.client.send_raw(&message).await;
        assert_eq!(machine.answer(id).await.1.0.status(), expected);
    }
}
