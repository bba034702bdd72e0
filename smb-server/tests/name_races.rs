//! Requests that meet a name while the records and the file system disagree about it.
#![allow(clippy::unwrap_used, reason = "tests")]

use std::{fs, os::unix::fs::PermissionsExt as _, pin::pin, sync::Arc, time::Duration};

use persistence_model::{Command, OpenId, OpenState, Outcome, Share, ShareOption};
use smb_backend::{
    Backend, BackendError, Fault, FaultyBackend, FileKind, MemoryBackend, Op, OpenHow,
    PosixBackend, RelPath, UNFINISHED_MODE, Want,
};
use smb_proto::info::{FileClass, FileRenameInformation, RenameFlags};
use smb_proto::message::{create::CreateRequest, set_info::SetInfoRequest};
use smb_server::{ServerConfig, Store as _, StoreExt as _};
use smb_types::{AccessMask, CreateOptions, FileId, NtStatus, ShareAccess};

use crate::rig::{
    Rig,
    machine::{Machine, body, kept, plain},
    open_to_all,
    requests::on_disk,
};

fn movable(name: &str) -> CreateRequest {
    CreateRequest {
        desired_access: AccessMask::FILE_ALL,
        ..plain(name)
    }
}

fn temporary(name: &str) -> CreateRequest {
    CreateRequest {
        create_options: CreateOptions::DELETE_ON_CLOSE,
        ..movable(name)
    }
}

/// A link has the same layout as a rename.
fn new_name(class: FileClass, file: FileId, to: &str) -> SetInfoRequest {
    let info = FileRenameInformation {
        flags: RenameFlags::REPLACE_IF_EXISTS,
        file_name: to.to_owned(),
    };
    SetInfoRequest::file(class.to_wire(), file, body(|out| info.encode(out)))
}

/// Closes a temporary file in the records alone. Returns the command that reports its removal.
fn close_record(rig: &Rig, file: FileId) -> Command {
    let (open, by) = (OpenId(file.persistent), rig.store.incarnation());
    match rig.store.apply(&Command::CloseOpen { open, by }) {
        Outcome::Closed {
            delete: Some(delete),
        } => Command::DeleteDone {
            delete: delete.id(),
        },
        other => panic!("{other:?}"),
    }
}

/// The paused clock moves on only when the server has nothing left to do.
async fn assert_waits(request: impl Future) {
    assert!(
        tokio::time::timeout(Duration::from_millis(100), request)
            .await
            .is_err()
    );
}

#[tokio::test(start_paused = true)]
async fn a_file_gets_the_name_of_its_deleted_hard_link() {
    for class in [FileClass::Link, FileClass::Rename] {
        let dir = tempfile::tempdir().unwrap();
        let (rig, link) = (on_disk(dir.path()), dir.path().join("b"));
        let mut client = Machine::new(&rig, 1, "plain").await;
        let request = new_name(class, client.open(&movable("a")).await, "b");
        fs::hard_link(dir.path().join("a"), &link).unwrap();
        let report = close_record(&rig, client.open(&temporary("b")).await);
        fs::remove_file(&link).unwrap();
        let mut answer = pin!(client.set(&request));
        assert_waits(&mut answer).await;
        rig.store.apply(&report);
        assert_eq!((answer.await, link.exists()), (Ok(()), true));
    }
}

#[tokio::test(start_paused = true)]
async fn a_stream_does_not_become_the_data_of_a_deleted_file() {
    let rig = Rig::new();
    let mut client = Machine::new(&rig, 1, "plain").await;
    let mut other = Machine::new(&rig, 2, "plain").await;
    let request = new_name(
        FileClass::Rename,
        client.open(&movable("f:s")).await,
        "::$DATA",
    );
    let file = other.open(&temporary("f")).await;
    // The rename waits for this removal after its announcement.
    let report = close_record(&rig, other.open(&temporary("f:old")).await);
    let mut answer = pin!(client.set(&request));
    assert_waits(&mut answer).await;
    other.close(file).await;
    rig.store.apply(&report);
    assert_eq!(answer.await, Err(NtStatus::DELETE_PENDING));
}

#[tokio::test(start_paused = true)]
async fn a_create_that_has_waited_does_not_open_the_former_file_of_its_name() {
    let dir = tempfile::tempdir().unwrap();
    let rig = on_disk(dir.path());
    let mut client = Machine::new(&rig, 1, "plain").await;
    let mut holder = Machine::new(&rig, 2, "plain").await;
    let (held, request) = (holder.open(&kept("f", 5)).await, plain("f"));
    let mut answer = pin!(client.open(&request));
    assert_waits(&mut answer).await;
    fs::rename(dir.path().join("f"), dir.path().join("g")).unwrap();
    let notice = holder.next_break().await;
    holder.acknowledge(&notice).await;
    assert_eq!(
        answer.await.persistent,
        held.persistent + 1,
        "no open in between"
    );
}

#[tokio::test(start_paused = true)]
async fn an_open_by_a_name_that_has_lost_its_file_excludes_no_open_by_another_name() {
    for loses_name in [true, false] {
        let dir = tempfile::tempdir().unwrap();
        let rig = on_disk(dir.path());
        let mut client = Machine::new(&rig, 1, "plain").await;
        let mut holder = Machine::new(&rig, 2, "plain").await;
        let exclusive = CreateRequest {
            share_access: ShareAccess::NONE,
            ..plain("a")
        };
        let (held, request) = (holder.open(&exclusive).await, plain("b"));
        fs::hard_link(dir.path().join("a"), dir.path().join("b")).unwrap();
        if !loses_name {
            let began = tokio::time::Instant::now();
            let refused = client.create(&request).await;
            assert_eq!(refused, Err(NtStatus::SHARING_VIOLATION));
            assert_eq!(began.elapsed(), Duration::ZERO);
            continue;
        }
        fs::remove_file(dir.path().join("a")).unwrap();
        let mut answer = pin!(client.create(&request));
        assert_waits(&mut answer).await;
        holder.close(held).await;
        answer.await.unwrap();
    }
}

/// The node hears of a forced close only for the opens in its table.
#[tokio::test(start_paused = true)]
async fn an_open_that_is_closed_by_force_before_it_enters_the_table_gives_no_handle() {
    for reads_before in 0_usize.. {
        let rig = Rig::new();
        let mut client = Machine::new(&rig, 1, "plain").await;
        let (server, store) = (Arc::clone(&rig.server), Arc::clone(&rig.store));
        let (closed, was_closed) = std::sync::mpsc::channel();
        let mut reads = 0..;
        rig.store.after_each_read(move || {
            let granted = store.with_state(|state| {
                let mut opens = state.opens();
                opens.find_map(|open| (open.state == OpenState::Open).then_some(open.id))
            });
            if let Some(open) = granted.filter(|open| server.open(*open).is_none())
                && reads.next() == Some(reads_before)
            {
                closed
                    .send(store.apply(&Command::OpenClose { open }))
                    .unwrap();
            }
        });
        let answer = client.create(&plain("a")).await;
        rig.store.after_each_read(|| {});
        if was_closed.try_recv().is_err() {
            assert!(reads_before > 0 && answer.is_ok(), "{answer:?}");
            break;
        }
        assert_eq!(answer, Err(NtStatus::FILE_NOT_AVAILABLE), "{reads_before}");
        assert!(rig.server.opens().is_empty());
    }
}

#[tokio::test(start_paused = true)]
async fn a_posix_rename_replaces_an_open_file_that_was_marked_for_a_moment() {
    let rig = Rig::new();
    let mut client = Machine::new(&rig, 1, "plain").await;
    let mut holder = Machine::new(&rig, 2, "plain").await;
    client.open(&movable("target")).await;
    let source = client.open(&movable("source")).await;
    // Each of the two announcements waits for one of these leases.
    let target = holder.open(&kept("target", 5)).await;
    holder.open(&kept("source", 6)).await;
    let info = FileRenameInformation {
        flags: RenameFlags::REPLACE_IF_EXISTS | RenameFlags::POSIX_SEMANTICS,
        file_name: "target".to_owned(),
    };
    let request = SetInfoRequest::file(
        FileClass::RenameEx.to_wire(),
        source,
        body(|out| info.encode_ex(out)),
    );
    let mut answer = pin!(client.set(&request));
    for on in [true, false] {
        assert_waits(&mut answer).await;
        let notice = holder.next_break().await;
        let (open, by) = (OpenId(target.persistent), rig.store.incarnation());
        assert_eq!(
            rig.store.apply(&Command::SetDeletePending { open, on, by }),
            Outcome::Done
        );
        holder.acknowledge(&notice).await;
    }
    assert_eq!(answer.await, Ok(()));
}

#[tokio::test(start_paused = true)]
async fn a_stream_is_created_while_its_directory_and_then_its_file_are_finished() {
    let memory = Arc::new(open_to_all(MemoryBackend::new()));
    let disk = FaultyBackend::new(memory.clone());
    let backend = disk.clone();
    let backends = move |_: &Share| -> Result<Arc<dyn Backend>, BackendError> {
        Ok(Arc::new(backend.clone()))
    };
    let rig = Rig::over(ServerConfig::default(), Arc::new(backends));
    let mut client = Machine::new(&rig, 1, "plain").await;
    // A step of another node's CREATE, when this one next checks a path.
    let step = |checked: &str, path: &str, new: Option<FileKind>| {
        let (memory, path) = (memory.clone(), RelPath::parse_smb(path).unwrap());
        let hook = move |_: Op, _: &str| {
            let how = new.map_or(OpenHow::existing(Want::PATH_ONLY), OpenHow::create_new);
            let mode = new.map_or(0o777, |_| UNFINISHED_MODE);
            let file = memory.open(&path, &how).unwrap().file;
            file.set_owner(None, None, Some(mode)).unwrap();
        };
        Fault::hook(Op::Security, hook).on(checked)
    };
    disk.inject(step("q/doc", "q", Some(FileKind::Directory)));
    disk.inject(step("q", "q", None));
    disk.inject(step("q/doc", "q\\doc", Some(FileKind::File)).after_passing(1));
    disk.inject(step("q", "q\\doc", None));
    client.open(&plain("q\\doc:zone")).await;
    assert_eq!(disk.waiting(), 0);
}

#[tokio::test(start_paused = true)]
async fn a_name_counts_as_io_in_progress_while_the_file_system_changes_it() {
    let disk = FaultyBackend::new(Arc::new(open_to_all(MemoryBackend::new())));
    let backend = disk.clone();
    let backends = move |_: &Share| -> Result<Arc<dyn Backend>, BackendError> {
        Ok(Arc::new(backend.clone()))
    };
    let rig = Rig::over(ServerConfig::default(), Arc::new(backends));
    let mut client = Machine::new(&rig, 1, "plain").await;
    let file = client.open(&movable("a")).await;
    let open = OpenId(file.persistent);
    for (op, class, to) in [
        (Op::Link, FileClass::Link, "b"),
        (Op::Rename, FileClass::Rename, "c"),
    ] {
        let (store, (sender, seen)) = (rig.store.clone(), std::sync::mpsc::channel());
        disk.inject(Fault::hook(op, move |_, _| {
            let claim = store.with_state(|state| state.open(open)?.claim).unwrap();
            sender
                .send(store.in_flight().contains(&(claim.key(), open)))
                .unwrap();
        }));
        client.set(&new_name(class, file, to)).await.unwrap();
        assert_eq!((seen.try_recv(), rig.store.in_flight()), (Ok(true), vec![]));
    }
}

fn deletable(name: &str) -> CreateRequest {
    CreateRequest {
        desired_access: AccessMask::DELETE,
        ..plain(name)
    }
}

/// A share with the files `new` and `old`. `old` is deleted before one call of the file system.
struct Deletion {
    dir: tempfile::TempDir,
    disk: FaultyBackend,
    rig: Rig,
}

impl Deletion {
    fn new(has_bin: bool) -> Self {
        let dir = tempfile::tempdir().unwrap();
        let posix = open_to_all(PosixBackend::open_root(dir.path()).unwrap());
        let disk = FaultyBackend::new(Arc::new(posix));
        let backend = disk.clone();
        let backends = move |_: &Share| -> Result<Arc<dyn Backend>, BackendError> {
            Ok(Arc::new(backend.clone()))
        };
        let rig = Rig::over(ServerConfig::default(), Arc::new(backends));
        if has_bin {
            rig.set_option("plain", ShareOption::Recycle);
        }
        for name in ["new", "old"] {
            let path = dir.path().join(name);
            fs::write(&path, name).unwrap();
            fs::set_permissions(path, fs::Permissions::from_mode(0o777)).unwrap();
        }
        Self { dir, disk, rig }
    }

    fn before(&self, op: Op, passing: u32) {
        let old = self.dir.path().join("old");
        // The request may have replaced it already.
        let hook = move |_: Op, _: &str| {
            if fs::read(&old).is_ok_and(|data| data == b"old") {
                fs::remove_file(&old).unwrap();
            }
        };
        self.disk
            .inject(Fault::hook(op, hook).after_passing(passing));
    }

    fn has_happened(&self) -> bool {
        self.disk.waiting() == 0
    }
}

/// Runs `request` with the deletion before each of its calls in turn. `request` arranges the
/// deletion, and returns what is wrong with the outcome.
async fn at_each_call(request: impl AsyncFn(&Deletion, Op, u32) -> Option<String>) {
    let (mut wrong, mut runs) = (Vec::new(), 0);
    for has_bin in [false, true] {
        for op in [Op::Lookup, Op::Security, Op::Open, Op::Link, Op::Rename] {
            for passing in 0.. {
                let deletion = Deletion::new(has_bin);
                let found = request(&deletion, op, passing).await;
                wrong.extend(found.map(|it| format!("bin {has_bin}, {op:?} {passing}: {it}")));
                if !deletion.has_happened() {
                    break;
                }
                runs += 1;
            }
        }
    }
    assert!(runs > 0 && wrong.is_empty(), "{runs} runs: {wrong:#?}");
}

#[tokio::test(start_paused = true)]
async fn a_file_takes_a_name_whose_file_is_deleted_at_any_moment() {
    for class in [FileClass::Rename, FileClass::Link] {
        at_each_call(async |deletion, op, passing| {
            let mut client = Machine::new(&deletion.rig, 1, "plain").await;
            let request = new_name(class, client.open(&deletable("new")).await, "old");
            deletion.before(op, passing);
            let answer = client.set(&request).await;
            let data = fs::read_to_string(deletion.dir.path().join("old")).ok();
            (answer.is_err() || data.as_deref() != Some("new"))
                .then(|| format!("{class:?}: {answer:?}, {data:?}"))
        })
        .await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_temporary_file_takes_a_name_whose_file_is_deleted_at_any_moment() {
    at_each_call(async |deletion, op, passing| {
        let mut client = Machine::new(&deletion.rig, 1, "plain").await;
        let request = CreateRequest {
            create_options: CreateOptions::DELETE_ON_CLOSE,
            ..deletable("old")
        };
        deletion.before(op, passing);
        let refusal = client.create(&request).await.err();
        refusal.map(|status| status.to_string())
    })
    .await;
}

#[tokio::test(start_paused = true)]
async fn a_file_takes_a_name_whose_file_is_deleted_while_the_backend_examines_it() {
    for (class, op) in [(FileClass::Rename, Op::Rename), (FileClass::Link, Op::Link)] {
        let deletion = Deletion::new(false);
        let mut client = Machine::new(&deletion.rig, 1, "plain").await;
        let request = new_name(class, client.open(&deletable("new")).await, "old");
        let old = deletion.dir.path().join("old");
        deletion.disk.inject(Fault::error(op, move |_| {
            fs::remove_file(&old).unwrap();
            let path = "old".to_owned();
            BackendError::NotFound { path }
        }));
        assert_eq!(client.set(&request).await, Ok(()), "{class:?}");
        assert_eq!(fs::read(deletion.dir.path().join("old")).unwrap(), b"new");
    }
}

#[tokio::test(start_paused = true)]
async fn a_file_takes_a_free_name_that_a_local_program_gives_at_the_last_moment() {
    for (class, op) in [(FileClass::Rename, Op::Rename), (FileClass::Link, Op::Link)] {
        let scene = Deletion::new(false);
        let mut client = Machine::new(&scene.rig, 1, "plain").await;
        let request = new_name(class, client.open(&deletable("new")).await, "free");
        let [old, free] = ["old", "free"].map(|name| scene.dir.path().join(name));
        let give = move |_: Op, _: &str| fs::rename(&old, &free).unwrap();
        scene.disk.inject(Fault::hook(op, give));
        assert_eq!(client.set(&request).await, Ok(()), "{class:?}");
        assert!(scene.has_happened());
        assert_eq!(fs::read(scene.dir.path().join("free")).unwrap(), b"new");
    }
}

#[tokio::test(start_paused = true)]
async fn a_rename_that_always_misses_a_file_reports_that() {
    let deletion = Deletion::new(false);
    let mut client = Machine::new(&deletion.rig, 1, "plain").await;
    let file = client.open(&deletable("new")).await;
    let missing = |path: &str| BackendError::NotFound { path: path.into() };
    (deletion.disk).inject(Fault::error(Op::Rename, missing).times(u32::MAX));
    let answer = client.set(&new_name(FileClass::Rename, file, "old")).await;
    assert_eq!(answer, Err(NtStatus::OBJECT_NAME_NOT_FOUND));
}
