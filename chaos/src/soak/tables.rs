//! When all clients have left, the tables of the records are empty again.

use std::time::{Duration, Instant};

use anyhow::Context as _;

use crate::cluster::{Cluster, http};

/// The metric of each table, and its size at rest. The delegation of all files stays.
const TABLES: [(&str, f64); 5] = [
    ("holdfast_opens", 0.0),
    ("holdfast_files", 0.0),
    ("holdfast_sessions", 0.0),
    ("holdfast_pending_deletes", 0.0),
    ("holdfast_delegations", 1.0),
];
/// Longer than a node keeps the delegation of a single file.
const PATIENCE: Duration = Duration::from_secs(120);
const PAUSE: Duration = Duration::from_millis(200);

/// Fails if a table of the first node keeps more than its size at rest.
pub(super) async fn wait_until_empty(cluster: &Cluster) -> anyhow::Result<()> {
    let node = cluster.nodes.first().context("a cluster without nodes")?;
    let until = Instant::now() + PATIENCE;
    for (metric, at_rest) in TABLES {
        loop {
            let (_, body) = http::get_patiently(&node.socket, "/metrics").await?;
            let text = String::from_utf8_lossy(&body);
            let value = |line: &str| {
                line.strip_prefix(metric)?
                    .strip_prefix(' ')?
                    .parse::<f64>()
                    .ok()
            };
            let size = text
                .lines()
                .find_map(value)
                .with_context(|| format!("no metric {metric}"))?;
            if size <= at_rest {
                break;
            }
            anyhow::ensure!(Instant::now() < until, "{metric} stays at {size}");
            tokio::time::sleep(PAUSE).await;
        }
    }
    Ok(())
}
