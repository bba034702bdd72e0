//! `chaos workload`: the workload against real nodes, for the parts that the simulation replaces:
//! threads, sockets and the POSIX backend.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::time::{Duration, Instant};

use anyhow::Context as _;
use clap::Args;
use futures::future::{join, join_all};
use parking_lot::Mutex;
use rustix::process::Signal;
use serde::Serialize;
use tokio::sync::Notify;

use super::{DFS_LINK, Feature, Features, INNER_SHARE, SHARE, Site, Workload, long_directory};
use crate::client::ClientIdentity;
use crate::cluster::{Cluster, ClusterOptions};

/// Clients of a run.
const CLIENTS: u64 = 4;
/// Longer than a break that is not answered.
const PATIENCE: Duration = Duration::from_secs(60);

/// Which runs to make.
#[derive(Clone, Debug, Args)]
pub struct WorkloadArgs {
    /// The first seed; a seed decides the features and the requests, but not their timing
    #[arg(long, default_value_t = 1)]
    pub from: u64,
    /// How many seeds
    #[arg(long, default_value_t = 10)]
    pub seeds: u64,
    /// Seconds of each run
    #[arg(long, default_value_t = 3.0)]
    pub seconds: f64,
    /// These features instead of the seed's (may be given several times)
    #[arg(long, value_enum)]
    pub feature: Vec<Feature>,
}

/// The result of one run.
#[derive(Clone, Debug, Serialize)]
pub struct Report {
    /// Its seed.
    pub seed: u64,
    /// Successes by kind of request.
    pub successes: BTreeMap<String, u64>,
    /// Broken promises.
    pub broken: Vec<String>,
    /// Every answer, if a promise is broken.
    pub history: Vec<String>,
}

impl std::fmt::Display for Report {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let verdict = if self.broken.is_empty() {
            "ok"
        } else {
            "FAILED"
        };
        let successes: u64 = self.successes.values().sum();
        write!(
            f,
            "seed {:<5} {verdict:<6} {successes} requests succeeded",
            self.seed
        )?;
        let mut lines = self.broken.iter().chain(&self.history);
        lines.try_for_each(|line| write!(f, "\n  {line}"))
    }
}

struct Nodes {
    addresses: Vec<SocketAddr>,
    until: Instant,
    /// Notified by each answer in the last two thirds of the run.
    is_under_way: Notify,
    first_third_ends: Instant,
    history: Mutex<Vec<String>>,
}

impl Site for Nodes {
    fn nodes(&self) -> Vec<SocketAddr> {
        self.addresses.clone()
    }

    fn goes_on(&self) -> bool {
        Instant::now() < self.until
    }

    fn may_be_slow(&self) -> bool {
        true
    }

    fn note(&self, line: String, is_answer: bool) {
        self.history.lock().push(line);
        if is_answer && Instant::now() >= self.first_third_ends {
            self.is_under_way.notify_one();
        }
    }

    // No server can exclude a local program between its check of a name and the system call.
    fn change_outside(&self, _from: Option<&str>, _to: &str) -> bool {
        false
    }
}

/// A shell command that empties or creates the workload's directories below `root`.
#[must_use]
pub fn prepare_command(root: &str) -> String {
    let (root, long) = (root.replace('\'', "'\\''"), long_directory().join("/"));
    let keep = format!("! -name '.holdfast-volume*' ! -name {INNER_SHARE}");
    format!(
        "umask 0 && mkdir -p '{root}/{SHARE}/{INNER_SHARE}' && cd '{root}/{SHARE}' && \
         find . {INNER_SHARE} -mindepth 1 -maxdepth 1 {keep} -exec rm -rf {{}} + && \
         mkdir -p {long} {INNER_SHARE}/{long}"
    )
}

/// The arguments of `holdfast share add` for the workload's shares below `root`.
#[must_use]
pub fn shares(root: &str) -> [String; 2] {
    [
        format!("{SHARE}={root}/{SHARE}"),
        format!("{INNER_SHARE}={root}/{SHARE}/{INNER_SHARE}"),
    ]
}

impl WorkloadArgs {
    fn features(&self, seed: u64) -> Features {
        if self.feature.is_empty() {
            return Features::of_seed(seed);
        }
        Features(self.feature.clone())
    }

    /// The arguments of the `holdfast` commands that give the shares the options of a run.
    #[must_use]
    pub fn share_options(&self, seed: u64) -> [String; 2] {
        let features = self.features(seed);
        let on = |feature| if features.has(feature) { "on" } else { "off" };
        let (link, target) = (DFS_LINK.0, DFS_LINK.1.replace('\\', "/"));
        let many = if features.has(Feature::ShareOptions) {
            format!(
                "recycle=on apple=on audit=all veto-files=*.exe max-iops=2000 dfs-root=on \
                 dfs-links={link}=//{target}"
            )
        } else {
            "recycle=off apple=off audit=off veto-files= max-iops=0 dfs-root=off dfs-links=".into()
        };
        let (posix, guest) = (on(Feature::PosixOpens), on(Feature::Guests));
        let options = format!("{many} posix={posix} map={posix} guest={guest}");
        [SHARE, INNER_SHARE].map(|share| format!("share set {share} {options}"))
    }
}

/// Makes one run on prepared directories. `fault`, if there is one, runs beside the clients.
///
/// # Errors
/// The fault could not be made or repaired, or the clients did not end.
pub async fn run(
    args: &WorkloadArgs,
    seed: u64,
    (addresses, identity): (Vec<SocketAddr>, impl Fn() -> ClientIdentity),
    fault: Option<impl Future<Output = anyhow::Result<()>>>,
) -> anyhow::Result<Report> {
    let mut features = args.features(seed);
    features.remove(Feature::Outside);
    let workload = Workload::new(seed, features, fault.is_some(), PATIENCE);
    let duration = Duration::try_from_secs_f64(args.seconds).context("--seconds")?;
    let site = Nodes {
        addresses,
        until: Instant::now() + duration,
        is_under_way: Notify::new(),
        first_third_ends: Instant::now() + duration / 3,
        history: Mutex::default(),
    };
    let clients =
        join_all((1..=CLIENTS).map(|number| workload.run_client(number, identity(), &site)));
    let fault = async {
        let Some(fault) = fault else { return Ok(()) };
        let answered = tokio::time::timeout(duration + PATIENCE, site.is_under_way.notified());
        answered.await.context("no request was answered")?;
        fault.await
    };
    let (ended, repaired) = join(
        tokio::time::timeout(duration + 4 * PATIENCE, clients),
        fault,
    )
    .await;
    repaired?;
    ended.context("the clients got no answers after the run")?;
    tokio::time::sleep(workload.aftermath()).await;
    let (broken, mut history) = (workload.judge(), site.history.into_inner());
    history.retain(|_| !broken.is_empty());
    Ok(Report {
        seed,
        successes: workload.successes(),
        broken,
        history,
    })
}

/// Starts a cluster and makes the runs; with `kills`, a node is killed in every second run.
///
/// # Errors
/// The cluster did not start or recover.
pub async fn on_cluster(
    options: &ClusterOptions,
    args: &WorkloadArgs,
    kills: bool,
    mut tell: impl FnMut(&Report),
) -> anyhow::Result<()> {
    let mut cluster = Cluster::start(options).await?;
    let root = cluster.directory().join("shares").display().to_string();
    for seed in args.from..args.from + args.seeds {
        let prepared = tokio::process::Command::new("sh")
            .args(["-c", &prepare_command(&root)])
            .status()
            .await?;
        anyhow::ensure!(
            prepared.success(),
            "the directories below {root} cannot be prepared"
        );
        for share in shares(&root).iter().filter(|_| seed == args.from) {
            let added = cluster.command(0, &["share", "add", share]).await?;
            anyhow::ensure!(added.0 == Some(0), "share add {share}: {added:?}");
        }
        let is_ca = args.features(seed).has(Feature::Persistent);
        for line in args.share_options(seed) {
            let line = line + if is_ca { " ca=on" } else { " ca=off" };
            let words: Vec<&str> = line.split(' ').collect();
            let set = cluster.command(0, &words).await?;
            anyhow::ensure!(set.0 == Some(0), "{line}: {set:?}");
        }
        let addresses: Vec<SocketAddr> = cluster.nodes.iter().map(|node| node.smb).collect();
        let (known, victim) = (
            cluster.identity(),
            usize::try_from(seed / 2)? % addresses.len(),
        );
        let identity = || ClientIdentity {
            dialer: known.dialer.clone(),
            ..ClientIdentity::new(&known.user, &known.password)
        };
        let kill = async {
            cluster.signal(victim, Signal::KILL)?;
            cluster.wait_gone(victim).await?;
            cluster.restart(victim).await?;
            cluster.wait_ready().await
        };
        let fault = (kills && seed.is_multiple_of(2)).then_some(kill);
        tell(&run(args, seed, (addresses, identity), fault).await?);
    }
    cluster.stop().await
}
