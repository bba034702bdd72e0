//! The rows in which other handles and other clients take part.

use std::time::Duration;

use anyhow::{Context as _, Result, bail, ensure};
use futures::{StreamExt as _, TryStreamExt as _, future::try_join_all, stream};
use smb_proto::context::{CreateContextRequest, DurableReconnectV2};
use smb_proto::message::lock::{LockElement, LockFlags};
use smb_proto::message::oplock_break::{LeaseBreakAck, OplockBreakResponse};
use smb_types::{AccessMask, CreateDisposition, FileId, Guid, LeaseState};

use super::scene::{self, ONCE, READ, SMALL, Scene, as_windows};
use crate::bench::opens::{remove, tree};
use crate::bench::{Target, files::plan};
use crate::client::{DirectoryWatch, OpenPlan, Session, Tree, random};

const SHARED: &str = "shared.mdb";
/// Longest wait for a break or a notification.
const PATIENCE: Duration = Duration::from_secs(20);

/// Opens the shared file without a lease, as a database does.
async fn open_database(scene: &Scene<'_>, tree: &Tree) -> Result<FileId> {
    let plan = OpenPlan::read_write(&scene.path(SHARED));
    let request = plan.durable_request(tree.is_continuously_available());
    Ok(tree.create(&request, ONCE).await?.file_id)
}

/// `number` counts the requests of the handle, for their lock sequence.
pub(super) async fn lock_byte(
    (tree, file): (&Tree, FileId),
    offset: u32,
    flags: LockFlags,
    number: u32,
) -> Result<()> {
    let element = LockElement {
        offset: offset.into(),
        length: 1,
        flags,
    };
    Ok(tree
        .lock(file, &[element], (1, (number % 16) as u8), ONCE)
        .await?)
}

pub(super) async fn take_locks(tree: &Tree, file: FileId, count: u32) -> Result<()> {
    let flags = LockFlags::EXCLUSIVE | LockFlags::FAIL_IMMEDIATELY;
    for offset in 1..=count {
        // The last one has the number 15.
        lock_byte((tree, file), offset, flags, 15 + offset + 15 * count).await?;
    }
    Ok(())
}

pub(super) async fn hold_locks(scene: &mut Scene<'_>) -> Result<()> {
    scene.file = Some(open_database(scene, &scene.tree).await?);
    take_locks(&scene.tree, scene.file()?, scene.size).await
}

pub(super) async fn hold_locks_elsewhere(scene: &mut Scene<'_>) -> Result<()> {
    scene.file = Some(open_database(scene, &scene.tree).await?);
    let other = scene.other_client().await?;
    take_locks(&other, open_database(scene, &other).await?, scene.size).await
}

pub(super) async fn lock(scene: &mut Scene<'_>) -> Result<()> {
    let (handle, number) = ((&scene.tree, scene.file()?), 2 * scene.done);
    lock_byte(
        handle,
        0,
        LockFlags::EXCLUSIVE | LockFlags::FAIL_IMMEDIATELY,
        number,
    )
    .await?;
    lock_byte(handle, 0, LockFlags::UNLOCK, number + 1).await
}

fn reader(path: &str) -> OpenPlan {
    OpenPlan {
        lease: Some((Guid(random()), LeaseState::RH)),
        ..plan(path, READ, CreateDisposition::OpenIf)
    }
}

pub(super) async fn hold(tree: &Tree, paths: impl Iterator<Item = String>) -> Result<Vec<FileId>> {
    let opens = stream::iter(paths).map(|path| scene::open(tree, reader(&path)));
    opens.buffer_unordered(16).try_collect().await
}

pub(super) async fn hold_same_file(scene: &mut Scene<'_>) -> Result<()> {
    scene.write(SHARED).await?;
    let other = scene.other_client().await?;
    hold(&other, (0..scene.size).map(|_| scene.path(SHARED)))
        .await
        .map(drop)
}

pub(super) async fn open_shared(scene: &mut Scene<'_>) -> Result<()> {
    scene.read(SHARED).await
}

pub(super) async fn hold_other_files(scene: &mut Scene<'_>) -> Result<()> {
    scene.write("own").await?;
    let paths = (0..scene.size).map(|number| scene.path(&number.to_string()));
    hold(&scene.tree, paths).await.map(drop)
}

pub(super) async fn open_own(scene: &mut Scene<'_>) -> Result<()> {
    scene.read("own").await
}

async fn connect(target: &Target, previous: u64) -> Result<Tree> {
    let (session, _) = Session::connect(target.address, &target.identity, previous).await?;
    Ok(Tree::connect(&session, &target.address.ip().to_string(), &target.share).await?)
}

pub(super) async fn prepare_breaks(scene: &mut Scene<'_>) -> Result<()> {
    scene.file = Some(open_database(scene, &scene.tree).await?);
    let Target {
        address,
        identity,
        share,
        ..
    } = &mut scene.targets[1];
    identity.client_guid = Guid(random());
    let (session, breaks) = Session::connect(*address, identity, 0).await?;
    (scene.others).push(Tree::connect(&session, &address.ip().to_string(), share).await?);
    scene.breaks = Some(breaks);
    Ok(())
}

/// The other client takes leases, a write breaks them, and that client closes its handles.
pub(super) async fn break_leases(scene: &mut Scene<'_>) -> Result<()> {
    let other = scene.others[0].clone();
    let handles = hold(&other, (0..scene.size).map(|_| scene.path(SHARED))).await?;
    scene.tree.write(scene.file()?, 0, SMALL, ONCE).await?;
    let (breaks, mut acks) = (scene.breaks.as_mut().context("no breaks")?, Vec::new());
    for _ in &handles {
        let notice = tokio::time::timeout(PATIENCE, breaks.recv()).await?;
        let Some(OplockBreakResponse::LeaseNotification(notice)) = notice else {
            bail!("{notice:?} is no lease break");
        };
        acks.push(other.acknowledge_lease(LeaseBreakAck {
            lease_key: notice.lease_key,
            state: notice.new_state,
            flags: 0,
        }));
    }
    try_join_all(acks).await?;
    try_join_all(handles.iter().map(|file| other.close(*file, ONCE))).await?;
    Ok(())
}

pub(super) async fn watch(scene: &mut Scene<'_>) -> Result<()> {
    let other = scene.other_client().await?;
    for _ in 0..scene.size {
        let request = DirectoryWatch::plan(&scene.folder).request();
        let folder = other.create(&request, ONCE).await?.file_id;
        scene
            .watches
            .push(DirectoryWatch::of(&other, folder, false));
    }
    let armed = other.session.connection.until_pending(scene.watches.len());
    Ok(tokio::time::timeout(PATIENCE, armed).await?)
}

/// A file appears and is deleted, and every watcher receives both.
pub(super) async fn notify(scene: &mut Scene<'_>) -> Result<()> {
    let path = scene.path("new");
    let request = OpenPlan::read_write(&path).request();
    scene
        .close(scene.tree.create(&request, ONCE).await?.file_id)
        .await?;
    remove(&scene.tree, &path).await?;
    for watch in &mut scene.watches {
        for _ in 0..2 {
            let notice = tokio::time::timeout(PATIENCE, watch.next()).await?;
            ensure!(notice.is_some(), "a watch has ended");
        }
    }
    Ok(())
}

pub(super) async fn hold_sessions(scene: &mut Scene<'_>) -> Result<()> {
    for _ in 0..scene.size {
        scene.other_client().await?;
    }
    Ok(())
}

pub(super) async fn add_homes(scene: &mut Scene<'_>) -> Result<()> {
    for number in 0..scene.size {
        std::fs::create_dir_all(scene.root.join(format!("user{number}")))?;
    }
    Ok(())
}

pub(super) async fn log_on(scene: &mut Scene<'_>) -> Result<()> {
    Ok(tree(&scene.targets[0]).await?.session.log_off().await?)
}

/// A client opens files, logs on again, reclaims its handles and closes them.
pub(super) async fn reclaim(scene: &mut Scene<'_>) -> Result<()> {
    let first = connect(&scene.targets[0], 0).await?;
    let mut reclaims = Vec::new();
    for number in 0..scene.size {
        let path = scene.path(&number.to_string());
        let mut plan = plan(
            &path,
            READ | AccessMask::WRITE_DATA,
            CreateDisposition::OpenIf,
        );
        let file_id = first
            .create(&as_windows(&first, &mut plan), ONCE)
            .await?
            .file_id;
        let mut request = plan.request();
        (request.contexts).push(CreateContextRequest::DurableReconnectV2(
            DurableReconnectV2 {
                file_id,
                create_guid: plan.create_guid,
                flags: 0,
            },
        ));
        reclaims.push(request);
    }
    let second = connect(&scene.targets[0], first.session.session_id).await?;
    for request in &reclaims {
        second
            .close(second.create(request, ONCE).await?.file_id, ONCE)
            .await?;
    }
    Ok(second.session.log_off().await?)
}
