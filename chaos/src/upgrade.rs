//! `chaos upgrade`: the nodes of a running cluster change to another version of the program, one
//! after the other, and one of them back again in between.
//!
//! Meanwhile a writer holds a persistent handle, and a visitor at each node adds one to a number in
//! a file that it opens for itself alone. Two nodes that let two of them in lose an addition.

mod with_outage;

use std::fmt;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::{Duration, Instant};

use anyhow::{Context as _, ensure};
use bytes::Bytes;
use persistence_model::upgrade::{LAST_RELEASE, NEWEST};
use rustix::process::Signal;
use serde_json::{Value, json};
use smb_types::{NtStatus, ShareAccess};
use tokio_util::sync::CancellationToken;

use crate::client::error::Remedy;
use crate::client::{ClientError, Mount, MountOptions, OpenPlan, Timeline, Tree, Try};
use crate::cluster::{Cluster, ClusterOptions, PLAIN_SHARE};
use crate::failover::run::{check_blocks, mount_options, wait};
use crate::failover::writer::Writer;

/// How long everything that is waited for may take.
const LIMIT: Duration = Duration::from_secs(60);
/// Blocks that the writer, and visits that each visitor must get done after each change.
const AFTER: usize = 32;
/// How long a drained node is waited for. Visitors stay at theirs.
const DRAIN_SECONDS: u64 = 10;
/// Pause between two visits while both programs serve side by side for long.
const VISIT_PAUSE: Duration = Duration::from_millis(500);
/// Pause before a visit. Without it, the visitor at the fastest node keeps the file from the others.
const TURN_PAUSE: Duration = Duration::from_millis(50);
/// The writer's pace. At full speed it overloads an unoptimised node, and an optimised one lets it
/// use up its blocks.
const WRITER_PACE: Duration = Duration::from_secs(100);
/// The file with the number.
const NUMBER: &str = "number";

/// What to do.
#[derive(Clone, Debug)]
pub struct UpgradeOptions {
    /// The cluster, with the program that it begins with.
    pub cluster: ClusterOptions,
    /// The program that it ends with.
    pub to: PathBuf,
    /// Decides what is written.
    pub seed: u64,
    /// How long both programs serve side by side before the last node is replaced.
    pub mixed_minutes: u32,
}

/// One node with another program.
#[derive(Clone, Debug)]
pub struct Replaced {
    /// The node.
    pub node: u64,
    /// Whether it got the new program.
    pub is_new: bool,
    /// The longest time without an acknowledgment for the writer, ms.
    pub stall_ms: f64,
    /// The cluster's format level afterwards.
    pub level: u64,
}

impl fmt::Display for Replaced {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let program = if self.is_new { "new" } else { "old" };
        write!(
            f,
            "node {}: {program} program, stall {:.0} ms, format level {}",
            self.node, self.stall_ms, self.level
        )
    }
}

/// What was seen.
#[derive(Clone, Debug)]
pub struct UpgradeReport {
    /// Blocks that were acknowledged.
    pub acknowledged: usize,
    /// Those that could not be read back.
    pub lost: Vec<String>,
    /// Additions that were acknowledged, and those whose connection was lost before.
    pub added: (u64, u64),
    /// What the number came to.
    pub number: u64,
    /// What applications would have been told.
    pub errors: Vec<String>,
}

impl UpgradeReport {
    /// Tells whether every promise was kept.
    #[must_use]
    pub fn is_good(&self) -> bool {
        let (sure, unsure) = self.added;
        self.lost.is_empty()
            && self.errors.is_empty()
            && (sure..=sure + unsure).contains(&self.number)
    }
}

impl fmt::Display for UpgradeReport {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "{} blocks acknowledged, {} lost; {} additions and {} without an answer make {}; {} errors",
            self.acknowledged,
            self.lost.len(),
            self.added.0,
            self.added.1,
            self.number,
            self.errors.len()
        )?;
        let mut all = self.lost.iter().chain(&self.errors);
        all.try_for_each(|line| write!(f, "\n  {line}"))
    }
}

/// Upgrades a cluster by the procedure for its version. `say` gets each replaced node, and each
/// minute side by side.
///
/// # Errors
/// A node does not start, or a client does not go on.
pub async fn upgrade(
    options: &UpgradeOptions,
    say: impl FnMut(&dyn fmt::Display),
) -> anyhow::Result<UpgradeReport> {
    let cluster = Cluster::start(&options.cluster).await?;
    if level(&cluster, 0).await? < LAST_RELEASE.into() {
        return with_outage::upgrade(cluster, options, say).await;
    }
    rolling(cluster, options, say).await
}

async fn rolling(
    mut cluster: Cluster,
    options: &UpgradeOptions,
    mut say: impl FnMut(&dyn fmt::Display),
) -> anyhow::Result<UpgradeReport> {
    let old = cluster.program().to_owned();
    let path = format!("upgrade-{:016x}.bin", options.seed);
    let mount = Mount::connect(mount_options(&cluster), 0, Timeline::default()).await?;
    let writer = Writer::open(&mount, &path, options.seed, 0).await?;
    writer.spread_over(WRITER_PACE);
    let stop = CancellationToken::new();
    let writing = tokio::spawn(Arc::clone(&writer).run(stop.clone()));
    let mut visitors = Vec::new();
    for node in 0..cluster.nodes.len() {
        visitors.push(Visitor::start(&cluster, node, &stop).await?);
    }
    let last = cluster.nodes.len() - 1;
    // The one before the last goes back: all but one are new then, so the level has not risen.
    let mut plan: Vec<(usize, bool)> = (0..last).map(|node| (node, true)).collect();
    plan.extend([(last - 1, false), (last - 1, true), (last, true)]);
    for (node, is_new) in plan {
        if node == last && options.mixed_minutes > 0 {
            side_by_side(
                &cluster,
                options.mixed_minutes,
                &writer,
                &visitors,
                &mut say,
            )
            .await?;
        }
        let program = if is_new { &options.to } else { &old };
        let begun = Instant::now();
        replace(&mut cluster, node, program).await?;
        go_on(&writer, &visitors).await?;
        say(&Replaced {
            node: cluster.nodes[node].id,
            is_new,
            stall_ms: stall_since(&writer, begun),
            level: level(&cluster, node).await?,
        });
    }
    // What came with the new level is in use from now on.
    go_on(&writer, &visitors).await?;
    stop.cancel();
    writing.await.context("the writer")?;
    let (mut errors, mut added) = (writer.errors(), (0, 0));
    for visitor in visitors {
        let visits = visitor.finish().await?;
        added = (added.0 + visits.0, added.1 + visits.1);
        errors.extend(visits.2);
    }
    if let Err(error) = writer.file.close().await {
        errors.push(format!("closing: {error}"));
    }
    let lost = check_blocks(&cluster, last, &path, std::slice::from_ref(&writer)).await?;
    mount.unmount().await?;
    let number = read_number(&cluster).await?;
    if level(&cluster, 0).await? != u64::from(NEWEST) {
        errors.push("the format level has not risen".to_owned());
    }
    cluster.stop().await?;
    Ok(UpgradeReport {
        acknowledged: writer.count(),
        lost,
        added,
        number,
        errors,
    })
}

/// Keeps both programs under a steady load. Each minute another node leads, so that each program
/// applies the other's entries.
async fn side_by_side(
    cluster: &Cluster,
    minutes: u32,
    writer: &Writer,
    visitors: &[Visitor],
    mut say: impl FnMut(&dyn fmt::Display),
) -> anyhow::Result<()> {
    const MINUTE: Duration = Duration::from_secs(60);
    let pace = |time: Duration| {
        writer.spread_over(time.max(WRITER_PACE));
        for visitor in visitors {
            visitor
                .visits
                .is_paced
                .store(!time.is_zero(), Ordering::Relaxed);
        }
    };
    pace(MINUTE * minutes);
    for (minute, node) in (1..=minutes).zip(cluster.nodes.iter().cycle()) {
        let lead = json!({"id": node.id});
        let (status, answer) = cluster.order(0, "/api/v1/nodes/lead", &lead).await?;
        if status != 200 {
            say(&format_args!(
                "node {} does not take the lead: {answer}",
                node.id
            ));
        }
        tokio::time::sleep(MINUTE).await;
        let visits: u64 = visitors.iter().map(|visitor| visitor.visits.sure()).sum();
        let blocks = writer.count();
        say(&format_args!(
            "side by side, minute {minute} of {minutes}: {blocks} blocks, {visits} additions"
        ));
    }
    pace(Duration::ZERO);
    // Pauses that have begun must not count as a stall.
    go_on(writer, visitors).await
}

/// As docs/operations/upgrades.md says it.
async fn replace(cluster: &mut Cluster, node: usize, program: &Path) -> anyhow::Result<()> {
    let (id, other) = (cluster.nodes[node].id, (node + 1) % cluster.nodes.len());
    let drain = json!({"id": id, "on": true, "wait_s": DRAIN_SECONDS});
    let (status, answer) = cluster.order(other, "/api/v1/nodes/drain", &drain).await?;
    ensure!(status == 200, "draining node {id}: {status} {answer}");
    cluster.signal(node, Signal::TERM)?;
    cluster.wait_gone(node).await?;
    cluster.install(program);
    cluster.restart(node).await?;
    cluster.wait_ready().await
}

async fn level(cluster: &Cluster, node: usize) -> anyhow::Result<u64> {
    let status = cluster.admin_get(node, "/api/v1/status").await?;
    let level = status.get("level").and_then(Value::as_u64);
    level.context("no format level in the status")
}

/// Waits until all have got more done.
async fn go_on(writer: &Writer, visitors: &[Visitor]) -> anyhow::Result<()> {
    let blocks = writer.count() + AFTER;
    let visits: Vec<u64> = visitors.iter().map(|v| v.visits.sure()).collect();
    let more = u64::try_from(AFTER)?;
    let is_done = || {
        let mut each = visitors.iter().zip(&visits);
        writer.count() >= blocks && each.all(|(v, before)| v.visits.sure() >= before + more)
    };
    let has_failed = || !writer.errors().is_empty() || visitors.iter().any(Visitor::has_failed);
    let waited = wait(LIMIT, || is_done() || has_failed()).await;
    waited.with_context(|| {
        let written = writer.count() + AFTER - blocks;
        let each = visitors.iter().zip(&visits);
        let visited: Vec<u64> = each.map(|(v, before)| v.visits.sure() - before).collect();
        format!("a client does not continue: {written} blocks, visits at each node {visited:?}")
    })
}

fn stall_since(writer: &Writer, begun: Instant) -> f64 {
    let acknowledged = writer.acknowledged();
    let mut times: Vec<Instant> = acknowledged.values().map(|a| a.at).collect();
    times.retain(|at| *at >= begun);
    times.push(begun);
    times.sort_unstable();
    let gaps = times
        .windows(2)
        .map(|pair| pair[1].duration_since(pair[0]).as_secs_f64());
    gaps.fold(0.0, f64::max) * 1000.0
}

/// What a visitor has done.
#[derive(Debug, Default)]
struct Visits {
    sure: AtomicU64,
    unsure: AtomicU64,
    has_failed: AtomicBool,
    is_paced: AtomicBool,
}

impl Visits {
    fn sure(&self) -> u64 {
        self.sure.load(Ordering::Relaxed)
    }
}

/// Opens the file of the number at one node, again and again.
struct Visitor {
    visits: Arc<Visits>,
    task: tokio::task::JoinHandle<anyhow::Result<()>>,
}

impl Visitor {
    async fn start(
        cluster: &Cluster,
        node: usize,
        stop: &CancellationToken,
    ) -> anyhow::Result<Self> {
        let mount = Mount::connect(at_node(cluster, node)?, 0, Timeline::default()).await?;
        let visits = Arc::<Visits>::default();
        let (noted, stop) = (Arc::clone(&visits), stop.clone());
        let task = tokio::spawn(async move {
            let visited = visit_until(&mount, &noted, &stop).await;
            noted.has_failed.store(visited.is_err(), Ordering::Relaxed);
            visited
        });
        Ok(Self { visits, task })
    }

    fn has_failed(&self) -> bool {
        self.visits.has_failed.load(Ordering::Relaxed)
    }

    /// Sure and unsure additions, and what went wrong.
    async fn finish(self) -> anyhow::Result<(u64, u64, Option<String>)> {
        let failed = self.task.await.context("a visitor")?.err();
        let unsure = self.visits.unsure.load(Ordering::Relaxed);
        Ok((
            self.visits.sure(),
            unsure,
            failed.map(|e| format!("a visitor: {e:#}")),
        ))
    }
}

fn at_node(cluster: &Cluster, node: usize) -> anyhow::Result<MountOptions> {
    let endpoint = cluster.endpoints().get(node).copied();
    Ok(MountOptions {
        witness: false,
        ..MountOptions::new(
            vec![endpoint.context("no such node")?],
            &cluster.net_name,
            PLAIN_SHARE,
            cluster.identity(),
        )
    })
}

async fn visit_until(
    mount: &Mount,
    visits: &Visits,
    stop: &CancellationToken,
) -> anyhow::Result<()> {
    while !stop.is_cancelled() {
        let is_paced = visits.is_paced.load(Ordering::Relaxed);
        tokio::time::sleep(if is_paced { VISIT_PAUSE } else { TURN_PAUSE }).await;
        let channel = mount.channel().await?;
        let mut has_written = false;
        let visited = add_one(&channel.tree, &mut has_written).await;
        let counted = match visited {
            Ok(true) => &visits.sure,
            Ok(false) => continue,
            Err(error) if error.remedy() == Remedy::GiveUp => return Err(error.into()),
            Err(_) if has_written => &visits.unsure,
            Err(_) => continue,
        };
        counted.fetch_add(1, Ordering::Relaxed);
    }
    Ok(())
}

/// False: another client has the file.
async fn add_one(tree: &Tree, has_written: &mut bool) -> Result<bool, ClientError> {
    let plan = OpenPlan {
        share_access: ShareAccess::NONE,
        ..OpenPlan::read_write(NUMBER)
    };
    let opened = match tree.create(&plan.request(), Try::default()).await {
        Ok(opened) => opened,
        Err(error) if error.status() == Some(NtStatus::SHARING_VIOLATION) => return Ok(false),
        Err(error) => return Err(error),
    };
    let number = if opened.end_of_file == 0 {
        0
    } else {
        number_in(&tree.read(opened.file_id, 0, 8, Try::default()).await?)
    };
    let next = Bytes::copy_from_slice(&(number + 1).to_le_bytes());
    *has_written = true;
    tree.write(opened.file_id, 0, next, Try::default()).await?;
    tree.close(opened.file_id, Try::default()).await?;
    Ok(true)
}

fn number_in(bytes: &[u8]) -> u64 {
    bytes
        .first_chunk()
        .map_or(0, |bytes| u64::from_le_bytes(*bytes))
}

async fn read_number(cluster: &Cluster) -> anyhow::Result<u64> {
    let mount = Mount::connect(at_node(cluster, 0)?, 0, Timeline::default()).await?;
    let tree = &mount.channel().await?.tree;
    let opened = tree
        .create(&OpenPlan::read_write(NUMBER).request(), Try::default())
        .await?;
    let bytes = tree.read(opened.file_id, 0, 8, Try::default()).await?;
    tree.close(opened.file_id, Try::default()).await?;
    mount.unmount().await?;
    Ok(number_in(&bytes))
}
