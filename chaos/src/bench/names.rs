//! What a new name costs in a small and in a large directory, at one node and at two in turn.

use std::time::Instant;

use serde_json::json;

use super::beside::ShareRoots;
use super::files::{What, fill, work};
use super::opens::tree;
use super::printer::ratio;
use super::trouble::target;
use super::{BenchOptions, Section, Target};
use crate::cluster::{Cluster, ClusterOptions, PLAIN_SHARE};

/// Measures and prints.
pub(super) async fn names(options: &BenchOptions) -> anyhow::Result<()> {
    let (printer, scale) = (options.printer, &options.scale);
    printer.section(
        Section::Names,
        &["Milliseconds per new file of 4 KiB in a directory with so many entries, after the first; means. In brackets: large to small."],
    );
    let roots = ShareRoots::new(options)?;
    let cluster = Cluster::start_signing(&ClusterOptions {
        nodes: 3,
        storage: Some(roots.storage("ours")?),
        ..options.cluster.clone()
    })
    .await?;
    let mut trees = Vec::new();
    for node in 0..2 {
        let share = PLAIN_SHARE.to_owned();
        trees.push(
            tree(&Target {
                share,
                ..target(&cluster, node)
            })
            .await?,
        );
    }
    let sizes = [scale.small_files, 25 * scale.small_files];
    let mut means = [[0.0; 2]; 2];
    for (size, entries) in sizes.into_iter().enumerate() {
        let dir = format!("of-{entries}");
        fill(&roots.share("ours", PLAIN_SHARE).join(&dir), entries)?;
        // Each node reads the directory once.
        for (node, tree) in trees.iter().enumerate() {
            work(tree, What::CopyIn, &format!("{dir}\\first-{node}")).await?;
        }
        for (nodes, means) in (1..).zip(&mut means) {
            let began = Instant::now();
            for (number, tree) in (0..scale.small_files).zip(trees[..nodes].iter().cycle()) {
                work(tree, What::CopyIn, &format!("{dir}\\new-{nodes}-{number}")).await?;
            }
            means[size] = began.elapsed().as_secs_f64() * 1000.0 / f64::from(scale.small_files);
        }
    }
    for (name, [small, large]) in ["one node", "two in turn"].into_iter().zip(means) {
        let [few, many] = sizes;
        let text = format!(
            "{name:<12}   {few}: {small:.2}   {many}: {large:.2} ({})",
            ratio(large, small)
        );
        let values = json!({"what": name, "entries": sizes, "ms": [small, large]});
        printer.row(Section::Names, &text, values);
    }
    cluster.stop().await
}
