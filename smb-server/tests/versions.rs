//! Previous versions, and the caches of clients before a snapshot.
#![allow(clippy::unwrap_used, reason = "tests")]

use std::{os::unix::fs::PermissionsExt as _, path::Path, sync::Arc, time::Duration};

use persistence_model::{
    Command, NodeId, ShadowCommand, Share, ShareId, SnapshotCommand, SnapshotContent,
    SnapshotMethod, SnapshotOrigin,
};
use smb_backend::{Backend as _, PosixBackend, SnapshotJob, SnapshotProgress, SnapshotTool};
use smb_proto::context::{CreateContextRequest, DurableReconnectV2, DurableRequestV2, TimeWarp};
use smb_proto::{
    fsctl::{Snapshots, code},
    message::create::CreateRequest,
};
use smb_server::snapshots::{self, MakerError, SnapshotMaker, SnapshotOrder, token};
use smb_server::{Peers, StoreExt as _, store::BoxFuture};
use smb_types::{AccessMask, CreateDisposition, FileTime, Guid, NtStatus};

use crate::rig::{
    Rig,
    machine::{Machine, existing, folder, kept, plain},
    requests::on_disk,
};

const DATA: ShareId = ShareId(1);

/// One node that makes copies.
struct Alone(PosixBackend);

fn job(order: &SnapshotOrder) -> SnapshotJob {
    SnapshotJob {
        tool: SnapshotTool::Copies,
        directory: String::new(),
        name: order.name.clone(),
        previous: None,
        quiet_after: Duration::MAX,
        writable: false,
        writers: order.writers.clone(),
    }
}

impl SnapshotMaker for Alone {
    fn best_method(&self, _: &Share) -> Result<SnapshotMethod, MakerError> {
        Ok(SnapshotMethod::Copies)
    }

    fn make(
        &self,
        order: &SnapshotOrder,
        progress: &SnapshotProgress,
    ) -> Result<SnapshotContent, MakerError> {
        Ok(SnapshotContent {
            location: self
                .0
                .make_snapshot(&job(order), progress)
                .unwrap()
                .location,
            ..SnapshotContent::default()
        })
    }

    fn check_complete(&self, _: &SnapshotOrder) -> Result<(), MakerError> {
        let nested = self
            .0
            .lookup(&smb_backend::RelPath::parse_smb("subvolume").unwrap());
        nested.map_or(Ok(()), |_| Err(MakerError::LeftOut("nested".to_owned())))
    }

    fn remove(&self, order: &SnapshotOrder) -> Result<(), MakerError> {
        self.0
            .remove_snapshot(&job(order))
            .map_err(MakerError::Work)
    }
}

impl Peers for Alone {
    fn ask(&self, _: NodeId, _: Vec<u8>, _: Duration) -> BoxFuture<'_, Option<Vec<u8>>> {
        Box::pin(async { None })
    }
}

async fn start(directory: &Path) -> (Rig, Machine) {
    let (rig, node) = (
        on_disk(directory),
        Arc::new(Alone(PosixBackend::open_root(directory).unwrap())),
    );
    tokio::spawn(snapshots::run(
        rig.server.clone(),
        node.clone(),
        node,
        rig.stop.clone(),
    ));
    let machine = Machine::new(&rig, 1, "data").await;
    (rig, machine)
}

async fn snapshot(rig: &Rig, wait: Duration) -> (u64, Vec<String>) {
    let (time_s, task) = snapshots::begin(&rig.server, DATA, SnapshotOrigin::Operator, wait)
        .await
        .unwrap();
    task.await.unwrap();
    (
        time_s,
        rig.store.with_state(|state| {
            state
                .snapshot_at(DATA, time_s)
                .unwrap()
                .content()
                .unwrap()
                .flaws
                .clone()
        }),
    )
}

fn as_of(time_s: u64, name: &str) -> CreateRequest {
    let warp = TimeWarp {
        timestamp: FileTime::from_unix(time_s.cast_signed(), 0),
    };
    CreateRequest {
        contexts: vec![CreateContextRequest::TimeWarp(warp)],
        desired_access: AccessMask::READ_DATA,
        ..existing(name)
    }
}

// MS-SMB2 3.3.5.9.4, 3.3.5.15.1
#[tokio::test]
async fn a_version_is_found_by_time_or_name_and_never_changed() {
    let dir = tempfile::tempdir().unwrap();
    let (rig, mut m) = start(dir.path()).await;
    m.open(&folder(plain("d"))).await;
    let file = m
        .open(&CreateRequest {
            share_access: Default::default(),
            ..plain(r"d\f")
        })
        .await;
    m.write(file, 0, b"old").await.unwrap();
    let (then, _) = snapshot(&rig, Duration::ZERO).await;
    m.write(file, 0, b"new").await.unwrap();
    m.open(&plain(r"d\later")).await;
    let (name, listed) = (
        token(then),
        m.fsctl(file, code::SRV_ENUMERATE_SNAPSHOTS, &[])
            .await
            .unwrap(),
    );
    assert_eq!(Snapshots::decode(&listed).unwrap().names, [&*name]);

    let by_name = [format!(r"{name}\d\f"), format!(r"D\{name}\F")].map(|name| existing(&name));
    for request in by_name.into_iter().chain([as_of(then, r"d\f")]) {
        let old = m
            .open(&CreateRequest {
                desired_access: AccessMask::MAXIMUM_ALLOWED,
                ..request
            })
            .await;
        assert_eq!(
            m.write(old, 0, b"bad").await,
            Err(NtStatus::MEDIA_WRITE_PROTECTED)
        );
        assert_eq!(m.read(old).await, b"old");
    }
    // As Windows opens it for Restore.
    let restore = CreateRequest {
        desired_access: AccessMask(0x12_019F),
        ..as_of(then, r"d\f")
    };
    let old = m.open(&restore).await;
    assert_eq!(m.read(old).await, b"old");
    assert_eq!(
        m.write(old, 0, b"bad").await,
        Err(NtStatus::MEDIA_WRITE_PROTECTED)
    );
    let folder = m.open(&as_of(then, "d")).await;
    assert_eq!(m.list(folder).await.len(), 1);
    for change in [
        CreateRequest {
            desired_access: AccessMask::DELETE,
            create_options: smb_types::CreateOptions::DELETE_ON_CLOSE,
            ..as_of(then, r"d\f")
        },
        CreateRequest {
            create_disposition: CreateDisposition::Overwrite,
            ..as_of(then, r"d\f")
        },
        CreateRequest {
            create_disposition: CreateDisposition::OpenIf,
            ..as_of(then, r"d\f:s")
        },
    ] {
        assert_eq!(
            m.create(&change).await,
            Err(NtStatus::MEDIA_WRITE_PROTECTED)
        );
    }
    snapshots::change(&rig.server, DATA, SnapshotCommand::Remove(then))
        .await
        .unwrap();
    assert_eq!(
        m.create(&as_of(then, r"d\f")).await,
        Err(NtStatus::OBJECT_NAME_NOT_FOUND)
    );
}

#[tokio::test]
async fn rights_are_those_of_then_and_today_and_a_handle_comes_back() {
    let dir = tempfile::tempdir().unwrap();
    let (rig, mut m) = start(dir.path()).await;
    let put = |name: &str, data, mode| {
        std::fs::write(dir.path().join(name), data).unwrap();
        std::fs::set_permissions(dir.path().join(name), std::fs::Permissions::from_mode(mode))
            .unwrap();
    };
    put("open", "old", 0o644);
    put("closed", "old", 0o600);
    let (then, _) = snapshot(&rig, Duration::ZERO).await;
    put("open", "new", 0o600);
    put("closed", "new", 0o644);
    for name in ["closed", "open"] {
        let refused = m.create(&as_of(then, name)).await;
        assert_eq!(refused, Err(NtStatus::ACCESS_DENIED), "{name}");
    }
    put("open", "new", 0o644);

    let (mut request, create_guid) = (as_of(then, "open"), Guid([5; 16]));
    request
        .contexts
        .push(CreateContextRequest::DurableRequestV2(DurableRequestV2 {
            timeout_ms: 0,
            flags: 2,
            create_guid,
        }));
    let file_id = m.open(&request).await;
    m.client.hang_up();
    m.client.served.await.unwrap();
    let mut m = Machine::new(&rig, 1, "data").await;
    request.contexts = vec![CreateContextRequest::DurableReconnectV2(
        DurableReconnectV2 {
            file_id,
            create_guid,
            flags: 2,
        },
    )];
    let back = m.open(&request).await;
    assert_eq!(m.read(back).await, b"old");
}

#[tokio::test]
async fn caches_are_written_first_or_named() {
    let dir = tempfile::tempdir().unwrap();
    let (rig, mut m) = start(dir.path()).await;
    let file = m.open(&kept("f", 1)).await;
    let ((then, flaws), ()) = tokio::join!(snapshot(&rig, Duration::MAX), async {
        let notice = m.next_break().await;
        m.write(file, 0, b"cached").await.unwrap();
        m.acknowledge(&notice).await;
    });
    let old = m.open(&as_of(then, "f")).await;
    assert_eq!((m.read(old).await, flaws), (b"cached".to_vec(), vec![]));

    m.open(&kept("silent", 2)).await;
    let (_, flaws) = snapshot(&rig, Duration::ZERO).await;
    assert!(
        flaws[0].starts_with("alice at 127.0.0.1") && flaws[0].ends_with(": silent"),
        "{flaws:?}"
    );
}

#[tokio::test]
async fn only_a_ca_share_fails_a_backup_that_lacks_a_cache() {
    let dir = tempfile::tempdir().unwrap();
    let ((rig, mut m), set) = (start(dir.path()).await, Guid([3; 16]));
    let context = ShadowCommand::SetContext {
        client: "host".to_owned(),
        is_writable: false,
        is_kept: false,
    };
    for step in [
        context,
        ShadowCommand::Start,
        ShadowCommand::Add(Guid([4; 16]), DATA),
    ] {
        rig.store.apply(&Command::Shadow(set, step));
    }
    let commit = async || {
        let begun = snapshots::begin(
            &rig.server,
            DATA,
            SnapshotOrigin::Backup(set),
            Duration::ZERO,
        );
        begun.await.unwrap().1.await.unwrap();
        rig.store.with_state(|state| {
            let failure = state.snapshots_of(DATA).unwrap().failure.clone();
            (
                state.snapshot_for(set, DATA).is_some(),
                failure.map(|(_, because)| because),
            )
        })
    };
    rig.set_share("data", |settings| settings.ca = true);
    m.open(&kept("silent", 1)).await;
    let (is_made, because) = commit().await;
    assert!(!is_made && because.unwrap().ends_with("its cache: silent"));
    for name in ["data", "plain"] {
        rig.set_share(name, |settings| settings.ca = false);
    }
    assert_eq!(commit().await, (true, None));
    let made = rig
        .store
        .with_state(|state| state.snapshot_for(set, DATA).unwrap().1.clone());
    assert!(made.content().unwrap().flaws[0].ends_with("its cache: silent"));
}

/// A bind to the shadow copy agent without authentication.
const BIND: &str = "05000b03100000004800000001000000b810b810000000000100000000000100\
    3c65e0a844278943a61d7373df8b229201000000045d888aeb1cc9119fe808002b10486002000000";

/// Calls the shadow copy agent; returns the output, which ends with the status.
async fn call_agent(
    m: &mut Machine,
    pipe: smb_types::FileId,
    operation: u8,
    input: &[u8],
) -> Vec<u8> {
    let length = u8::try_from(24 + input.len()).unwrap();
    let head = [
        5, 0, 0, 3, 16, 0, 0, 0, length, 0, 0, 0, 2, 0, 0, 0, 0, 0, 0, 0, 0, 0, operation, 0,
    ];
    let answer = m
        .fsctl(pipe, code::PIPE_TRANSCEIVE, &[&head, input].concat())
        .await;
    answer.unwrap().split_off(24)
}

// MS-FSRVP 3.1.4.2, 3.1.4.4
#[tokio::test]
async fn contradictory_flags_and_incomplete_shares_are_refused() {
    const AUTO_RECOVERY: u32 = 0x40_0000;
    let dir = tempfile::tempdir().unwrap();
    let (rig, _) = start(dir.path()).await;
    rig.add_alice_to("Backup Operators");
    let method = persistence_model::SnapshotCommand::Configure(
        Some(SnapshotMethod::Copies),
        Default::default(),
    );
    rig.store.apply(&Command::Snapshot(DATA, method));
    let m = &mut Machine::new(&rig, 2, "IPC$").await;
    let pipe = m.open(&existing("FssagentRpc")).await;
    m.fsctl(pipe, code::PIPE_TRANSCEIVE, &hex::decode(BIND).unwrap())
        .await
        .unwrap();
    for (context, status) in [(AUTO_RECOVERY | 2, 0x8004_231B_u32), (AUTO_RECOVERY, 0)] {
        assert_eq!(
            call_agent(m, pipe, 1, &context.to_le_bytes()).await,
            status.to_le_bytes()
        );
    }
    let set = call_agent(m, pipe, 2, &[0; 16]).await;
    let name: Vec<u8> = "\\\\h\\data\0"
        .encode_utf16()
        .flat_map(u16::to_le_bytes)
        .collect();
    let add = [
        &[0; 16],
        &set[..16],
        &[9_u32, 0, 9].map(u32::to_le_bytes).concat(),
        &name,
    ]
    .concat();
    let nested = dir.path().join("subvolume");
    std::fs::create_dir(&nested).unwrap();
    assert_eq!(
        call_agent(m, pipe, 3, &add).await[16..],
        0x8004_230C_u32.to_le_bytes()
    );
    std::fs::remove_dir(&nested).unwrap();
    assert_eq!(call_agent(m, pipe, 3, &add).await[16..], [0; 4]);
}

// MS-FSRVP 3.1.4
#[tokio::test]
async fn the_shadow_copy_agent_takes_no_unsigned_call() {
    // The call is GetSupportedVersion.
    let [bind, call] = [BIND, "050000031000000018000000020000000000000000000000"]
        .map(|pdu| hex::decode(pdu).unwrap());
    let rig = Rig::new();
    rig.set(|settings| settings.signing_required = false);
    rig.add_alice_to("Backup Operators");
    let mut m = Machine::new(&rig, 1, "IPC$").await;
    let pipe = m.open(&existing("FssagentRpc")).await;
    m.fsctl(pipe, code::PIPE_TRANSCEIVE, &bind).await.unwrap();
    for status in [0, 0x8007_0005_u32] {
        let answer = m.fsctl(pipe, code::PIPE_TRANSCEIVE, &call).await.unwrap();
        assert_eq!(answer[32..], status.to_le_bytes());
        m.client.key = None;
    }
}

#[tokio::test]
async fn no_link_leaves_a_home_folder_in_a_previous_version() {
    let directory = tempfile::tempdir().unwrap();
    let script = "umask 0; mkdir -p bob alice/d; echo x | tee bob/f >alice/d/f
        ln -s d alice/in; ln -s ../bob alice/out";
    let mut shell = std::process::Command::new("sh");
    let made = shell.args(["-ec", script]).current_dir(&directory).status();
    assert!(made.unwrap().success());
    let (rig, _) = start(directory.path()).await;
    let (time_s, _) = snapshot(&rig, Duration::ZERO).await;
    rig.set_option("data", persistence_model::ShareOption::HomeFolders);
    rig.set_option("data", persistence_model::ShareOption::FollowFolderLinks);
    let mut client = Machine::new(&rig, 2, "data").await;
    let then = |name: &str| CreateRequest {
        desired_access: AccessMask::READ_DATA,
        ..existing(&format!(r"{}\{name}", token(time_s)))
    };
    std::fs::remove_file(directory.path().join("alice/d/f")).unwrap();
    let file_id = client.open(&then(r"in\f")).await;
    assert_eq!(client.read(file_id).await, b"x\n");
    assert_eq!(
        client.create(&then(r"out\f")).await,
        Err(NtStatus::ACCESS_DENIED)
    );
    let root = client.open(&folder(then(""))).await;
    assert_eq!(client.list(root).await.len(), 2);
}
