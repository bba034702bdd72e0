//! A client and its own kernel lease, on a share with `shared-use`.
#![allow(missing_docs, reason = "a test")]
#![allow(clippy::unwrap_used, reason = "tests")]

use persistence_model::ShareOption;
use rustix::fs::{FlockOperation, fcntl_lock};
use smb_proto::{
    Command,
    context::{CreateContextRequest, DurableReconnectV2, DurableRequestV2, dh2q},
    info::{FileRenameInformation, RenameFlags},
    message::{
        lock::{LockElement, LockFlags, LockRequest},
        set_info::SetInfoRequest,
    },
};
use smb_types::{AccessMask, FileId, Guid, LeaseState, NtStatus, ShareAccess};

use crate::rig::{
    machine::{Machine, body, kept},
    requests::on_disk,
};

async fn lock_shared(client: &mut Machine, file_id: FileId) {
    let request = LockRequest {
        lock_sequence_index: 0,
        lock_sequence_number: 0,
        file_id,
        locks: vec![LockElement {
            offset: 0,
            length: 1,
            flags: LockFlags::SHARED | LockFlags::FAIL_IMMEDIATELY,
        }],
    };
    let answer = client.ask(Command::Lock, body(|out| request.encode(out)));
    assert_eq!(answer.await.0.status(), NtStatus::SUCCESS);
}

#[tokio::test(flavor = "multi_thread")]
async fn opens_with_one_lease_key_keep_their_lease_until_a_program_opens_the_file() {
    let directory = tempfile::tempdir().unwrap();
    let rig = on_disk(directory.path());
    rig.set_option("plain", ShareOption::SharedUse);
    let mut client = Machine::new(&rig, 1, "plain").await;
    let mut opens = Vec::new();
    for _ in 0..3 {
        opens.push(client.open(&kept("report", 5)).await);
    }
    lock_shared(&mut client, opens[0]).await;
    lock_shared(&mut client, opens[1]).await;
    // The kernel lease and the second open's lock outlast the open that took the lease.
    client.close(opens[0]).await;
    assert_eq!(client.breaks, []);
    let path = directory.path().join("report");
    let program = tokio::task::spawn_blocking(|| std::fs::File::options().write(true).open(path));
    let notice = client.next_break().await;
    assert_eq!(notice.current_state, LeaseState::RWH);
    client.acknowledge(&notice).await;
    let file = program.await.unwrap().unwrap();
    assert!(fcntl_lock(&file, FlockOperation::NonBlockingLockExclusive).is_err());
    client.close(opens[1]).await;
    fcntl_lock(&file, FlockOperation::NonBlockingLockExclusive).unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn the_rename_of_the_unnamed_stream_waits_for_the_break_of_its_own_lease() {
    let directory = tempfile::tempdir().unwrap();
    let rig = on_disk(directory.path());
    rig.set_option("plain", ShareOption::SharedUse);
    let mut client = Machine::new(&rig, 1, "plain").await;
    let mut create = kept("report", 5);
    create.desired_access |= AccessMask::DELETE;
    let file = client.open(&create).await;
    let rename = FileRenameInformation {
        flags: RenameFlags::NONE,
        file_name: ":zone".to_owned(),
    };
    let request = SetInfoRequest::file(10, file, body(|out| rename.encode(out)));
    let sent = client.send(vec![(Command::SetInfo, body(|out| request.encode(out)))]);
    let ids = sent.await;
    let notice = client.next_break().await;
    client.acknowledge(&notice).await;
    assert_eq!(client.statuses(&ids).await, [NtStatus::SUCCESS]);
}

#[tokio::test(start_paused = true)]
async fn an_open_that_waits_for_a_disconnected_client_lets_it_come_back() {
    let directory = tempfile::tempdir().unwrap();
    let rig = on_disk(directory.path());
    rig.set_option("data", ShareOption::SharedUse);
    let (create_guid, flags) = (Guid([1; 16]), dh2q::FLAG_PERSISTENT);
    let with = |context| {
        let mut request = kept("report", 5);
        request.contexts.push(context);
        request
    };
    let mut first = Machine::new(&rig, 1, "data").await;
    let durable = DurableRequestV2 {
        timeout_ms: 20_000,
        flags,
        create_guid,
    };
    let file_id = (first.open(&with(CreateContextRequest::DurableRequestV2(durable)))).await;
    first.client.hang_up();
    first.client.served.await.unwrap();

    let mut other = Machine::new(&rig, 2, "data").await;
    let mut exclusive = kept("report", 6);
    exclusive.share_access = ShareAccess::NONE;
    let sent = other.send(vec![(Command::Create, body(|out| exclusive.encode(out)))]);
    let ids = sent.await;
    other.listen().await;
    assert_eq!(other.pending, ids);

    let mut back = Machine::new(&rig, 1, "data").await;
    let reconnect = DurableReconnectV2 {
        file_id,
        create_guid,
        flags,
    };
    let file_id = (back.open(&with(CreateContextRequest::DurableReconnectV2(reconnect)))).await;
    back.close(file_id).await;
    assert_eq!(other.statuses(&ids).await, [NtStatus::SUCCESS]);
}

#[tokio::test(start_paused = true)]
async fn a_kernel_lock_that_is_not_recorded_refuses_no_client_at_once() {
    let directory = tempfile::tempdir().unwrap();
    let rig = on_disk(directory.path());
    rig.set_option("plain", ShareOption::SharedUse);
    let other = std::fs::File::create(directory.path().join("db")).unwrap();
    other
        .set_permissions(std::os::unix::fs::PermissionsExt::from_mode(0o666))
        .unwrap();
    let mut client = Machine::new(&rig, 1, "plain").await;
    let first = client.open(&kept("db", 5)).await;
    client.open(&kept("db", 5)).await;
    // As the LOCK of another open does before the records refuse it.
    fcntl_lock(&other, FlockOperation::NonBlockingLockExclusive).unwrap();
    let mut lock = std::pin::pin!(lock_shared(&mut client, first));
    let commit = std::time::Duration::from_millis(200);
    assert!(tokio::time::timeout(commit, &mut lock).await.is_err());
    drop(other);
    lock.await;
}
