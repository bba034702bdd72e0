//! What befalls the mount of one node, or the disk under all of them: it is told by name, and the
//! nodes that can go on do.

use std::sync::Arc;
use std::time::{Duration, Instant};

use anyhow::{Context as _, ensure};
use bytes::Bytes;
use smb_types::{AccessMask, CreateDisposition, NtStatus};

use super::{Row, storage::Mounted};
use crate::client::{
    ClientError, Mount, MountOptions, OpenPlan, PersistentFile, Session, Timeline, Tree, Try,
};
use crate::cluster::{CA_SHARE, Cluster, PLAIN_SHARE, http};

/// The node whose mount is in trouble.
const APART: usize = 2;
/// A node that has none.
const WELL: usize = 0;
/// Longer than a busy machine needs to notice anything, and to send clients elsewhere.
const SOON: Duration = Duration::from_secs(120);
/// Bytes of a block.
const BLOCK: usize = 1 << 16;

type Outcome = anyhow::Result<String>;

/// Runs what the file system allows to try.
pub(super) async fn run(
    cluster: &Cluster,
    mounted: &Mounted,
    storage: &str,
    tell: &mut impl FnMut(Row),
) {
    tell(
        Row::of(
            storage,
            "mounted read-only at one node",
            read_only(cluster, mounted),
        )
        .await,
    );
    tell(
        Row::of(
            storage,
            "mount gone at one node, and back",
            gone(cluster, mounted),
        )
        .await,
    );
    if mounted.can_be_full() {
        tell(Row::of(storage, "full", full(cluster, mounted)).await);
    }
    if mounted.can_hang() {
        tell(Row::of(storage, "hangs at one node", hangs(cluster, mounted)).await);
    }
}

/// Waits until every node says exactly this trouble of both shares at these nodes; tells how long
/// that took.
async fn told(cluster: &Cluster, nodes: &[usize], trouble: &str) -> anyhow::Result<Duration> {
    let mut wanted = Vec::new();
    for node in nodes {
        let id = cluster.nodes[*node].id;
        wanted.extend([CA_SHARE, PLAIN_SHARE].map(|share| format!("{share} {id} {trouble}")));
    }
    wanted.sort();
    let started = Instant::now();
    for asked in 0..cluster.nodes.len() {
        tokio::time::timeout(SOON, says(cluster, asked, &wanted))
            .await
            .with_context(|| format!("no {wanted:?} at node {}", cluster.nodes[asked].id))??;
    }
    Ok(started.elapsed())
}

/// Waits until a node knows of these troubles, and no others.
async fn says(cluster: &Cluster, asked: usize, wanted: &[String]) -> anyhow::Result<()> {
    // Followed before the status is looked at: no change is missed in between.
    let changes = "/api/v1/events?from=now&kinds=share_trouble";
    let mut changes = http::follow(&cluster.nodes[asked].socket, changes).await?;
    while troubles(cluster, asked).await? != wanted {
        changes.next_line().await?.context("the events ended")?;
    }
    Ok(())
}

/// The troubles that a node knows of: share, node, what.
async fn troubles(cluster: &Cluster, asked: usize) -> anyhow::Result<Vec<String>> {
    let status = cluster.admin_get(asked, "/api/v1/status").await?;
    let troubles = status["troubles"]
        .as_array()
        .context("a status without troubles")?;
    let view = |trouble: &serde_json::Value| {
        format!(
            "{} {} {}",
            trouble["share"].as_str().unwrap_or_default(),
            trouble["node"],
            trouble["trouble"].as_str().unwrap_or_default()
        )
    };
    let mut seen: Vec<String> = troubles.iter().map(view).collect();
    seen.sort();
    Ok(seen)
}

async fn tree(cluster: &Cluster, node: usize, share: &str) -> anyhow::Result<Tree> {
    let (session, _breaks) =
        Session::connect(cluster.nodes[node].smb, &cluster.identity(), 0).await?;
    Tree::connect(&session, &cluster.net_name, share)
        .await
        .with_context(|| format!("{share} at node {}", cluster.nodes[node].id))
}

async fn write(tree: &Tree, name: &str, offset: usize) -> Result<(), ClientError> {
    let open = tree
        .create(&OpenPlan::read_write(name).request(), Try::default())
        .await?;
    let written = tree
        .write(open.file_id, offset as u64, block(offset), Try::default())
        .await;
    let closed = tree.close(open.file_id, Try::default()).await;
    written?;
    closed.map(drop)
}

fn block(offset: usize) -> Bytes {
    Bytes::from(vec![
        u8::try_from(offset / BLOCK % 251).unwrap_or_default();
        BLOCK
    ])
}

async fn persistent(
    cluster: &Cluster,
    node: usize,
    name: &str,
) -> anyhow::Result<(Arc<Mount>, PersistentFile)> {
    let options = MountOptions::new(
        cluster.endpoints(),
        &cluster.net_name,
        CA_SHARE,
        cluster.identity(),
    );
    let mount = Mount::connect(options, node, Timeline::default()).await?;
    let file = PersistentFile::open(&mount, OpenPlan::read_write(name)).await?;
    Ok((mount, file))
}

/// The mount is made read-only before the node can see it: while a file is open for writing, such
/// as the node's probe, a remount fails with "mount point is busy".
const MOUNT_READ_ONLY: &str = r#"aside=$(mktemp -d) && mount --bind "$1" "$aside" &&
    mount -o remount,bind,ro "$aside" && mount --bind "$aside" "$1" &&
    umount "$aside" && rmdir "$aside""#;

async fn read_only(cluster: &Cluster, mounted: &Mounted) -> Outcome {
    let (here, there) = (
        tree(cluster, APART, PLAIN_SHARE).await?,
        tree(cluster, WELL, PLAIN_SHARE).await?,
    );
    write(&here, "kept", 0).await?;
    cluster
        .among_mounts(APART, MOUNT_READ_ONLY, &mounted.seen())
        .await?;
    let noticed = told(cluster, &[APART], "read_only").await?;
    let here_again = tree(cluster, APART, PLAIN_SHARE).await?;
    let refused = write(&here_again, "refused", 0)
        .await
        .err()
        .and_then(|error| error.status());
    ensure!(
        refused == Some(NtStatus::MEDIA_WRITE_PROTECTED),
        "a new file: {refused:?}"
    );
    let open = here_again
        .create(
            &OpenPlan {
                desired_access: AccessMask::READ_DATA,
                disposition: CreateDisposition::Open,
                ..OpenPlan::read_write("kept")
            }
            .request(),
            Try::default(),
        )
        .await
        .context("a file can be read on")?;
    ensure!(
        here_again.read(open.file_id, 0, 8, Try::default()).await? == block(0)[..8],
        "what was written is read"
    );
    here_again.close(open.file_id, Try::default()).await?;
    write(&there, "kept", BLOCK)
        .await
        .context("the other nodes write")?;
    cluster
        .among_mounts(APART, "umount --lazy \"$1\"", &mounted.seen())
        .await?;
    told(cluster, &[], "").await?;
    write(&tree(cluster, APART, PLAIN_SHARE).await?, "kept", 0)
        .await
        .context("writable again")?;
    Ok(format!("told after {} ms", noticed.as_millis()))
}

async fn gone(cluster: &Cluster, mounted: &Mounted) -> Outcome {
    let (_mount, file) = persistent(cluster, APART, "moves").await?;
    let first = file.write(0, block(0)).await?.node_id;
    ensure!(
        first == cluster.nodes[APART].id,
        "the client begins at node {first}"
    );
    cluster.hide(APART, &mounted.seen()).await?;
    let started = Instant::now();
    let mut offset = BLOCK;
    while file.write(offset as u64, block(offset)).await?.node_id == first {
        offset += BLOCK;
        ensure!(
            started.elapsed() < SOON,
            "the client stays where its file system is not"
        );
    }
    let moved = started.elapsed();
    told(cluster, &[APART], "no_directory").await?;
    ensure!(
        tree(cluster, APART, CA_SHARE).await.is_err(),
        "the share is served without its file system"
    );
    let underneath = cluster.names_at(APART, &mounted.seen()).await?;
    ensure!(
        underneath.is_empty(),
        "{underneath:?} was written under the mount"
    );
    cluster.reveal(APART, &mounted.seen()).await?;
    told(cluster, &[], "").await?;
    for at in (0..=offset).step_by(BLOCK) {
        ensure!(
            file.read(at as u64, u32::try_from(BLOCK)?).await? == block(at),
            "the block at {at} is wrong"
        );
    }
    file.close().await?;
    write(&tree(cluster, APART, CA_SHARE).await?, "moves", 0)
        .await
        .context("served again")?;
    Ok(format!("the handle moved after {} ms", moved.as_millis()))
}

async fn full(cluster: &Cluster, mounted: &Mounted) -> Outcome {
    let tree = tree(cluster, APART, PLAIN_SHARE).await?;
    write(&tree, "before", 0).await?;
    mounted.fill().await?;
    let all: Vec<usize> = (0..cluster.nodes.len()).collect();
    let mut offset = 0;
    let refused = loop {
        match write(&tree, "grows", offset).await {
            Ok(()) => offset += BLOCK,
            Err(error) => break error,
        }
    };
    ensure!(
        refused.status() == Some(NtStatus::DISK_FULL),
        "a block too much: {refused}"
    );
    let noticed = told(cluster, &all, "full").await?;
    write(&tree, "before", 0)
        .await
        .context("what is there can be written over")?;
    mounted.make_room()?;
    told(cluster, &[], "").await?;
    write(&tree, "grows", offset)
        .await
        .context("there is room again")?;
    Ok(format!("told after {} ms", noticed.as_millis()))
}

/// A handle without a write under way goes elsewhere by itself. One with a write that hangs must
/// wait until that can land no more.
async fn hangs(cluster: &Cluster, mounted: &Mounted) -> Outcome {
    let (idle_mount, idle) = persistent(cluster, APART, "idle").await?;
    let (_busy_mount, busy) = persistent(cluster, APART, "busy").await?;
    let first = idle.write(0, block(0)).await?.node_id;
    ensure!(
        busy.write(0, block(0)).await?.node_id == first && first == cluster.nodes[APART].id,
        "the clients begin at node {first}"
    );
    mounted.stop_answering(APART).await?;
    let started = Instant::now();
    let busy = Arc::new(busy);
    let hanging = tokio::spawn({
        let busy = Arc::clone(&busy);
        async move { busy.write(BLOCK as u64, block(BLOCK)).await }
    });
    let noticed = told(cluster, &[APART], "hung").await?;
    let (code, _) = http::get(&cluster.nodes[APART].socket, "/healthz").await?;
    ensure!(
        code == 503,
        "/healthz of a node that serves no share answers {code}"
    );
    if let Some(channel) = idle_mount
        .current()
        .filter(|channel| channel.node_id == first)
    {
        let sent_away = tokio::time::timeout(SOON, channel.tree.session.connection.closed()).await;
        sent_away.context("the idle client is left where its file system hangs")?;
    }
    let served = tokio::time::timeout(SOON, idle.write(BLOCK as u64, block(BLOCK)))
        .await
        .context("the idle handle stays")??;
    let moved = started.elapsed();
    ensure!(
        served.node_id != first,
        "served by the node whose file system hangs"
    );
    ensure!(
        !hanging.is_finished(),
        "a block was written twice while the first write could still land"
    );
    mounted.end_by_force(APART).await?;
    let served = tokio::time::timeout(SOON, hanging)
        .await
        .context("the busy handle stays")???;
    ensure!(
        served.node_id != first,
        "served by the node that has no file system"
    );
    for file in [&idle, &*busy] {
        ensure!(
            file.read(BLOCK as u64, u32::try_from(BLOCK)?).await? == block(BLOCK),
            "a block is wrong"
        );
    }
    Ok(format!(
        "told after {} ms, the idle handle moved after {} ms",
        noticed.as_millis(),
        moved.as_millis()
    ))
}
