//! Cases that the table does not have: failures in the middle, odd requests, two files at once.

use std::time::Duration;

use persistence_model::{Audited, ShareOption};
use smb_backend::{Fault, Op, When};
use smb_proto::{
    context::{CreateContextRequest, UnknownContext},
    message::{create::CreateRequest, query_info::InfoType, set_info::SetInfoRequest},
    security::{Ace, AceFlags, AceKind, Acl, SecurityDescriptor, SecurityInformation},
};
use smb_server::{FileOp, StoreExt as _};
use smb_types::{AccessMask, CreateDisposition, CreateOptions, NtStatus, ShareAccess, Sid};
use tokio::time::Instant;

use super::{
    Watcher,
    requests::{self, Attempt},
    scene::{SHARE, SIZE, Scene, contents, entry},
    start,
};
use crate::rig::machine::body;

#[tokio::test]
async fn a_copy_that_fails_at_its_second_chunk_is_synced_notified_and_audited() {
    let (scene, mut attempt) = start(FileOp::Copy).await;
    let watcher = Watcher::new(&scene).await;
    attempt.options = CreateOptions::WRITE_THROUGH;
    attempt.prepare().await.unwrap();
    scene.audit_all();
    let syncs = scene.disk.syncs();
    assert!(attempt.copy(&[(0, 10), (SIZE.into(), 10)]).await.is_err());
    assert!(
        std::fs::read(scene.path("d\\f"))
            .unwrap()
            .starts_with(b"sourcesourf")
    );
    assert!(scene.disk.syncs() > syncs);
    assert_eq!(scene.trail.take(), ["read source", "write f"]);
    assert_eq!(watcher.names().await, ["f"]);
}

// MS-SMB2 3.3.5.15.6
#[tokio::test]
async fn adjacent_chunks_are_copied_up_to_the_one_that_fails() {
    let (scene, mut attempt) = start(FileOp::Copy).await;
    attempt.prepare().await.unwrap();
    let target = || std::fs::read(scene.path("d\\f")).unwrap();
    assert!(attempt.copy(&[(0, 4), (4, 6), (10, SIZE)]).await.is_err());
    assert!(target().starts_with(b"sourcesourf"));
    attempt.copy(&[(10, 1), (11, 2)]).await.unwrap();
    assert!(target().starts_with(b"sourcesourcesf"));
}

#[tokio::test]
async fn a_copy_that_fails_at_its_first_chunk_has_no_effect() {
    let (scene, mut attempt) = start(FileOp::Copy).await;
    let watcher = Watcher::new(&scene).await;
    attempt.prepare().await.unwrap();
    scene.audit_all();
    assert!(attempt.copy(&[(SIZE.into(), 10)]).await.is_err());
    assert_eq!(scene.trail.take(), ["read source"]);
    assert_eq!(watcher.names().await, [""; 0]);
}

#[tokio::test]
async fn a_change_whose_call_fails_afterwards_is_notified_and_audited() {
    for (op, call, event) in [
        (FileOp::Write, Op::Write, "write f"),
        (FileOp::Zero, Op::Ranges, "write f"),
        (FileOp::Trim, Op::Ranges, "write f"),
        (FileOp::Clone, Op::Copy, "write f"),
        (FileOp::OffloadWrite, Op::Copy, "write f"),
        (FileOp::SetEndOfFile, Op::Resize, "write f"),
        (FileOp::SetEas, Op::Ea, "set-attributes f"),
        (FileOp::Overwrite, Op::Overwrite, "overwrite f"),
    ] {
        let (scene, mut attempt) = start(op).await;
        let watcher = Watcher::new(&scene).await;
        attempt.prepare().await.unwrap();
        scene.audit_all();
        scene.disk.inject(Fault::no_space(call).when(When::After));
        assert_eq!(attempt.send().await, Err(NtStatus::DISK_FULL), "{op:?}");
        let events = scene.trail.take();
        assert!(
            events.iter().any(|line| line == event),
            "{op:?}: {events:?}"
        );
        assert_eq!(watcher.names().await, ["f"], "{op:?}");
    }
}

/// A connection without the POSIX extensions ignores the context, whatever its length.
#[tokio::test]
async fn a_malformed_context_that_is_ignored_hides_nothing_from_the_audit() {
    let scene = Scene::new(&["d"]).await;
    let mut alice = crate::rig::machine::Machine::new(&scene.rig, 1, SHARE).await;
    scene.audit_all();
    let context = UnknownContext {
        name: smb_proto::posix::TAG.to_vec(),
        data: vec![0; 8],
    };
    let request = CreateRequest {
        create_disposition: CreateDisposition::Overwrite,
        create_options: CreateOptions::DELETE_ON_CLOSE,
        contexts: vec![CreateContextRequest::Unknown(context)],
        ..entry("d", "f", AccessMask::DELETE)
    };
    alice.open(&request).await;
    assert_eq!(scene.trail.take(), ["delete f", "overwrite f"]);
}

#[tokio::test]
async fn the_sacl_of_a_replaced_file_selects_its_deletion() {
    for op in [FileOp::Rename, FileOp::Link] {
        let scene = Scene::new(&["d"]).await;
        scene.rig.add_alice_to("Administrators");
        let mut attempt = Attempt::new(op, scene.alice().await);
        let request = entry("d", "g", AccessMask::ACCESS_SYSTEM_SECURITY);
        let file = attempt.client.open(&request).await;
        let watched = Ace {
            flags: AceFlags::SUCCESSFUL_ACCESS,
            kind: AceKind::Audit {
                mask: AccessMask::DELETE,
                sid: Sid::everyone(),
            },
        };
        let descriptor = SecurityDescriptor {
            sacl: Some(Acl::new(vec![watched])),
            ..SecurityDescriptor::default()
        };
        let request = SetInfoRequest {
            info_type: InfoType::Security,
            additional_information: SecurityInformation::SACL.0,
            ..SetInfoRequest::file(0, file, descriptor.to_bytes())
        };
        attempt.client.set(&request).await.unwrap();
        attempt.client.close(file).await;
        (scene.rig).set_option(SHARE, ShareOption::Audit([Audited::Sacl].into()));
        attempt.run().await.unwrap();
        assert_eq!(scene.trail.take(), ["delete g"], "{op:?}");
    }
}

/// The clock is paused: it advances only while everything waits.
#[tokio::test(start_paused = true)]
async fn a_large_copy_waits_for_its_bytes_and_lets_others_pass() {
    const MIB: u32 = 1 << 20;
    let (scene, mut attempt) = start(FileOp::Copy).await;
    std::fs::write(scene.path("d\\source"), vec![7; 24 * MIB as usize]).unwrap();
    attempt.prepare().await.unwrap();
    let mut bob = scene.client("bob").await;
    let other = bob.open(&entry("d", "g", AccessMask::READ_DATA)).await;
    (scene.rig).set_option(SHARE, ShareOption::BytesPerSecond((2 * MIB).into()));
    let began = Instant::now();
    let copy = async {
        let chunks: Vec<_> = (0..24).map(|at| (u64::from(at * MIB), MIB)).collect();
        for request in chunks.chunks(12) {
            attempt.copy(request).await.unwrap();
        }
        began.elapsed()
    };
    let reads = async {
        let mut longest = Duration::ZERO;
        while began.elapsed() < Duration::from_secs(13) {
            let asked = Instant::now();
            requests::read(&mut bob, other, 1).await.unwrap();
            longest = longest.max(asked.elapsed());
            tokio::time::sleep(Duration::from_millis(330)).await;
        }
        longest
    };
    let (copy, longest) = tokio::join!(copy, reads);
    assert!((11_500..12_500).contains(&copy.as_millis()), "{copy:?}");
    assert!(longest < Duration::from_millis(250), "{longest:?}");
}

#[tokio::test]
async fn copyfile_copies_the_data_and_replaces_longer_streams() {
    let (_scene, mut attempt) = start(FileOp::CopyFile).await;
    let stream = entry("d", "f:s", AccessMask::READ_DATA | AccessMask::WRITE_DATA);
    let file = attempt.client.open(&stream).await;
    attempt.client.write(file, 100, b"more").await.unwrap();
    attempt.client.close(file).await;
    attempt.run().await.unwrap();
    let file = attempt.client.open(&stream).await;
    assert_eq!(attempt.client.read(file).await, contents("source:s")[..100]);
    let file = attempt
        .client
        .open(&entry("d", "f", AccessMask::READ_DATA))
        .await;
    assert!(attempt.client.read(file).await == contents("source"));
}

#[tokio::test]
async fn acknowledged_writes_are_synced_after_the_share_has_become_read_only() {
    let (scene, mut attempt) = start(FileOp::Write).await;
    attempt.prepare().await.unwrap();
    attempt.send().await.unwrap();
    scene.rig.set_share(SHARE, |share| share.read_only = true);
    assert_eq!(attempt.send().await, Err(NtStatus::ACCESS_DENIED));
    let syncs = scene.disk.syncs();
    attempt.op = FileOp::Flush;
    assert_eq!(attempt.send().await, Ok(()));
    assert!(scene.disk.syncs() > syncs);
    attempt.close().await;
}

/// The deletion would remove the new link instead.
#[tokio::test]
async fn a_link_does_not_replace_a_file_that_is_being_deleted() {
    let (scene, mut attempt) = start(FileOp::Link).await;
    let mut bob = scene.client("bob").await;
    let request = CreateRequest {
        create_options: CreateOptions::DELETE_ON_CLOSE,
        ..entry("d", "g", AccessMask::DELETE)
    };
    let file = bob.open(&request).await;
    scene.disk.inject(Fault::io(Op::Remove).times(u32::MAX));
    bob.ask(smb_proto::Command::Close, crate::rig::machine::close(file))
        .await;
    assert_eq!(attempt.run().await, Err(NtStatus::DELETE_PENDING));
}

/// The error stands for another client's rename between two lookups.
#[tokio::test]
async fn a_stream_is_opened_or_created_although_one_lookup_misses_its_file() {
    let scene = Scene::new(&["d"]).await;
    let mut alice = scene.alice().await;
    let request = CreateRequest {
        create_disposition: CreateDisposition::OpenIf,
        ..entry("d", "f:s", AccessMask::READ_DATA)
    };
    let missing = |path: &str| smb_backend::BackendError::NotFound { path: path.into() };
    scene.disk.inject(Fault::error(Op::Stream, missing));
    alice.open(&request).await;
    assert_eq!(scene.disk.waiting(), 0);
}

#[tokio::test]
async fn a_stream_is_deleted_although_the_name_that_opened_it_is_gone() {
    let (scene, mut attempt) = start(FileOp::Link).await;
    attempt.run().await.unwrap();
    let mut bob = scene.client("bob").await;
    let stream = bob.open(&entry("d", "f:s", AccessMask::DELETE)).await;
    let file = bob.open(&entry("d", "f", AccessMask::DELETE)).await;
    // MS-FSCC 2.4.12: DELETE and POSIX_SEMANTICS.
    bob.set(&SetInfoRequest::file(64, file, vec![3, 0, 0, 0]))
        .await
        .unwrap();
    assert!(!scene.path("d\\f").exists());
    bob.set(&SetInfoRequest::file(13, stream, vec![1]))
        .await
        .unwrap();
    bob.close(stream).await;
    let by_other_name = entry("d", "g:s", AccessMask::READ_DATA);
    assert_eq!(
        bob.create(&by_other_name).await,
        Err(NtStatus::OBJECT_NAME_NOT_FOUND)
    );
}

#[tokio::test]
async fn a_stream_and_the_name_that_opened_it_are_deleted_at_one_close() {
    let (scene, mut attempt) = start(FileOp::Link).await;
    attempt.run().await.unwrap();
    let mut bob = scene.client("bob").await;
    let stream = bob.open(&entry("d", "f:s", AccessMask::DELETE)).await;
    let file = bob.open(&entry("d", "f", AccessMask::DELETE)).await;
    for handle in [stream, file] {
        let disposition = SetInfoRequest::file(13, handle, vec![1]);
        bob.set(&disposition).await.unwrap();
    }
    bob.close(file).await;
    // The first try fails, so the file's removal would overtake the stream's.
    scene.disk.inject(Fault::io(Op::Stream).on("d/f"));
    bob.close(stream).await;
    while (scene.rig.store).with_state(|state| state.pending_deletes().count()) > 0 {
        tokio::task::yield_now().await;
    }
    assert_eq!(scene.disk.waiting(), 0);
    assert!(!scene.path("d\\f").exists());
    let by_other_name = entry("d", "g:s", AccessMask::READ_DATA);
    let missing = Err(NtStatus::OBJECT_NAME_NOT_FOUND);
    assert_eq!(bob.create(&by_other_name).await, missing);
}

#[tokio::test]
async fn a_logoff_deletes_a_link_and_a_stream_of_another_link_in_either_order() {
    for names in [["f", "g:s"], ["g:s", "f"]] {
        let (scene, mut attempt) = start(FileOp::Link).await;
        attempt.run().await.unwrap();
        let mut bob = scene.client("bob").await;
        for name in names {
            let request = CreateRequest {
                create_options: CreateOptions::DELETE_ON_CLOSE,
                ..entry("d", name, AccessMask::DELETE)
            };
            bob.open(&request).await;
        }
        // MS-SMB2 2.2.7
        bob.ask(smb_proto::Command::Logoff, vec![4, 0, 0, 0]).await;
        let pending = (scene.rig.store).with_state(|state| state.pending_deletes().count());
        assert_eq!(pending, 0, "{names:?}");
        assert!(!scene.path("d\\f").exists(), "{names:?}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn an_open_by_another_link_cannot_refuse_a_stream_that_is_already_made() {
    let (scene, mut attempt) = start(FileOp::Link).await;
    attempt.run().await.unwrap();
    let (mut alice, mut bob) = (scene.alice().await, scene.client("bob").await);
    let exclusive = |name| CreateRequest {
        create_disposition: CreateDisposition::OpenIf,
        share_access: ShareAccess::NONE,
        ..entry("d", name, AccessMask::READ_DATA)
    };
    let create = |name| {
        let request = body(|out| exclusive(name).encode(out));
        vec![(smb_proto::Command::Create, request)]
    };
    // Alice's CREATE stops when it has made the stream, until `release` is dropped.
    let (release, released) = std::sync::mpsc::channel::<()>();
    let (released, path) = (parking_lot::Mutex::new(released), scene.path("d\\f"));
    let (has_stopped, mut stopped) = tokio::sync::watch::channel(false);
    let stop = move |_, _: &str| {
        if rustix::fs::getxattr(&path, "user.DosStream.new:$DATA", &mut [0; 1]).is_ok() {
            has_stopped.send_replace(true);
            _ = released.lock().recv();
        }
    };
    let hook = Fault::hook(Op::Open, stop).on("d/f:new").when(When::After);
    scene.disk.inject(hook.times(u32::MAX));
    let first = alice.send(create("f:new")).await;
    stopped.wait_for(|has| *has).await.unwrap();
    let second = bob.send(create("g:new")).await;
    bob.listen().await;
    drop(release);
    assert_eq!(alice.statuses(&first).await, [NtStatus::SUCCESS]);
    assert_eq!(bob.statuses(&second).await, [NtStatus::SHARING_VIOLATION]);
}
