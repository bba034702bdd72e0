//! `chaos bench`: the measurements of docs/figures.md. Each section repeats one table of that page.
//!
//! Other servers are measured in turns with ours, never alone.

mod beside;
mod breadth;
mod cost;
mod device;
mod disks;
mod everyday;
mod files;
mod jobs;
mod mds;
mod neighbours;
mod nodes;
mod notify;
mod office;
pub mod opens;
pub mod printer;
mod rows;
pub mod smbd;
mod transports;
mod turns;
mod wire;

use std::path::PathBuf;

use anyhow::Context as _;
use serde_json::json;

use crate::cluster::{Cluster, ClusterOptions, resident_kib};
pub use opens::Target;
pub use printer::Printer;

/// What can be measured by itself.
#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
pub enum Section {
    /// Opens per second through SMB, and throughput
    Opens,
    /// Everyday requests to one node, beside smbd
    Rows,
    /// Many small files, and listings, beside smbd
    Files,
    /// Processor time and log entries of everyday work on a cluster with a fence
    Everyday,
    /// Many clients at three nodes, with the same documents
    Office,
    /// A directory that is watched at one node and changed at another
    Notify,
    /// Messages and bytes between nodes per operation
    Wire,
    /// Long reads and writes over encrypted TCP and QUIC, with and without compression
    Transports,
    /// Virtual disks and databases, beside fio and smbd; only when it is named
    Disks,
    /// Whole jobs of a hypervisor, a database and an office, beside smbd; only when it is named
    Jobs,
    /// Every feature at two sizes on a cluster with a fence, beside smbd; only when it is named
    Breadth,
    /// The latency of a virtual disk beside slow and greedy clients
    Neighbours,
    /// Clusters of 3, 5, 9 and 16 nodes; only when it is named
    Nodes,
}

impl Section {
    /// Those of a whole run, in their order.
    pub const EVERY: [Self; 9] = [
        Self::Opens,
        Self::Rows,
        Self::Files,
        Self::Everyday,
        Self::Office,
        Self::Notify,
        Self::Wire,
        Self::Transports,
        Self::Neighbours,
    ];

    /// Its name.
    #[must_use]
    pub const fn word(self) -> &'static str {
        match self {
            Self::Opens => "opens",
            Self::Rows => "rows",
            Self::Files => "files",
            Self::Everyday => "everyday",
            Self::Office => "office",
            Self::Notify => "notify",
            Self::Wire => "wire",
            Self::Transports => "transports",
            Self::Disks => "disks",
            Self::Jobs => "jobs",
            Self::Breadth => "breadth",
            Self::Neighbours => "neighbours",
            Self::Nodes => "nodes",
        }
    }
}

/// How much is measured.
#[derive(Clone, Debug)]
pub struct Scale {
    /// Seconds of one round of a row.
    pub seconds: f64,
    /// Rounds of a row.
    pub rounds: usize,
    /// What the names of rows must contain.
    pub row: String,
    /// Files that are copied, looked at and deleted.
    pub small_files: u32,
    /// Entries of the directories that are listed.
    pub listings: &'static [u32],
    /// Clients of the office, row by row.
    pub office: &'static [usize],
    /// MiB written and read sequentially.
    pub mib: u64,
    /// Operations whose messages are counted.
    pub counted: usize,
    /// Watches whose memory is measured.
    pub watches: usize,
}

impl Scale {
    /// For figures that are quoted.
    pub const FULL: Self = Self {
        seconds: 2.0,
        rounds: 3,
        row: String::new(),
        small_files: 2_000,
        listings: &[10, 1_000, 100_000],
        office: &[1, 10, 100, 1_000],
        mib: 256,
        counted: 500,
        watches: 10_000,
    };
    /// To see that all of it works.
    pub const QUICK: Self = Self {
        seconds: 1.0,
        rounds: 1,
        row: String::new(),
        small_files: 200,
        listings: &[10, 1_000],
        office: &[1, 30],
        mib: 64,
        counted: 100,
        watches: 1_000,
    };

    /// Whether a row is wanted: its name contains one of the texts that `|` separates.
    fn has_row(&self, name: &str) -> bool {
        self.row.split('|').any(|text| name.contains(text))
    }
}

/// What to measure.
#[derive(Clone, Debug)]
pub struct BenchOptions {
    /// The cluster of the SMB rows.
    pub cluster: ClusterOptions,
    /// How much.
    pub scale: Scale,
    /// Another build of the program, for the rows that measure two in turns.
    pub against: Option<PathBuf>,
    /// Where the shares are that are measured beside smbd; None: in a temporary directory.
    pub shares_on: Option<PathBuf>,
    /// The shares of the sections rows, files and disks are on a failover storage.
    pub failover_storage: bool,
    /// The admin socket of the Ceph MDS behind them.
    pub mds_socket: Option<PathBuf>,
    /// The Ceph user for smbd with libcephfs, if `shares_on` is the root of a CephFS.
    pub ceph_user: Option<String>,
    /// The interface that leads to that storage, and by how much its packets are delayed.
    pub delay: Option<(String, std::time::Duration)>,
    /// Another SMB server.
    pub peer: Option<Target>,
    /// The directory of its share, if it is Samba on this machine.
    pub peer_directory: Option<PathBuf>,
    /// Another node of it.
    pub second_peer: Option<std::net::SocketAddr>,
    /// Which sections.
    pub sections: Vec<Section>,
    /// How to print.
    pub printer: Printer,
}

/// Measures and prints each row as it is known; false when a row has failed, or a neighbour costs a
/// disk too much.
pub async fn bench(options: &BenchOptions) -> anyhow::Result<bool> {
    let (printer, scale) = (options.printer, &options.scale);
    let wants = |section| options.sections.contains(&section);
    let mut good = true;
    if wants(Section::Opens) || wants(Section::Wire) {
        let cluster = Cluster::start_signing(&options.cluster).await?;
        if wants(Section::Opens) {
            open_rows(options, &cluster).await?;
        }
        if wants(Section::Wire) {
            wire::messages(printer, scale, &cluster).await?;
        }
        cluster.stop().await?;
    }
    if wants(Section::Rows) {
        rows::rows(options).await?;
    }
    if wants(Section::Files) {
        files::files(options).await?;
    }
    if wants(Section::Everyday) {
        everyday::everyday(options).await?;
    }
    if wants(Section::Office) {
        office::office(printer, scale, &options.cluster).await?;
    }
    if wants(Section::Notify) {
        notify::notify(printer, scale, &options.cluster).await?;
    }
    if wants(Section::Transports) {
        transports::transports(printer, scale, &options.cluster).await?;
    }
    if wants(Section::Disks) {
        good &= disks::disks(options).await?;
    }
    if wants(Section::Jobs) {
        good &= jobs::jobs(options).await?;
    }
    if wants(Section::Breadth) {
        good &= breadth::breadth(options).await?;
    }
    if wants(Section::Neighbours) {
        good &= neighbours::neighbours(options).await?;
    }
    if wants(Section::Nodes) {
        nodes::nodes(options).await?;
    }
    Ok(good)
}

async fn open_rows(options: &BenchOptions, cluster: &Cluster) -> anyhow::Result<()> {
    let printer = options.printer;
    printer.section(
        Section::Opens,
        &[
            "CREATE and CLOSE of existing files, one after the other on each connection; ours: a cluster of three processes with its records on disk.",
            "\"leader\" and \"follower\" say at which node the connections are. Rounds alternate between the servers.",
            "\"audited\" is the leader, with audit=all.",
        ],
    );
    for node in &cluster.nodes {
        let mib = resident_kib(node.pid).unwrap_or(0) / 1024;
        printer.row(
            Section::Opens,
            &format!("node {} idle: {mib} MiB", node.id),
            json!({"node": node.id, "idle_mib": mib}),
        );
    }
    let mut targets = leader_and_follower("ours", cluster).await?;
    targets.push(Target {
        name: "ours audited".to_owned(),
        share: audited_share(cluster).await?,
        ..targets[0].clone()
    });
    let mut other = None;
    if options.against.is_some() {
        let mut of_other = options.cluster.clone();
        of_other.program.clone_from(&options.against);
        let cluster = other.insert(Cluster::start_signing(&of_other).await?);
        targets.extend(leader_and_follower("other", cluster).await?);
    }
    match &options.peer {
        Some(peer) => targets.push(peer.clone()),
        None => printer.absent(
            Section::Opens,
            "peer",
            "none was named (--peer HOST:PORT --peer-share SHARE --peer-user NAME:PASSWORD)",
        ),
    }
    opens::opens(printer, &options.scale, &targets).await?;
    match other {
        Some(cluster) => cluster.stop().await,
        None => Ok(()),
    }
}

/// The continuously available share at the leader, and at a follower if there is one.
async fn leader_and_follower(name: &str, cluster: &Cluster) -> anyhow::Result<Vec<Target>> {
    let leader = cluster.leader().await.context("no leader")?;
    let roles = ["leader", "follower"].into_iter().take(cluster.nodes.len());
    let target = |(role, index)| Target {
        name: format!("{name} {role}"),
        ..opens::target(cluster, index)
    };
    Ok(roles.zip(leader..).map(target).collect())
}

/// Adds a continuously available share with `audit=all`, and returns its name.
async fn audited_share(cluster: &Cluster) -> anyhow::Result<String> {
    use std::os::unix::fs::PermissionsExt as _;
    let root = cluster.directory().join("shares/audited");
    std::fs::create_dir(&root)?;
    std::fs::set_permissions(&root, std::fs::Permissions::from_mode(0o777))?;
    let share = format!("audited={},ca", root.display());
    let add = ["share", "add", &share, "--set", "audit=all"];
    let leader = cluster.leader().await.context("no leader")?;
    let (code, said) = cluster.command(leader, &add).await?;
    anyhow::ensure!(code == Some(0), "share add: {said}");
    Ok("audited".to_owned())
}
