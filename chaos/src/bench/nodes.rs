//! What further nodes cost: at rest, for persistent opens, and for new files in a client's own folder.

use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, ensure};
use futures::future::try_join_all;
use serde_json::json;

use super::files::{What, make_directory, work};
use super::opens::{OpenClass, target, tree};
use super::{BenchOptions, Section, Target, cost};
use crate::client::{Tree, Try};
use crate::cluster::{Cluster, ClusterOptions, PLAIN_SHARE, resident_kib};

const NODES: [usize; 4] = [3, 5, 9, 16];
/// Persistent opens in progress, at all nodes together.
const OPENS: usize = 64;

/// What a load has cost for each of its units.
#[derive(Clone, Copy, serde::Serialize)]
struct Cost {
    per_second: f64,
    leader_us: f64,
    all_nodes_us: f64,
}

/// Measures and prints.
pub(super) async fn nodes(options: &BenchOptions) -> Result<()> {
    options.printer.section(
        Section::Nodes,
        &["fence=ceph, encrypted. Processor time of the leader, and in brackets of all nodes: in percent of a core at rest, in µs",
          "for a persistent open and close with 64 in progress at all nodes, and for a new file of one client at a follower."],
    );
    let time = Duration::from_secs_f64(options.scale.seconds * options.scale.rounds as f64);
    for nodes in NODES {
        let name = format!("{nodes} nodes");
        if !options.scale.has_row(&name) {
            continue;
        }
        let cluster = Cluster::start(&ClusterOptions {
            nodes,
            ..options.cluster.clone()
        })
        .await?;
        let (code, said) = cluster
            .command(0, &["cluster", "set", "fence=ceph"])
            .await?;
        ensure!(code == Some(0), "cluster set: {said}");
        let leader = cluster.leader().await.context("no leader")?;
        let [rest, opens, files] = loads(&cluster, leader, time).await?;
        ensure!(
            cluster.leader().await == Some(leader),
            "{name}: the leader has changed"
        );
        let mib = resident_kib(cluster.nodes[leader].pid).context("the leader has exited")? >> 10;
        let mut text = format!(
            "{name:>8}   at rest {:.1} ({:.1})",
            rest.leader_us / 1e4,
            rest.all_nodes_us / 1e4
        );
        for (what, it) in [("open", opens), ("new file", files)] {
            let Cost {
                per_second,
                leader_us,
                all_nodes_us,
            } = it;
            text +=
                &format!("   {what} {leader_us:.0} ({all_nodes_us:.0}), {per_second:.0} a second");
        }
        let values = json!({"nodes": nodes, "rest": rest, "open": opens, "new_file": files, "leader_mib": mib});
        (options.printer).row(
            Section::Nodes,
            &format!("{text}   leader {mib} MiB"),
            values,
        );
        cluster.stop().await?;
    }
    Ok(())
}

async fn loads(cluster: &Cluster, leader: usize, time: Duration) -> Result<[Cost; 3]> {
    let at = |index| {
        let mut target = target(cluster, index);
        target.identity.encrypt = true;
        target
    };
    let trees =
        try_join_all((0..cluster.nodes.len()).map(async |index| tree(&at(index)).await)).await?;
    let office = tree(&Target {
        share: PLAIN_SHARE.to_owned(),
        ..at(leader + 1)
    })
    .await?;
    make_directory(&office, "own").await?;
    let rest = async {
        tokio::time::sleep(time).await;
        Ok(time.as_secs_f64())
    };
    let rest = measure(cluster, leader, rest).await?;
    let opens = async {
        let until = Instant::now() + time;
        let lanes =
            (trees.iter().cycle().zip(0..OPENS)).map(|(tree, lane)| reopen(tree, lane, until));
        Ok(try_join_all(lanes).await?.iter().sum())
    };
    let opens = measure(cluster, leader, opens).await?;
    let files = async {
        let (until, mut count) = (Instant::now() + time, 0_u32);
        while Instant::now() < until {
            work(&office, What::CopyIn, &format!("own\\{count}")).await?;
            count += 1;
        }
        Ok(count.into())
    };
    Ok([rest, opens, measure(cluster, leader, files).await?])
}

async fn reopen(tree: &Tree, lane: usize, until: Instant) -> Result<f64> {
    let (name, mut count) = (format!("disk {lane}"), 0.0);
    while Instant::now() < until {
        let opened = (tree.create(&OpenClass::Persistent.request(&name), Try::default())).await?;
        tree.close(opened.file_id, Try::default()).await?;
        count += 1.0;
    }
    Ok(count)
}

/// `load` gives the units that it has done.
async fn measure(
    cluster: &Cluster,
    leader: usize,
    load: impl Future<Output = Result<f64>>,
) -> Result<Cost> {
    let all = Vec::from_iter(cluster.nodes.iter().map(|node| node.pid));
    let seconds = || [&all[leader..=leader], &all].map(cost::processor_seconds);
    let (before, began) = (seconds(), Instant::now());
    let units = load.await?;
    let (elapsed, after) = (began.elapsed(), seconds());
    let [leader_us, all_nodes_us] = [0, 1].map(|at| (after[at] - before[at]) * 1e6 / units);
    Ok(Cost {
        per_second: units / elapsed.as_secs_f64(),
        leader_us,
        all_nodes_us,
    })
}
