//! Local programs change files that clients cache, on a share with default settings.
#![allow(missing_docs, reason = "a test")]
#![allow(clippy::unwrap_used, reason = "tests")]

use std::time::Duration;

use persistence_model::{OpenId, State};
use smb_proto::{
    Command,
    context::{CreateContextRequest, DurableReconnectV2, DurableRequestV2, dh2q},
    info::{FileClass, FileEndOfFileInformation, FileRenameInformation, RenameFlags},
    message::{
        create::CreateRequest,
        lock::{LockElement, LockFlags, LockRequest},
        set_info::SetInfoRequest,
    },
};
use smb_server::StoreExt as _;
use smb_types::{AccessMask, CreateDisposition, FileId, Guid, LeaseState, NtStatus};

use crate::rig::{
    Rig,
    machine::{Machine, body, kept, plain},
    requests::on_disk,
};

fn resize(file: FileId, end_of_file: u64) -> SetInfoRequest {
    let size = FileEndOfFileInformation { end_of_file };
    SetInfoRequest::file(20, file, body(|out| size.encode(out)))
}

#[tokio::test(flavor = "multi_thread")]
async fn the_write_back_of_an_older_cache_fails() {
    let directory = tempfile::tempdir().unwrap();
    let (rig, path) = (on_disk(directory.path()), directory.path().join("report"));
    let mut client = Machine::new(&rig, 1, "plain").await;
    let file = client.open(&kept("report", 5)).await;
    client.write(file, 0, b"first").await.unwrap();
    std::fs::write(&path, "local").unwrap();
    // The client has not heard of the break yet.
    let refused = Err(NtStatus::FILE_INVALID);
    assert_eq!(client.write(file, 0, b"stale").await, refused);
    let notice = client.next_break().await;
    client.acknowledge(&notice).await;
    assert_eq!(client.set(&resize(file, 1)).await, refused);
    assert_eq!(std::fs::read(&path).unwrap(), b"local");

    client.close(file).await;
    let file = client.open(&kept("report", 5)).await;
    client.write(file, 0, b"fresh").await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn a_change_or_a_replacement_breaks_the_lease() {
    let directory = tempfile::tempdir().unwrap();
    let rig = on_disk(directory.path());
    let mut client = Machine::new(&rig, 1, "plain").await;
    for (name, key, written) in [("edited", 1, "edited"), ("replaced", 2, "new")] {
        let file = client.open(&kept(name, key)).await;
        let written = directory.path().join(written);
        std::fs::write(&written, "local").unwrap();
        std::fs::rename(written, directory.path().join(name)).unwrap();
        let notice = client.next_break().await;
        let states = (notice.current_state, notice.new_state);
        assert_eq!(states, (LeaseState::RWH, LeaseState::NONE));
        client.acknowledge(&notice).await;
        client.write(file, 0, b"uncached").await.unwrap();
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn the_changes_of_the_server_and_local_reads_break_nothing() {
    let directory = tempfile::tempdir().unwrap();
    let rig = on_disk(directory.path());
    let mut client = Machine::new(&rig, 1, "plain").await;
    let file = client.open(&kept("report", 5)).await;
    let stream = client.open(&plain("report:zone")).await;
    client.write(stream, 0, b"3").await.unwrap();
    client.close(stream).await;
    let overwrite = CreateRequest {
        create_disposition: CreateDisposition::OverwriteIf,
        ..kept("report", 5)
    };
    for round in 0..50 {
        let second = client.open(&overwrite).await;
        client.write(second, round, b"data").await.unwrap();
        client.set(&resize(second, 1 << 20)).await.unwrap();
        client.close(second).await;
        std::fs::read(directory.path().join("report")).unwrap();
        client.write(file, 0, b"data").await.unwrap();
    }
    assert_eq!(client.breaks, []);
}

const GUID: Guid = Guid([0x11; 16]);

fn persistent(mut request: CreateRequest) -> CreateRequest {
    let context = DurableRequestV2 {
        timeout_ms: 0,
        flags: dh2q::FLAG_PERSISTENT,
        create_guid: GUID,
    };
    (request.contexts).push(CreateContextRequest::DurableRequestV2(context));
    request
}

async fn until(rig: &Rig, is_so: impl Fn(&State) -> bool) {
    let wait = async {
        while !rig.store.with_state(&is_so) {
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
    };
    let limit = Duration::from_secs(30);
    tokio::time::timeout(limit, wait).await.unwrap();
}

async fn lock(client: &mut Machine, file_id: FileId) {
    let request = LockRequest {
        lock_sequence_index: 0,
        lock_sequence_number: 0,
        file_id,
        locks: vec![LockElement {
            offset: 100,
            length: 1,
            flags: LockFlags::EXCLUSIVE | LockFlags::FAIL_IMMEDIATELY,
        }],
    };
    let answer = client.ask(Command::Lock, body(|out| request.encode(out)));
    assert_eq!(answer.await.0.status(), NtStatus::SUCCESS);
}

#[derive(Clone, Copy, Debug, PartialEq)]
enum Writer {
    Nobody,
    Program,
    OwnClient,
}

#[tokio::test(flavor = "multi_thread")]
async fn a_handle_is_not_reclaimed_after_a_local_change_behind_its_lock_or_cache() {
    let writers = [Writer::Nobody, Writer::Program, Writer::OwnClient];
    for (has_lock, writer) in [true, false]
        .into_iter()
        .flat_map(|it| writers.map(|w| (it, w)))
    {
        let directory = tempfile::tempdir().unwrap();
        let rig = on_disk(directory.path());
        let mut client = Machine::new(&rig, 1, "data").await;
        let mut request = if has_lock { plain("db") } else { kept("db", 5) };
        let file_id = client.open(&persistent(request.clone())).await;
        let open = OpenId(file_id.persistent);
        if has_lock {
            lock(&mut client, file_id).await;
            until(&rig, |state| state.last_change(open).is_some()).await;
        }
        if writer == Writer::OwnClient {
            client.write(file_id, 0, b"own").await.unwrap();
        }
        client.client.hang_up();
        until(&rig, |state| state.open(open).unwrap().is_detached()).await;
        if writer == Writer::Program {
            let path = directory.path().join("db");
            let written = || std::fs::metadata(&path).unwrap().modified().unwrap();
            // The clock of files advances in steps.
            let later = written() + Duration::from_millis(20);
            while written() < later {
                std::fs::write(&path, "local").unwrap();
            }
        }
        let context = DurableReconnectV2 {
            file_id,
            create_guid: GUID,
            flags: dh2q::FLAG_PERSISTENT,
        };
        (request.contexts).push(CreateContextRequest::DurableReconnectV2(context));
        let mut client = Machine::new(&rig, 1, "data").await;
        if writer == Writer::Program {
            // Records that may be old prove no change.
            rig.store.set_lagging(true);
            let unknown = client.create(&request).await.err();
            assert_eq!(unknown, Some(NtStatus::FILE_NOT_AVAILABLE));
            assert!(rig.store.with_state(|state| state.open(open).is_some()));
            rig.store.set_lagging(false);
        }
        let reclaimed = client.create(&request).await;
        let expected = (writer == Writer::Program).then_some(NtStatus::FILE_INVALID);
        assert_eq!(reclaimed.err(), expected, "{has_lock} {writer:?}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_rename_of_the_unnamed_stream_is_not_taken_for_a_local_change() {
    let directory = tempfile::tempdir().unwrap();
    let rig = on_disk(directory.path());
    let mut client = Machine::new(&rig, 1, "data").await;
    let mut request = plain("db");
    request.desired_access |= AccessMask::DELETE;
    let file_id = client.open(&persistent(request.clone())).await;
    let open = OpenId(file_id.persistent);
    client.write(file_id, 0, b"own").await.unwrap();
    lock(&mut client, file_id).await;
    until(&rig, |state| state.last_change(open).is_some()).await;

    let rename = FileRenameInformation {
        flags: Default::default(),
        file_name: ":old".to_owned(),
    };
    let rename = body(|out| rename.encode_ex(out));
    let rename = SetInfoRequest::file(FileClass::RenameEx.to_wire(), file_id, rename);
    client.set(&rename).await.unwrap();
    client.client.hang_up();
    until(&rig, |state| state.open(open).unwrap().is_detached()).await;

    let context = DurableReconnectV2 {
        file_id,
        create_guid: GUID,
        flags: dh2q::FLAG_PERSISTENT,
    };
    request.name = "db:old".to_owned();
    (request.contexts).push(CreateContextRequest::DurableReconnectV2(context));
    let mut client = Machine::new(&rig, 1, "data").await;
    assert_eq!(client.create(&request).await.err(), None);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_stream_that_becomes_the_unnamed_one_is_guarded() {
    let directory = tempfile::tempdir().unwrap();
    let rig = on_disk(directory.path());
    let mut client = Machine::new(&rig, 1, "data").await;
    let mut request = kept("db:new", 5);
    request.desired_access |= AccessMask::DELETE;
    let file_id = client.open(&persistent(request)).await;
    client.write(file_id, 0, b"own").await.unwrap();
    lock(&mut client, file_id).await;

    let rename = FileRenameInformation {
        flags: RenameFlags::REPLACE_IF_EXISTS,
        file_name: "::$DATA".to_owned(),
    };
    let rename = body(|out| rename.encode_ex(out));
    let rename = SetInfoRequest::file(FileClass::RenameEx.to_wire(), file_id, rename);
    client.set(&rename).await.unwrap();
    let open = OpenId(file_id.persistent);
    until(&rig, |state| state.last_change(open).is_some()).await;

    std::fs::write(directory.path().join("db"), "local").unwrap();
    assert_eq!(client.next_break().await.new_state, LeaseState::NONE);
}
