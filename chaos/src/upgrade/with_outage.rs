//! A cluster older than the last release is stopped, upgraded on every node, and started.
//!
//! First one node is upgraded alone, as an operator might try. A writer keeps its persistent handle
//! throughout.

use std::fmt;
use std::sync::Arc;
use std::time::Instant;

use anyhow::{Context as _, ensure};
use rustix::process::Signal;
use tokio_util::sync::CancellationToken;

use super::{LIMIT, Replaced, UpgradeOptions, UpgradeReport, WRITER_PACE};
use super::{go_on, level, stall_since};
use crate::client::{Mount, Session, Timeline};
use crate::cluster::Cluster;
use crate::failover::run::{check_blocks, mount_options};
use crate::failover::writer::Writer;

/// A part of the message that tells the operator what to do.
const REMEDY: &str = "stop every node, install this version on all of them";
const POLL: std::time::Duration = std::time::Duration::from_millis(100);

pub(super) async fn upgrade(
    mut cluster: Cluster,
    options: &UpgradeOptions,
    mut say: impl FnMut(&dyn fmt::Display),
) -> anyhow::Result<UpgradeReport> {
    let last = cluster.nodes.len() - 1;
    ensure!(last >= 2, "this upgrade needs three nodes");
    let path = format!("upgrade-{:016x}.bin", options.seed);
    let mount = Mount::connect(mount_options(&cluster), 0, Timeline::default()).await?;
    let writer = Writer::open(&mount, &path, options.seed, 0).await?;
    writer.spread_over(WRITER_PACE);
    let stop = CancellationToken::new();
    let writing = tokio::spawn(Arc::clone(&writer).run(stop.clone()));

    cluster.install(&options.to);
    cluster.signal(last, Signal::TERM)?;
    cluster.restart(last).await?;
    let refusal = refused(&cluster, last, &["status"]).await?;
    say(&format_args!("one new node among old ones: {refusal}"));
    go_on(&writer, &[]).await?;

    let begun = Instant::now();
    for node in 0..=last {
        cluster.signal(node, Signal::TERM)?;
        cluster.wait_gone(node).await?;
    }
    for node in 1..=last {
        cluster.restart(node).await?;
    }
    let refusal = refused(&cluster, last, &["group", "add", "early"]).await?;
    say(&format_args!("all nodes but one are new: {refusal}"));
    cluster.restart(0).await?;
    cluster.wait_ready().await?;
    go_on(&writer, &[]).await?;
    say(&Replaced {
        node: cluster.nodes[0].id,
        is_new: true,
        stall_ms: stall_since(&writer, begun),
        level: level(&cluster, 0).await?,
    });

    stop.cancel();
    writing.await.context("the writer")?;
    let mut errors = writer.errors();
    errors.extend(
        writer
            .file
            .close()
            .await
            .err()
            .map(|error| format!("closing: {error}")),
    );
    let lost = check_blocks(&cluster, last, &path, std::slice::from_ref(&writer)).await?;
    mount.unmount().await?;
    cluster.stop().await?;
    Ok(UpgradeReport {
        acknowledged: writer.count(),
        lost,
        added: (0, 0),
        number: 0,
        errors,
    })
}

/// Waits until a command at a node gives the remedy, and checks that the node serves no client.
/// Returns the line with the remedy.
async fn refused(cluster: &Cluster, node: usize, command: &[&str]) -> anyhow::Result<String> {
    let deadline = Instant::now() + LIMIT;
    let line = loop {
        let (_, text) = cluster.command(node, command).await?;
        if let Some(line) = text.lines().find(|line| line.contains(REMEDY)) {
            break line.trim().to_owned();
        }
        ensure!(
            Instant::now() < deadline,
            "{command:?} gives no remedy: {text}"
        );
        tokio::time::sleep(POLL).await;
    };
    let (address, identity) = (cluster.endpoints()[node].smb, cluster.identity());
    let logon = tokio::time::timeout(10 * POLL, Session::connect(address, &identity, 0)).await;
    ensure!(
        !matches!(logon, Ok(Ok(_))),
        "a client logs on at the new node"
    );
    Ok(line)
}
