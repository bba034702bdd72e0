//! `chaos machines`: three machines on real shared storage lose power, networks and servers, while
//! a client writes through a persistent handle.
//!
//! `lab` makes the machines and their faults, `run` is one fault under its clients, `bystander` the
//! client of another node that must not notice.

mod bystander;
mod lab;
mod run;
mod workload;

use std::fmt;
use std::path::{Path, PathBuf};

use clap::{Args, ValueEnum};
use serde::Serialize;

use self::lab::Lab;
pub use self::lab::Storage;

/// What happens.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum, Serialize)]
#[serde(rename_all = "kebab-case")]
pub enum Fault {
    /// The node's process is killed; its mount lives
    Crash,
    /// The process behind its FUSE mount is killed with it
    CrashWithMount,
    /// The machine loses power
    PowerLoss,
    /// The machine stands still until its client writes elsewhere, then goes on
    Freeze,
    /// The machine loses the storage network alone
    StorageNetwork,
    /// The machine loses the Raft network alone
    RaftNetwork,
    /// All machines lose all networks, for half a second to eight seconds
    Switch,
    /// The MDS, the NFS server or a brick is killed and started again
    ServerRestart,
}

impl Fault {
    /// Tells whether no node is spared.
    const fn hits_all(self) -> bool {
        matches!(self, Self::Switch | Self::ServerRestart)
    }
}

/// The word for a value on the command line.
fn word(value: &impl ValueEnum) -> String {
    let possible = value.to_possible_value();
    possible.map_or_else(String::new, |value| value.get_name().to_owned())
}

/// What to do.
#[derive(Clone, Debug, Args)]
pub struct MachinesArgs {
    /// The program under test; default: the one beside this one
    #[arg(long, value_name = "FILE")]
    pub holdfast: Option<PathBuf>,
    /// The shared storage; the kernel's clients run in emulated guests
    #[arg(long, value_enum, default_value = "ceph-fuse")]
    pub on: Storage,
    /// The cluster's fence; auto: what `share add` chooses
    #[arg(long, default_value = "auto")]
    pub fence: String,
    /// The nodes' lease; default: 2000, and 10000 in emulated guests
    #[arg(long)]
    pub lease_ms: Option<u64>,
    /// Machines with systemd install this Debian package, as docs/operations/cephfs.md describes;
    /// they have one network
    #[arg(long, value_name = "FILE", conflicts_with_all = ["holdfast", "on", "lease_ms"])]
    pub package: Option<PathBuf>,
    /// The nodes serve SMB over QUIC on its standard port, and all clients use it
    #[arg(long)]
    pub quic: bool,
    /// Only this fault (may be given several times)
    #[arg(long, value_enum)]
    pub fault: Vec<Fault>,
    /// How often each fault is made; it hits the machines in turn
    #[arg(long, default_value_t = 1)]
    pub runs: usize,
    /// Run this many seeds of `chaos workload` instead; in every second one a machine loses power
    #[arg(long, value_name = "SEEDS", conflicts_with_all = ["fault", "exec"])]
    pub workload: Option<u64>,
    /// These features of the workload instead of each seed's (may be given several times)
    #[arg(long, value_enum, requires = "workload")]
    pub feature: Vec<crate::workload::Feature>,
    /// Run this shell command in the lab instead, with the lab's script in $LAB_SH
    #[arg(long, value_name = "COMMAND")]
    pub exec: Option<String>,
    /// Print JSON lines
    #[arg(long)]
    pub json: bool,
    /// The namespaces are entered; a directory that is thrown away
    #[arg(long, hide = true)]
    pub inside: Option<PathBuf>,
}

/// What came of one fault, in all its runs.
#[derive(Clone, Debug, Serialize)]
pub struct Row {
    /// The fault.
    pub fault: Fault,
    /// From the fault until the writer's next acknowledged write, for each run; seconds.
    pub first_write_s: Vec<f64>,
    /// Blocks that were acknowledged, and read back through another node.
    pub blocks: usize,
    /// The longest round of a bystander; seconds.
    pub bystander_s: f64,
    /// In how many runs a node was fenced, or its sessions evicted.
    pub fenced: u64,
    /// What `holdfast status` told the operator to run.
    pub advice: Vec<String>,
    /// Lost handles and blocks, errors of bystanders, successes of the intruder, needless fences.
    pub failures: Vec<String>,
}

impl fmt::Display for Row {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut times = self.first_write_s.clone();
        times.sort_by(f64::total_cmp);
        let at = |index: usize| times.get(index).copied().unwrap_or(f64::NAN);
        write!(
            f,
            "{:<17} {:<6} {:>2} runs  first write: median {:>5.2} s, worst {:>5.2} s  bystander {:>5.2} s  {:>5} blocks  fenced {}",
            word(&self.fault),
            if self.failures.is_empty() {
                "ok"
            } else {
                "FAILED"
            },
            times.len(),
            at(times.len() / 2),
            at(times.len().saturating_sub(1)),
            self.bystander_s,
            self.blocks,
            self.fenced,
        )?;
        if let Some(command) = self.advice.first() {
            write!(f, "  then: {command}")?;
        }
        let mut failures = self.failures.iter();
        failures.try_for_each(|failure| write!(f, "\n    {failure}"))
    }
}

/// Makes every fault; `tell` gets each row when it is known. Call it in the namespaces that
/// [`crate::clusterfs::enter`] makes. Tells whether all went well.
///
/// # Errors
/// The lab could not be started, or did not recover.
pub async fn machines(
    args: &MachinesArgs,
    directory: &Path,
    mut tell: impl FnMut(&Row),
) -> anyhow::Result<bool> {
    let lab = Lab::start(args, directory).await?;
    if let Some(command) = &args.exec {
        return lab.exec(command).await;
    }
    if let Some(seeds) = args.workload {
        return workload::run(&lab, seeds, &args.feature, args.json).await;
    }
    let mut faults = args.fault.clone();
    if faults.is_empty() {
        faults = Fault::value_variants().to_vec();
        faults.retain(|fault| match fault {
            Fault::CrashWithMount => !args.on.is_emulated(),
            Fault::StorageNetwork | Fault::RaftNetwork => args.package.is_none(),
            _ => true,
        });
    }
    let mut is_good = true;
    for fault in faults {
        let mut row = Row {
            fault,
            first_write_s: Vec::new(),
            blocks: 0,
            bystander_s: 0.0,
            fenced: 0,
            advice: Vec::new(),
            failures: Vec::new(),
        };
        let done = async {
            for number in 0..args.runs {
                run::run(&lab, number, &mut row).await?;
            }
            anyhow::Ok(())
        };
        let done = done.await;
        row.failures
            .extend(done.as_ref().err().map(|error| format!("{error:#}")));
        tell(&row);
        if !row.failures.is_empty() {
            is_good = false;
            eprintln!("{}", lab.log_ends().await);
        }
        done?;
    }
    Ok(is_good)
}
