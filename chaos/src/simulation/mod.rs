//! The seeded simulation: whole clusters on simulated machines, in one thread, with everything
//! random drawn from one seed. It runs either the replicated store alone, with simple records and
//! the promises of each class, or the whole file service with its clients.
//!
//! A run has two phases. First the cluster suffers: links, processes, machines, disks and clocks
//! fail, at random moments and at the named points of [`raftstore::Point`], while clients on every
//! node work. Then everything is mended, and the cluster must heal completely in bounded time. What
//! must hold then is in [`verdict`]; the same seed gives the same run, to the last line of its
//! trace.
//!
//! Reading order: [`world`] (what everybody sees), [`process`] (what runs on a machine), [`plan`]
//! (which fault comes), [`driver`] (the two phases), [`verdict`]; [`service`] is the file service.

mod client;
mod driver;
mod ledger;
mod network;
mod order;
mod plan;
mod process;
mod processor;
mod record;
mod rot;
mod service;
pub mod table;
mod threads;
mod verdict;
mod watch;
mod world;

use std::collections::BTreeMap;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::time::Duration;

use clap::ValueEnum;
use raftstore::environment::runtime::seed_thread;

use self::driver::Driver;
pub use self::plan::Scenario;
pub use self::watch::PointCounts;
pub use self::world::digest;
use crate::workload::{Feature, Features};

/// What the simulated nodes run.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, ValueEnum)]
pub enum Program {
    /// The replicated store, with simple records
    #[default]
    Store,
    /// The file service, with clients that reclaim, rename, link, lock and delete
    Workload,
    /// The file service, on storage that blocks files after a failover, so that they get journals
    Journal,
}

impl Program {
    /// Largest jump of a node's clock. Node leases and the timeouts of handles and breaks allow for
    /// some, not for any: a machine that stood still for longer has lost the lead to others before
    /// its clock counts.
    fn jump(self, drawn: Duration) -> Duration {
        match self {
            Self::Store => drawn,
            Self::Workload | Self::Journal => drawn.min(Duration::from_millis(100)),
        }
    }

    /// Bytes of the longest message that passes a narrow link: heartbeats, votes and renewals do,
    /// most entries do not.
    fn small_message(self) -> usize {
        match self {
            Self::Store => 70,
            Self::Workload | Self::Journal => 250,
        }
    }
}

/// A bug that is planted in the file service, to see whether the simulation finds it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum Bug {
    /// Commands that take rights are answered before the other nodes know
    Barrier,
    /// Lease breaks are acknowledged without the client
    Break,
    /// Reclaimed opens lose their locks
    Reclaim,
    /// A node goes on deciding about files that it has given up
    Consent,
    /// A node says that it has released a public address, and still has it
    Address,
    /// The cache of a machine that has lost power counts as written back
    Cache,
    /// A file is rewritten without an exclusive open
    Rewrite,
    /// A replayed LOCK is carried out again
    LockReplay,
    /// A shared lock is taken as an exclusive one
    SharedLock,
    /// The records keep the old name of a renamed file
    Rename,
    /// An open that overwrites shares everything
    ShareMode,
    /// An open that only reads lets nobody write
    Refusal,
    /// Delete on close is ignored for a file that exists
    DeleteOnClose,
    /// The timeout of a persistent handle is taken in the wrong unit
    Timeout,
    /// A replayed CREATE is told to try again for as long as the node of its first try lives
    ReplayWaits,
    /// The unlock of a POSIX open has no effect
    PosixUnlock,
    /// The records forget a failover journal that its node releases
    JournalRelease,
    /// A failover journal begins with a size that lacks the file's last growth
    JournalSize,
    /// A silent node without a fence is taken to have stopped writing
    AssumeDead,
    /// A node consents to the end of a delegation without recording its local opens
    UnflushedConsent,
    /// A node grants the locks of a delegated file, and keeps no local record of them
    ForgottenLock,
    /// A node's command goes to the log before the local opens that it must see
    UnflushedCommand,
    /// A node gives names in every folder under the delegation of one folder
    WrongFolder,
}

impl Bug {
    /// All of them.
    pub const ALL: [Self; 23] = [
        Self::Barrier,
        Self::Break,
        Self::Reclaim,
        Self::Consent,
        Self::Address,
        Self::Cache,
        Self::Rewrite,
        Self::LockReplay,
        Self::SharedLock,
        Self::Rename,
        Self::ShareMode,
        Self::Refusal,
        Self::DeleteOnClose,
        Self::Timeout,
        Self::ReplayWaits,
        Self::PosixUnlock,
        Self::JournalRelease,
        Self::JournalSize,
        Self::AssumeDead,
        Self::UnflushedConsent,
        Self::ForgottenLock,
        Self::UnflushedCommand,
        Self::WrongFolder,
    ];

    /// The point at which a loss is this bug.
    const fn point(self) -> Option<raftstore::Point> {
        use raftstore::Point;
        match self {
            Self::Barrier => Some(Point::BarrierBeforeWait),
            Self::Consent => Some(Point::DelegationBeforeEnd),
            Self::UnflushedConsent => Some(Point::FlushForConsent),
            Self::UnflushedCommand => Some(Point::FlushForCommand),
            _ => None,
        }
    }

    /// The program that can show it.
    #[must_use]
    pub const fn program(self) -> Program {
        match self {
            Self::JournalRelease | Self::JournalSize | Self::AssumeDead => Program::Journal,
            _ => Program::Workload,
        }
    }

    /// The first seed, from this one on, whose workload has the features that the bug depends on.
    fn next_seed(self, from: u64) -> u64 {
        use Feature::{Leaving, Persistent, SlowStorage, Staying};
        let needs: &[Feature] = match self {
            Self::ReplayWaits => &[Leaving, Staying, SlowStorage, Persistent],
            _ => &[],
        };
        let fits = |seed: &u64| needs.iter().all(|it| Features::of_seed(*seed).has(*it));
        (from..=u64::MAX).find(fits).unwrap_or(from)
    }
}

/// A run to make.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Run {
    /// What the nodes run.
    pub program: Program,
    /// Not with the store alone.
    pub bug: Option<Bug>,
    /// How many nodes.
    pub nodes: u64,
    /// What decides everything.
    pub seed: u64,
    /// Keep the lines of the trace.
    pub keep_trace: bool,
    /// These faults instead of drawn ones.
    pub scenario: Option<Scenario>,
}

/// What came of a run.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Report {
    /// Operations that clients got an answer to.
    pub acknowledged: u64,
    /// Faults that were made, by kind.
    pub faults: BTreeMap<String, u64>,
    /// What happened at the named points.
    pub points: PointCounts,
    /// Losses of power that left a majority in doubt.
    pub majority_losses: u64,
    /// Acknowledged operations that had to survive, and did.
    pub bound: u64,
    /// Acknowledged operations that a loss of power excused, and how many of them are gone.
    pub excused: (u64, u64),
    /// Simulated time.
    pub simulated: Duration,
    /// Simulated time from mending to a healthy cluster.
    pub healing: Duration,
    /// Digest of the trace.
    pub trace: u64,
    /// The lines of the trace, if they were kept.
    pub lines: Vec<String>,
    /// Broken promises. Empty: a good run.
    pub broken: Vec<String>,
}

impl Run {
    /// In one run of five, the workload's nodes have no faults, so that every refusal is judged.
    #[must_use]
    pub fn has_faults(&self) -> bool {
        self.program != Program::Workload || self.scenario.is_some() || !self.seed.is_multiple_of(5)
    }

    /// The command that makes this run again and shows its trace.
    #[must_use]
    pub fn command(&self) -> String {
        format!("chaos {}", self.arguments().join(" "))
    }

    fn arguments(&self) -> Vec<String> {
        let (nodes, seed) = (self.nodes.to_string(), self.seed.to_string());
        let mut all = ["simulate", "--nodes", &nodes, "--seed", &seed]
            .map(str::to_owned)
            .to_vec();
        let mut add = |option: &str, value: Option<clap::builder::PossibleValue>| {
            if let Some(value) = value {
                all.extend([option.to_owned(), value.get_name().to_owned()]);
            }
        };
        if self.program != Program::default() {
            add("--program", self.program.to_possible_value());
        }
        add("--plant", self.bug.and_then(|bug| bug.to_possible_value()));
        add(
            "--scenario",
            self.scenario.and_then(|it| it.to_possible_value()),
        );
        all
    }

    /// Makes the run, in this thread.
    #[must_use]
    pub fn make(&self) -> Report {
        seed_thread(Some(digest(self.seed, b"raft")));
        smb_backend::forbid_further_threads();
        let mut driver = Driver::new(self);
        // An invariant that breaks inside of a node is a panic there.
        let ran = catch_unwind(AssertUnwindSafe(|| driver.run()));
        seed_thread(None);
        let mut report = driver.report();
        match ran {
            Ok(Ok(())) => {}
            Ok(Err(because)) => report.broken.push(because),
            Err(panic) => {
                let text = panic.downcast_ref::<String>().cloned();
                let text =
                    text.or_else(|| panic.downcast_ref::<&str>().map(|text| (*text).to_owned()));
                report
                    .broken
                    .push(format!("panic: {}", text.unwrap_or_default()));
            }
        }
        // A broken simulation may not end cleanly either.
        if !report.broken.is_empty() {
            drop(catch_unwind(AssertUnwindSafe(|| drop(driver))));
        }
        report
    }
}
