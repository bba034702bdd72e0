//! Random faults that overlap, under disks that are written all the time. Nobody repairs anything:
//! the lab only plugs cables in, switches machines on, and starts a dead process as systemd would.

use std::collections::BTreeSet;
use std::sync::{Mutex, PoisonError};
use std::time::{Duration, Instant};

use serde::Serialize;
use tokio::sync::RwLock;
use tokio::time::sleep;

use super::disk::Disks;
use super::lab::{Lab, NODES, PATIENCE};
use crate::client::Mount;
use crate::failover::run::wait;
use crate::rng::Rng;

/// A verb of the lab's script, the verbs that end the fault, and its least and most seconds.
type Kind = (&'static [&'static str], &'static [&'static str], (u64, u64));

/// Their verbs take the number of a machine.
const OF_MACHINES: [Kind; 10] = [
    (&["power-off"], &["start"], (5, 30)),
    (&["crash"], &["start"], (1, 10)),
    (&["crash-mount"], &["start"], (1, 10)),
    (&["freeze"], &["thaw"], (6, 6)),
    (&["cut", "storage"], &["plug"], (10, 60)),
    (&["cut", "raft"], &["plug"], (5, 30)),
    (&["isolate"], &["plug"], (30, 90)),
    (&["cut-osd"], &["repair-network"], (10, 60)),
    (&["break-mtu"], &["repair-network"], (10, 60)),
    (&["stop-mount"], &["continue-mount"], (3, 30)),
];
const OF_CEPH: [Kind; 4] = [
    (&["kill-mds"], &["start-mds"], (20, 40)),
    (&["break-fence"], &["restore-fence"], (10, 40)),
    (&["pause"], &["unpause"], (45, 45)),
    (&["stop-osd"], &["continue-osd"], (10, 45)),
];
/// No machine returns meanwhile: nothing can refuse its writes until its entry is restored.
const BLOCKLIST_CLEAR: Kind = (&["ceph", "osd", "blocklist", "clear"], &[], (5, 5));
/// No other fault overlaps it, because an orderly shutdown needs working machines.
const SITE_RESTART: Kind = (&["restart-site"], &["plug"], (10, 70));
const SITE_POWER_LOSS: Kind = (&["cut-site-power"], &["plug"], (0, 0));
const ROTATION: Kind = (&["rotate-keys"], &["plug"], (0, 0));
/// Like the restart, the other two wait until all nodes serve.
const OF_SITE: [Kind; 3] = [SITE_RESTART, SITE_POWER_LOSS, ROTATION];
/// Seconds between two faults of each series. The second one makes two machines fail at once.
const MACHINE_PAUSES: [(u64, u64); 2] = [(10, 40), (60, 240)];
const CEPH_PAUSE: (u64, u64) = (60, 180);
const SITE_PAUSE: (u64, u64) = (300, 700);

/// What came of the run.
#[derive(Debug, Serialize)]
pub(super) struct Report {
    seed: u64,
    seconds: u64,
    disks: usize,
    faults: usize,
    /// Faults that began during another one.
    overlapping: usize,
    writes: usize,
    /// The longest time in which a disk had no write acknowledged.
    longest_wait_s: f64,
    /// Wrong blocks, lost handles, and nodes that do not serve at the end.
    pub(super) failures: Vec<String>,
}

impl std::fmt::Display for Report {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let verdict = if self.failures.is_empty() {
            "ok"
        } else {
            "FAILED"
        };
        write!(
            f,
            "random {verdict}  seed {}  {} s  {} disks  {} faults, {} during another  {} writes  longest wait {:.1} s",
            self.seed,
            self.seconds,
            self.disks,
            self.faults,
            self.overlapping,
            self.writes,
            self.longest_wait_s
        )?;
        (self.failures.iter()).try_for_each(|failure| write!(f, "\n    {failure}"))
    }
}

#[derive(Default)]
struct Faults {
    /// The machines that have a fault now; 0 is Ceph.
    active: BTreeSet<u64>,
    count: usize,
    overlapping: usize,
}

struct Run<'a> {
    lab: &'a Lab,
    disks: &'a Disks,
    began: Instant,
    end: Instant,
    faults: Mutex<Faults>,
    /// Read during each fault, and written during a restart of the site.
    site: RwLock<()>,
    /// Read while a fault ends, and written while the blocklist is cleared.
    returns: RwLock<()>,
}

impl Run<'_> {
    /// Makes one fault after the other until the time is up, or a disk has failed.
    async fn series(&self, seed: u64, kinds: &[Kind], pause: (u64, u64)) -> anyhow::Result<()> {
        let mut rng = Rng::new(seed);
        loop {
            let next = Instant::now() + Duration::from_secs(rng.between(pause.0, pause.1));
            if next >= self.end || !self.disks.errors().is_empty() {
                return Ok(());
            }
            tokio::time::sleep_until(next.into()).await;
            let kind @ (_, undo, (least, most)) = kinds[usize::try_from(rng.next())? % kinds.len()];
            let machine = if kinds == OF_MACHINES {
                rng.between(1, NODES as u64)
            } else {
                0
            };
            let lasts = rng.between(least, most);
            if OF_SITE.contains(&kind) {
                let _alone = self.site.write().await;
                self.lab.run(&["all-serve"]).await?;
                self.make(kind, machine, lasts).await?;
            } else if !self.lab.storage.is_emulated() || undo != ["repair-network"] {
                // The guests have no firewall.
                let _site = self.site.read().await;
                self.make(kind, machine, lasts).await?;
            }
        }
    }

    /// Makes a fault for `lasts` seconds, unless the machine has one already.
    async fn make(&self, kind: Kind, machine: u64, lasts: u64) -> anyhow::Result<()> {
        if !self.begin(machine) {
            return Ok(());
        }
        let number = machine.to_string();
        let [make, undo] = [kind.0, kind.1].map(|verb| {
            let mut words: Vec<&str> = verb.to_vec();
            words.extend((machine > 0).then_some(number.as_str()));
            words
        });
        let (at, writes) = (self.began.elapsed().as_secs(), self.disks.writes());
        eprintln!(
            "{at:>5} s  {writes:>6} writes  {} for {lasts} s",
            make.join(" ")
        );
        let fault = async {
            self.lab.run(&make).await?;
            sleep(Duration::from_secs(lasts)).await;
            anyhow::Ok(())
        };
        if kind == BLOCKLIST_CLEAR {
            let _no_returns = self.returns.write().await;
            fault.await?;
        } else {
            fault.await?;
            let _returns = self.returns.read().await;
            self.lab.run(&undo).await?;
        }
        self.faults().active.remove(&machine);
        Ok(())
    }

    fn faults(&self) -> std::sync::MutexGuard<'_, Faults> {
        self.faults.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// False: the machine has a fault already.
    fn begin(&self, machine: u64) -> bool {
        let mut faults = self.faults();
        let is_free = faults.active.insert(machine);
        faults.count += usize::from(is_free);
        faults.overlapping += usize::from(is_free && faults.active.len() > 1);
        is_free
    }
}

pub(super) async fn run(lab: &Lab, seconds: u64, seed: u64) -> anyhow::Result<Report> {
    let mut hosts = Vec::new();
    for node in 0..NODES {
        hosts.push(Mount::connect_at(lab.mount_options(), node).await?);
    }
    let mut disks = Disks::start(lab, &hosts, "random", lab.disks.max(1)).await?;
    let (began, mut seeds) = (Instant::now(), Rng::new(seed));
    let run = Run {
        lab,
        disks: &disks,
        began,
        end: began + Duration::from_secs(seconds),
        faults: Mutex::default(),
        site: RwLock::default(),
        returns: RwLock::default(),
    };
    let is_managed = lab.has_journals && !lab.storage.is_emulated();
    let of_site = &OF_SITE[..if is_managed { OF_SITE.len() } else { 1 }];
    let made = tokio::try_join!(
        run.series(seeds.next(), &OF_MACHINES, MACHINE_PAUSES[0]),
        run.series(seeds.next(), &OF_MACHINES, MACHINE_PAUSES[1]),
        run.series(seeds.next(), &OF_CEPH, CEPH_PAUSE),
        run.series(seeds.next(), &[BLOCKLIST_CLEAR], CEPH_PAUSE),
        run.series(seeds.next(), of_site, SITE_PAUSE),
    );
    let Faults {
        count, overlapping, ..
    } = std::mem::take(&mut *run.faults());
    let settled = lab.run(&["all-serve"]).await;
    let written = wait(PATIENCE, disks.overwritten(1)).await;
    let errors = [made.err(), settled.err(), written.err()]
        .into_iter()
        .flatten();
    let mut failures: Vec<String> = errors.map(|error| format!("{error:#}")).collect();
    failures.extend(disks.finish(lab).await?);
    let waits = disks.all.iter().flat_map(|disk| {
        let times = disk.acknowledged();
        times.windows(2).map(|pair| pair[1] - pair[0]).max()
    });
    Ok(Report {
        seed,
        seconds: began.elapsed().as_secs(),
        disks: disks.all.len(),
        faults: count,
        overlapping,
        writes: disks.writes(),
        longest_wait_s: waits.max().unwrap_or_default().as_secs_f64(),
        failures,
    })
}
