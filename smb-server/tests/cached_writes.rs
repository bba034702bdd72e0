//! A durable handle comes back with its writes, or not at all.
#![allow(missing_docs, reason = "a test")]
#![allow(clippy::unwrap_used, reason = "tests")]

use std::{sync::Arc, time::Duration};

use crate::rig::{CLIENT, Client, Rig, open_to_all};
use persistence_model::{
    Command as Record, Event, NodeId, OpenId, OpenRequest, Outcome, RequestedDurability,
    RequestedOplock, SessionId, Share, ShareId, WriteCache, WriteState,
};
use smb_backend::{
    Backend, BackendError, Fault, FaultyBackend, FileKind, Gate, MemoryBackend, Op, OpenHow,
    RelPath,
};
use smb_proto::{
    Command,
    context::{CreateContextRequest, DurableReconnectV2, DurableRequestV2},
    info::{FileClass, FileEndOfFileInformation},
    message::{
        close::CloseRequest,
        create::{CreateRequest, CreateResponse},
        flush::FlushRequest,
        set_info::SetInfoRequest,
        write::WriteRequest,
    },
};
use smb_server::{
    BackendFactory, ServerConfig, Store as _, StoreExt as _, connection_loss, store::BoxFuture,
};
use smb_types::{
    AccessMask, CreateDisposition, CreateOptions, FileAttributes, FileId, Guid, NtStatus,
    OplockLevel, ShareAccess,
};

const CREATE_GUID: Guid = Guid([0x11; 16]);
const RW: AccessMask = AccessMask(AccessMask::READ_DATA.0 | AccessMask::WRITE_DATA.0);
/// Longer than any machine needs.
const LONG: Duration = Duration::from_secs(120);

/// A file system, and what is known about the mounts of nodes that have ended.
struct Storage(FaultyBackend, Option<bool>);

impl BackendFactory for Storage {
    fn backend(&self, _: &Share) -> Result<Arc<dyn Backend>, BackendError> {
        Ok(Arc::new(self.0.clone()))
    }

    fn is_cache_alive<'a>(&'a self, _: ShareId, _: &'a WriteCache) -> BoxFuture<'a, Option<bool>> {
        Box::pin(async { self.1 })
    }
}

fn rig(is_shared: bool, is_cache_alive: Option<bool>) -> (Rig, FaultyBackend) {
    let disk = FaultyBackend::new(Arc::new(open_to_all(MemoryBackend::new())));
    let disk = if is_shared { disk.shared() } else { disk };
    let storage = Arc::new(Storage(disk.clone(), is_cache_alive));
    (Rig::over(ServerConfig::default(), storage), disk)
}

async fn create(
    client: &mut Client,
    contexts: Vec<CreateContextRequest>,
) -> Result<FileId, NtStatus> {
    let request = CreateRequest {
        desired_access: RW,
        create_disposition: CreateDisposition::OpenIf,
        requested_oplock_level: if contexts.is_empty() { 0 } else { 9 },
        name: "f".to_owned(),
        contexts,
        ..CreateRequest::default()
    };
    let mut answer = (client.request(Command::Create, |out| request.encode(out))).await;
    if answer.0.status() == NtStatus::PENDING {
        answer = client.receive().await.unwrap();
    }
    match answer.0.status() {
        NtStatus::SUCCESS => Ok(CreateResponse::decode(&answer.1).unwrap().file_id),
        status => Err(status),
    }
}

async fn open(rig: &Rig) -> (Client, FileId) {
    let mut client = rig.ready("plain").await;
    let durable = CreateContextRequest::DurableRequestV2(DurableRequestV2 {
        timeout_ms: 300_000,
        flags: 0,
        create_guid: CREATE_GUID,
    });
    let file_id = create(&mut client, vec![durable]).await.unwrap();
    (client, file_id)
}

async fn reclaim(rig: &Rig, file_id: FileId) -> Result<(Client, FileId), NtStatus> {
    let mut client = rig.ready("plain").await;
    let reconnect = CreateContextRequest::DurableReconnectV2(DurableReconnectV2 {
        file_id,
        create_guid: CREATE_GUID,
        flags: 0,
    });
    let file_id = create(&mut client, vec![reconnect]).await?;
    Ok((client, file_id))
}

async fn start_write(client: &mut Client, file_id: FileId) {
    let request = WriteRequest {
        file_id,
        data: b"block".to_vec().into(),
        ..WriteRequest::default()
    };
    let header = client.header(Command::Write);
    let message = client.encode(header, |out| request.encode(out));
    client.send_raw(&message).await;
}

async fn write(client: &mut Client, file_id: FileId) {
    start_write(client, file_id).await;
    let (header, _) = client.receive().await.unwrap();
    assert_eq!(header.status(), NtStatus::SUCCESS);
}

async fn flush(client: &mut Client, file_id: FileId) {
    let request = FlushRequest { file_id };
    let (header, _) = (client.request(Command::Flush, |out| request.encode(out))).await;
    assert_eq!(header.status(), NtStatus::SUCCESS);
}

/// The recorded state, and the number of the report that has set it.
fn recorded(rig: &Rig, file_id: FileId) -> Option<(WriteState, u64)> {
    rig.store.with_state(|state| {
        let writes = state.cached_writes(OpenId(file_id.persistent))?;
        Some((writes.state, writes.report))
    })
}

async fn until(mut is_so: impl FnMut() -> bool) {
    let wait = async {
        while !is_so() {
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
    };
    tokio::time::timeout(LONG, wait).await.unwrap();
}

/// A durable handle of a node that has died while it may have had unsynced writes.
fn left_by_dead_node(rig: &Rig, disk: &FaultyBackend, boot_id: &str) -> FileId {
    let path = RelPath::parse_smb("f").unwrap();
    let made = disk.open(&path, &OpenHow::create_new(FileKind::File));
    let key = made.unwrap().metadata.key;
    let (addresses, user, share) = rig.store.with_state(|state| {
        (
            state.node(NodeId(1)).unwrap().addresses.clone(),
            state.user_by_name("alice").unwrap().sid.clone(),
            state.share_by_name("plain").unwrap().id,
        )
    });
    let node = NodeId(2);
    let Outcome::Joined { incarnation } = rig.store.apply(&Record::NodeJoin {
        node,
        name: "b".to_owned(),
        addresses,
        boot_id: boot_id.to_owned(),
    }) else {
        panic!("a second node can join")
    };
    let session = SessionId::of(incarnation, 1);
    rig.store.apply(&Record::SessionOpen {
        session,
        node,
        incarnation,
        client_guid: CLIENT,
        user: user.clone(),
        user_name: "alice".to_owned(),
        client_address: String::new(),
        previous_session: None,
    });
    let request = OpenRequest {
        node,
        incarnation,
        session,
        share,
        client_guid: CLIENT,
        create_guid: Some(CREATE_GUID),
        user,
        file: Some(persistence_model::FileKey {
            volume: key.volume,
            inode: key.inode,
            generation: key.generation,
            stream: 0,
        }),
        path: "f".to_owned(),
        claim: None,
        is_directory: false,
        desired_access: RW,
        granted_access: RW,
        share_access: ShareAccess::ALL,
        create_options: CreateOptions::NONE,
        file_attributes: FileAttributes::NONE,
        overwrites: false,
        oplock: RequestedOplock::Level(OplockLevel::Batch),
        durability: RequestedDurability::V2 { timeout_ms: 0 },
        app_instance: None,
        replay: false,
        dialect_3x: true,
    };
    let Outcome::Opened(grant) = rig.store.apply(&Record::OpenFile(Box::new(request))) else {
        panic!("the file is not in use")
    };
    rig.store.apply(&Record::NodeEnd {
        node,
        incarnation,
        at_most: u32::MAX,
    });
    FileId {
        persistent: grant.open.0,
        volatile: 1,
    }
}

#[tokio::test]
async fn the_handle_of_a_dead_node_is_reclaimed_only_if_its_cache_has_survived() {
    // The boot id of the rig's node is empty.
    for (is_shared, boot_id, is_cache_alive, refusal) in [
        (false, "", None, None),
        (false, "before", Some(true), Some(NtStatus::FILE_INVALID)),
        (true, "other", Some(true), None),
        (true, "", Some(false), Some(NtStatus::FILE_INVALID)),
        (true, "", None, Some(NtStatus::FILE_NOT_AVAILABLE)),
    ] {
        let (rig, disk) = rig(is_shared, is_cache_alive);
        let file_id = left_by_dead_node(&rig, &disk, boot_id);
        let mut events = rig.store.watch();
        disk.inject(Fault::hook(Op::Flush, |_, _| {}));
        assert_eq!(reclaim(&rig, file_id).await.err(), refusal);
        assert!(refusal.is_some() || disk.waiting() == 0, "it is synced");
        let is_named = std::iter::from_fn(|| events.next_ready().unwrap())
            .any(|event| matches!(&*event, Event::WritesLost { path, .. } if path == "f"));
        assert_eq!(is_named, refusal == Some(NtStatus::FILE_INVALID));
    }
}

#[tokio::test]
async fn a_node_syncs_the_handle_of_a_lost_connection_and_reports_a_failure() {
    let (rig, disk) = rig(true, None);
    let (mut client, file_id) = open(&rig).await;
    write(&mut client, file_id).await;
    disk.inject(Fault::hook(Op::Flush, |_, _| {}));
    client.hang_up();
    client.served.await.unwrap();
    assert_eq!(disk.waiting(), 0);
    let (mut client, file_id) = reclaim(&rig, file_id).await.unwrap();
    write(&mut client, file_id).await;
    assert_eq!(recorded(&rig, file_id).unwrap().0, WriteState::Unsynced);
    disk.inject(Fault::io(Op::Flush));
    client.hang_up();
    client.served.await.unwrap();
    let refusal = reclaim(&rig, file_id).await.err();
    assert_eq!(refusal, Some(NtStatus::FILE_INVALID));
}

#[tokio::test(start_paused = true)]
async fn a_quiet_handle_is_recorded_as_synced_until_its_next_change() {
    let (rig, _disk) = rig(true, None);
    let (mut client, file_id) = open(&rig).await;
    let is_synced = || matches!(recorded(&rig, file_id), Some((WriteState::Synced, _)));
    write(&mut client, file_id).await;
    tokio::time::sleep(LONG).await;
    assert_eq!(recorded(&rig, file_id), None, "a write needs no command");
    flush(&mut client, file_id).await;
    until(is_synced).await;
    write(&mut client, file_id).await;
    let first = recorded(&rig, file_id);
    assert!(!is_synced());
    for _ in 0..50 {
        flush(&mut client, file_id).await;
        write(&mut client, file_id).await;
    }
    tokio::time::sleep(LONG).await;
    assert_eq!(recorded(&rig, file_id), first);
    flush(&mut client, file_id).await;
    until(is_synced).await;
    let size = FileEndOfFileInformation { end_of_file: 1 }.to_bytes();
    let request = SetInfoRequest::file(FileClass::EndOfFile.to_wire(), file_id, size);
    (client.request(Command::SetInfo, |out| request.encode(out))).await;
    assert!(!is_synced());
}

/// The store of a real node records the end when the write has returned, or after an eviction.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_write_that_hangs_in_a_dropped_share_keeps_no_handle() {
    for is_durable in [true, false] {
        let (rig, disk) = rig(true, None);
        let (mut client, file_id) = if is_durable {
            open(&rig).await
        } else {
            let mut client = rig.ready("plain").await;
            let file_id = create(&mut client, Vec::new()).await.unwrap();
            (client, file_id)
        };
        let gate = Gate::default();
        disk.inject(Fault::hang(Op::Write, &gate).times(1));
        start_write(&mut client, file_id).await;
        until(|| disk.waiting() == 0).await;
        let share = (rig.store).with_state(|state| state.share_by_name("plain").unwrap().id);
        connection_loss::drop_share(&rig.server, share);
        let open = OpenId(file_id.persistent);
        let is_released =
            || (rig.store).with_state(|state| state.open(open).is_none_or(|o| o.is_detached()));
        let released = futures::FutureExt::catch_unwind(std::panic::AssertUnwindSafe(async {
            until(is_released).await;
            reclaim(&rig, file_id).await.is_ok()
        }));
        let is_reclaimed = released.await;
        gate.open();
        assert_eq!(is_reclaimed.unwrap(), is_durable);
    }
}

#[tokio::test(start_paused = true)]
async fn a_handle_whose_session_ends_during_its_close_is_reclaimed() {
    let (rig, disk) = rig(false, None);
    let (mut client, file_id) = open(&rig).await;
    write(&mut client, file_id).await;
    let store = Arc::clone(&rig.store);
    // As a logon at another node does.
    disk.inject(Fault::hook(Op::Finish, move |_, _| {
        let session = store.with_state(|state| state.sessions().next().unwrap().id);
        let why = persistence_model::DisconnectReason::Logoff;
        store.apply(&Record::DisconnectOpens { session, why });
    }));
    let close = CloseRequest {
        file_id,
        ..CloseRequest::default()
    };
    client
        .request(Command::Close, |out| close.encode(out))
        .await;
    assert_eq!(reclaim(&rig, file_id).await.err(), None);
}
