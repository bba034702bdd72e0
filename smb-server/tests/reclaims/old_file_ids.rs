//! Requests with the FileId of an earlier session, as Linux sends them after a failover.

use persistence_model::{OpenId, ShareOption};
use smb_proto::{
    Command,
    message::{
        flush::FlushRequest,
        lock::{LockElement, LockFlags, LockRequest},
    },
};
use smb_server::StoreExt as _;
use smb_types::{FileId, NtStatus};

use super::Scene;
use crate::rig::machine::{Machine, body, close, existing, plain};

fn flush_of(file_id: FileId) -> Vec<u8> {
    body(|out| FlushRequest { file_id }.encode(out))
}

async fn flush(client: &mut Machine, file_id: FileId) -> NtStatus {
    client
        .ask(Command::Flush, flush_of(file_id))
        .await
        .0
        .status()
}

async fn lock(client: &mut Machine, file_id: FileId, flags: LockFlags) -> NtStatus {
    lock_list(client, file_id, &[flags]).await
}

/// One request with an element for the same byte for each of the flags.
async fn lock_list(client: &mut Machine, file_id: FileId, list: &[LockFlags]) -> NtStatus {
    let element = |&flags| LockElement {
        offset: 1,
        length: 1,
        flags,
    };
    let request = LockRequest {
        file_id,
        locks: list.iter().map(element).collect(),
        ..LockRequest::default()
    };
    let request = body(|out| request.encode(out));
    client.ask(Command::Lock, request).await.0.status()
}

const EXCLUSIVE: LockFlags = LockFlags(LockFlags::EXCLUSIVE.0 | LockFlags::FAIL_IMMEDIATELY.0);
const SHARED: LockFlags = LockFlags(LockFlags::SHARED.0 | LockFlags::FAIL_IMMEDIATELY.0);

/// A new session in which the handle cannot get its old volatile id by chance.
async fn come_back(scene: &Scene, old: Machine) -> Machine {
    let mut client = scene.reconnect(old).await;
    let first = client.open(&plain("first")).await;
    assert_eq!(first.volatile, scene.file_id.volatile);
    client
}

#[tokio::test]
async fn the_old_id_works_without_a_reclaim_until_its_close() {
    let (scene, client) = Scene::new(0, &[]).await;
    let (mut client, old) = (come_back(&scene, client).await, scene.file_id);
    client.write(old, 0, b"new").await.unwrap();
    assert_eq!(flush(&mut client, old).await, NtStatus::SUCCESS);
    assert_eq!(client.read(old).await, b"new\n");
    client.close(old).await;
    assert_eq!(flush(&mut client, old).await, NtStatus::FILE_CLOSED);
    let gone = scene.reclaim(&mut client).await;
    assert_eq!(gone, Err(NtStatus::OBJECT_NAME_NOT_FOUND));
}

#[tokio::test]
async fn the_old_id_works_before_beside_and_after_one_reclaim() {
    for flushes_before in 0..3 {
        let (scene, client) = Scene::new(0, &[]).await;
        let (mut client, old) = (come_back(&scene, client).await, scene.file_id);
        let mut sent = Vec::new();
        for _ in 0..flushes_before {
            sent.extend(client.send(vec![(Command::Flush, flush_of(old))]).await);
        }
        let new = scene.reclaim(&mut client).await.unwrap();
        for id in sent {
            assert_eq!(client.answer(id).await.1.0.status(), NtStatus::SUCCESS);
        }
        assert_ne!(new, old);
        assert_eq!(client.read(new).await, client.read(old).await);
        let in_use = scene.reclaim(&mut client).await;
        assert_eq!(in_use, Err(NtStatus::OBJECT_NAME_NOT_FOUND));
    }
}

#[tokio::test]
async fn another_client_cannot_use_or_close_the_old_id() {
    let (scene, client) = Scene::new(0, &[]).await;
    let (mut own, old) = (come_back(&scene, client).await, scene.file_id);
    let mut other = Machine::new(&scene.rig, 2, "data").await;
    assert_eq!(flush(&mut other, old).await, NtStatus::FILE_CLOSED);
    let refused = other.ask(Command::Close, close(old)).await;
    assert_eq!(refused.0.status(), NtStatus::FILE_CLOSED);
    let exists = || (scene.rig.store).with_state(|it| it.open(OpenId(old.persistent)).is_some());
    assert!(exists());
    own.close(old).await;
    assert!(!exists());
}

// MS-SMB2 3.3.5.11
#[tokio::test]
async fn both_halves_of_an_id_count_in_the_session_that_has_opened_it() {
    let (scene, mut client) = Scene::new(0, &[]).await;
    let mut wrong = scene.file_id;
    wrong.volatile += 1;
    assert_eq!(flush(&mut client, wrong).await, NtStatus::FILE_CLOSED);
}

#[tokio::test]
async fn a_lock_or_unlock_without_a_sequence_may_be_repeated_once_after_a_reclaim() {
    let (scene, mut client) = Scene::new(0, &[]).await;
    let old = scene.file_id;
    assert_eq!(lock(&mut client, old, EXCLUSIVE).await, NtStatus::SUCCESS);
    // A request that does not wait tests whether the lock has survived.
    client = come_back(&scene, client).await;
    assert_eq!(
        lock(&mut client, old, EXCLUSIVE).await,
        NtStatus::LOCK_NOT_GRANTED
    );
    client = come_back(&scene, client).await;
    assert_eq!(
        lock(&mut client, old, LockFlags::EXCLUSIVE).await,
        NtStatus::SUCCESS
    );
    assert_eq!(
        lock(&mut client, old, LockFlags::UNLOCK).await,
        NtStatus::SUCCESS
    );
    client = come_back(&scene, client).await;
    for expected in [NtStatus::SUCCESS, NtStatus::RANGE_NOT_LOCKED] {
        assert_eq!(lock(&mut client, old, LockFlags::UNLOCK).await, expected);
    }
}

/// The requests of QEMU's image locking through Linux, whose F_OFD_GETLK locks and unlocks.
#[tokio::test]
async fn advisory_locks_stop_only_the_locks_of_others() {
    let (scene, mut first) = Scene::new(0, &[ShareOption::AdvisoryLocks]).await;
    let image = scene.file_id;
    for flags in [SHARED, EXCLUSIVE, LockFlags::UNLOCK] {
        assert_eq!(lock(&mut first, image, flags).await, NtStatus::SUCCESS);
    }
    first.write(image, 0, b"new").await.unwrap();
    // A second process on the same host is refused, and does not take the first one's lock along.
    assert_eq!(lock(&mut first, image, SHARED).await, NtStatus::SUCCESS);
    assert_eq!(
        lock(&mut first, image, EXCLUSIVE).await,
        NtStatus::LOCK_NOT_GRANTED
    );
    assert_eq!(
        lock_list(&mut first, image, &[LockFlags::UNLOCK; 2]).await,
        NtStatus::SUCCESS
    );
    let mut second = Machine::new(&scene.rig, 2, "data").await;
    let same = second.open(&existing(r"vm\disks\a")).await;
    assert_eq!(lock(&mut second, same, SHARED).await, NtStatus::SUCCESS);
    let tested = lock(&mut second, same, EXCLUSIVE).await;
    assert_eq!(tested, NtStatus::LOCK_NOT_GRANTED);
    first.write(image, 0, b"own").await.unwrap();

    // Linux would open the file again after OBJECT_NAME_NOT_FOUND.
    first.close(image).await;
    assert_eq!(scene.reclaim(&mut first).await, Err(NtStatus::FILE_INVALID));
}
