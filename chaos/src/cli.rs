//! The command line.

use std::net::SocketAddr;
use std::path::PathBuf;

use clap::{Args, Parser, Subcommand, ValueEnum};

use crate::bench::Section;
use crate::client::RetryPolicy;
use crate::cluster::ClusterOptions;
use crate::clusterfs::Kind;
use crate::failover::Variant;
use crate::garbage::Attack;
use crate::simulation::{Bug, Program, Scenario};
use crate::soak::Part;

/// Breaks Holdfast clusters and checks that nothing is lost.
#[derive(Debug, Parser)]
#[command(name = "chaos", version, about)]
pub struct Cli {
    /// What to do.
    #[command(subcommand)]
    pub command: Command,
}

/// The commands.
#[derive(Debug, Subcommand)]
pub enum Command {
    /// Kills nodes under writing clients and compares every acknowledged block
    Failover(FailoverArgs),
    /// Runs a foreign test suite (smbtorture) and compares with what is known to pass
    Conformance(ConformanceArgs),
    /// Attacks nodes as strangers do, with floods, long messages and garbage, beside an honest
    /// client
    Garbage(GarbageArgs),
    /// Measures the server, beside smbd and other servers
    Bench(BenchArgs),
    /// Replaces the program of a running cluster, one node after the other, under clients that
    /// write
    Upgrade(UpgradeArgs),
    /// Makes random faults under several writers
    Storm(StormArgs),
    /// Grants, fails over and breaks thousands of leases on one file, and measures the cost of each
    Crowd(crate::crowd::CrowdArgs),
    /// Runs clients that create, rename, link, lock and delete, and compares with a single server
    Workload(WorkloadCommand),
    /// Does the same again and again, and looks whether a node grows with it
    Soak(SoakArgs),
    /// Runs a cluster on file systems that each node has mounted for itself (GlusterFS), and the
    /// backend's tests on local ones
    Clusterfs(ClusterfsArgs),
    /// Runs three machines on real shared storage, and takes their power, networks and servers away
    Machines(crate::machines::MachinesArgs),
    /// Runs real nodes on storage that stalls, fails and forgets, and checks every acknowledged block
    Storage(crate::storage::StorageArgs),
    /// Runs whole clusters on simulated machines, each decided by one seed
    Simulate(SimulateArgs),
    /// Holds a short conversation with any server that grants persistent handles
    Probe(ProbeArgs),
    /// Sends the SMB requests of a trace or a capture to a new cluster, and compares the answers
    Replay(ReplayArgs),
}

/// `chaos replay`.
#[derive(Clone, Debug, Args)]
pub struct ReplayArgs {
    /// A file of `holdfast trace`, or a capture as pcap or pcapng
    pub file: PathBuf,
    /// The cluster.
    #[command(flatten)]
    pub cluster: ClusterArgs,
    /// An option of `holdfast share set` for every share (may be given several times)
    #[arg(long, value_name = "NAME=VALUE")]
    pub share_option: Vec<String>,
    /// Print JSON
    #[arg(long)]
    pub json: bool,
}

/// `chaos workload`.
#[derive(Clone, Debug, Args)]
pub struct WorkloadCommand {
    /// The cluster.
    #[command(flatten)]
    pub cluster: ClusterArgs,
    /// The runs.
    #[command(flatten)]
    pub runs: crate::workload::real::WorkloadArgs,
    /// Kill a node in every second run
    #[arg(long)]
    pub kill: bool,
    /// Print JSON lines
    #[arg(long)]
    pub json: bool,
}

/// The cluster to start.
#[derive(Clone, Debug, Args)]
pub struct ClusterArgs {
    /// The program; default: the one beside this
    #[arg(long, value_name = "PATH")]
    pub holdfast: Option<PathBuf>,
    /// First three numbers of the loopback addresses
    #[arg(long, value_name = "A.B.C")]
    pub loopback: Option<String>,
    /// Serve QUIC at the number of each SMB port, and connect over it
    #[arg(long)]
    pub quic: bool,
}

impl ClusterArgs {
    /// A cluster of `nodes` nodes.
    #[must_use]
    pub fn options(&self, nodes: usize) -> ClusterOptions {
        ClusterOptions {
            program: self.holdfast.clone(),
            loopback: self.loopback.clone(),
            quic: self.quic,
            nodes,
            ..ClusterOptions::default()
        }
    }
}

/// Which runs.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum VariantWord {
    /// Kill the Raft leader's node
    Leader,
    /// Kill a follower's node
    Follower,
    /// Two writers on one file; kill the node of one of them
    TwoWriters,
    /// Kill all nodes and start them again
    All,
    /// The leader, with an offload token and a snapshot in the making
    Backup,
    /// Each of them
    AllVariants,
}

impl VariantWord {
    /// The variants it means.
    #[must_use]
    pub fn variants(self) -> Vec<Variant> {
        match self {
            Self::Leader => vec![Variant::Leader],
            Self::Follower => vec![Variant::Follower],
            Self::TwoWriters => vec![Variant::TwoWriters],
            Self::All => vec![Variant::All],
            Self::Backup => vec![Variant::Backup],
            Self::AllVariants => Variant::EVERY.to_vec(),
        }
    }
}

/// How soon a client asks again.
#[derive(Clone, Copy, Debug, ValueEnum)]
pub enum RetryWord {
    /// After short waits that grow
    Eager,
    /// As Windows does: three times soon, then every five seconds
    Windows,
}

impl From<RetryWord> for RetryPolicy {
    fn from(word: RetryWord) -> Self {
        match word {
            RetryWord::Eager => Self::Eager,
            RetryWord::Windows => Self::Windows,
        }
    }
}

/// `failover`.
#[derive(Debug, Args)]
pub struct FailoverArgs {
    /// The cluster.
    #[command(flatten)]
    pub cluster: ClusterArgs,
    /// Runs of each variant
    #[arg(long, default_value_t = 20)]
    pub runs: u32,
    /// Which runs
    #[arg(long, value_enum, default_value_t = VariantWord::AllVariants)]
    pub variant: VariantWord,
    /// Decides everything random
    #[arg(long, default_value_t = 1)]
    pub seed: u64,
    /// How soon the client asks again
    #[arg(long, value_enum, default_value_t = RetryWord::Eager)]
    pub retry: RetryWord,
    /// Do without the witness: only the lost connection tells
    #[arg(long)]
    pub no_witness: bool,
    /// Print JSON lines
    #[arg(long)]
    pub json: bool,
}

/// `upgrade`.
#[derive(Debug, Args)]
pub struct UpgradeArgs {
    /// The program that the cluster begins with
    #[arg(long, value_name = "PATH")]
    pub from: PathBuf,
    /// The program that it ends with; default: the one beside this
    #[arg(long, value_name = "PATH")]
    pub to: Option<PathBuf>,
    /// How many nodes
    #[arg(long, default_value_t = 3, value_parser = clap::value_parser!(u8).range(2..=9))]
    pub nodes: u8,
    /// Minutes for which both programs serve side by side before the last node is replaced
    #[arg(long, default_value_t = 0)]
    pub mixed_minutes: u32,
    /// How often, each time with a new cluster
    #[arg(long, default_value_t = 1)]
    pub runs: u64,
    /// Decides what is written
    #[arg(long, default_value_t = 1)]
    pub seed: u64,
}

/// `clusterfs`.
#[derive(Debug, Args)]
pub struct ClusterfsArgs {
    /// The program; default: the one beside this
    #[arg(long, value_name = "PATH")]
    pub holdfast: Option<PathBuf>,
    /// What the nodes mount (may be given several times). Default: what this machine has
    #[arg(long = "on", value_enum, value_name = "KIND")]
    pub kinds: Vec<Kind>,
    /// Files of the large directory
    #[arg(long, default_value_t = 1000)]
    pub files: usize,
    /// Leave the failover out
    #[arg(long)]
    pub quick: bool,
    /// A test program to run on each local file system (may be given several times)
    #[arg(long = "suite", value_name = "PATH")]
    pub suites: Vec<PathBuf>,
    /// Decides everything random
    #[arg(long, default_value_t = 1)]
    pub seed: u64,
    /// Print JSON lines
    #[arg(long)]
    pub json: bool,
    /// The directory of this run: set for the process in the namespaces
    #[arg(long, hide = true)]
    pub inside: Option<PathBuf>,
}

/// `probe`.
#[derive(Debug, Args)]
pub struct ProbeArgs {
    /// Address and port of the server
    pub server: SocketAddr,
    /// A continuously available share
    pub share: String,
    /// A file with the user: one line of NAME:PASSWORD
    #[arg(long, value_name = "FILE")]
    pub user_file: PathBuf,
    /// Encrypt everything
    #[arg(long)]
    pub encrypt: bool,
}

/// `conformance`.
#[derive(Debug, Args)]
pub struct ConformanceArgs {
    /// The cluster.
    #[command(flatten)]
    pub cluster: ClusterArgs,
    /// How many nodes; several numbers are several runs, one after the other
    #[arg(long, value_delimiter = ',', default_value = "1,3")]
    pub nodes: Vec<usize>,
    /// Only tests whose name contains this (may be given several times)
    #[arg(long, value_name = "WORD")]
    pub only: Vec<String>,
    /// Only the tests of the list, without the seven longest, and only one part, like 2/6
    #[arg(long, value_name = "NUMBER/COUNT", conflicts_with = "update")]
    pub part: Option<crate::conformance::Part>,
    /// Write the list anew
    #[arg(long)]
    pub update: bool,
    /// The list of tests that pass; default: the one in the tree
    #[arg(long, value_name = "FILE")]
    pub list: Option<PathBuf>,
    /// The suite's program
    #[arg(long, value_name = "PATH", default_value = "smbtorture")]
    pub smbtorture: PathBuf,
}

/// `garbage`.
#[derive(Debug, Args)]
pub struct GarbageArgs {
    /// The cluster.
    #[command(flatten)]
    pub cluster: ClusterArgs,
    /// How many nodes; each is attacked
    #[arg(long, default_value_t = 1)]
    pub nodes: usize,
    /// A short run, to see that all of it works
    #[arg(long)]
    pub quick: bool,
    /// Only these attacks on the SMB service
    #[arg(long, value_enum, value_delimiter = ',')]
    pub only: Vec<Attack>,
    /// Idle sessions; default: 10000, quick 200
    #[arg(long)]
    pub idle: Option<usize>,
    /// Most milliseconds that 99 of 100 ECHOs of the honest client may take; default: 500, quick
    /// any
    #[arg(long, value_name = "MS")]
    pub echo_max_ms: Option<u64>,
    /// Half-open connections per port
    #[arg(long, default_value_t = 1000)]
    pub half_open: usize,
    /// Decides everything random
    #[arg(long, default_value_t = 1)]
    pub seed: u64,
}

/// `bench`.
#[derive(Debug, Args)]
pub struct BenchArgs {
    /// The cluster.
    #[command(flatten)]
    pub cluster: ClusterArgs,
    /// How many nodes
    #[arg(long, default_value_t = 3)]
    pub nodes: usize,
    /// A short run, to see that all of it works
    #[arg(long)]
    pub quick: bool,
    /// Print JSON lines
    #[arg(long)]
    pub json: bool,
    /// Only these sections
    #[arg(long, value_enum, value_delimiter = ',')]
    pub only: Vec<Section>,
    /// Seconds of one round of a row; default: 2, quick 1
    #[arg(long)]
    pub seconds: Option<f64>,
    /// Rounds of a row; default: 3, quick 1
    #[arg(long)]
    pub rounds: Option<usize>,
    /// Only rows with this in their name, such as "plain READ 64 KiB"; jobs, everyday, breadth
    /// and neighbours take several texts, separated by |
    #[arg(long, value_name = "TEXT")]
    pub row: Option<String>,
    /// Another build of the program, measured in turns with the first where only requests count
    #[arg(long, value_name = "PATH")]
    pub against: Option<PathBuf>,
    /// Put the shares of the sections rows, files, disks and jobs below this directory
    #[arg(long, value_name = "DIR")]
    pub shares_on: Option<PathBuf>,
    /// Put the shares of the sections rows, files and disks on a failover storage, with XFS on a loop
    /// device; as root
    #[arg(long, conflicts_with = "against")]
    pub failover_storage: bool,
    /// The admin socket of the Ceph MDS behind it, to count the requests of the section jobs
    #[arg(long, value_name = "PATH", requires = "shares_on")]
    pub mds_socket: Option<PathBuf>,
    /// In the section jobs, also measure smbd with libcephfs as this Ceph user; --shares-on must be
    /// the root of the CephFS
    #[arg(long, value_name = "NAME", requires = "shares_on")]
    pub ceph_user: Option<String>,
    /// In the sections disks and jobs, delay the packets that arrive on this interface
    #[arg(long, value_name = "INTERFACE", requires_all = ["shares_on", "delay_ms"])]
    pub delay_on: Option<String>,
    /// By how much
    #[arg(long, requires = "delay_on")]
    pub delay_ms: Option<u64>,
    /// Another server to measure beside ours
    #[arg(long, value_name = "HOST:PORT", requires_all = ["peer_share", "peer_user_file"])]
    pub peer: Option<SocketAddr>,
    /// A continuously available share of it
    #[arg(long, value_name = "SHARE")]
    pub peer_share: Option<String>,
    /// A file with the user there: one line of NAME:PASSWORD
    #[arg(long, value_name = "FILE")]
    pub peer_user_file: Option<PathBuf>,
    /// For the sections everyday and breadth: the directory of that share, which Samba on this machine serves
    #[arg(long, value_name = "DIR", requires = "peer")]
    pub peer_directory: Option<PathBuf>,
    /// For the same sections: another node of that cluster
    #[arg(long, value_name = "HOST:PORT", requires = "peer_directory")]
    pub second_peer: Option<SocketAddr>,
}

/// `storm`.
#[derive(Debug, Args)]
pub struct StormArgs {
    /// The cluster.
    #[command(flatten)]
    pub cluster: ClusterArgs,
    /// How many nodes
    #[arg(long, default_value_t = 3)]
    pub nodes: usize,
    /// How long faults go on
    #[arg(long, default_value_t = 10)]
    pub minutes: u64,
    /// Writers
    #[arg(long, default_value_t = 3)]
    pub writers: u32,
    /// Decides everything random
    #[arg(long, default_value_t = 1)]
    pub seed: u64,
}

/// `soak`.
#[derive(Debug, Args)]
pub struct SoakArgs {
    /// The cluster.
    #[command(flatten)]
    pub cluster: ClusterArgs,
    /// A short run, to see that all of it works
    #[arg(long)]
    pub quick: bool,
    /// Only these parts
    #[arg(long, value_enum, value_delimiter = ',')]
    pub only: Vec<Part>,
    /// Only what a node costs that has nothing to do
    #[arg(long, conflicts_with = "only")]
    pub rest: bool,
    /// Draw the curves there (SVG)
    #[arg(long, value_name = "FILE")]
    pub plot: Option<PathBuf>,
}

/// `simulate`.
#[derive(Debug, Args)]
pub struct SimulateArgs {
    /// What the nodes run
    #[arg(long, value_enum, default_value_t)]
    pub program: Program,
    /// Plant a bug, to see whether it is found
    #[arg(long, value_enum, value_name = "BUG")]
    pub plant: Option<Bug>,
    /// How many seeds
    #[arg(long, default_value_t = 100)]
    pub seeds: u64,
    /// The first seed
    #[arg(long, default_value_t = 1)]
    pub from: u64,
    /// How many nodes; several numbers take turns
    #[arg(long, value_delimiter = ',', default_value = "3,5")]
    pub nodes: Vec<u64>,
    /// Only this seed, and show all that happens
    #[arg(long, value_name = "SEED")]
    pub seed: Option<u64>,
    /// With --seed: these faults instead of drawn ones
    #[arg(long, value_enum, requires = "seed")]
    pub scenario: Option<Scenario>,
    /// Runs at the same time; default: one per processor
    #[arg(long)]
    pub jobs: Option<usize>,
    /// With --seed: print one line of JSON instead of all that happens
    #[arg(long, requires = "seed")]
    pub json: bool,
}
