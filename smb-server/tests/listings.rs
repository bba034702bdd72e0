//! A listing omits no name, although its response is lost or its directory changes.
#![allow(clippy::unwrap_used, reason = "tests")]

use std::{sync::Arc, time::Duration};

use persistence_model::{OpenId, Share};
use smb_backend::{Backend, BackendError, Fault, FaultyBackend, MemoryBackend, Op};
use smb_proto::{
    Command, HeaderFlags,
    context::{CreateContextRequest, DurableRequestV2, dh2q},
    info::{DirectoryClass, DirectoryEntry, FileClass, FileRenameInformation},
    message::{
        create::CreateRequest,
        query_directory::{QueryDirectoryFlags, QueryDirectoryRequest},
        query_info::QueryInfoResponse,
        set_info::SetInfoRequest,
    },
};
use smb_server::{ServerConfig, StoreExt as _};
use smb_types::{AccessMask, Guid, NtStatus};
use tokio::time::timeout;

use crate::rig::{
    Rig,
    machine::{Machine, body, existing, plain},
    open_to_all,
};

#[tokio::test(start_paused = true)]
async fn a_response_that_the_node_holds_back_does_not_count_as_delivered() {
    let disk = FaultyBackend::new(Arc::new(open_to_all(MemoryBackend::new())));
    let backend: Arc<dyn Backend> = Arc::new(disk.clone());
    let backends = move |_: &Share| Ok::<_, BackendError>(Arc::clone(&backend));
    let rig = Rig::over(ServerConfig::default(), Arc::new(backends));
    let mut machine = Machine::new(&rig, 1, "data").await;
    let persistent = CreateContextRequest::DurableRequestV2(DurableRequestV2 {
        timeout_ms: 0,
        flags: dh2q::FLAG_PERSISTENT,
        create_guid: Guid([1; 16]),
    });
    let root = CreateRequest {
        contexts: vec![persistent],
        ..existing("")
    };
    let request = QueryDirectoryRequest {
        information_class: DirectoryClass::Names.to_wire(),
        flags: QueryDirectoryFlags::RESTART_SCANS | QueryDirectoryFlags::RETURN_SINGLE_ENTRY,
        file_id: machine.open(&root).await,
        pattern: "*".to_owned(),
        output_buffer_length: 1024,
        ..QueryDirectoryRequest::default()
    };
    let counts_as_delivered = || {
        rig.store.with_state(|state| {
            let handle = state.handle_state(OpenId(request.file_id.persistent));
            let listing = handle.unwrap().listing.as_ref().unwrap();
            listing.replay == listing.next
        })
    };
    let list = || body(|out| request.encode(out));
    let (first, _) = machine.ask(Command::QueryDirectory, list()).await;
    assert_eq!(first.status(), NtStatus::SUCCESS);

    // The second request reaches the same position, and the node then loses its lease.
    let store = Arc::clone(&rig.store);
    let lose_lease = move |_, _: &str| store.set_lease_valid(false);
    disk.inject(Fault::hook(Op::List, lose_lease));
    let second = Duration::from_secs(1);
    let held = timeout(second, machine.ask(Command::QueryDirectory, list())).await;
    assert!(held.is_err() && !counts_as_delivered());

    rig.store.set_lease_valid(true);
    machine.listen().await;
    assert!(timeout(second, machine.listen()).await.is_err());
    assert!(counts_as_delivered());
}

/// The name in the response to a request for one entry, which has this ChannelSequence.
async fn next_name(
    machine: &mut Machine,
    request: &QueryDirectoryRequest,
    (sequence, is_replay): (u16, bool),
) -> Result<String, NtStatus> {
    let mut header = machine.client.header(Command::QueryDirectory);
    header.set_channel_sequence(sequence);
    header.flags.set(HeaderFlags::REPLAY_OPERATION, is_replay);
    let id = header.message_id;
    let message = machine.client.encode(header, |out| request.encode(out));
    machine.client.send_raw(&message).await;
    let (header, message) = machine.answer(id).await.1;
    if header.status() != NtStatus::SUCCESS {
        return Err(header.status());
    }
    let output = QueryInfoResponse::decode(&message).unwrap().output;
    let mut entries = DirectoryEntry::decode_list(DirectoryClass::Names, &output).unwrap();
    Ok(entries.remove(0).file_name)
}

#[tokio::test]
async fn a_request_that_its_replay_has_overtaken_takes_no_name_from_the_listing() {
    let rig = Rig::new();
    let mut machine = Machine::new(&rig, 1, "data").await;
    for name in ["a", "b"] {
        machine.open(&plain(name)).await;
    }
    let request = QueryDirectoryRequest {
        information_class: DirectoryClass::Names.to_wire(),
        flags: QueryDirectoryFlags::RETURN_SINGLE_ENTRY,
        file_id: machine.open(&existing("")).await,
        pattern: "*".to_owned(),
        output_buffer_length: 1024,
        ..QueryDirectoryRequest::default()
    };
    for (sent_as, expected) in [
        ((0, false), Ok(".")),
        ((0, false), Ok("..")),
        ((1, true), Ok("..")),
        // The original, whose channel the client has given up.
        ((0, false), Err(NtStatus::FILE_NOT_AVAILABLE)),
        ((1, false), Ok("a")),
        ((1, false), Ok("b")),
    ] {
        let name = next_name(&mut machine, &request, sent_as).await;
        assert_eq!(name, expected.map(str::to_owned), "{sent_as:?}");
    }
}

#[tokio::test]
async fn a_name_that_gets_another_spelling_during_a_listing_is_listed_once() {
    let rig = Rig::new();
    let mut machine = Machine::new(&rig, 1, "data").await;
    let mut files = Vec::new();
    for name in ["a", "B", "c"] {
        let mut request = plain(name);
        request.desired_access |= AccessMask::DELETE;
        files.push(machine.open(&request).await);
    }
    let request = QueryDirectoryRequest {
        information_class: DirectoryClass::Names.to_wire(),
        flags: QueryDirectoryFlags::RETURN_SINGLE_ENTRY,
        file_id: machine.open(&existing("")).await,
        pattern: "*".to_owned(),
        output_buffer_length: 1024,
        ..QueryDirectoryRequest::default()
    };
    let mut listed = Vec::new();
    loop {
        let list = body(|out| request.encode(out));
        let (header, message) = machine.ask(Command::QueryDirectory, list).await;
        if header.status() == NtStatus::NO_MORE_FILES {
            break;
        }
        let output = QueryInfoResponse::decode(&message).unwrap().output;
        let entries = DirectoryEntry::decode_list(DirectoryClass::Names, &output).unwrap();
        listed.extend(entries.into_iter().map(|entry| entry.file_name));
        if listed.len() == 3 {
            for (file, name) in files.iter().zip(["A", "b", "C"]) {
                let rename = FileRenameInformation {
                    flags: Default::default(),
                    file_name: name.to_owned(),
                };
                let rename = body(|out| rename.encode_ex(out));
                let rename = SetInfoRequest::file(FileClass::RenameEx.to_wire(), *file, rename);
                machine.set(&rename).await.unwrap();
            }
        }
    }
    assert_eq!(listed, [".", "..", "a", "b", "C"]);
}

#[tokio::test]
async fn access_based_enumeration_omits_nothing_while_its_folder_has_another_name() {
    list_during_a_rename(true, "report").await;
}

#[tokio::test]
async fn a_symbolic_link_is_not_omitted_while_its_folder_has_another_name() {
    list_during_a_rename(false, "link").await;
}

/// The folder has a file `report`, and a link to it if `first` is another name.
async fn list_during_a_rename(is_access_based: bool, first: &str) {
    let directory = tempfile::tempdir().unwrap();
    let rig = crate::rig::requests::on_disk(directory.path());
    rig.set_share("plain", |settings| {
        settings.access_based_enumeration = is_access_based;
    });
    let mut client = Machine::new(&rig, 1, "plain").await;
    let folder = client
        .open(&crate::rig::machine::folder(plain("old")))
        .await;
    let file = client.open(&plain(r"old\report")).await;
    client.close(file).await;
    let [old, new] = ["old", "new"].map(|name| directory.path().join(name));
    if first != "report" {
        std::os::unix::fs::symlink("report", old.join(first)).unwrap();
    }
    let request = QueryDirectoryRequest {
        information_class: 60,
        flags: QueryDirectoryFlags::RETURN_SINGLE_ENTRY,
        file_index: 0,
        file_id: folder,
        pattern: "*".to_owned(),
        output_buffer_length: 4096,
    };
    let next = async |client: &mut Machine| {
        let request = body(|out| request.encode(out));
        let answer = client.ask(Command::QueryDirectory, request).await;
        answer.0.status()
    };
    for _dot in 0..2 {
        assert_eq!(next(&mut client).await, NtStatus::SUCCESS);
    }
    std::fs::rename(&old, &new).unwrap();
    assert_eq!(next(&mut client).await, NtStatus::OBJECT_NAME_NOT_FOUND);
    std::fs::rename(&new, &old).unwrap();
    assert_eq!(client.find(folder, "*").await[0].file_name, first);
}
