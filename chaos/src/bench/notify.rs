//! CHANGE_NOTIFY across nodes: its delay, its price for a writer, the memory of many watches.

use std::time::{Duration, Instant};

use anyhow::Context as _;
use bytes::Bytes;
use serde_json::json;
use smb_types::FileId;

use super::files::make_directory;
use super::opens::{target, tree};
use super::printer::{Printer, median, ratio};
use super::{Scale, Section, Target};
use crate::client::{DirectoryWatch, OpenPlan, Tree, Try};
use crate::cluster::{Cluster, ClusterOptions, PLAIN_SHARE, resident_kib};
use crate::stats::Samples;

/// Files that are written in turns, so that no change repeats the one before.
const FILES: usize = 4;
/// Changes per second that a busy writer offers.
const OFFERED: u32 = 5_000;
/// Watches of one connection.
const WATCHES_OF_CONNECTION: usize = 200;

/// Measures and prints.
pub(super) async fn notify(
    printer: Printer,
    scale: &Scale,
    options: &ClusterOptions,
) -> anyhow::Result<()> {
    printer.section(
        Section::Notify,
        &["Files are written at one node; their directory is watched at another."],
    );
    let cluster = Cluster::start(options).await?;
    let at = |node| Target {
        share: PLAIN_SHARE.to_owned(),
        ..target(&cluster, node)
    };
    let (writer, watching) = (tree(&at(0)).await?, at(cluster.nodes.len() - 1));
    make_directory(&writer, "busy").await?;
    let mut files = Vec::new();
    for number in 0..FILES {
        let plan = OpenPlan::read_write(&format!("busy\\{number}"));
        files.push(
            writer
                .create(&plan.request(), Try::default())
                .await?
                .file_id,
        );
    }
    let (mut rates, mut delays) = (
        [Some(OFFERED), None].map(|pace| (pace, Vec::new(), Vec::new())),
        Vec::new(),
    );
    for _ in 0..2 * scale.rounds + 1 {
        for (pace, alone, _) in &mut rates {
            alone.push(write_for(&writer, &files, scale.seconds, *pace).await?);
        }
        let watcher = tree(&watching).await?;
        let mut watch = DirectoryWatch::start(&watcher, "busy", false).await?;
        for _ in 0..100 {
            let began = Instant::now();
            write(&writer, files[0]).await?;
            watch.next().await.context("the watch has ended")?;
            delays.push(began.elapsed().as_secs_f64() * 1000.0);
        }
        for (pace, _, watched) in &mut rates {
            watched.push(write_for(&writer, &files, scale.seconds, *pace).await?);
        }
        watcher.session.connection.sever();
    }
    print_delays(printer, delays);
    for (pace, alone, watched) in &rates {
        print_rates(printer, *pace, alone, watched);
    }
    let everywhere: Vec<Target> = (0..cluster.nodes.len()).map(at).collect();
    print_watches(printer, scale, &cluster, &everywhere).await?;
    cluster.stop().await
}

async fn print_watches(
    printer: Printer,
    scale: &Scale,
    cluster: &Cluster,
    at: &[Target],
) -> anyhow::Result<()> {
    let count = scale.watches;
    let bytes = bytes_of_watches(cluster, at, count).await?;
    let text = format!("{count} watches over all nodes   bytes for each, node by node: {bytes:?}");
    printer.row(
        Section::Notify,
        &text,
        json!({"watches": count, "bytes_each": bytes}),
    );
    Ok(())
}

fn print_delays(printer: Printer, delays: Vec<f64>) {
    let delays = Samples::new(delays);
    let (p50, p99) = (delays.percentile(50), delays.percentile(99));
    let text =
        format!("from a WRITE to its notice, back to back   p50 {p50:.1} ms   p99 {p99:.1} ms");
    printer.row(
        Section::Notify,
        &text,
        json!({"p50_ms": p50, "p99_ms": p99}),
    );
}

fn print_rates(printer: Printer, pace: Option<u32>, alone: &[f64], watched: &[f64]) {
    let offered = pace.map_or("no pause".to_owned(), |pace| format!("{pace} offered"));
    let (alone, watched) = (median(alone), median(watched));
    let text = format!(
        "changes per second, {offered:<12}   unwatched {alone:.0}   watched {watched:.0} ({})",
        ratio(watched, alone)
    );
    printer.row(
        Section::Notify,
        &text,
        json!({"offered": pace, "unwatched_per_second": alone, "watched_per_second": watched}),
    );
}

async fn write(tree: &Tree, file: FileId) -> anyhow::Result<()> {
    Ok(tree
        .write(file, 0, Bytes::from_static(&[7; 4096]), Try::default())
        .await?)
}

/// Writes per second, no more than `pace`.
async fn write_for(
    tree: &Tree,
    files: &[FileId],
    seconds: f64,
    pace: Option<u32>,
) -> anyhow::Result<f64> {
    let (began, mut done) = (Instant::now(), 0_u32);
    for file in files
        .iter()
        .cycle()
        .take_while(|_| began.elapsed().as_secs_f64() < seconds)
    {
        write(tree, *file).await?;
        done += 1;
        let due = pace.map(|pace| Duration::from_secs(1) * done / pace);
        if let Some(early) = due.and_then(|due| due.checked_sub(began.elapsed())) {
            tokio::time::sleep(early).await;
        }
    }
    Ok(f64::from(done) / began.elapsed().as_secs_f64())
}

/// The growth of each node for a watch of a directory that is open already.
async fn bytes_of_watches(
    cluster: &Cluster,
    at: &[Target],
    count: usize,
) -> anyhow::Result<Vec<u64>> {
    let mut opened = Vec::new();
    for connection in 0..count / WATCHES_OF_CONNECTION {
        let (tree, mut directories) = (tree(&at[connection % at.len()]).await?, Vec::new());
        make_directory(&tree, &format!("team-{connection}")).await?;
        for number in 0..WATCHES_OF_CONNECTION {
            let plan = DirectoryWatch::plan(&format!("team-{connection}\\folder-{number}"));
            directories.push(tree.create(&plan.request(), Try::default()).await?.file_id);
        }
        opened.push((tree, directories));
    }
    let sizes = || {
        cluster
            .nodes
            .iter()
            .map(|node| resident_kib(node.pid).unwrap_or(0) << 10)
    };
    let (before, mut watches): (Vec<u64>, _) = (sizes().collect(), Vec::new());
    for (tree, directories) in &opened {
        watches.extend(
            directories
                .iter()
                .map(|directory| DirectoryWatch::of(tree, *directory, false)),
        );
        let pending = tree.session.connection.until_pending(directories.len());
        tokio::time::timeout(at[0].identity.request_limit, pending)
            .await
            .context("watches are refused")?;
    }
    Ok(sizes()
        .zip(before)
        .map(|(now, before)| now.saturating_sub(before) / count as u64)
        .collect())
}
