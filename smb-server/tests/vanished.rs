//! Files that are deleted while a CREATE is on its way from the file system into the records.
#![allow(missing_docs, reason = "a test")]
#![allow(clippy::unwrap_used, reason = "tests")]

use std::sync::{
    Arc,
    atomic::{AtomicBool, Ordering},
};

use crate::rig::{Client, Rig, open_to_all};
use persistence_model::{Command as Record, OpenRequest, Outcome, RequestedDurability, Share};
use smb_backend::{
    Backend, BackendError, Fault, FaultyBackend, MemoryBackend, Op, RelPath, Stability, When,
};
use smb_proto::{
    Command, HeaderFlags,
    context::{CreateContextRequest, DurableRequestV2, dh2q},
    message::create::{CreateRequest, CreateResponse},
};
use smb_server::{ServerConfig, StoreExt as _};
use smb_types::{
    AccessMask, CreateAction, CreateDisposition, CreateOptions, Guid, NtStatus, ShareAccess,
};

/// A server over files that the test can delete itself.
fn rig() -> (Rig, FaultyBackend) {
    let disk = FaultyBackend::new(Arc::new(open_to_all(MemoryBackend::new())));
    let below = disk.clone();
    let backends =
        move |_: &Share| -> Result<Arc<dyn Backend>, BackendError> { Ok(Arc::new(below.clone())) };
    (Rig::over(ServerConfig::default(), Arc::new(backends)), disk)
}

fn remove(files: &dyn Backend) {
    let path = RelPath::parse_smb("vm").unwrap();
    files.unlink(&path, None, Stability::Cached).unwrap();
}

/// A persistent CREATE of `vm`, for the first time or again.
async fn create(client: &mut Client, replay: bool) -> CreateResponse {
    let context = DurableRequestV2 {
        timeout_ms: 0,
        flags: dh2q::FLAG_PERSISTENT,
        create_guid: Guid([0x11; 16]),
    };
    let request = CreateRequest {
        desired_access: AccessMask::READ_DATA | AccessMask::WRITE_DATA,
        share_access: ShareAccess::ALL,
        create_disposition: CreateDisposition::OpenIf,
        name: "vm".to_owned(),
        contexts: vec![CreateContextRequest::DurableRequestV2(context)],
        ..CreateRequest::default()
    };
    let mut header = client.header(Command::Create);
    if replay {
        header.flags |= HeaderFlags::REPLAY_OPERATION;
    }
    let message = client.encode(header, |out| request.encode(out));
    client.send_raw(&message).await;
    let (header, answer) = client.receive().await.unwrap();
    assert_eq!(header.status(), NtStatus::SUCCESS);
    CreateResponse::decode(&answer).unwrap()
}

/// The client has an open of a file that has the name.
async fn assert_whole(rig: &Rig, disk: &FaultyBackend, made: &CreateResponse) {
    let there = disk.lookup(&RelPath::parse_smb("vm").unwrap()).unwrap();
    let opens = rig.store.with_state(|state| {
        let keys = state.opens().map(|open| (open.id.0, open.file.unwrap()));
        keys.collect::<Vec<_>>()
    });
    assert_eq!(opens.len(), 1);
    assert_eq!(opens[0].0, made.file_id.persistent);
    assert_eq!(opens[0].1.inode, there.metadata.key.inode);
    assert_eq!(made.create_action, CreateAction::Created);
}

#[tokio::test]
async fn a_file_that_is_deleted_before_the_records_have_it_is_made_again() {
    let (rig, disk) = rig();
    let mut client = rig.ready("data").await;
    let below = disk.clone();
    // What a CREATE asks last.
    let gone = Arc::new(AtomicBool::new(false));
    let mark = gone.clone();
    let delete = move |_, _: &str| {
        remove(&below);
        mark.store(true, Ordering::Relaxed);
    };
    disk.inject(Fault::hook(Op::Metadata, delete).on("vm"));
    let made = create(&mut client, false).await;
    assert!(gone.load(Ordering::Relaxed));
    assert_whole(&rig, &disk, &made).await;
}

#[tokio::test]
async fn a_file_that_is_about_to_be_deleted_before_the_records_have_it_is_made_again() {
    let (rig, disk) = rig();
    let mut client = rig.ready("data").await;
    let (server, store, below) = (rig.server.clone(), rig.store.clone(), disk.clone());
    let gone = Arc::new(AtomicBool::new(false));
    let mark = gone.clone();
    // Another open of the new file ends, and its deletion is due.
    let open_and_delete = move |_, _: &str| {
        let reserved = store.with_state(|state| state.opens().find_map(|o| o.request.clone()));
        let reserved = *reserved.unwrap();
        let made = below.lookup(&RelPath::parse_smb("vm").unwrap()).unwrap();
        let share = server.share_in_use(reserved.share).unwrap();
        let by = reserved.incarnation;
        let other = OpenRequest {
            file: Some(share.file_key(made.metadata.key)),
            claim: None,
            create_guid: None,
            durability: RequestedDurability::None,
            granted_access: AccessMask::DELETE,
            create_options: CreateOptions::DELETE_ON_CLOSE,
            ..reserved
        };
        let Outcome::Opened(grant) = store.apply(&Record::OpenFile(Box::new(other))) else {
            return;
        };
        let open = grant.open;
        store.apply(&Record::CloseOpen { open, by });
        let delete = store.with_state(|state| state.due_deletes().next().unwrap().id());
        let (store, below, mark) = (store.clone(), below.clone(), mark.clone());
        // Runs when the CREATE waits.
        tokio::spawn(async move {
            remove(&below);
            store.apply(&Record::DeleteDone { delete });
            mark.store(true, Ordering::Relaxed);
        });
    };
    let hook = Fault::hook(Op::Open, open_and_delete);
    disk.inject(hook.on("vm").when(When::After));
    let made = create(&mut client, false).await;
    assert!(gone.load(Ordering::Relaxed));
    assert_whole(&rig, &disk, &made).await;
}

#[tokio::test]
async fn the_mark_of_a_file_that_has_lost_its_name_refuses_no_create() {
    let (rig, disk) = rig();
    let mut holder = rig.ready("data").await;
    let request = CreateRequest {
        desired_access: AccessMask::DELETE,
        share_access: ShareAccess::ALL,
        create_disposition: CreateDisposition::Create,
        name: "vm".to_owned(),
        ..CreateRequest::default()
    };
    let made = holder.request(Command::Create, |out| request.encode(out));
    assert_eq!(made.await.0.status(), NtStatus::SUCCESS);
    let (open, by) = rig.store.with_state(|state| {
        let open = state.opens().next().unwrap();
        (open.id, open.owner.unwrap().incarnation)
    });
    let mark = Record::SetDeletePending { open, on: true, by };
    assert_eq!(rig.store.apply(&mark), Outcome::Done);
    let below = disk.clone();
    let hook = Fault::hook(Op::Open, move |_, _: &str| remove(&below));
    disk.inject(hook.on("vm").when(When::After).times(1));
    let mut client = rig.ready("data").await;
    let made = create(&mut client, false).await;
    assert_eq!(made.create_action, CreateAction::Created);
}

#[tokio::test]
async fn a_replay_opens_anew_what_went_before_its_first_answer() {
    let (rig, disk) = rig();
    let mut client = rig.ready("data").await;
    let first = create(&mut client, false).await;
    client.hang_up();
    client.served.await.unwrap();
    remove(&disk);
    let mut client = rig.ready("data").await;
    let again = create(&mut client, true).await;
    assert_ne!(again.file_id.persistent, first.file_id.persistent);
    assert_whole(&rig, &disk, &again).await;
}
