//! Deleting and replacing with POSIX semantics: the name is free at once, and who has the file open
//! goes on with it. And what stays though it was to be deleted.
#![allow(missing_docs, reason = "a test")]
#![allow(clippy::unwrap_used, reason = "tests")]

use std::{fs::Permissions, os::unix::fs::PermissionsExt as _, path::Path, time::Duration};

use crate::limits::Log;
use crate::rig::{
    Rig,
    machine::{Machine, body, close, existing, folder, kept, plain},
    requests::on_disk,
};
use bytes::Bytes;
use smb_proto::{
    Command,
    context::{CreateContextRequest, DurableReconnectV2, DurableRequestV2, dh2q},
    info::{FileLinkInformation, FileRenameInformation, RenameFlags},
    message::{
        create::{CreateRequest, CreateResponse},
        read::{ReadRequest, ReadResponse},
        set_info::SetInfoRequest,
        write::WriteRequest,
    },
};
use smb_types::{
    AccessMask, CreateDisposition, CreateOptions, FileId, Guid, NtStatus, ShareAccess,
};

const DELETE: u32 = 1;
const POSIX: u32 = 2;
const PLACE: &str = ".holdfast-volume.deleted";

fn deleting(name: &str) -> CreateRequest {
    CreateRequest {
        desired_access: AccessMask::DELETE | AccessMask::READ_ATTRIBUTES,
        ..existing(name)
    }
}

async fn set(machine: &mut Machine, file_id: FileId, class: u8, info: Vec<u8>) -> NtStatus {
    let request = SetInfoRequest::file(class, file_id, info);
    let (header, _) = machine
        .ask(Command::SetInfo, body(|out| request.encode(out)))
        .await;
    header.status()
}

async fn delete(machine: &mut Machine, file_id: FileId, flags: u32) -> NtStatus {
    set(machine, file_id, 64, flags.to_le_bytes().to_vec()).await
}

async fn replace(machine: &mut Machine, file_id: FileId, to: &str, flags: RenameFlags) -> NtStatus {
    set(machine, file_id, 65, replacement(to, flags)).await
}

fn replacement(to: &str, flags: RenameFlags) -> Vec<u8> {
    let mut info = Vec::new();
    FileRenameInformation {
        flags: flags | RenameFlags::REPLACE_IF_EXISTS,
        file_name: to.to_owned(),
    }
    .encode_ex(&mut info);
    info
}

async fn write(machine: &mut Machine, file_id: FileId, data: &'static [u8]) {
    let request = WriteRequest {
        file_id,
        data: Bytes::from_static(data),
        ..WriteRequest::default()
    };
    let (header, _) = machine
        .ask(Command::Write, body(|out| request.encode(out)))
        .await;
    assert_eq!(header.status(), NtStatus::SUCCESS);
}

async fn read(machine: &mut Machine, file_id: FileId) -> Bytes {
    let request = ReadRequest {
        file_id,
        length: 100,
        ..ReadRequest::default()
    };
    let (header, message) = machine
        .ask(Command::Read, body(|out| request.encode(out)))
        .await;
    if header.status() == NtStatus::END_OF_FILE {
        return Bytes::new();
    }
    assert_eq!(header.status(), NtStatus::SUCCESS);
    ReadResponse::decode(&message).unwrap().data
}

async fn try_open(machine: &mut Machine, request: &CreateRequest) -> NtStatus {
    let (header, _) = machine
        .ask(Command::Create, body(|out| request.encode(out)))
        .await;
    header.status()
}

fn left(directory: &Path) -> usize {
    std::fs::read_dir(directory.join(PLACE)).map_or(0, Iterator::count)
}

// MS-FSCC 2.4.12
#[tokio::test]
async fn a_deleted_name_is_free_while_others_read_on() {
    let directory = tempfile::tempdir().unwrap();
    for rig in [Rig::new(), on_disk(directory.path())] {
        let mut reader = Machine::new(&rig, 1, "plain").await;
        let mut other = Machine::new(&rig, 2, "plain").await;
        for (flags, status) in [
            (DELETE, NtStatus::DELETE_PENDING),
            (DELETE | POSIX, NtStatus::SUCCESS),
        ] {
            let old = reader.open(&plain("f")).await;
            write(&mut reader, old, b"old").await;
            let gone = other.open(&deleting("f")).await;
            assert_eq!(delete(&mut other, gone, flags).await, NtStatus::SUCCESS);
            other.close(gone).await;
            assert_eq!(try_open(&mut other, &plain("f")).await, status, "{flags}");
            assert_eq!(read(&mut reader, old).await, "old");
            write(&mut reader, old, b"OLD").await;
            assert_eq!(read(&mut reader, old).await, "OLD");
            reader.close(old).await;
        }
        let new = other.open(&existing("f")).await;
        assert_eq!(read(&mut other, new).await, "", "the new file is another");
        let hidden = existing(&format!("{PLACE}\\0000000000000001"));
        assert_eq!(
            try_open(&mut other, &hidden).await,
            NtStatus::OBJECT_NAME_INVALID
        );
    }
    assert_eq!(left(directory.path()), 0, "the old file is gone");
}

// MS-FSCC 2.4.43; MS-FSA 2.1.5.15.12
#[tokio::test]
async fn a_file_that_others_read_is_replaced() {
    let directory = tempfile::tempdir().unwrap();
    for rig in [Rig::new(), on_disk(directory.path())] {
        let mut reader = Machine::new(&rig, 1, "plain").await;
        let mut editor = Machine::new(&rig, 2, "plain").await;
        let old = reader.open(&plain("f")).await;
        write(&mut reader, old, b"old").await;
        let new = editor
            .open(&CreateRequest {
                desired_access: AccessMask::FILE_ALL,
                ..plain("new")
            })
            .await;
        write(&mut editor, new, b"new").await;
        let flags = RenameFlags::NONE;
        assert_eq!(
            replace(&mut editor, new, "f", flags).await,
            NtStatus::ACCESS_DENIED
        );
        let flags = RenameFlags::POSIX_SEMANTICS;
        assert_eq!(
            replace(&mut editor, new, "f", flags).await,
            NtStatus::SUCCESS
        );
        assert_eq!(read(&mut reader, old).await, "old");
        let found = reader.open(&existing("f")).await;
        assert_eq!(read(&mut reader, found).await, "new");
        assert_eq!(
            try_open(&mut reader, &existing("new")).await,
            NtStatus::OBJECT_NAME_NOT_FOUND
        );
        reader.close(old).await;
        // Who does not share deleting is not passed over.
        let request = CreateRequest {
            share_access: ShareAccess::READ | ShareAccess::WRITE,
            ..plain("held")
        };
        reader.open(&request).await;
        assert_eq!(
            replace(&mut editor, new, "held", flags).await,
            NtStatus::ACCESS_DENIED
        );
    }
    assert_eq!(left(directory.path()), 0, "the old file is gone");
}

#[tokio::test]
async fn a_refused_replacement_leaves_its_target_alone() {
    let directory = tempfile::tempdir().unwrap();
    let rig = on_disk(directory.path());
    let mut machine = Machine::new(&rig, 1, "plain").await;
    machine.open(&plain("target")).await;
    machine.open(&plain("marked")).await;
    let marked = machine.open(&deleting("marked")).await;
    delete(&mut machine, marked, DELETE).await;
    assert_eq!(
        replace(&mut machine, marked, "target", RenameFlags::POSIX_SEMANTICS).await,
        NtStatus::DELETE_PENDING
    );
    assert_eq!(left(directory.path()), 0);
}

#[tokio::test]
async fn a_replacement_that_is_refused_after_a_wait_leaves_its_target_alone() {
    for names in [["source", "target"], ["target", "source"]] {
        let directory = tempfile::tempdir().unwrap();
        let rig = on_disk(directory.path());
        let mut editor = Machine::new(&rig, 1, "plain").await;
        let mut other = Machine::new(&rig, 2, "plain").await;
        // The order of creation decides which file is announced first.
        for name in names {
            let made = other.open(&plain(name)).await;
            other.close(made).await;
        }
        other.open(&plain("target")).await;
        let source = editor.open(&deleting("source")).await;
        let doomed = CreateRequest {
            desired_access: AccessMask::FILE_ALL,
            create_options: CreateOptions::DELETE_ON_CLOSE,
            ..kept("source", 1)
        };
        let doomed = other.open(&doomed).await;
        let info = replacement("target", RenameFlags::POSIX_SEMANTICS);
        let request = SetInfoRequest::file(65, source, info);
        let request = (Command::SetInfo, body(|out| request.encode(out)));
        let ids = editor.send(vec![request]).await;
        other.next_break().await;
        other.close(doomed).await;
        assert_eq!(editor.statuses(&ids).await, [NtStatus::DELETE_PENDING]);
        assert_eq!(left(directory.path()), 0);
    }
}

// MS-SMB2 3.3.5.9.12
#[tokio::test]
async fn who_comes_back_finds_the_file_that_has_lost_its_name() {
    let directory = tempfile::tempdir().unwrap();
    let rig = on_disk(directory.path());
    let mut reader = Machine::new(&rig, 1, "data").await;
    let mut other = Machine::new(&rig, 2, "data").await;
    let create_guid = Guid([3; 16]);
    let durable = DurableRequestV2 {
        timeout_ms: 0,
        flags: dh2q::FLAG_PERSISTENT,
        create_guid,
    };
    let mut request = plain("f");
    request
        .contexts
        .push(CreateContextRequest::DurableRequestV2(durable));
    let old = reader.open(&request).await;
    write(&mut reader, old, b"old").await;
    let gone = other.open(&deleting("f")).await;
    assert_eq!(
        delete(&mut other, gone, DELETE | POSIX).await,
        NtStatus::SUCCESS
    );
    other.close(gone).await;
    other.open(&plain("f")).await;
    // As after the death of its node: nothing is open there any more.
    reader.client.hang_up();
    (&mut reader.client.served).await.unwrap();
    let mut reader = Machine::new(&rig, 1, "data").await;
    let mut request = plain("f");
    request
        .contexts
        .push(CreateContextRequest::DurableReconnectV2(
            DurableReconnectV2 {
                file_id: old,
                create_guid,
                flags: dh2q::FLAG_PERSISTENT,
            },
        ));
    let (header, message) = reader
        .ask(Command::Create, body(|out| request.encode(out)))
        .await;
    assert_eq!(header.status(), NtStatus::SUCCESS);
    let old = CreateResponse::decode(&message).unwrap().file_id;
    assert_eq!(read(&mut reader, old).await, "old");
    assert_eq!(left(directory.path()), 1);
    let (header, _) = reader.ask(Command::Close, close(old)).await;
    assert_eq!(header.status(), NtStatus::SUCCESS);
    assert_eq!(left(directory.path()), 0, "the old file is gone");
}

// MS-FSA 2.1.5.5
#[tokio::test]
async fn a_directory_that_holds_something_stays_without_a_warning() {
    // With two subscribers `tracing` asks both whether they want a line.
    let _second = tracing::Dispatch::new(tracing::subscriber::NoSubscriber::default());
    let log = Log::default();
    let writer = log.clone();
    let subscriber = tracing_subscriber::fmt()
        .with_ansi(false)
        .with_max_level(tracing::Level::DEBUG)
        .with_writer(move || writer.clone())
        .finish();
    let _guard = tracing::subscriber::set_default(subscriber);
    let rig = Rig::new();
    let mut client = Machine::new(&rig, 1, "plain").await;
    let directory = client.open(&folder(plain("d"))).await;
    client.close(directory).await;
    let file = client.open(&plain("d\\f")).await;
    client.close(file).await;
    let request = CreateRequest {
        create_options: CreateOptions::DIRECTORY_FILE | CreateOptions::DELETE_ON_CLOSE,
        ..deleting("d")
    };
    let directory = client.open(&request).await;
    client.close(directory).await;
    client.open(&existing("d\\f")).await;
    let text = String::from_utf8(log.0.lock().unwrap().clone()).unwrap();
    assert!(text.contains("a directory not empty"), "{text}");
    assert!(!text.contains("WARN"), "{text}");
}

#[tokio::test(start_paused = true)]
async fn what_everybody_has_forgotten_is_removed() {
    let directory = tempfile::tempdir().unwrap();
    let place = directory.path().join(PLACE);
    rustix::fs::mkdir(&place, rustix::fs::Mode::RWXU).unwrap();
    std::fs::write(place.join("0000000000000007"), b"forgotten").unwrap();
    let rig = on_disk(directory.path());
    let _client = rig.ready("plain").await;
    let removed = async {
        while left(directory.path()) > 0 {
            tokio::time::sleep(Duration::from_secs(1)).await;
        }
    };
    // Time passes by itself here.
    let in_time = tokio::time::timeout(Duration::from_secs(7 * 24 * 3600), removed).await;
    assert!(in_time.is_ok(), "it is left for ever");
}

#[tokio::test]
async fn a_handle_does_not_touch_the_file_that_has_taken_its_name() {
    let directory = tempfile::tempdir().unwrap();
    let at = |name: &str| directory.path().join(name);
    let rig = on_disk(directory.path());
    let mut machine = Machine::new(&rig, 1, "plain").await;
    machine.open(&plain("log")).await;
    let old = machine.open(&deleting("log")).await;
    std::fs::rename(at("log"), at("log.1")).unwrap();
    std::fs::write(at("log"), "new").unwrap();
    let mut link = Vec::new();
    FileLinkInformation {
        replace_if_exists: false,
        file_name: "linked".to_owned(),
    }
    .encode(&mut link);
    let statuses = [
        delete(&mut machine, old, DELETE | POSIX).await,
        delete(&mut machine, old, DELETE).await,
        replace(&mut machine, old, "moved", RenameFlags::NONE).await,
        replace(&mut machine, old, "log", RenameFlags::NONE).await,
        set(&mut machine, old, 11, link).await,
    ];
    assert_eq!(statuses, [NtStatus::OBJECT_NAME_NOT_FOUND; 5]);
    machine.close(old).await;
    assert_eq!(std::fs::read(at("log")).unwrap(), b"new");
    assert!(at("log.1").exists() && !at("moved").exists() && !at("linked").exists());
    // The refused rename holds no name.
    machine.open(&plain("moved")).await;
}

#[tokio::test]
async fn a_file_that_a_dead_node_had_begun_to_make_is_finished() {
    let directory = tempfile::tempdir().unwrap();
    let rig = on_disk(directory.path());
    let mut machine = Machine::new(&rig, 1, "plain").await;
    for (name, content) in [("left", ""), ("kept", "data")] {
        let path = directory.path().join(name);
        std::fs::write(&path, content).unwrap();
        std::fs::set_permissions(&path, Permissions::from_mode(smb_backend::UNFINISHED_MODE))
            .unwrap();
        let exclusive = CreateRequest {
            create_disposition: CreateDisposition::Create,
            ..plain(name)
        };
        let status = try_open(&mut machine, &exclusive).await;
        assert_eq!(status, NtStatus::OBJECT_NAME_COLLISION);
        assert_eq!(std::fs::read_to_string(path).unwrap(), content);
        machine.open(&existing(name)).await;
    }
    let path = directory.path().join("base");
    std::fs::write(&path, "").unwrap();
    std::fs::set_permissions(&path, Permissions::from_mode(smb_backend::UNFINISHED_MODE)).unwrap();
    machine.open(&plain("base:stream")).await;
    let mode = std::fs::metadata(path).unwrap().permissions().mode();
    assert_ne!(mode & 0o7777, smb_backend::UNFINISHED_MODE);
}

// MS-FSA 2.1.5.1.2.1
#[tokio::test]
async fn a_stream_that_is_refused_is_not_left_behind() {
    let rig = Rig::new();
    let mut machine = Machine::new(&rig, 1, "plain").await;
    machine.open(&plain("f")).await;
    machine.open(&deleting("f")).await;
    let keeps = CreateRequest {
        share_access: ShareAccess::READ,
        ..plain("f:s")
    };
    assert_eq!(
        try_open(&mut machine, &keeps).await,
        NtStatus::SHARING_VIOLATION
    );
    assert_eq!(
        try_open(&mut machine, &existing("f:s")).await,
        NtStatus::OBJECT_NAME_NOT_FOUND
    );
}

#[tokio::test]
async fn a_node_without_a_lease_carries_out_no_deletion() {
    let directory = tempfile::tempdir().unwrap();
    let rig = on_disk(directory.path());
    let mut machine = Machine::new(&rig, 1, "data").await;
    machine.open(&plain("f")).await;
    let open = rig.server.opens().remove(0);
    let late = persistence_model::PendingDelete {
        file: open.file,
        share: open.tree.share.share_id,
        path: "f".to_owned(),
        is_directory: false,
        node: persistence_model::NodeId(1),
    };
    for is_fenced in [true, false] {
        rig.store.set_lease_valid(!is_fenced);
        smb_server::deletion::perform(&rig.server, &late).await;
        assert_eq!(directory.path().join("f").exists(), is_fenced);
    }
}

#[tokio::test]
async fn a_link_does_not_take_a_name_of_its_file_that_is_marked_for_deletion() {
    let directory = tempfile::tempdir().unwrap();
    let rig = on_disk(directory.path());
    let mut machine = Machine::new(&rig, 1, "plain").await;
    machine.open(&plain("f")).await;
    let marked = machine.open(&deleting("f")).await;
    delete(&mut machine, marked, DELETE).await;
    std::fs::rename(directory.path().join("f"), directory.path().join("g")).unwrap();
    let moved = machine.open(&existing("g")).await;
    let mut link = Vec::new();
    FileLinkInformation {
        replace_if_exists: false,
        file_name: "f".to_owned(),
    }
    .encode(&mut link);
    assert_eq!(
        set(&mut machine, moved, 11, link).await,
        NtStatus::DELETE_PENDING
    );
}
