//! One run: writers write, a node dies, everybody goes on; then the evidence is looked at.

use std::sync::Arc;
use std::time::{Duration, Instant};

use admin_api::{failovers::FailoverView, routes::GetFailovers};
use anyhow::{Context as _, bail};
use tokio::task::JoinHandle;
use tokio_util::sync::CancellationToken;

use super::Variant;
use super::backup::Backup;
use super::intruder::{History, Intruder};
use super::report::RunReport;
use super::writer::{Writer, offset, region};
use crate::checker::blocks::{self, BLOCK_BYTES};
use crate::checker::intruder::{self, Away, EDGE_MS};
use crate::client::{
    Entry, Event, Mount, MountOptions, OpenPlan, PersistentFile, RetryPolicy, Timeline, Tree, Try,
};
use crate::cluster::{CA_SHARE, Cluster};
use crate::rng::Rng;

/// How long a writer may need to go on after the kill.
const RESUME_LIMIT: Duration = Duration::from_secs(60);
/// Blocks that must be acknowledged before the kill, so that there is something to lose.
const WARM_UP_BLOCKS: usize = 8;
/// Blocks that must be acknowledged after the reclaim.
const AFTER_BLOCKS: usize = 16;
/// How long the intruder goes on after the reclaim.
const AFTER_RECLAIM: Duration = Duration::from_millis(500);
/// Each node times a failover by when it applies the events, which can be late on a busy machine.
const RECORD_TOLERANCE: Duration = Duration::from_secs(3);
/// Blocks read at once when everything is checked.
const CHECK_BLOCKS: u64 = 16;

/// What a run is made of.
#[derive(Clone, Copy, Debug)]
pub struct RunPlan {
    /// Which nodes die.
    pub variant: Variant,
    /// Decides everything random.
    pub seed: u64,
    /// The pace of further tries.
    pub retry: RetryPolicy,
    /// Register with the witness.
    pub witness: bool,
}

/// Where everybody sits.
struct Roles {
    /// Index of the node that each writer starts on.
    writers: Vec<usize>,
    /// Indexes of the nodes that are killed.
    killed: Vec<usize>,
    /// Indexes of the nodes that the intruder may use.
    intruder: Vec<usize>,
}

async fn roles(cluster: &Cluster, variant: Variant, rng: &mut Rng) -> anyhow::Result<Roles> {
    let leader = cluster
        .leader()
        .await
        .context("the cluster has no leader")?;
    let count = cluster.nodes.len();
    let others: Vec<usize> = (0..count).filter(|n| *n != leader).collect();
    if others.len() < 2 {
        bail!("a failover needs three nodes");
    }
    let pick = usize::try_from(rng.next() % others.len() as u64).unwrap_or(0);
    let follower = others[pick];
    let third = others[(pick + 1) % others.len()];
    let victim = match variant {
        Variant::Leader | Variant::Backup | Variant::All => leader,
        Variant::Follower => follower,
        Variant::TwoWriters => [leader, follower][usize::try_from(rng.next() % 2).unwrap_or(0)],
    };
    let writers = match variant {
        Variant::TwoWriters => vec![victim, if victim == leader { follower } else { leader }],
        Variant::Leader | Variant::Backup | Variant::Follower | Variant::All => vec![victim],
    };
    let killed = if variant == Variant::All {
        (0..count).collect()
    } else {
        vec![victim]
    };
    let intruder = match variant {
        Variant::All => (0..count).collect(),
        Variant::TwoWriters => vec![third],
        Variant::Leader | Variant::Backup | Variant::Follower => {
            (0..count).filter(|n| *n != victim).collect()
        }
    };
    Ok(Roles {
        writers,
        killed,
        intruder,
    })
}

/// The clients of a run, at work.
struct Work {
    path: String,
    /// What their times are counted from.
    epoch: Instant,
    timeline: Timeline,
    writers: Vec<Arc<Writer>>,
    writing: Vec<JoinHandle<()>>,
    history: History,
    intruding: JoinHandle<()>,
    stop_writers: CancellationToken,
    stop_intruder: CancellationToken,
}

impl Work {
    async fn start(cluster: &Cluster, plan: &RunPlan, roles: &Roles) -> anyhow::Result<Self> {
        let (timeline, epoch) = (Timeline::default(), Instant::now());
        let path = format!("failover-{:016x}.bin", plan.seed);
        let mut writers = Vec::new();
        for (number, node) in (0..).zip(&roles.writers) {
            let options = MountOptions {
                retry: plan.retry,
                witness: plan.witness,
                ..mount_options(cluster)
            };
            let named = timeline.named(&format!("writer {number}"));
            let mount = Mount::connect(options, *node, named).await?;
            let writer = Writer::open(&mount, &path, plan.seed, number).await?;
            writer.extend().await?;
            writers.push(writer);
        }
        let (stop_writers, stop_intruder) = (CancellationToken::new(), CancellationToken::new());
        let writing = writers
            .iter()
            .map(|writer| tokio::spawn(Arc::clone(writer).run(stop_writers.clone())))
            .collect();
        let endpoints = cluster.endpoints();
        let intruder = Intruder {
            nodes: roles
                .intruder
                .iter()
                .filter_map(|node| endpoints.get(*node).copied())
                .collect(),
            share: CA_SHARE.to_owned(),
            path: path.clone(),
            victim: 0,
            identity: cluster.identity(),
            epoch,
        };
        let history = History::default();
        Ok(Self {
            path,
            epoch,
            timeline,
            writers,
            writing,
            intruding: tokio::spawn(intruder.run(history.clone(), stop_intruder.clone())),
            history,
            stop_writers,
            stop_intruder,
        })
    }

    /// Waits until all write, and the intruder has heard its no.
    async fn warmed_up(&self) -> anyhow::Result<()> {
        wait(RESUME_LIMIT, || {
            self.writers
                .iter()
                .all(|w| w.count() >= WARM_UP_BLOCKS || !w.errors().is_empty())
                && self.history.records().len() >= 6
        })
        .await
        .context("the writers did not get going")
    }

    /// Waits until each writer has so many blocks more.
    async fn written(&self, more: usize) -> anyhow::Result<()> {
        let counts: Vec<usize> = self.writers.iter().map(|w| w.count()).collect();
        wait(RESUME_LIMIT, || {
            let mut each = self.writers.iter().zip(&counts);
            each.all(|(w, before)| w.count() >= before + more || !w.errors().is_empty())
        })
        .await
        .context("the writers stopped before the kill")
    }

    /// Which connection each writer is on.
    fn generations(&self) -> Vec<u64> {
        let current = |w: &Arc<Writer>| w.file.mount().current().map_or(0, |c| c.generation);
        self.writers.iter().map(current).collect()
    }

    /// Waits until the victims' writers go on elsewhere and the others as before; false when they
    /// do not in time.
    async fn resumed(&self, roles: &Roles, generations: &[u64]) -> bool {
        let counts: Vec<usize> = self.writers.iter().map(|w| w.count()).collect();
        let is_back = |i: usize, w: &Writer| {
            !roles.killed.contains(&roles.writers[i]) || w.first_after(generations[i]).is_some()
        };
        wait(RESUME_LIMIT, || {
            self.writers.iter().enumerate().all(|(i, w)| {
                !w.errors().is_empty() || (is_back(i, w) && w.count() >= counts[i] + AFTER_BLOCKS)
            })
        })
        .await
        .is_ok()
    }

    async fn stop(&mut self) -> anyhow::Result<()> {
        self.stop_intruder.cancel();
        (&mut self.intruding).await.context("the intruder")?;
        self.stop_writers.cancel();
        for task in self.writing.drain(..) {
            task.await.context("a writer")?;
        }
        Ok(())
    }

    /// Gives the locks and handles back. An unlock of exactly what was locked proves that the lock
    /// was ours to the end.
    async fn close(&self) -> Vec<String> {
        let mut errors = Vec::new();
        for writer in &self.writers {
            for step in [
                writer.file.unlock(region(writer.number)).await,
                writer.file.close().await,
            ] {
                if let Err(error) = step {
                    errors.push(format!("writer {} at the end: {error}", writer.number));
                }
            }
        }
        errors
    }
}

/// Kills the nodes, and starts them again if there is none left.
async fn kill(
    cluster: &mut Cluster,
    plan: &RunPlan,
    roles: &Roles,
    timeline: &Timeline,
) -> anyhow::Result<Instant> {
    let killed_at = Instant::now();
    for node in &roles.killed {
        cluster.kill(*node)?;
    }
    let ids = roles.killed.iter().map(|node| cluster.nodes[*node].id);
    ids.for_each(|node| timeline.note_at(killed_at, Event::Kill { node }));
    if plan.variant == Variant::All {
        for node in &roles.killed {
            cluster.restart(*node).await?;
            timeline.note(Event::Restart {
                node: cluster.nodes[*node].id,
            });
        }
    }
    Ok(killed_at)
}

/// Carries out one run; the cluster is whole again afterwards.
pub async fn run(cluster: &mut Cluster, plan: RunPlan) -> anyhow::Result<RunReport> {
    let mut rng = Rng::new(plan.seed);
    let roles = roles(cluster, plan.variant, &mut rng).await?;
    if plan.variant != Variant::Backup {
        return write_and_kill(cluster, plan, roles, rng).await;
    }
    let backup = Backup::begin(cluster, roles.killed[0], plan.seed).await?;
    let mut report = write_and_kill(cluster, plan, roles, rng).await?;
    let checked = tokio::time::timeout(RESUME_LIMIT, backup.check(cluster))
        .await
        .context("the watch is silent, or the snapshot stays");
    report
        .errors
        .extend(checked.flatten().err().map(|error| format!("{error:#}")));
    Ok(report)
}

async fn write_and_kill(
    cluster: &mut Cluster,
    plan: RunPlan,
    roles: Roles,
    mut rng: Rng,
) -> anyhow::Result<RunReport> {
    let mut work = Work::start(cluster, &plan, &roles).await?;
    work.warmed_up().await?;
    work.written(usize::try_from(rng.between(10, 200))?).await?;

    let generations = work.generations();
    let killed_at = kill(cluster, &plan, &roles, &work.timeline).await?;
    let resumed = work.resumed(&roles, &generations).await;
    let first_write = work.writers[0].first_after(generations[0]);
    if let Some(first) = first_write {
        let node = first.by.node_id;
        work.timeline.note_at(first.at, Event::FirstWrite { node });
    }
    tokio::time::sleep(AFTER_RECLAIM).await;
    work.stop().await?;

    let ms = |at: Instant| {
        u64::try_from(at.saturating_duration_since(work.epoch).as_millis()).unwrap_or(u64::MAX)
    };
    let entries = work.timeline.entries();
    let away = absences(&entries, killed_at, ms);
    let violations = intruder::check(&work.history.records(), &away);
    let mut errors: Vec<String> = work.writers.iter().flat_map(|w| w.errors()).collect();
    errors.extend(work.history.problems());
    if !resumed {
        errors.push(format!(
            "no write was acknowledged elsewhere within {} s",
            RESUME_LIMIT.as_secs()
        ));
    } else if away[0].to_ms.is_none() {
        errors.push("the writer went on without reclaiming its handle".to_owned());
    }
    errors.extend(work.close().await);
    let outage = first_write.map(|first| first.at.saturating_duration_since(killed_at));
    if plan.variant != Variant::All {
        if let Some(outage) = outage {
            let compared = compare_record(cluster, roles.killed[0], outage).await;
            errors.extend(compared.err().map(|error| format!("{error:#}")));
        }
        for node in &roles.killed {
            cluster.restart(*node).await?;
        }
    }
    cluster.wait_ready().await?;
    let reader = (roles.writers[0] + 1) % cluster.nodes.len();
    let lost = check_blocks(cluster, reader, &work.path, &work.writers).await?;
    Ok(RunReport {
        variant: plan.variant,
        seed: plan.seed,
        outage_ms: outage.map(|it| it.as_secs_f64() * 1000.0),
        acknowledged: work.writers.iter().map(|w| w.count()).sum(),
        lost,
        errors,
        violations,
        attempts: intruder::count(&work.history.records()),
        timeline: entries,
        killed_at,
        longest_silence_ms: work.writers.iter().map(|w| longest_silence(w)).collect(),
    })
}

/// The cluster's record of the failover must show the writer, with no longer a pause than it had.
async fn compare_record(cluster: &Cluster, killed: usize, outage: Duration) -> anyhow::Result<()> {
    let survivor = (killed + 1) % cluster.nodes.len();
    let all = cluster.admin_get(survivor, GetFailovers::PATH).await?;
    let all: Vec<FailoverView> = serde_json::from_value(all)?;
    let record = all.iter().find(|it| it.node == cluster.nodes[killed].id);
    let record = record.context("the failover is not on record")?;
    let pause_ms = record.clients.iter().map(|it| it.pause_ms).min();
    let pause_ms = pause_ms.with_context(|| format!("the record has no client: {record:?}"))?;
    anyhow::ensure!(
        Duration::from_millis(pause_ms.unsigned_abs()) <= outage + RECORD_TOLERANCE,
        "the writer paused for {outage:?}, but the record says {pause_ms} ms: {record:?}"
    );
    Ok(())
}

/// When the first writer was away: from the kill to its reclaim, and again whenever it lost its
/// connection.
fn absences(entries: &[Entry], killed_at: Instant, ms: impl Fn(Instant) -> u64) -> Vec<Away> {
    let mut away = vec![Away {
        from_ms: ms(killed_at),
        to_ms: None,
    }];
    let of_owner = entries
        .iter()
        .filter(|e| e.who == "writer 0" && e.at >= killed_at);
    for entry in of_owner {
        let last = away.last_mut().expect("the kill");
        match (&entry.event, last.to_ms) {
            (Event::Reclaimed { .. }, None) => last.to_ms = Some(ms(entry.at)),
            // The node may see the end of a connection before its client notes it.
            (Event::ConnectionLost { .. }, Some(_)) => away.push(Away {
                from_ms: ms(entry.at).saturating_sub(EDGE_MS),
                to_ms: None,
            }),
            _ => {}
        }
    }
    away
}

/// The options of a client of this cluster.
#[must_use]
pub fn mount_options(cluster: &Cluster) -> MountOptions {
    MountOptions::new(
        cluster.endpoints(),
        &cluster.net_name,
        CA_SHARE,
        cluster.identity(),
    )
}

/// Waits for a condition.
pub(crate) async fn wait(limit: Duration, mut done: impl FnMut() -> bool) -> anyhow::Result<()> {
    let deadline = Instant::now() + limit;
    while !done() {
        if Instant::now() > deadline {
            bail!("nothing within {} s", limit.as_secs());
        }
        tokio::time::sleep(Duration::from_millis(5)).await;
    }
    Ok(())
}

/// The longest time between two acknowledgments, ms.
pub(super) fn longest_silence(writer: &Writer) -> f64 {
    let mut times: Vec<Instant> = writer.acknowledged().values().map(|a| a.at).collect();
    times.sort();
    times
        .windows(2)
        .map(|w| w[1].saturating_duration_since(w[0]).as_secs_f64() * 1000.0)
        .fold(0.0, f64::max)
}

/// Reads every acknowledged block back with a fresh client on another node, then deletes the file.
/// Returns what is not as acknowledged.
pub async fn check_blocks(
    cluster: &Cluster,
    node: usize,
    path: &str,
    writers: &[Arc<Writer>],
) -> anyhow::Result<Vec<String>> {
    check_blocks_through(mount_options(cluster), node, path, writers).await
}

/// [`check_blocks`] for any cluster that a client can mount.
pub(crate) async fn check_blocks_through(
    options: MountOptions,
    node: usize,
    path: &str,
    writers: &[Arc<Writer>],
) -> anyhow::Result<Vec<String>> {
    let options = MountOptions {
        witness: false,
        ..options
    };
    let mount = Mount::connect(options, node, Timeline::default())
        .await
        .context("the reader's connection")?;
    let tree: &Tree = &mount.channel().await?.tree;
    let opened = tree
        .create(&OpenPlan::read_write(path).request(), Try::default())
        .await
        .context("the reader's open")?;
    let mut lost = Vec::new();
    for writer in writers {
        let acknowledged = writer.acknowledged();
        let Some((last, _)) = acknowledged.last_key_value() else {
            continue;
        };
        for from in (0..=*last).step_by(usize::try_from(CHECK_BLOCKS).unwrap_or(1)) {
            let length =
                u32::try_from(CHECK_BLOCKS).unwrap_or(1) * u32::try_from(BLOCK_BYTES).unwrap_or(1);
            let data = tree
                .read(
                    opened.file_id,
                    offset(writer.number, from),
                    length,
                    Try::default(),
                )
                .await
                .context("reading back")?;
            for (number, _) in acknowledged.range(from..from + CHECK_BLOCKS) {
                let at = usize::try_from(number - from).unwrap_or(0) * BLOCK_BYTES;
                let bytes = data
                    .get(at..data.len().min(at + BLOCK_BYTES))
                    .unwrap_or_default();
                if let Err(fault) = blocks::check(writer.id(*number), bytes) {
                    lost.push(format!("writer {} block {number}: {fault}", writer.number));
                }
            }
        }
    }
    tree.close(opened.file_id, Try::default())
        .await
        .context("the reader's close")?;
    PersistentFile::open(&mount, OpenPlan::deleting(path))
        .await
        .context("deleting the file")?
        .close()
        .await?;
    mount.unmount().await.context("the reader's logoff")?;
    Ok(lost)
}
