//! The server's own open, which keeps clients from a file while it is replaced.
#![allow(clippy::unwrap_used, reason = "tests")]

use std::path::Path;

use smb_backend::{Backend as _, FileKey, PosixBackend, RelPath};
use smb_proto::{
    Command,
    message::create::{CreateRequest, CreateResponse},
};
use smb_server::{Refusal, StoreExt as _, exclusive_open::ExclusiveOpen};
use smb_types::{AccessMask, NtStatus};

use crate::rig::{
    Rig,
    machine::{Machine, body, existing, plain},
    requests::on_disk,
};

fn key(root: &Path, name: &str) -> FileKey {
    let backend = PosixBackend::open_root(root).unwrap();
    backend.key_at(&RelPath::parse_smb(name).unwrap()).unwrap()
}

async fn exclusive(rig: &Rig, root: &Path) -> Result<ExclusiveOpen, Refusal> {
    let share = rig.server.share("plain").await.unwrap();
    let file = (RelPath::parse_smb("disk").unwrap(), key(root, "disk"));
    ExclusiveOpen::open(&rig.server, share, file, "test").await
}

fn attributes_only() -> CreateRequest {
    CreateRequest {
        desired_access: AccessMask::READ_ATTRIBUTES,
        ..existing("DISK")
    }
}

#[tokio::test]
async fn any_open_of_a_client_prevents_the_replacement() {
    let directory = tempfile::tempdir().unwrap();
    let (root, in_use) = (directory.path(), NtStatus::SHARING_VIOLATION);
    let rig = on_disk(root);
    let mut client = Machine::new(&rig, 1, "plain").await;
    let file = client.open(&plain("disk")).await;
    assert_eq!(exclusive(&rig, root).await.unwrap_err().status, in_use);
    client.close(file).await;

    let held = exclusive(&rig, root).await.unwrap();
    assert_eq!(client.create(&existing("disk")).await, Err(in_use));
    client.open(&attributes_only()).await;
    let refused = held.hold_name(key(root, "")).await;
    assert_eq!(refused.unwrap_err().status, in_use);
    held.close(false).await;
    client.open(&existing("disk")).await;
    assert_eq!(rig.store.with_state(|state| state.sessions().count()), 1);
}

#[tokio::test]
async fn an_open_during_the_replacement_gets_the_new_file() {
    let directory = tempfile::tempdir().unwrap();
    let root = directory.path();
    let rig = on_disk(root);
    let mut client = Machine::new(&rig, 1, "plain").await;
    for name in ["disk", "copy"] {
        let file = client.open(&plain(name)).await;
        client.close(file).await;
    }
    std::fs::write(root.join("copy"), "new").unwrap();
    let held = exclusive(&rig, root).await.unwrap();
    let guard = held.hold_name(key(root, "")).await.unwrap();
    let create = body(|out| attributes_only().encode(out));
    let ids = client.send(vec![(Command::Create, create)]).await;
    while rig.server.waits.list().is_empty() {
        tokio::task::yield_now().await;
    }
    std::fs::rename(root.join("copy"), root.join("disk")).unwrap();
    drop(guard);
    held.close(true).await;
    let (_, (_, answer)) = client.answer(ids[0]).await;
    assert_eq!(CreateResponse::decode(&answer).unwrap().end_of_file, 3);
}
