//! `chaos workload`: the workload against real nodes, for the parts that the simulation replaces:
//! threads, sockets and the POSIX backend.

mod operator;
mod options;

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use anyhow::Context as _;
use clap::Args;
use futures::future::{join_all, join3};
use parking_lot::Mutex;
use rustix::process::Signal;
use serde::Serialize;
use smb_backend::{Backend, PosixBackend};
use tokio::process::Command;
use tokio::sync::Notify;

use super::{
    Feature, Features, HOMES_SHARE, INNER_SHARE, SHARE, SYMLINKS, Site, Workload, long_directory,
};
use crate::client::ClientIdentity;
use crate::cluster::{Cluster, ClusterOptions, USER};

/// Clients of a run.
const CLIENTS: u64 = 4;
/// Longer than a break that is not answered.
const PATIENCE: Duration = Duration::from_secs(60);
/// Pause between two listings of the handles.
const POLL_PAUSE: Duration = Duration::from_millis(200);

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
    began: Instant,
    until: Instant,
    /// Notified by each answer in the last two thirds of the run.
    is_under_way: Notify,
    first_third_ends: Instant,
    history: Mutex<Vec<String>>,
    files: Option<PosixBackend>,
}

impl Site for Nodes {
    fn nodes(&self) -> Vec<SocketAddr> {
        self.addresses.clone()
    }

    fn goes_on(&self) -> bool {
        Instant::now() < self.until
    }

    fn is_simulated(&self) -> bool {
        false
    }

    fn has_lost_records(&self) -> bool {
        false
    }

    fn note(&self, line: String, is_answer: bool) {
        let at = self.began.elapsed().as_secs_f64();
        self.history.lock().push(format!("{at:.3} {line}"));
        if is_answer && Instant::now() >= self.first_third_ends {
            self.is_under_way.notify_one();
        }
    }

    fn files(&self) -> Option<&dyn Backend> {
        self.files.as_ref().map(|files| files as _)
    }
}

/// A cluster with three nodes, and its storage.
pub trait Installation {
    /// The directory below which the shares are.
    fn root(&self) -> &str;

    /// Tells whether the nodes are processes of this machine. Elsewhere a machine may lose power,
    /// which only the writes to a continuously available share survive.
    fn is_local(&self) -> bool;

    /// The SMB addresses of the nodes.
    fn nodes(&self) -> Vec<SocketAddr>;

    /// A new client.
    fn identity(&self) -> ClientIdentity;

    /// Runs a shell command where the storage is mounted.
    fn shell(&self, command: &str) -> impl Future<Output = anyhow::Result<()>>;

    /// Runs `holdfast` with these words at a node that is not the [`victim`] of the seed; gives its
    /// output.
    fn holdfast(&self, seed: u64, words: &str) -> impl Future<Output = anyhow::Result<String>>;
}

/// The index of the node that fails in a run with a fault.
#[must_use]
pub const fn victim(seed: u64) -> usize {
    (seed / 2 % 3) as usize
}

/// The directory of [`SHARE`].
fn home(root: &str) -> String {
    format!("{root}/{HOMES_SHARE}/{USER}")
}

/// A shell command that empties or creates the workload's directories below `root`.
#[must_use]
pub fn prepare_command(root: &str) -> String {
    let (home, long) = (
        home(root).replace('\'', "'\\''"),
        long_directory().join("/"),
    );
    let keep = format!("! -name '.holdfast-volume*' ! -name {INNER_SHARE}");
    let links = SYMLINKS.map(|(at, name, target)| format!(" && ln -s ./{target} ./{at}/{name}"));
    format!(
        "umask 0 && mkdir -p '{home}/{INNER_SHARE}' && cd '{home}' && \
         find . {INNER_SHARE} -mindepth 1 -maxdepth 1 {keep} -exec rm -rf {{}} + && \
         mkdir -p {long} {INNER_SHARE}/{long}{}",
        links.concat()
    )
}

/// The arguments of `holdfast share add` for the workload's shares below `root`.
#[must_use]
pub fn shares(root: &str) -> [String; 3] {
    let home = home(root);
    [
        format!("{HOMES_SHARE}={root}/{HOMES_SHARE}"),
        format!("{SHARE}={home}"),
        format!("{INNER_SHARE}={home}/{INNER_SHARE}"),
    ]
}

impl WorkloadArgs {
    fn features(&self, seed: u64) -> Features {
        if self.feature.is_empty() {
            return Features::of_seed(seed);
        }
        Features(self.feature.clone())
    }
}

/// Empties the shares, and gives them the options of a run. The first run adds them.
async fn prepare(args: &WorkloadArgs, seed: u64, at: &impl Installation) -> anyhow::Result<()> {
    at.shell(&prepare_command(at.root())).await?;
    for share in shares(at.root()).iter().filter(|_| seed == args.from) {
        at.holdfast(seed, &format!("share add {share}")).await?;
    }
    let features = args.features(seed);
    let is_ca = features.has(Feature::Persistent) || !at.is_local();
    for line in options::commands(&features, is_ca) {
        at.holdfast(seed, &line).await?;
    }
    Ok(())
}

/// Waits until the handles that clients have left to their timeout are gone.
async fn until_nothing_is_open(
    seed: u64,
    at: &impl Installation,
    site: &dyn Site,
) -> anyhow::Result<()> {
    let began = Instant::now();
    loop {
        let listed = at.holdfast(seed, "handles --json").await?;
        let handles: serde_json::Value = serde_json::from_str(&listed)?;
        if (handles.as_array().context("no list of handles")?).is_empty() {
            return Ok(());
        }
        site.note(format!("still open: {}", listed.trim_end()), false);
        anyhow::ensure!(began.elapsed() < PATIENCE, "handles stay open");
        tokio::time::sleep(POLL_PAUSE).await;
    }
}

/// Makes one run. `fault`, if there is one, runs beside the clients.
///
/// # Errors
/// A command or the fault has failed, or the clients did not end.
pub async fn run(
    args: &WorkloadArgs,
    seed: u64,
    at: &impl Installation,
    fault: Option<impl Future<Output = anyhow::Result<()>>>,
) -> anyhow::Result<Report> {
    prepare(args, seed, at).await?;
    let workload = Workload::new(seed, args.features(seed), fault.is_some(), PATIENCE);
    let duration = Duration::try_from_secs_f64(args.seconds).context("--seconds")?;
    let files = || PosixBackend::open_root(Path::new(&home(at.root())));
    let site = Nodes {
        files: at.is_local().then(files).transpose()?,
        addresses: at.nodes(),
        began: Instant::now(),
        until: Instant::now() + duration,
        is_under_way: Notify::new(),
        first_third_ends: Instant::now() + duration / 3,
        history: Mutex::default(),
    };
    let clients =
        join_all((1..=CLIENTS).map(|number| workload.run_client(number, at.identity(), &site)));
    let fault = async {
        let Some(fault) = fault else { return Ok(()) };
        let answered = tokio::time::timeout(duration + PATIENCE, site.is_under_way.notified());
        answered.await.context("no request was answered")?;
        fault.await
    };
    let has_operator = workload.has(Feature::Operator);
    let operator = async {
        if !has_operator {
            return Ok(());
        }
        operator::run(at, &workload, &site).await
    };
    let clients = tokio::time::timeout(duration + 4 * PATIENCE, clients);
    let (ended, repaired, operated) = join3(clients, fault, operator).await;
    repaired?;
    if has_operator && workload.has_faults {
        operator::clean_up(at, seed, site.addresses.len()).await;
    }
    let ended = ended.context("the clients got no answers after the run");
    let mut broken = workload.judge(false, false);
    let failures = [
        ended.map(drop),
        operated,
        until_nothing_is_open(seed, at, &site).await,
    ];
    broken.extend((failures.into_iter()).filter_map(|it| Some(format!("{:#}", it.err()?))));
    let mut history = site.history.into_inner();
    history.retain(|_| !broken.is_empty());
    Ok(Report {
        seed,
        successes: workload.successes(),
        broken,
        history,
    })
}

/// The nodes of a [`Cluster`], which a fault has borrowed.
struct Local {
    root: String,
    addresses: Vec<SocketAddr>,
    known: ClientIdentity,
    program: PathBuf,
    configs: Vec<PathBuf>,
}

impl Installation for Local {
    fn root(&self) -> &str {
        &self.root
    }

    fn is_local(&self) -> bool {
        true
    }

    fn nodes(&self) -> Vec<SocketAddr> {
        self.addresses.clone()
    }

    fn identity(&self) -> ClientIdentity {
        ClientIdentity {
            dialer: self.known.dialer.clone(),
            ..ClientIdentity::new(&self.known.user, &self.known.password)
        }
    }

    async fn shell(&self, command: &str) -> anyhow::Result<()> {
        output_of(Command::new("sh").args(["-c", command]))
            .await
            .map(drop)
    }

    async fn holdfast(&self, seed: u64, words: &str) -> anyhow::Result<String> {
        let config = &self.configs[(victim(seed) + 1) % self.configs.len()];
        let mut command = Command::new(&self.program);
        output_of(command.args(words.split(' ')).arg("--config").arg(config)).await
    }
}

async fn output_of(command: &mut Command) -> anyhow::Result<String> {
    let output = command.stdin(std::process::Stdio::null()).output().await?;
    let errors = String::from_utf8_lossy(&output.stderr);
    anyhow::ensure!(output.status.success(), "{:?}: {errors}", command.as_std());
    Ok(String::from_utf8(output.stdout)?)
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
    let configs = (0..cluster.nodes.len()).map(|index| cluster.config_file(index));
    let local = Local {
        root: cluster.directory().join("shares").display().to_string(),
        addresses: cluster.nodes.iter().map(|node| node.smb).collect(),
        known: cluster.identity(),
        program: cluster.program().to_owned(),
        configs: configs.collect::<anyhow::Result<_>>()?,
    };
    for seed in args.from..args.from + args.seeds {
        let victim = victim(seed) % local.addresses.len();
        let kill = async {
            cluster.signal(victim, Signal::KILL)?;
            cluster.wait_gone(victim).await?;
            cluster.restart(victim).await?;
            cluster.wait_ready().await
        };
        let fault = (kills && seed.is_multiple_of(2)).then_some(kill);
        tell(&run(args, seed, &local, fault).await?);
    }
    cluster.stop().await
}
