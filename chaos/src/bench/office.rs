//! An office at three nodes: many clients that read, look, list and save, mostly among the same
//! documents.

use std::time::{Duration, Instant};

use anyhow::Context as _;
use serde_json::json;
use smb_proto::info::DirectoryClass;
use smb_types::{AccessMask, CreateDisposition, CreateOptions};
use tokio::task::JoinSet;

use super::files::{What, make_directory, plan, work};
use super::opens::{target, tree};
use super::printer::Printer;
use super::{Scale, Section, Target};
use crate::client::{OpenPlan, Tree, Try};
use crate::cluster::{Cluster, ClusterOptions, PLAIN_SHARE, resident_kib};
use crate::rng::Rng;
use crate::stats::Samples;

/// Documents that all clients use.
const DOCUMENTS: u64 = 200;
/// Their folder.
const FOLDER: &str = "documents";

/// Measures and prints.
pub(super) async fn office(
    printer: Printer,
    scale: &Scale,
    options: &ClusterOptions,
) -> anyhow::Result<()> {
    printer.section(
        Section::Office,
        &["Clients at three nodes, each with a connection, one operation after the other: half read one of 200 documents, a quarter look",
          "at one, the rest list them or save one."],
    );
    let cluster = Cluster::start_signing(&ClusterOptions {
        nodes: 3,
        ..options.clone()
    })
    .await?;
    let targets: Vec<Target> = (0..cluster.nodes.len())
        .map(|node| Target {
            share: PLAIN_SHARE.to_owned(),
            ..target(&cluster, node)
        })
        .collect();
    let first = tree(&targets[0]).await?;
    make_directory(&first, FOLDER).await?;
    for number in 0..DOCUMENTS {
        work(&first, What::CopyIn, &document(number)).await?;
    }
    let rest = memory(&cluster);
    for clients in scale.office {
        let (rate, times) = load(&targets, *clients, scale.seconds).await?;
        let grown = memory(&cluster).saturating_sub(rest);
        printer.row(
            Section::Office,
            &format!(
                "{clients:>5} clients   {rate:>7.0} operations/s   p50 {:>7.2} ms   p99 {:>7.2} ms   {:>4} MiB more than at rest",
                times.percentile(50),
                times.percentile(99),
                grown / 1024
            ),
            json!({"clients": clients, "per_second": rate, "p50_ms": times.percentile(50),
                "p99_ms": times.percentile(99), "more_kib": grown}),
        );
    }
    first.session.log_off().await?;
    cluster.stop().await
}

fn document(number: u64) -> String {
    format!("{FOLDER}\\letter-{number}.docx")
}

/// Of all nodes, KiB.
fn memory(cluster: &Cluster) -> u64 {
    let nodes = cluster.nodes.iter();
    nodes.filter_map(|node| resident_kib(node.pid)).sum()
}

/// Operations per second of all clients, and their times in ms.
async fn load(targets: &[Target], clients: usize, seconds: f64) -> anyhow::Result<(f64, Samples)> {
    let mut logons = JoinSet::new();
    for client in 0..clients {
        let target = targets[client % targets.len()].clone();
        logons.spawn(async move { tree(&target).await });
    }
    let mut trees = Vec::new();
    while let Some(tree) = logons.join_next().await {
        trees.push(tree.context("a client of the office")??);
    }
    let mut working = JoinSet::new();
    let until = Instant::now() + Duration::from_secs_f64(seconds);
    for (client, tree) in (0..).zip(trees) {
        working.spawn(async move {
            let (mut rng, mut times) = (Rng::new(client), Vec::new());
            while Instant::now() < until {
                let from = Instant::now();
                operation(&tree, client, &mut rng).await?;
                times.push(from.elapsed().as_secs_f64() * 1000.0);
            }
            tree.session.log_off().await?;
            anyhow::Ok(times)
        });
    }
    let mut times = Vec::new();
    while let Some(of_client) = working.join_next().await {
        times.extend(of_client.context("a client of the office")??);
    }
    let times = Samples::new(times);
    let count = f64::from(u32::try_from(times.count())?);
    Ok((count / seconds, times))
}

async fn operation(tree: &Tree, client: u64, rng: &mut Rng) -> anyhow::Result<()> {
    let path = document(rng.next() % DOCUMENTS);
    match rng.next() % 20 {
        0..10 => work(tree, What::CopyOut, &path).await,
        10..15 => work(tree, What::Look, &path).await,
        15..17 => {
            let folder = OpenPlan {
                options: CreateOptions::DIRECTORY_FILE,
                ..plan(FOLDER, AccessMask::READ_DATA, CreateDisposition::Open)
            };
            let folder = tree.create(&folder.request(), Try::default()).await?;
            tree.list(folder.file_id, DirectoryClass::IdBothDirectory, "*")
                .await?;
            tree.close(folder.file_id, Try::default()).await?;
            Ok(())
        }
        _ => work(tree, What::CopyIn, &format!("{FOLDER}\\own-{client}.docx")).await,
    }
}
