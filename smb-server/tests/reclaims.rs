//! A persistent handle after changes outside SMB, and replayed requests through it.
#![allow(missing_docs, reason = "a test")]
#![allow(clippy::unwrap_used, reason = "tests")]

mod old_file_ids;

use std::{
    fs,
    path::{Path, PathBuf},
    sync::Arc,
};

use persistence_model::{OpenId, Share, ShareOption, SharePlacement, ShareSettings};
use smb_backend::{Backend, BackendError, OpenHow, PosixBackend, RelPath, Stability, Want};
use smb_proto::{
    Command, HeaderFlags,
    context::{CreateContextRequest, DurableReconnectV2, DurableRequestV2, dh2q},
    info::{FileClass, FileLinkInformation, FileRenameInformation},
    message::{
        create::CreateRequest,
        lock::{LockElement, LockFlags, LockRequest},
        query_info::{InfoType, QueryInfoRequest},
        set_info::SetInfoRequest,
    },
};
use smb_server::{ServerConfig, StoreExt as _, store::Store as _};
use smb_types::{AccessMask, CreateDisposition, CreateOptions, FileId, Guid, NtStatus};

use crate::rig::{
    Rig,
    machine::{Machine, body, close, existing},
    open_to_all,
    requests::on_disk,
};

const CREATE_GUID: Guid = Guid([0x11; 16]);

/// A share with the open file `vm/disks/a`.
struct Scene {
    rig: Rig,
    directory: tempfile::TempDir,
    share: &'static str,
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
        Self::on(rig, directory, "data", timeout_ms).await
    }

    async fn on(
        rig: Rig,
        directory: tempfile::TempDir,
        share: &'static str,
        timeout_ms: u32,
    ) -> (Self, Machine) {
        let root = directory
            .path()
            .join(if share == "inner" { share } else { "" });
        let script = "umask 0; mkdir -p vm/disks other/deep; echo own >vm/disks/a";
        let mut sh = std::process::Command::new("sh");
        let made = sh.args(["-c", script]).current_dir(root).status();
        assert!(made.unwrap().success());
        let mut client = Machine::new(&rig, 1, share).await;
        let persistent = CreateContextRequest::DurableRequestV2(DurableRequestV2 {
            timeout_ms,
            flags: dh2q::FLAG_PERSISTENT,
            create_guid: CREATE_GUID,
        });
        let file_id = client.open(&request(persistent)).await;
        let scene = Self {
            rig,
            directory,
            share,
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
        Machine::new(&self.rig, 1, self.share).await
    }

    async fn reclaim(&self, client: &mut Machine) -> Result<FileId, NtStatus> {
        client.create(&self.reclaim_request()).await
    }

    fn reclaim_request(&self) -> CreateRequest {
        let context = CreateContextRequest::DurableReconnectV2(DurableReconnectV2 {
            file_id: self.file_id,
            flags: dh2q::FLAG_PERSISTENT,
            create_guid: CREATE_GUID,
        });
        request(context)
    }
}

#[tokio::test]
async fn a_reclaim_that_timed_out_succeeds_once_when_it_is_repeated() {
    let (scene, client) = Scene::new(0, &[]).await;
    let mut client = scene.reconnect(client).await;
    // A request with an unknown outcome closes its connection. The session has a second one.
    let (first, mut channel) = (&client.client, scene.rig.connect());
    let session = (scene.rig.server.sessions().into_iter())
        .find(|it| it.session_id.0 == first.session_id)
        .unwrap();
    let key = session.security().unwrap().keys.signing_key(first.signing);
    channel.client_guid = first.client_guid;
    channel.negotiate(&[smb_types::Dialect::Smb311]).await;
    let bound = channel.bind(first.session_id, "alice", "secret", key).await;
    assert_eq!(bound, NtStatus::SUCCESS);
    channel.tree_id = first.tree_id;
    let mut channel = Machine::over(channel);
    scene.rig.store.set_mute(true);
    let reclaim = body(|out| scene.reclaim_request().encode(out));
    channel.send(vec![(Command::Create, reclaim)]).await;
    while channel.client.receive_raw().await.is_some() {}
    scene.rig.store.set_mute(false);
    let file_id = scene.reclaim(&mut client).await.unwrap();
    assert_eq!(client.read(file_id).await, b"own\n");
    let in_use = scene.reclaim(&mut client).await;
    assert_eq!(in_use, Err(NtStatus::OBJECT_NAME_NOT_FOUND));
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

/// The shares `outer` and, within it, `inner`; the file is open in one of them.
async fn nested(share: &'static str) -> (Scene, Machine) {
    let directory = tempfile::tempdir().unwrap();
    let outer = directory.path().to_owned();
    fs::create_dir(outer.join("inner")).unwrap();
    let backends = |share: &Share| -> Result<Arc<dyn Backend>, BackendError> {
        let root = PosixBackend::open_root(Path::new(&share.settings.path))?;
        Ok(Arc::new(open_to_all(root)))
    };
    let rig = Rig::over(ServerConfig::default(), Arc::new(backends));
    for (name, path) in [("outer", outer.clone()), ("inner", outer.join("inner"))] {
        rig.store.apply(&persistence_model::Command::ShareAdd {
            name: name.to_owned(),
            settings: ShareSettings {
                path: path.display().to_string(),
                ca: true,
                ..ShareSettings::default()
            },
            placement: SharePlacement::AllNodes,
        });
    }
    Scene::on(rig, directory, share, 0).await
}

#[tokio::test]
async fn a_moved_file_survives_its_deletion_through_an_inner_share() {
    let (scene, client) = nested("outer").await;
    fs::rename(scene.at("vm/disks/a"), scene.at("inner/b")).unwrap();
    let mut other = Machine::new(&scene.rig, 2, "inner").await;
    let deleting = CreateRequest {
        desired_access: AccessMask::DELETE,
        create_options: CreateOptions::DELETE_ON_CLOSE,
        ..existing("b")
    };
    let file_id = other.open(&deleting).await;
    other.close(file_id).await;
    assert!(!scene.at("inner/b").exists());
    let mut client = scene.reconnect(client).await;
    let file_id = scene.reclaim(&mut client).await.unwrap();
    assert_eq!(client.read(file_id).await, b"own\n");
}

#[tokio::test]
async fn a_file_that_was_moved_into_a_share_around_its_own_is_found() {
    let (scene, client) = nested("inner").await;
    fs::rename(scene.at("inner/vm/disks/a"), scene.at("b")).unwrap();
    let mut client = scene.reconnect(client).await;
    let file_id = scene.reclaim(&mut client).await.unwrap();
    assert_eq!(client.read(file_id).await, b"own\n");
}

#[tokio::test]
async fn a_repeated_close_is_told_to_try_again_while_the_handle_is_recorded() {
    let (scene, mut client) = Scene::new(0, &[]).await;
    // As the first CLOSE leaves it on a node that is cut off.
    let open = scene.rig.server.open(OpenId(scene.file_id.persistent));
    assert!(open.unwrap().begin_close());
    let repeated = client.ask(Command::Close, close(scene.file_id)).await;
    assert_eq!(repeated.0.status(), NtStatus::FILE_NOT_AVAILABLE);
    let mut client = scene.reconnect(client).await;
    let file_id = scene.reclaim(&mut client).await.unwrap();
    client.close(file_id).await;
    let repeated = client.ask(Command::Close, close(file_id)).await;
    assert_eq!(repeated.0.status(), NtStatus::FILE_CLOSED);
}

#[tokio::test]
async fn a_file_that_was_moved_outside_smb_survives_a_deletion_by_its_new_name() {
    let (scene, mut client) = Scene::new(0, &[]).await;
    fs::rename(scene.at("vm/disks/a"), scene.at("b")).unwrap();
    let deleting = CreateRequest {
        desired_access: AccessMask::DELETE,
        create_options: CreateOptions::DELETE_ON_CLOSE,
        ..existing("b")
    };
    let other = client.open(&deleting).await;
    client.close(other).await;
    assert!(!scene.at("b").exists());
    let mut client = scene.reconnect(client).await;
    let file_id = scene.reclaim(&mut client).await.unwrap();
    assert_eq!(client.read(file_id).await, b"own\n");
}

#[tokio::test]
async fn a_stream_is_deleted_after_its_file_was_moved_outside_smb() {
    let (scene, mut client) = Scene::new(0, &[]).await;
    let deleting = CreateRequest {
        desired_access: AccessMask::DELETE,
        create_options: CreateOptions::DELETE_ON_CLOSE,
        create_disposition: CreateDisposition::Create,
        ..existing(r"vm\disks\a:s")
    };
    let stream = client.open(&deleting).await;
    fs::rename(scene.at("vm/disks/a"), scene.at("other/b")).unwrap();
    client.close(stream).await;
    let again = client.create(&existing(r"other\b:s")).await;
    assert_eq!(again, Err(NtStatus::OBJECT_NAME_NOT_FOUND));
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

/// Opens `old`, and leaves the records as a node does that dies before it reports the rename to
/// `new`, which has `written` by then: all data if the file was changed. Returns the name of the
/// reclaimed handle, and the size of `new` if it exists.
async fn reclaimed_during_stream_rename(
    old: &str,
    new: &str,
    written: &[u8],
) -> (String, Option<u64>) {
    let (mut scene, mut client) = Scene::new(0, &[]).await;
    client.close(scene.file_id).await;
    let (old_path, new_path) = (format!(r"vm\disks\a{old}"), format!(r"vm\disks\a{new}"));
    let backend = PosixBackend::open_root(scene.directory.path()).unwrap();
    let path = RelPath::from_components(["vm", "disks", "a"]).unwrap();
    let set = |name: &str, data: &[u8]| {
        let how = OpenHow {
            disposition: CreateDisposition::OverwriteIf,
            ..OpenHow::existing(Want::READ_WRITE)
        };
        match name.strip_prefix(':') {
            None => fs::write(scene.directory.path().join("vm/disks/a"), data).unwrap(),
            Some(name) => {
                let stream = backend.open_stream(&path, name, &how).unwrap();
                stream.file.write_at(0, data, Stability::Stable).unwrap();
            }
        }
    };
    set("", b"");
    set(old, b"data");
    set(new, b"");
    let persistent = CreateContextRequest::DurableRequestV2(DurableRequestV2 {
        timeout_ms: 0,
        flags: dh2q::FLAG_PERSISTENT,
        create_guid: CREATE_GUID,
    });
    let create = CreateRequest {
        contexts: vec![persistent],
        ..existing(&old_path)
    };
    scene.file_id = client.open(&create).await;
    let open = OpenId(scene.file_id.persistent);
    let intent = persistence_model::Command::RenameIntent {
        open,
        new_path,
        replace: true,
        target: None,
        claim: None,
        by: scene.rig.store.incarnation(),
    };
    scene.rig.store.apply(&intent);
    set(new, written);
    if written == b"data" {
        match old.strip_prefix(':') {
            None => set("", b""),
            Some(old) => (backend.remove_stream(&path, old, None, Stability::Stable)).unwrap(),
        }
    }
    let mut client = scene.reconnect(client).await;
    let file_id = scene.reclaim(&mut client).await.unwrap();
    assert_eq!(client.read(file_id).await, b"data");
    let record = (scene.rig.store).with_state(|state| state.open(open).unwrap().clone());
    assert_eq!(record.pending_path, None);
    assert_eq!(record.file.unwrap().stream == 0, !record.path.contains(':'));
    let size = match new.strip_prefix(':') {
        None => Some(backend.lookup(&path).unwrap().metadata.size),
        Some(new) => {
            let mut streams = backend.streams(&path).unwrap().into_iter();
            streams.find(|it| it.name == new).map(|it| it.size)
        }
    };
    (record.path.to_string(), size)
}

#[tokio::test]
async fn a_handle_follows_its_stream_through_an_interrupted_rename() {
    for (old, new) in [(":x", ":y"), (":x", ""), ("", ":y")] {
        for (written, expected) in [("", old), ("data", new)] {
            let (name, _) = reclaimed_during_stream_rename(old, new, written.as_bytes()).await;
            assert_eq!(name, format!(r"vm\disks\a{expected}"));
        }
    }
}

#[tokio::test]
async fn a_reclaim_removes_a_partial_copy_and_no_other_data() {
    for (old, new, undone) in [(":x", "", Some(0)), ("", ":y", None)] {
        for (written, size) in [
            ("", undone),
            ("da", undone),
            ("\0\0t", undone),
            ("dx", Some(2)),
            ("data2", Some(5)),
        ] {
            let found = reclaimed_during_stream_rename(old, new, written.as_bytes()).await;
            assert_eq!(found, (format!(r"vm\disks\a{old}"), size), "{written:?}");
        }
    }
}

/// Sends a request after another client's rename of the file, and before that is reported.
async fn status_during_rename(
    scene: &Scene,
    machine: &mut Machine,
    command: Command,
    request: &[u8],
) -> NtStatus {
    let mut other = Machine::new(&scene.rig, 2, "data").await;
    let open = OpenId(other.open(&existing(r"vm\disks\a")).await.persistent);
    let by = scene.rig.store.incarnation();
    (scene.rig.store).apply(&persistence_model::Command::RenameIntent {
        open,
        new_path: "renamed".to_owned(),
        replace: false,
        target: None,
        claim: None,
        by,
    });
    let record = (scene.rig.store).with_state(|state| state.open(open).unwrap().clone());
    assert!(record.pending_path.is_some());
    fs::rename(scene.at("vm/disks/a"), scene.at("renamed")).unwrap();
    let header = machine.client.header(command);
    let id = header.message_id;
    let message = machine.client.encode(header, |out| out.extend(request));
    machine.client.send_raw(&message).await;
    // The interim response.
    machine.listen().await;
    let done = true;
    (scene.rig.store).apply(&persistence_model::Command::RenameDone { open, done, by });
    machine.answer(id).await.1.0.status()
}

#[tokio::test]
async fn a_link_waits_for_another_client_s_rename_of_its_file() {
    let (scene, mut machine) = Scene::new(0, &[]).await;
    let link = FileLinkInformation {
        replace_if_exists: false,
        file_name: "b".to_owned(),
    };
    let class = FileClass::Link.to_wire();
    let request = SetInfoRequest::file(class, scene.file_id, body(|out| link.encode(out)));
    let request = body(|out| request.encode(out));
    let status = status_during_rename(&scene, &mut machine, Command::SetInfo, &request).await;
    assert_eq!(status, NtStatus::SUCCESS);
    assert_eq!(fs::read(scene.at("b")).unwrap(), b"own\n");
}

#[tokio::test]
async fn a_list_of_streams_waits_for_another_client_s_rename_of_its_file() {
    let (scene, mut machine) = Scene::new(0, &[]).await;
    let create = CreateRequest {
        create_disposition: CreateDisposition::Create,
        ..existing(r"vm\disks\a:x")
    };
    let stream = machine.open(&create).await;
    let request = QueryInfoRequest::new(InfoType::File, FileClass::Stream.to_wire(), 4096, stream);
    let request = body(|out| request.encode(out));
    let status = status_during_rename(&scene, &mut machine, Command::QueryInfo, &request).await;
    assert_eq!(status, NtStatus::SUCCESS);
}

#[tokio::test]
async fn a_replaced_file_is_not_renamed_before_it_is_marked_for_deletion() {
    let (scene, mut machine) = Scene::new(0, &[]).await;
    let create = CreateRequest {
        desired_access: AccessMask::DELETE,
        ..existing(r"vm\disks\a")
    };
    let file_id = machine.open(&create).await;
    let (open, by) = (OpenId(file_id.persistent), scene.rig.store.incarnation());
    let aside = RelPath::set_aside(1);
    let (store, done) = (&scene.rig.store, true);
    store.apply(&persistence_model::Command::RenameIntent {
        open,
        new_path: aside.to_smb(),
        replace: false,
        target: None,
        claim: None,
        by,
    });
    fs::create_dir_all(scene.at(aside.parent().unwrap().as_str())).unwrap();
    fs::rename(scene.at("vm/disks/a"), scene.at(aside.as_str())).unwrap();
    store.apply(&persistence_model::Command::RenameDone { open, done, by });
    let rename = FileRenameInformation {
        file_name: "b".to_owned(),
        ..FileRenameInformation::default()
    };
    let class = FileClass::Rename.to_wire();
    let request = SetInfoRequest::file(class, file_id, body(|out| rename.encode(out)));
    let answer = machine
        .ask(Command::SetInfo, body(|out| request.encode(out)))
        .await;
    assert_eq!(answer.0.status(), NtStatus::DELETE_PENDING);
}

fn rename_to(file_id: FileId, name: &str) -> SetInfoRequest {
    let rename = FileRenameInformation {
        file_name: name.to_owned(),
        ..FileRenameInformation::default()
    };
    let class = FileClass::Rename.to_wire();
    SetInfoRequest::file(class, file_id, body(|out| rename.encode(out)))
}

/// The scene's handle may rename its file, which has the second name `b`.
async fn linked_scene() -> (Scene, Machine) {
    let (mut scene, mut client) = Scene::new(0, &[]).await;
    client.close(scene.file_id).await;
    let persistent = CreateContextRequest::DurableRequestV2(DurableRequestV2 {
        timeout_ms: 0,
        flags: dh2q::FLAG_PERSISTENT,
        create_guid: CREATE_GUID,
    });
    let create = CreateRequest {
        desired_access: AccessMask::DELETE,
        ..request(persistent)
    };
    scene.file_id = client.open(&create).await;
    fs::hard_link(scene.at("vm/disks/a"), scene.at("b")).unwrap();
    (scene, client)
}

/// Sends a rename whose commands get no answer from the store, and gives the client a new connection.
async fn rename_without_outcome(scene: &Scene, mut client: Machine, name: &str) -> Machine {
    let request = rename_to(scene.file_id, name);
    scene.rig.store.set_mute(true);
    let send = |out: &mut Vec<u8>| request.encode(out);
    _ = client.client.try_request(Command::SetInfo, send).await;
    scene.rig.store.set_mute(false);
    scene.reconnect(client).await
}

#[tokio::test(start_paused = true)]
async fn an_interrupted_rename_to_another_link_of_the_file_leaves_both_names() {
    let (scene, client) = linked_scene().await;
    let mut client = rename_without_outcome(&scene, client, "b").await;
    let file_id = scene.reclaim(&mut client).await.unwrap();
    assert!(scene.at("vm/disks/a").exists() && scene.at("b").exists());
    let answer = client.set(&rename_to(file_id, "b")).await;
    assert_eq!(answer, Err(NtStatus::OBJECT_NAME_COLLISION));
    assert_eq!(client.set(&rename_to(file_id, r"vm\disks\A")).await, Ok(()));
    assert!(scene.at("vm/disks/A").exists() && scene.at("b").exists());
}

#[tokio::test(start_paused = true)]
async fn the_clean_up_of_a_failed_rename_leaves_that_of_the_reclaimed_handle_alone() {
    let (scene, client) = linked_scene().await;
    let open = OpenId(scene.file_id.persistent);
    let former = Arc::downgrade(&scene.rig.server.open(open).unwrap());
    let mut client = rename_without_outcome(&scene, client, "c").await;
    scene.reclaim(&mut client).await.unwrap();
    (scene.rig.store).apply(&persistence_model::Command::RenameIntent {
        open,
        new_path: "b".to_owned(),
        replace: true,
        target: None,
        claim: None,
        by: scene.rig.store.incarnation(),
    });
    // The clean-up holds the open of the former connection until it ends.
    assert!(former.strong_count() > 0);
    while former.strong_count() > 0 {
        tokio::time::advance(std::time::Duration::from_millis(10)).await;
    }
    assert!(scene.at("vm/disks/a").exists());
}
