//! `chaos machines`: three machines on real shared storage lose power, networks and servers, while
//! a client writes through a persistent handle.
//!
//! `lab` makes the machines and their faults, `run` is one fault under its clients, `bystander` the
//! client of another node that must not notice, `disk` a virtual disk. `durable` is the case of a
//! share without `ca`, and `random` makes faults that overlap. `device` has the faults of a
//! failover storage.

mod bystander;
mod device;
mod disk;
mod durable;
mod guest;
mod journal;
mod lab;
mod random;
mod run;
mod space;
mod two_nodes;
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
    /// The machine stands still for 6 s, and until its client writes elsewhere
    Freeze,
    /// The machine loses the storage network alone
    StorageNetwork,
    /// The machine loses the Raft network alone
    RaftNetwork,
    /// All machines lose all networks, for half a second to eight seconds
    Switch,
    /// The MDS, the NFS server or a brick is killed and started again
    ServerRestart,
    /// The machine loses all networks during a write, and returns when that block is overwritten
    LateReturn,
    /// The node is killed while its writes are stuck in its mount, which goes on when their blocks
    /// are overwritten
    StuckWrites,
    /// The machine loses power, and the active MDS dies with it
    PowerLossWithMds,
    /// The machine loses power during an `osd pause` of 45 s
    PowerLossInPause,
    /// One of two OSDs stands still for a minute
    SlowOsd,
    /// The machine of a durable handle with unflushed writes loses power, on a share without `ca`
    DurablePowerLoss,
    /// The same, but only the node's process is killed
    DurableCrash,
    /// The data pool is full for a while
    FullPool,
    /// No fault: a disk with Ceph's default layout is reported, and one is rewritten
    Restripe,
    /// No fault: a file is written at one node and read at another
    TwoNodes,
    /// The machine cannot reach one of two OSDs
    OsdNetwork,
    /// The machine's storage network drops large packets, while `noout` is set
    Mtu,
    /// The machine's ceph-fuse stands still
    StoppedMount,
    /// As late-return, but Ceph's blocklist is cleared before the machine returns
    BlocklistCleared,
    /// The machine loses power while the fence's key lacks its permission, which is then restored
    FenceKey,
    /// All machines are shut down, and boot long before Ceph is back
    SiteRestart,
    /// All machines lose power, and boot at once
    SitePowerLoss,
    /// The machine loses power while it runs the active MDS
    MdsMachine,
    /// The keys are rotated, and then a monitor and an OSD restart
    Rotation,
    /// With --package: new keys, restarts of Ceph, a moved monitor, a purged node, and a restore
    Life,
    /// No fault: files meet a quota, the size of a second pool, and the largest file size
    Space,
    /// The machine loses power, and a second fault hits the failover journal
    Journal,
    /// Machines lose power under a Linux guest with a dynamic VHDX; only if it is named
    Guest,
    /// The machine loses power, and a file without a journal is in the middle of the MDS's recovery
    /// queue; only if it is named
    RecoveryQueue,
    /// Failover storage: `storage move`
    Move,
    /// Failover storage: its owner is drained
    Drain,
    /// Failover storage: its owner's node is stopped in order; with --package, its machine
    Stop,
    /// Failover storage: its file system shuts down
    IoError,
    /// Failover storage: `storage move`, while a local program keeps the mount busy
    BusyMount,
    /// Failover storage: the standby loses power
    StandbyLoss,
    /// Failover storage: one of five pairs of faults, by the number of the run
    SecondFault,
}

impl Fault {
    /// Tells whether no node is spared.
    const fn hits_all(self) -> bool {
        matches!(
            self,
            Self::Switch
                | Self::ServerRestart
                | Self::SlowOsd
                | Self::SiteRestart
                | Self::SitePowerLoss
                | Self::Rotation
                | Self::Life
        )
    }

    /// Tells whether the nodes that are not hit can go on all the time.
    const fn spares_others(self) -> bool {
        !self.hits_all()
            && !matches!(
                self,
                Self::PowerLossWithMds | Self::MdsMachine | Self::PowerLossInPause | Self::FenceKey
            )
    }

    /// Tells whether only a failover storage can have it.
    const fn needs_device(self) -> bool {
        matches!(
            self,
            Self::Move
                | Self::Drain
                | Self::Stop
                | Self::IoError
                | Self::BusyMount
                | Self::StandbyLoss
                | Self::SecondFault
        )
    }

    /// Tells whether this lab can make it.
    fn is_possible(self, args: &MachinesArgs) -> bool {
        match self {
            _ if args.on == Storage::Loop => matches!(
                self,
                Self::PowerLoss | Self::Move | Self::Drain | Self::Stop
            ),
            Self::Crash | Self::PowerLoss | Self::Freeze => true,
            Self::Move | Self::Stop => args.on.is_device(),
            _ if args.on.is_device() && args.package.is_some() => false,
            _ if self.needs_device() => args.on.is_device(),
            _ if args.on.is_device() => matches!(
                self,
                Self::StorageNetwork | Self::RaftNetwork | Self::LateReturn
            ),
            Self::Switch | Self::ServerRestart => true,
            Self::TwoNodes => !args.default_options,
            Self::Guest | Self::RecoveryQueue | Self::Life => false,
            Self::Journal | Self::SitePowerLoss | Self::MdsMachine | Self::Rotation => {
                args.has_journals() && args.package.is_none() && !args.on.is_emulated()
            }
            Self::CrashWithMount => !args.on.is_emulated(),
            Self::StorageNetwork | Self::RaftNetwork => args.package.is_none(),
            Self::LateReturn | Self::StuckWrites if args.package.is_some() => false,
            Self::StuckWrites if args.on.is_emulated() => false,
            Self::LateReturn if args.on == Storage::Nfs => true,
            Self::OsdNetwork
            | Self::Mtu
            | Self::StoppedMount
            | Self::BlocklistCleared
            | Self::FenceKey
                if args.package.is_some() || args.on.is_emulated() =>
            {
                false
            }
            Self::Restripe if args.layout.is_some() => false,
            _ => args.on.is_ceph() && args.fence != "none",
        }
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
    /// Mount CephFS from /etc/fstab, not with `holdfast storage add`
    #[arg(long, conflicts_with = "package")]
    pub fstab: bool,
    /// GlusterFS or NFS keeps its default options, so one node serves the share
    #[arg(long, conflicts_with = "package")]
    pub default_options: bool,
    /// The failover storage has ext4, not XFS
    #[arg(long)]
    pub ext4: bool,
    /// The share has failover-journal=off
    #[arg(long)]
    pub no_journal: bool,
    /// The nodes' lease; default: 1000, and 10000 in emulated guests
    #[arg(long)]
    pub lease_ms: Option<u64>,
    /// Machines with systemd install this Debian package, as in docs/operations/cephfs-setup.md or
    /// failover-storage.md; Raft uses the clients' network
    #[arg(long, value_name = "FILE", conflicts_with_all = ["holdfast", "lease_ms"])]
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
    /// The number of the first run, which selects its machine and its second fault
    #[arg(long, default_value_t = 0)]
    pub first_run: usize,
    /// Virtual disks that are written beside the small file; the slowest one counts
    #[arg(long, default_value_t = 0)]
    pub disks: u32,
    /// The size of each; they are sparse
    #[arg(long, default_value_t = 127, value_parser = clap::value_parser!(u64).range(1..=16_383))]
    pub disk_gib: u64,
    /// Requests in flight on each
    #[arg(long, default_value_t = 2, value_parser = clap::value_parser!(u8).range(1..=32))]
    pub depth: u8,
    /// Open them without FILE_NO_INTERMEDIATE_BUFFERING
    #[arg(long, requires = "disks")]
    pub buffered: bool,
    /// The CephFS layout of the share, as setfattr takes it; default: what `share add` chooses
    #[arg(long)]
    pub layout: Option<String>,
    /// How long the machine is away in late-return; Ceph's own blocklist entries last 20 s here
    #[arg(long, default_value_t = 30)]
    pub absence_s: u64,
    /// Make random, overlapping faults for this long instead, with no operator; on CephFS
    #[arg(long, value_name = "SECONDS", conflicts_with_all = ["fault", "exec", "workload", "package"])]
    pub random: Option<u64>,
    /// The seed of these faults
    #[arg(long, default_value_t = 1, requires = "random")]
    pub seed: u64,
    /// Run this many seeds of `chaos workload` instead; in every second one a machine loses power
    #[arg(long, value_name = "SEEDS", conflicts_with_all = ["fault", "exec"])]
    pub workload: Option<u64>,
    /// The first seed of the workload
    #[arg(long, default_value_t = 1, requires = "workload")]
    pub from: u64,
    /// These features of the workload instead of each seed's (may be given several times)
    #[arg(long, value_enum, requires = "workload")]
    pub feature: Vec<crate::workload::Feature>,
    /// Run this shell command in the lab instead, with the lab's script in $LAB_SH
    #[arg(long, value_name = "COMMAND")]
    pub exec: Option<String>,
    /// Keep the nodes' log messages in this directory
    #[arg(long, value_name = "DIRECTORY")]
    pub logs: Option<PathBuf>,
    /// Print JSON lines
    #[arg(long)]
    pub json: bool,
    /// The namespaces are entered; a directory that is thrown away
    #[arg(long, hide = true)]
    pub inside: Option<PathBuf>,
}

impl MachinesArgs {
    /// Refuses options that do not fit the storage.
    fn check(&self) -> anyhow::Result<()> {
        anyhow::ensure!(
            self.random.is_none() || self.on.is_ceph(),
            "--random makes the faults of Ceph: choose ceph-fuse or ceph-kernel"
        );
        anyhow::ensure!(
            self.on.is_device() || self.fault.iter().all(|it| !it.needs_device()),
            "this fault needs a failover storage: choose lun or drbd"
        );
        anyhow::ensure!(
            self.on != Storage::Loop || self.fault.iter().all(|it| it.is_possible(self)),
            "a loop device has no reservations: choose the fault power-loss, move, drain or stop"
        );
        let has_page = matches!(self.on, Storage::CephFuse | Storage::Lun | Storage::Drbd);
        anyhow::ensure!(
            self.package.is_none() || has_page,
            "--package follows a page of the manual: choose ceph-fuse, lun or drbd"
        );
        Ok(())
    }

    /// Tells whether the lab's files can get failover journals.
    fn has_journals(&self) -> bool {
        self.on.is_ceph() && !self.no_journal && !self.fstab && self.fence != "none"
    }
}

/// What came of one fault, in all its runs.
#[derive(Clone, Debug, Serialize)]
pub struct Row {
    /// The fault.
    pub fault: Fault,
    /// From the fault until the writer's next acknowledged write, for each run; seconds.
    pub first_write_s: Vec<f64>,
    /// Whether the machine that was hit was the Raft leader, for each run under a writer.
    pub hit_leader: Vec<bool>,
    /// Blocks that were acknowledged, and read back through another node.
    pub blocks: usize,
    /// The longest round of a bystander; seconds.
    pub bystander_s: f64,
    /// In how many runs a node was fenced, or its sessions evicted.
    pub fenced: u64,
    /// The longest time from the end of a fault until all nodes served; seconds.
    pub back_s: f64,
    /// What else was seen, such as the time that Ceph itself needed.
    pub notes: Vec<String>,
    /// What `holdfast status` told the operator to run.
    pub advice: Vec<String>,
    /// Lost handles and blocks, errors of bystanders, successes of the intruder, needless fences.
    pub failures: Vec<String>,
}

impl Row {
    const fn new(fault: Fault) -> Self {
        Self {
            fault,
            first_write_s: Vec::new(),
            hit_leader: Vec::new(),
            blocks: 0,
            bystander_s: 0.0,
            fenced: 0,
            back_s: 0.0,
            notes: Vec::new(),
            advice: Vec::new(),
            failures: Vec::new(),
        }
    }
}

impl fmt::Display for Row {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut times = self.first_write_s.clone();
        times.sort_by(f64::total_cmp);
        let at = |index: usize| times.get(index).copied().unwrap_or_default();
        write!(
            f,
            "{:<17} {:<6} {:>2} runs  first write: median {:>5.2} s, worst {:>5.2} s  bystander {:>5.2} s  {:>5} blocks  fenced {}  back {:>5.2} s",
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
            self.back_s,
        )?;
        if let Some(command) = self.advice.first() {
            write!(f, "  then: {command}")?;
        }
        if self.hit_leader.len() > 1 && !self.fault.hits_all() {
            for (role, is_leader) in [("a follower", false), ("the leader", true)] {
                let runs = self.first_write_s.iter().zip(&self.hit_leader);
                let runs = runs.filter(|(_, hit_leader)| **hit_leader == is_leader);
                let times: Vec<String> = runs.map(|(time, _)| format!("{time:.2} s")).collect();
                if !times.is_empty() {
                    write!(f, "\n    it hit {role}: {}", times.join(", "))?;
                }
            }
        }
        let mut lines = self.notes.iter().chain(&self.failures);
        lines.try_for_each(|line| write!(f, "\n    {line}"))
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
    args.check()?;
    let lab = Lab::start(args, directory).await?;
    if let Some(command) = &args.exec {
        return lab.exec(command).await;
    }
    if let Some(seeds) = args.workload {
        return workload::run(&lab, (args.from, seeds), &args.feature, args.json).await;
    }
    if let Some(seconds) = args.random {
        let report = random::run(&lab, seconds, args.seed).await?;
        if args.json {
            println!("{}", serde_json::json!(report));
        } else {
            println!("{report}");
        }
        keep_logs(&lab, args).await?;
        if !report.failures.is_empty() {
            eprintln!("{}", lab.log_ends().await);
        }
        return Ok(report.failures.is_empty());
    }
    let mut faults = args.fault.clone();
    if faults.is_empty() {
        faults = Fault::value_variants().to_vec();
        faults.retain(|fault| fault.is_possible(args));
    }
    if args.on.is_device() {
        let rows = device::run(&lab, args, &faults).await;
        keep_logs(&lab, args).await?;
        let rows = rows?;
        rows.iter().for_each(&mut tell);
        return Ok(rows.iter().all(|row| row.failures.is_empty()));
    }
    let mut is_good = true;
    for fault in faults {
        let mut row = Row::new(fault);
        let done = async {
            for number in args.first_run..args.first_run + args.runs {
                run::run(&lab, number, &mut row).await?;
            }
            anyhow::Ok(())
        };
        let done = done.await;
        row.failures
            .extend(done.as_ref().err().map(|error| format!("{error:#}")));
        tell(&row);
        keep_logs(&lab, args).await?;
        if !row.failures.is_empty() {
            is_good = false;
            eprintln!("{}", lab.log_ends().await);
        }
        done?;
    }
    Ok(is_good)
}

async fn keep_logs(lab: &Lab, args: &MachinesArgs) -> anyhow::Result<()> {
    if let Some(directory) = &args.logs {
        (lab.run(&["keep-logs", &directory.to_string_lossy()])).await?;
    }
    Ok(())
}
