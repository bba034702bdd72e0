//! What shared storage does to handles: reclaims that wait for a dead machine, and file descriptors
//! that die while their mount lives.
#![allow(missing_docs, reason = "a test")]
#![allow(clippy::unwrap_used, reason = "tests")]

use std::{io, sync::Arc, time::Duration};

use crate::rig::{Client, Rig, open_to_all};
use persistence_model::{OpenId, Share};
use smb_backend::{
    Backend, BackendError, Fault, FaultyBackend, FileKind, Gate, MemoryBackend, Op, OpenHow,
    RelPath, Stability,
};
use smb_proto::{
    Command,
    context::{CreateContextRequest, DurableReconnectV2, DurableRequestV2, dh2q},
    message::{
        create::{CreateRequest, CreateResponse},
        write::WriteRequest,
    },
};
use smb_server::{ServerConfig, StoreExt as _};
use smb_types::{AccessMask, CreateDisposition, FileId, Guid, NtStatus, ShareAccess};

const CLIENT: Guid = Guid([7; 16]);
const CREATE_GUID: Guid = Guid([0x11; 16]);
/// Longer than any machine needs.
const LONG: Duration = Duration::from_secs(120);

fn rig() -> (Rig, FaultyBackend) {
    let disk = FaultyBackend::new(Arc::new(open_to_all(MemoryBackend::new()))).shared();
    let below = disk.clone();
    let backends =
        move |_: &Share| -> Result<Arc<dyn Backend>, BackendError> { Ok(Arc::new(below.clone())) };
    (Rig::over(ServerConfig::default(), Arc::new(backends)), disk)
}

async fn create(client: &mut Client, context: CreateContextRequest) -> FileId {
    try_create(client, context).await.unwrap()
}

async fn try_create(
    client: &mut Client,
    context: CreateContextRequest,
) -> Result<FileId, NtStatus> {
    let request = CreateRequest {
        desired_access: AccessMask::READ_DATA | AccessMask::WRITE_DATA,
        share_access: ShareAccess::ALL,
        create_disposition: CreateDisposition::OpenIf,
        name: "vm".to_owned(),
        contexts: vec![context],
        ..CreateRequest::default()
    };
    let (header, answer) = client
        .request(Command::Create, |out| request.encode(out))
        .await;
    match header.status() {
        NtStatus::SUCCESS => Ok(CreateResponse::decode(&answer).unwrap().file_id),
        status => Err(status),
    }
}

async fn open(rig: &Rig, timeout_ms: u32) -> (Client, FileId) {
    let mut client = rig.connect_as(CLIENT, "data").await;
    let context = CreateContextRequest::DurableRequestV2(DurableRequestV2 {
        timeout_ms,
        flags: dh2q::FLAG_PERSISTENT,
        create_guid: CREATE_GUID,
    });
    let file_id = create(&mut client, context).await;
    (client, file_id)
}

fn reconnect(file_id: FileId) -> CreateContextRequest {
    CreateContextRequest::DurableReconnectV2(DurableReconnectV2 {
        file_id,
        create_guid: CREATE_GUID,
        flags: dh2q::FLAG_PERSISTENT,
    })
}

/// The status of a write; None when the connection ends instead.
async fn write(client: &mut Client, file_id: FileId) -> Option<NtStatus> {
    let request = WriteRequest {
        file_id,
        data: b"block".to_vec().into(),
        ..WriteRequest::default()
    };
    let answer = client
        .try_request(Command::Write, |out| request.encode(out))
        .await;
    answer.map(|(header, _)| header.status())
}

fn stale(op: Op) -> Fault {
    let error = |path: &str| BackendError::Io {
        op: "pwrite",
        path: path.to_owned(),
        source: io::Error::from_raw_os_error(rustix::io::Errno::STALE.raw_os_error()),
    };
    Fault::error(op, error).times(1)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_handle_does_not_time_out_while_its_reclaim_waits_in_the_file_system() {
    let (rig, disk) = rig();
    let (mut client, file_id) = open(&rig, 1000).await;
    client.hang_up();
    client.served.await.unwrap();
    let expiry = || {
        let open = OpenId(file_id.persistent);
        rig.store
            .with_state(|state| state.open(open).unwrap().expires_at().unwrap())
    };
    let (first, gate) = (expiry(), Gate::default());
    disk.inject(Fault::hang(Op::Open, &gate));
    let mut client = rig.connect_as(CLIENT, "data").await;
    let reclaim = tokio::spawn(async move { create(&mut client, reconnect(file_id)).await });
    let moved_on = async {
        while expiry() < first.plus(1000) {
            tokio::task::yield_now().await;
        }
    };
    let moved_on = tokio::time::timeout(LONG, moved_on).await;
    gate.open();
    moved_on.unwrap();
    assert_eq!(reclaim.await.unwrap().persistent, file_id.persistent);
}

#[tokio::test]
async fn a_client_whose_descriptor_has_died_reclaims_its_handle_and_sees_no_error() {
    let (rig, disk) = rig();
    let (mut client, file_id) = open(&rig, 0).await;
    disk.inject(stale(Op::Write));
    assert_eq!(write(&mut client, file_id).await, None);
    client.served.await.unwrap();
    let mut client = rig.connect_as(CLIENT, "data").await;
    let file_id = create(&mut client, reconnect(file_id)).await;
    assert_eq!(write(&mut client, file_id).await, Some(NtStatus::SUCCESS));
}

#[tokio::test(start_paused = true)]
async fn a_reclaim_that_meets_an_error_of_the_storage_can_be_repeated() {
    for op in [Op::Open, Op::Metadata] {
        for fault in [stale(op), Fault::io(op)] {
            let (rig, disk) = rig();
            let (mut client, file_id) = open(&rig, 0).await;
            client.hang_up();
            client.served.await.unwrap();
            let mut client = rig.connect_as(CLIENT, "data").await;
            disk.inject(fault.times(2));
            for _ in 0..2 {
                let refused = try_create(&mut client, reconnect(file_id)).await;
                assert_eq!(refused, Err(NtStatus::FILE_NOT_AVAILABLE), "{op:?}");
            }
            let reclaimed = create(&mut client, reconnect(file_id)).await;
            assert_eq!(write(&mut client, reclaimed).await, Some(NtStatus::SUCCESS));
            let in_use = try_create(&mut client, reconnect(file_id)).await;
            assert_eq!(in_use, Err(NtStatus::OBJECT_NAME_NOT_FOUND));
        }
    }
}

#[tokio::test]
async fn errors_that_a_reclaim_would_not_mend_reach_the_client() {
    let (rig, disk) = rig();
    let (mut client, file_id) = open(&rig, 0).await;
    disk.inject(Fault::io(Op::Write).times(1));
    assert_eq!(
        write(&mut client, file_id).await,
        Some(NtStatus::IO_DEVICE_ERROR)
    );
    // Another machine has deleted the file outside SMB.
    let path = RelPath::parse_smb("vm").unwrap();
    disk.unlink(&path, None, Stability::Cached).unwrap();
    disk.inject(stale(Op::Write));
    assert_eq!(
        write(&mut client, file_id).await,
        Some(NtStatus::FILE_INVALID)
    );
}

#[tokio::test(start_paused = true)]
async fn a_file_that_no_search_finds_is_reclaimed_by_its_kernel_file_handle() {
    let (volume, at) = (MemoryBackend::new(), |path| {
        RelPath::parse_smb(path).unwrap()
    });
    let how = OpenHow::create_new(FileKind::Directory);
    volume.open(&at("share"), &how).unwrap();
    let share = open_to_all(volume.subtree(&at("share")).unwrap());
    let backends =
        move |_: &Share| -> Result<Arc<dyn Backend>, BackendError> { Ok(Arc::new(share.clone())) };
    let rig = Rig::over(ServerConfig::default(), Arc::new(backends));
    let (mut client, file_id) = open(&rig, 0).await;
    tokio::time::sleep(Duration::from_secs(5)).await;
    (volume.rename(&at(r"share\vm"), &at("away"), false, Stability::Cached)).unwrap();
    client.hang_up();
    client.served.await.unwrap();

    let mut client = rig.connect_as(CLIENT, "data").await;
    let file_id = create(&mut client, reconnect(file_id)).await;
    assert_eq!(write(&mut client, file_id).await, Some(NtStatus::SUCCESS));
    assert!(volume.lookup(&at("away")).unwrap().metadata.size > 0);
}
