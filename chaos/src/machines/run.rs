//! One fault: a writer at the machine that it hits, an intruder and a bystander at each other one.

use std::sync::Arc;
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

use anyhow::Context as _;
use smb_types::NtStatus;
use tokio::task::JoinHandle;
use tokio::time::sleep;
use tokio_util::sync::CancellationToken;

use super::bystander::{self, Seen};
use super::disk::Disks;
use super::lab::{self, Lab, NODES, PATIENCE};
use super::{Fault, Row, durable, two_nodes, word};
use crate::checker::intruder::Attempt;
use crate::client::Mount;
use crate::cluster::CA_SHARE;
use crate::failover::intruder::{History, Intruder};
use crate::failover::run::{check_blocks_through, wait};
use crate::failover::writer::{Writer, region};

/// Blocks that are acknowledged before the fault, after it, and after the recovery.
const BLOCKS: usize = 16;
/// How long the switch is away, run by run: around every timeout of Raft, the lease and TCP.
const OUTAGES_MS: [u64; 10] = [4000, 500, 2300, 900, 7000, 1500, 3100, 700, 5000, 8000];
/// How long a machine is without its storage network where no fence ends the wait.
const STORAGE_OUTAGE: Duration = Duration::from_secs(40);
/// How long a fence could still follow from an outage that has ended: longer than a lease.
const AFTERMATH: Duration = Duration::from_secs(3);
const FREEZE: Duration = Duration::from_secs(6);
/// How long `osd pause` lasts before and after the loss of power.
const PAUSE: (Duration, Duration) = (Duration::from_secs(5), Duration::from_secs(40));
/// Longer than a node waits for hung writes before it thinks of its own eviction.
const SLOW_OSD: Duration = Duration::from_secs(60);

/// Longer than the timeout of a handle.
const SITE_OUTAGE: Duration = Duration::from_secs(70);
/// Longer than a node needs to mount again, and to check its shares.
const HALF_WORKING: Duration = Duration::from_secs(12);

/// The clients of a run.
struct Clients {
    writer: Arc<Writer>,
    disks: Disks,
    history: History,
    tasks: Vec<JoinHandle<()>>,
    bystanders: Vec<JoinHandle<Seen>>,
    stop: CancellationToken,
}

impl Clients {
    async fn start(lab: &Lab, fault: Fault, victim: usize, path: &str) -> anyhow::Result<Self> {
        let mount = Mount::connect_at(lab.mount_options(), victim).await?;
        let writer = Writer::open(&mount, path, victim as u64, 0).await?;
        let count = lab.disks.max(u32::from(matches!(
            fault,
            Fault::LateReturn
                | Fault::StuckWrites
                | Fault::BlocklistCleared
                | Fault::OsdNetwork
                | Fault::Mtu
                | Fault::StoppedMount
                | Fault::SlowOsd
        )));
        let disks = Disks::start(lab, &[mount], path, count).await?;
        // One machine carries storage, nodes and clients: the pace leaves them room.
        let slowness = if lab.storage.is_emulated() { 10 } else { 1 };
        writer.spread_over(Duration::from_secs(200) * slowness);
        let (stop, history) = (CancellationToken::new(), History::default());
        let mut others = lab::endpoints();
        others.remove(victim);
        others.retain(|_| !lab.has_one_server);
        let (mut tasks, mut bystanders) = (Vec::new(), Vec::new());
        for node in others {
            let intruder = Intruder {
                nodes: vec![node],
                share: CA_SHARE.to_owned(),
                path: path.to_owned(),
                victim: 0,
                identity: lab.identity(),
                epoch: Instant::now(),
            };
            let pause = Duration::from_millis(200) * slowness;
            tasks.push(tokio::spawn(intruder.run_every(
                pause,
                history.clone(),
                stop.clone(),
            )));
            if lab.has_journals && lab.disks > 0 {
                let (client, disk) = ((node, lab.identity()), format!("{path}-disk-0"));
                tasks.push(tokio::spawn(bystander::ask_for(
                    client,
                    disk,
                    pause,
                    stop.clone(),
                )));
            }
            let name = format!("{path}-beside-{}", node.id);
            let client = (node, lab.identity());
            let work = bystander::run(client, name, fault.spares_others(), pause, stop.clone());
            bystanders.push(tokio::spawn(work));
        }
        Ok(Self {
            writer,
            disks,
            history,
            tasks,
            bystanders,
            stop,
        })
    }

    /// Waits until the writer has some blocks more, or has failed.
    async fn written(&self) -> anyhow::Result<()> {
        let (writer, before) = (&self.writer, self.writer.count());
        let is_done = || writer.count() >= before + BLOCKS || !writer.errors().is_empty();
        wait(PATIENCE, is_done).await.context("the writer")?;
        wait(PATIENCE, self.disks.overwritten(1))
            .await
            .context("the disks")
    }

    /// From the fault until the slowest file was written again.
    fn first_write(&self, fault: Instant) -> Duration {
        let small = self.writer.acknowledged().values().map(|a| a.at).collect();
        let disks = self.disks.all.iter().map(|disk| disk.first_write(fault));
        disks.fold(first_write(small, fault), Duration::max)
    }

    /// Tells whether another node has acknowledged the writer's last block.
    fn has_left(&self, victim: usize) -> bool {
        let last = self.writer.acknowledged().pop_last();
        last.is_some_and(|(_, block)| block.by.node_id != victim as u64 + 1)
    }

    /// Waits until another node has acknowledged a write, or the writer has failed.
    async fn moved_from(&self, victim: usize) -> anyhow::Result<()> {
        let is_done = || self.has_left(victim) || !self.writer.errors().is_empty();
        wait(PATIENCE, is_done).await.context("the takeover")
    }

    /// An intruder cannot move its handle, and waits for ever for a machine that has lost power.
    async fn prepare_for(&mut self, row: &mut Row) -> anyhow::Result<()> {
        match row.fault {
            Fault::Rotation | Fault::SitePowerLoss | Fault::Life => self.stop_others(row).await,
            _ => Ok(()),
        }
    }

    /// Stops intruders and bystanders, and notes what they have seen.
    async fn stop_others(&mut self, row: &mut Row) -> anyhow::Result<()> {
        self.stop.cancel();
        for task in self.tasks.drain(..) {
            tokio::time::timeout(PATIENCE, task)
                .await
                .context("an intruder")??;
        }
        for task in self.bystanders.drain(..) {
            let seen = task.await?;
            row.bystander_s = row.bystander_s.max(seen.longest.as_secs_f64());
            row.failures.extend(seen.errors);
            if seen.rounds == 0 {
                row.failures.push("a bystander was never served".to_owned());
            }
        }
        let records = self.history.records();
        let forbidden = records.iter().filter(|r| r.attempt != Attempt::SharedOpen);
        let granted = forbidden.filter(|record| record.status == NtStatus::SUCCESS);
        row.failures.extend(
            granted
                .take(1)
                .map(|r| format!("the intruder got in: {r:?}")),
        );
        Ok(())
    }
}

/// Makes the row's fault once, and adds what came of it. The cluster is whole again afterwards.
pub(super) async fn run(lab: &Lab, number: usize, row: &mut Row) -> anyhow::Result<()> {
    let (fenced, sessions) = (lab.fenced().await?, lab.sessions().await?);
    match row.fault {
        Fault::DurablePowerLoss | Fault::DurableCrash => durable::run(lab, number, row).await?,
        Fault::FullPool => drop(lab.run(&["check", "full_pool"]).await?),
        Fault::TwoNodes => two_nodes::run(lab, number, row).await?,
        Fault::Restripe | Fault::Space if number > 0 => {}
        // Its second fault hits other machines, too.
        Fault::Journal => return super::journal::run(lab, number, row).await,
        Fault::Guest => return super::guest::run(lab, number, row).await,
        Fault::Space => super::space::run(lab).await?,
        Fault::Restripe => drop(lab.run(&["check", "layouts"]).await?),
        _ => under_clients(lab, number, row).await?,
    }
    let is_fenced = lab.fenced().await? > fenced;
    row.fenced += u64::from(is_fenced);
    let is_harmless = row.fault.hits_all()
        || matches!(
            row.fault,
            Fault::Crash | Fault::DurableCrash | Fault::FullPool | Fault::Restripe | Fault::Space
        );
    let now = lab.sessions().await?;
    let mut evicted = (0..now.len()).filter(|node| now.get(*node) != sessions.get(*node));
    let has_other_session = evicted.any(|node| is_harmless || node != number % NODES);
    let mounts_again = matches!(
        row.fault,
        Fault::SiteRestart | Fault::SitePowerLoss | Fault::Rotation | Fault::Life
    );
    let has_booted = mounts_again && row.fault != Fault::Rotation;
    if (is_fenced && is_harmless && !has_booted) || (has_other_session && !mounts_again) {
        row.failures
            .push(format!("run {number}: a healthy machine was fenced"));
    }
    if lab.evicts && !row.advice.is_empty() {
        row.failures.push("a node needed its operator".to_owned());
    }
    Ok(())
}

/// For [`Fault::RecoveryQueue`], other large files are opened before and after the writer's.
async fn start_clients(
    lab: &Lab,
    fault: Fault,
    victim: usize,
    path: &str,
) -> anyhow::Result<Clients> {
    let machine = (victim + 1).to_string();
    if fault == Fault::MdsMachine {
        lab.run(&["host-mds", &machine]).await?;
    }
    if fault != Fault::RecoveryQueue {
        return Clients::start(lab, fault, victim, path).await;
    }
    lab.run(&["lengthen-recovery-queue", &machine]).await?;
    let clients = Clients::start(lab, fault, victim, path).await?;
    lab.run(&["lengthen-recovery-queue", &machine]).await?;
    lab.run(&["deny-journal", &machine, path]).await?;
    Ok(clients)
}

async fn under_clients(lab: &Lab, number: usize, row: &mut Row) -> anyhow::Result<()> {
    let (fault, victim) = (row.fault, lab.victim(number).await?);
    let (path, machine) = (
        format!("{}-{number}", word(&fault)),
        (victim + 1).to_string(),
    );
    let mut clients = start_clients(lab, fault, victim, &path).await?;
    let (writer, stop_writer) = (Arc::clone(&clients.writer), CancellationToken::new());
    let writing = tokio::spawn(Arc::clone(&writer).run(stop_writer.clone()));
    clients.written().await?;
    let has_intruders = || lab.has_one_server || clients.history.records().len() >= 6;
    (wait(PATIENCE, has_intruders).await).context("the intruders")?;

    let is_leader = lab.run(&["is-leader", &machine]).await?.trim() == "true";
    clients.disks.grow().await?;
    anyhow::ensure!(
        !clients.has_left(victim),
        "the writer left node {machine} before the fault"
    );
    clients.prepare_for(row).await?;
    let began = make(lab, row, &machine, number).await?;
    clients.disks.wake();
    if fault.hits_all() {
        sleep(AFTERMATH).await;
    } else if !lasts_a_while(lab, fault) {
        clients.moved_from(victim).await?;
    }
    clients.written().await?;
    row.first_write_s
        .push(clients.first_write(began).as_secs_f64());
    row.hit_leader.push(is_leader);
    if lab.disks > 0 {
        let small = first_write(
            writer.acknowledged().values().map(|it| it.at).collect(),
            began,
        );
        let journals = lab.run(&["journals"]).await?;
        row.notes.push(format!(
            "the small file was written after {small:.2?}; journals at the running nodes so far: {}",
            journals.trim()
        ));
    }
    end(lab, row, &machine, (&mut clients, began)).await?;
    let more = writer.count() + BLOCKS;
    let is_done = || writer.count() >= more || writing.is_finished();
    wait(PATIENCE, is_done).await.context("the writer")?;
    clients.stop_others(row).await?;
    stop_writer.cancel();
    writing.await?;
    row.blocks += clients.disks.writes();
    row.failures.extend(clients.disks.finish(lab).await?);

    row.failures.extend(writer.errors().into_iter().take(1));
    // An unlock of exactly what was locked proves that handle and lock lasted to the end.
    for step in [
        writer.file.unlock(region(0)).await,
        writer.file.close().await,
    ] {
        row.failures
            .extend(step.err().map(|error| format!("handle lost: {error}")));
    }
    row.blocks += writer.count();
    // Through the machine that was hit: it has to serve again, and to see what the others wrote.
    let mut options = lab.mount_options();
    options.nodes = vec![options.nodes[lab.victim(number).await?]];
    let lost = check_blocks_through(options, 0, &path, &[writer]).await?;
    row.failures.extend(lost.into_iter().take(3));
    Ok(())
}

/// Tells whether no fence ends the clients' wait, so that [`make`] has to end the fault.
fn lasts_a_while(lab: &Lab, fault: Fault) -> bool {
    match fault {
        Fault::StorageNetwork => !lab.evicts,
        Fault::Freeze | Fault::RaftNetwork => !lab.has_fence,
        _ => false,
    }
}

/// Gives the evidence that the files of an unfenced machine wait for. False: none is needed.
async fn end_unfenced(lab: &Lab, fault: Fault, machine: &str) -> anyhow::Result<bool> {
    let verb = match fault {
        Fault::Freeze => "thaw",
        Fault::RaftNetwork => "plug",
        // The exit watcher dies too.
        Fault::PowerLoss | Fault::CrashWithMount => "confirm-dead",
        // A process that dies on a file system of the kernel may have abandoned a change.
        Fault::Crash if lab.storage.is_emulated() => "confirm-dead",
        _ => return Ok(false),
    };
    if verb != "confirm-dead" {
        lab.run(&["await-blocked", machine]).await?;
        sleep(FREEZE).await;
    }
    lab.run(&[verb, machine]).await?;
    Ok(true)
}

/// Makes a fault, and returns when it began. One that ends by itself has ended by then.
async fn make(lab: &Lab, row: &mut Row, machine: &str, number: usize) -> anyhow::Result<Instant> {
    let verb: &[&str] = match row.fault {
        Fault::Crash => &["crash", machine],
        Fault::CrashWithMount => &["crash-mount", machine],
        Fault::Freeze => &["freeze", machine],
        Fault::StorageNetwork => &["cut", "storage", machine],
        Fault::RaftNetwork => &["cut", "raft", machine],
        Fault::LateReturn | Fault::BlocklistCleared => &["isolate", machine],
        Fault::OsdNetwork => &["cut-osd", machine],
        Fault::Mtu => &["break-mtu", machine],
        Fault::StoppedMount => &["stop-mount", machine],
        Fault::SiteRestart => &["restart-site"],
        Fault::SitePowerLoss => &["cut-site-power"],
        Fault::Rotation => &["rotate-keys"],
        Fault::Life => &["life"],
        Fault::StuckWrites => &["crash-stuck", machine],
        Fault::Switch => &["switch-off"],
        Fault::ServerRestart => &["restart-server"],
        Fault::SlowOsd => &["stop-osd"],
        _ => &["power-off", machine],
    };
    match row.fault {
        Fault::PowerLossInPause => {
            lab.run(&["pause"]).await?;
            sleep(PAUSE.0).await;
        }
        Fault::Mtu => drop(lab.run(&["ceph", "osd", "set", "noout"]).await?),
        Fault::FenceKey => drop(lab.run(&["break-fence"]).await?),
        _ => {}
    }
    let began = Instant::now();
    let said = lab.run(verb).await?;
    if row.fault == Fault::SitePowerLoss {
        row.notes.push(format!(
            "all nodes served {} ms after the boot",
            said.trim()
        ));
    }
    let (lasts, verb) = match row.fault {
        Fault::Switch => (
            Duration::from_millis(OUTAGES_MS[number % OUTAGES_MS.len()]),
            "plug",
        ),
        Fault::StorageNetwork if !lab.evicts => (STORAGE_OUTAGE, "plug"),
        fault if !lab.has_fence && end_unfenced(lab, fault, machine).await? => return Ok(began),
        Fault::PowerLossWithMds => (Duration::ZERO, "kill-mds"),
        Fault::PowerLossInPause => (PAUSE.1, "unpause"),
        Fault::SlowOsd => {
            lab.run(&["await-finding", "requests for slow-osd"]).await?;
            (SLOW_OSD.saturating_sub(began.elapsed()), "continue-osd")
        }
        Fault::FenceKey => (Duration::ZERO, "repair-fence"),
        Fault::SiteRestart => (SITE_OUTAGE, "plug"),
        _ => return Ok(began),
    };
    sleep(lasts).await;
    lab.run(&[verb]).await?;
    if matches!(
        row.fault,
        Fault::PowerLossInPause | Fault::SlowOsd | Fault::FenceKey | Fault::SiteRestart
    ) {
        let back = began.elapsed().as_secs_f64();
        row.notes.push(format!("Ceph was back after {back:.2} s"));
    }
    Ok(began)
}

/// Ends a fault that has lasted until the clients wrote elsewhere, and waits until all nodes serve.
async fn end(
    lab: &Lab,
    row: &mut Row,
    machine: &str,
    (clients, began): (&mut Clients, Instant),
) -> anyhow::Result<()> {
    match row.fault {
        Fault::Freeze if lab.has_fence => {
            sleep(FREEZE.saturating_sub(began.elapsed())).await;
            lab.run(&["thaw", machine]).await?;
        }
        Fault::LateReturn => {
            // The stuck write is now out of date, and nothing overwrites it if it arrives.
            clients.written().await?;
            clients.disks.stop().await;
            if lab.absence > PATIENCE {
                // An hour of their requests would only load the host.
                clients.stop_others(row).await?;
            }
            sleep(lab.absence.saturating_sub(began.elapsed())).await;
        }
        Fault::StuckWrites => {
            clients.written().await?;
            clients.disks.stop().await;
            lab.run(&["thaw", machine]).await?;
        }
        Fault::BlocklistCleared => {
            clients.written().await?;
            clients.disks.stop().await;
            let seconds = lab.run(&["clear-blocklist", machine]).await?;
            row.notes
                .push(format!("the entry was restored after {} s", seconds.trim()));
        }
        Fault::RecoveryQueue => {
            let note = lab.run(&["end-recovery-queue"]).await?;
            row.notes.push(note.trim().to_owned());
        }
        Fault::OsdNetwork | Fault::Mtu => end_half_working(lab, machine).await?,
        Fault::PowerLossWithMds | Fault::MdsMachine => {
            let active: f64 = lab.run(&["mds-active-at"]).await?.trim().parse()?;
            let fault = SystemTime::now().duration_since(UNIX_EPOCH)? - began.elapsed();
            let takeover = active - fault.as_secs_f64();
            row.notes
                .push(format!("the standby MDS was active after {takeover:.2} s"));
            lab.run(&["start-mds"]).await?;
        }
        _ => {}
    }
    let ended = Instant::now();
    let advice = lab.run(&["recover", machine]).await?;
    row.back_s = row.back_s.max(ended.elapsed().as_secs_f64());
    row.advice.extend(advice.lines().map(str::to_owned));
    Ok(())
}

/// The node must take no clients until its network is repaired.
async fn end_half_working(lab: &Lab, machine: &str) -> anyhow::Result<()> {
    sleep(HALF_WORKING).await;
    let status = lab.run(&["at", machine, "holdfast status || true"]).await?;
    anyhow::ensure!(
        status.contains("share_unavailable"),
        "the half-working node serves again: {status}"
    );
    lab.run(&["ceph", "osd", "unset", "noout"]).await?;
    lab.run(&["repair-network", machine]).await.map(drop)
}

/// From the fault to the end of the longest wait between these acknowledgments.
fn first_write(mut times: Vec<Instant>, fault: Instant) -> Duration {
    times.retain(|at| *at > fault);
    times.push(fault);
    times.sort();
    let longest = times.windows(2).max_by_key(|pair| pair[1] - pair[0]);
    longest.map_or(Duration::ZERO, |pair| pair[1] - fault)
}
