//! Every file operation against every rule, on the POSIX backend.
#![allow(clippy::unwrap_used, reason = "tests")]

mod cases;
mod requests;
mod scene;
mod table;

use std::{fmt::Debug, os::unix::fs::PermissionsExt as _, sync::atomic::Ordering, time::Duration};

use persistence_model::{ClusterOption, ShareOption};
use requests::{Attempt, ask};
use scene::{SHARE, SIZE, Scene, allow, contents, entry};
use smb_proto::{
    Command,
    info::FileNotifyInformation,
    message::{
        change_notify::{ChangeNotifyRequest, ChangeNotifyResponse, CompletionFilter},
        create::CreateRequest,
        lock::{LockElement, LockFlags, LockRequest},
    },
};
use smb_server::FileOp;
use smb_types::{AccessMask, CreateOptions, FileId, NtStatus, ShareAccess, Sid};
use table::{Bytes, Needs, Row, row};
use tokio::time::Instant;

use crate::rig::machine::{Machine, body, plain};

/// What is wrong, if anything.
type Verdict = Result<(), String>;

tokio::task_local! {
    /// The attempt's handle is unbuffered, so that its reads and writes are asynchronous.
    static IS_UNBUFFERED: bool;
}

/// Every operation, and once more those that can be asynchronous.
fn operations() -> impl Iterator<Item = (FileOp, bool)> {
    let buffered = FileOp::ALL.iter().map(|op| (*op, false));
    buffered.chain([(FileOp::Read, true), (FileOp::Write, true)])
}

/// Makes a test of each rule, which tries every operation and lists all that fail.
macro_rules! rules {
    ($($rule:ident,)*) => {
        mod holds_for_every_operation {
            $(
                #[tokio::test(start_paused = true)]
                async fn $rule() {
                    let mut failures = Vec::new();
                    for (op, is_unbuffered) in super::operations() {
                        let row = super::row(op);
                        let verdict = Box::pin(super::$rule(op, &row));
                        let verdict = super::IS_UNBUFFERED.scope(is_unbuffered, verdict).await;
                        let how = if is_unbuffered { ", unbuffered" } else { "" };
                        failures.extend(verdict.err().map(|what| format!("{op:?}{how}: {what}")));
                    }
                    assert!(failures.is_empty(), "\n{}", failures.join("\n"));
                }
            )*
        }
    };
}

rules! {
    read_only,
    read_only_while_open,
    permission,
    share_mode,
    lock,
    home_folder,
    veto,
    recycle_bin,
    rate_limit,
    audit,
    audit_overflow,
    watcher,
    write_through,
}

fn expect<T: PartialEq + Debug>(what: &str, found: T, expected: T) -> Verdict {
    (found == expected)
        .then_some(())
        .ok_or_else(|| format!("{what}: {found:?}, not {expected:?}"))
}

async fn start(op: FileOp) -> (Scene, Attempt) {
    let scene = Scene::new(&["d"]).await;
    let attempt = Attempt::new(op, scene.alice().await);
    (scene, attempt)
}

/// Runs an attempt. With one of these statuses it must fail and leave the disk as it is; with none
/// it must succeed.
async fn judge(scene: &Scene, attempt: &mut Attempt, refusals: &[NtStatus]) -> Verdict {
    let before = scene.on_disk();
    match attempt.run().await {
        Ok(()) if refusals.is_empty() => Ok(()),
        Err(status) if refusals.contains(&status) => {
            expect("the disk is unchanged", scene.on_disk() == before, true)
        }
        result => Err(format!("{result:?}, not {refusals:?}")),
    }
}

async fn read_only(op: FileOp, row: &Row) -> Verdict {
    let scene = Scene::new(&["d"]).await;
    scene.rig.set_share(SHARE, |share| share.read_only = true);
    let mut attempt = Attempt::new(op, scene.alice().await);
    attempt.access = AccessMask::MAXIMUM_ALLOWED;
    let denied = row.is_change.then_some(NtStatus::ACCESS_DENIED);
    judge(&scene, &mut attempt, denied.as_slice()).await
}

/// A FLUSH only completes earlier writes.
async fn read_only_while_open(op: FileOp, row: &Row) -> Verdict {
    let (scene, mut attempt) = start(op).await;
    attempt.prepare().await.unwrap();
    scene.rig.set_share(SHARE, |share| share.read_only = true);
    let before = scene.on_disk();
    let denied = (row.is_change && op != FileOp::Flush).then_some(NtStatus::ACCESS_DENIED);
    expect("refusal", attempt.send().await.err(), denied)?;
    attempt.close().await;
    expect("the disk is unchanged", scene.on_disk() == before, true)
}

/// The refusal is audited, too.
async fn permission(op: FileOp, row: &Row) -> Verdict {
    let (scene, mut attempt) = start(op).await;
    match row.needs {
        Needs::Nothing => return judge(&scene, &mut attempt, &[]).await,
        Needs::Handle(_) if row.name.is_empty() => attempt.access = AccessMask::READ_ATTRIBUTES,
        Needs::Handle(rights) => attempt.access = AccessMask::FILE_ALL.without(rights),
        Needs::Acl => {
            let mut bob = scene.client("bob").await;
            let file = bob.open(&entry("d", "f", AccessMask::WRITE_DAC)).await;
            bob.set(&allow(file, Sid::administrators())).await.unwrap();
            let mode = std::fs::Permissions::from_mode(0o755);
            std::fs::set_permissions(scene.path("d"), mode).unwrap();
        }
    }
    scene.audit_all();
    judge(&scene, &mut attempt, &[NtStatus::ACCESS_DENIED]).await?;
    let events = scene.trail.take();
    let denials = events.iter().filter(|event| event.starts_with("denied"));
    expect(
        "denials",
        denials.count(),
        usize::from(!row.events.is_empty()),
    )
}

async fn share_mode(op: FileOp, row: &Row) -> Verdict {
    let (scene, mut attempt) = start(op).await;
    let mut bob = scene.client("bob").await;
    let unshared = CreateRequest {
        share_access: ShareAccess::NONE,
        ..entry("d", row.share_mode.unwrap_or("f"), AccessMask::READ_DATA)
    };
    bob.open(&unshared).await;
    let violation = row.share_mode.map(|_| NtStatus::SHARING_VIOLATION);
    judge(&scene, &mut attempt, violation.as_slice()).await
}

async fn lock_all(client: &mut Machine, name: &str) {
    let file_id = client.open(&entry("d", name, AccessMask::READ_DATA)).await;
    let request = LockRequest {
        file_id,
        locks: vec![LockElement {
            offset: 0,
            length: SIZE.into(),
            flags: LockFlags::EXCLUSIVE | LockFlags::FAIL_IMMEDIATELY,
        }],
        ..LockRequest::default()
    };
    let request = body(|out| request.encode(out));
    ask(client, Command::Lock, request).await.unwrap();
}

/// Copyfile opens streams unshared, so the open that holds the lock refuses it.
async fn lock(op: FileOp, row: &Row) -> Verdict {
    let conflicts = [NtStatus::FILE_LOCK_CONFLICT, NtStatus::SHARING_VIOLATION];
    let (scene, mut attempt) = start(op).await;
    let mut bob = scene.client("bob").await;
    lock_all(&mut bob, row.lock.unwrap_or("f")).await;
    let refusals = row.lock.map_or(&[][..], |_| &conflicts);
    judge(&scene, &mut attempt, refusals).await?;
    if attempt.has_source() && row.lock.is_some() {
        let (scene, mut attempt) = start(op).await;
        let mut bob = scene.client("bob").await;
        lock_all(&mut bob, "source").await;
        judge(&scene, &mut attempt, &conflicts[..1]).await?;
    }
    Ok(())
}

/// The places in `directories` that an operation names.
fn places(attempt: &Attempt) -> impl Iterator<Item = usize> + use<> {
    let has_new_name = matches!(attempt.op, FileOp::Rename | FileOp::Link);
    let used = [true, attempt.has_source(), has_new_name];
    (0..used.len()).filter(move |place| used[*place])
}

const HIDDEN: [NtStatus; 4] = [
    NtStatus::ACCESS_DENIED,
    NtStatus::OBJECT_NAME_NOT_FOUND,
    NtStatus::OBJECT_PATH_NOT_FOUND,
    NtStatus::OBJECT_NAME_INVALID,
];

async fn home_folder(op: FileOp, _: &Row) -> Verdict {
    let scene = Scene::new(&["alice\\d", "bob\\d"]).await;
    std::os::unix::fs::symlink("../bob/d", scene.path("alice\\link")).unwrap();
    scene.rig.set_option(SHARE, ShareOption::FollowFolderLinks);
    scene.rig.set_option(SHARE, ShareOption::HomeFolders);
    let mut attempt = Attempt::new(op, scene.alice().await);
    for place in places(&attempt) {
        attempt.directories[place] = "link";
        judge(&scene, &mut attempt, &HIDDEN).await?;
        attempt.directories[place] = "d";
    }
    judge(&scene, &mut attempt, &[]).await
}

async fn veto(op: FileOp, _: &Row) -> Verdict {
    let scene = Scene::new(&["d", "private"]).await;
    std::os::unix::fs::symlink("private", scene.path("link")).unwrap();
    let vetoed = ShareOption::VetoFiles(vec!["private".to_owned()]);
    scene.rig.set_option(SHARE, vetoed);
    scene.rig.set_option(SHARE, ShareOption::FollowFolderLinks);
    let mut attempt = Attempt::new(op, scene.alice().await);
    for place in places(&attempt) {
        for way in ["PRIVATE", "link"] {
            attempt.directories[place] = way;
            let verdict = judge(&scene, &mut attempt, &HIDDEN).await;
            verdict.map_err(|what| format!("through {way}: {what}"))?;
        }
        attempt.directories[place] = "d";
    }
    judge(&scene, &mut attempt, &[]).await
}

async fn recycle_bin(op: FileOp, row: &Row) -> Verdict {
    let (scene, mut attempt) = start(op).await;
    scene.rig.set_option(SHARE, ShareOption::Recycle);
    judge(&scene, &mut attempt, &[]).await?;
    let is_kept = |name: &&str| scene.has_in_bin(&contents(name));
    expect(
        "in the bin",
        ["f", "g"].into_iter().find(is_kept),
        row.removes,
    )
}

/// The clock is paused: it advances only while everything waits.
async fn rate_limit(op: FileOp, row: &Row) -> Verdict {
    let (scene, mut attempt) = start(op).await;
    let mut bob = scene.client("bob").await;
    let other = bob.open(&entry("d", "source", AccessMask::READ_DATA)).await;
    let limit = ShareOption::BytesPerSecond(u64::from(SIZE) / 8);
    scene.rig.set_option(SHARE, limit);
    let began = Instant::now();
    judge(&scene, &mut attempt, &[]).await?;
    let own = began.elapsed();
    requests::read(&mut bob, other, 1).await.unwrap();
    let is_long = |time: Duration| time > Duration::from_secs(6);
    let expected = match row.bytes {
        Bytes::None => (false, false),
        Bytes::Sent => (false, true),
        Bytes::Copied => (true, false),
    };
    let waits = (is_long(own), is_long(began.elapsed() - own));
    expect("it waits, the next client waits", waits, expected)
}

async fn audit(op: FileOp, row: &Row) -> Verdict {
    let (scene, mut attempt) = start(op).await;
    attempt.prepare().await.unwrap();
    scene.audit_all();
    expect("result", attempt.send().await, Ok(()))?;
    expect(
        "events",
        scene.trail.take().join(", "),
        row.events.join(", "),
    )
}

/// With `audit-overflow=refuse` nothing happens that the log cannot take.
async fn audit_overflow(op: FileOp, row: &Row) -> Verdict {
    let (scene, mut attempt) = start(op).await;
    attempt.prepare().await.unwrap();
    scene.audit_all();
    let required = persistence_model::Command::ClusterOptionSet(ClusterOption::AuditRequired, true);
    scene.rig.store.apply(&required);
    scene.trail.is_broken.store(true, Ordering::Relaxed);
    let before = scene.on_disk();
    let refusal = row.events.first().map(|_| NtStatus::AUDIT_FAILED);
    expect("refusal", attempt.send().await.err(), refusal)?;
    attempt.close().await;
    expect("the disk is unchanged", scene.on_disk() == before, true)
}

/// A client that watches the directory `d`.
struct Watcher {
    client: Machine,
    directory: FileId,
    request: u64,
}

impl Watcher {
    async fn new(scene: &Scene) -> Self {
        let mut client = scene.client("bob").await;
        let directory = client.open(&entry("d", "", AccessMask::READ_DATA)).await;
        let mut watcher = Self {
            client,
            directory,
            request: 0,
        };
        watcher.ask().await;
        watcher.client.listen().await;
        watcher
    }

    async fn ask(&mut self) {
        let request = ChangeNotifyRequest {
            flags: 0,
            output_buffer_length: 1 << 16,
            file_id: self.directory,
            completion_filter: CompletionFilter(0xFFF),
        };
        let request = (Command::ChangeNotify, body(|out| request.encode(out)));
        self.request = self.client.send(vec![request]).await[0];
    }

    /// The names that have changed so far. A new file marks the end of them.
    async fn names(mut self) -> Vec<String> {
        self.client.open(&plain("d\\end")).await;
        let mut names = Vec::new();
        loop {
            let (_, (_, message)) = self.client.answer(self.request).await;
            let output = ChangeNotifyResponse::decode(&message).unwrap().output;
            for change in FileNotifyInformation::decode_list(&output).unwrap() {
                if change.file_name == "end" {
                    return names;
                }
                names.push(change.file_name);
            }
            self.ask().await;
        }
    }
}

async fn watcher(op: FileOp, row: &Row) -> Verdict {
    let (scene, mut attempt) = start(op).await;
    let watcher = Watcher::new(&scene).await;
    judge(&scene, &mut attempt, &[]).await?;
    let names = watcher.names().await;
    expect("notified", !names.is_empty(), row.has_effect)?;
    let is_told = |name: &str| names.iter().any(|told| told == name);
    expect(
        "of the stream",
        op != FileOp::CopyFile || is_told("f:s:$DATA"),
        true,
    )
}

async fn write_through(op: FileOp, row: &Row) -> Verdict {
    let (scene, mut attempt) = start(op).await;
    attempt.options = CreateOptions::WRITE_THROUGH;
    attempt.prepare().await.unwrap();
    let before = scene.disk.syncs();
    expect("result", attempt.send().await, Ok(()))?;
    // A file is deleted when it is closed.
    if op == FileOp::Delete {
        attempt.close().await;
    }
    // FLUSH covers the writes of other handles, too (MS-FSA 2.1.5.7).
    let syncs = row.has_effect || op == FileOp::Flush;
    expect("synced", scene.disk.syncs() > before, syncs)
}
