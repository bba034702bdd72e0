//! `chaos clusterfs`: three nodes on a file system that each of them has mounted for itself, as in
//! production.
//!
//! Everything runs in mount, network and process namespaces of its own (`room`): nothing stays
//! afterwards, whatever fails. `storage` makes the file system, `matrix` looks at each kind of
//! change through every node, `trouble` takes mounts away and fills disks, `suite` runs the
//! backend's own tests on local file systems.

mod files;
mod matrix;
mod namespaces;
mod storage;
mod suite;
mod trouble;

use std::fmt;
use std::path::{Path, PathBuf};
use std::time::Instant;

use anyhow::Context as _;
use serde::Serialize;

use crate::client::RetryPolicy;
use crate::cluster::{Cluster, ClusterOptions};
use crate::failover::{RunPlan, Variant, run::run as fail_over};

pub use namespaces::enter;
pub(crate) use namespaces::run as run_program;
pub use storage::Kind;
use storage::Mounted;

/// What to do.
#[derive(Clone, Debug)]
pub struct ClusterfsOptions {
    /// The program; None means the one beside ours.
    pub program: Option<PathBuf>,
    /// What the nodes mount.
    pub kinds: Vec<Kind>,
    /// Files of the large directory.
    pub files: usize,
    /// Kill a node under a writer, with an intruder that tries to get in between.
    pub failover: bool,
    /// Test programs to run on each local file system.
    pub suites: Vec<PathBuf>,
    /// Decides everything random.
    pub seed: u64,
}

/// One line of the table.
#[derive(Clone, Debug, Serialize)]
pub struct Row {
    /// The file system.
    pub storage: String,
    /// What was tried.
    pub check: String,
    /// It went well.
    pub good: bool,
    /// How long it took, ms.
    pub took_ms: u64,
    /// What was seen, or what went wrong.
    pub note: String,
}

impl Row {
    /// Times a check and takes note of how it ended.
    async fn of(
        storage: &str,
        check: &str,
        work: impl Future<Output = anyhow::Result<String>>,
    ) -> Self {
        let started = Instant::now();
        let done = work.await;
        let took_ms = u64::try_from(started.elapsed().as_millis()).unwrap_or(u64::MAX);
        let (good, note) = match done {
            Ok(note) => (true, note),
            Err(error) => (false, format!("{error:#}")),
        };
        Self {
            storage: storage.to_owned(),
            check: check.to_owned(),
            good,
            took_ms,
            note,
        }
    }
}

impl fmt::Display for Row {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let word = if self.good { "ok" } else { "FAILED" };
        write!(
            f,
            "{:<18} {:<34} {word:<6} {:>7} ms  {}",
            self.storage, self.check, self.took_ms, self.note
        )
    }
}

/// Runs everything; `tell` gets each row when it is known. Call it in the namespaces that `enter`
/// makes, with a directory that is thrown away.
///
/// # Errors
/// A file system or a cluster could not be started.
pub async fn clusterfs(
    options: &ClusterfsOptions,
    directory: &Path,
    mut tell: impl FnMut(&Row),
) -> anyhow::Result<Vec<Row>> {
    let mut rows = Vec::new();
    for kind in &options.kinds {
        let place = directory.join(kind.to_string());
        std::fs::create_dir(&place).with_context(|| format!("cannot make {}", place.display()))?;
        let mounted = Mounted::start(*kind, &place).await?;
        let result = on_mounts(options, *kind, &mounted, &mut |row| {
            tell(&row);
            rows.push(row);
        })
        .await;
        mounted.stop().await?;
        result?;
    }
    for program in &options.suites {
        suite::run(program, directory, &mut |row| {
            tell(&row);
            rows.push(row);
        })
        .await?;
    }
    Ok(rows)
}

async fn on_mounts(
    options: &ClusterfsOptions,
    kind: Kind,
    mounted: &Mounted,
    tell: &mut impl FnMut(Row),
) -> anyhow::Result<()> {
    let cluster = ClusterOptions {
        program: options.program.clone(),
        storage: Some(mounted.storage()),
        ..ClusterOptions::default()
    };
    let mut cluster = Cluster::start(&cluster)
        .await
        .with_context(|| format!("a cluster on {kind}"))?;
    let name = kind.to_string();
    matrix::run(&cluster, &name, options.files, tell).await;
    if kind.has_bricks() {
        let without = async {
            mounted.brick_down().await?;
            let seen = matrix::goes_on(&cluster, "with a brick down").await;
            mounted.brick_up().await?;
            seen
        };
        tell(Row::of(&name, "one brick down", without).await);
    }
    if options.failover {
        let plan = RunPlan {
            variant: Variant::Follower,
            seed: options.seed,
            retry: RetryPolicy::Eager,
            witness: true,
        };
        let failed_over = async {
            let report = fail_over(&mut cluster, plan).await?;
            anyhow::ensure!(report.is_good(), "{}", report.story());
            Ok(format!(
                "{} blocks, outage {:.0} ms",
                report.acknowledged,
                report.outage_ms.unwrap_or_default()
            ))
        };
        tell(Row::of(&name, "failover with an intruder", failed_over).await);
    }
    if namespaces::is_root() {
        trouble::run(&cluster, mounted, &name, tell).await;
    }
    cluster.stop().await
}
