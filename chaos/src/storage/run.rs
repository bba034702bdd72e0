//! One cluster through one scenario: write into the fault, move the handles, write newer data, let
//! the held calls land, cut the power, remount, and read.

use std::path::Path;
use std::pin::pin;
use std::time::Duration;

use anyhow::{Context as _, ensure};
use futures::FutureExt as _;
use futures::future::{join_all, maybe_done, pending, try_join_all};
use smb_types::{CreateOptions, Guid};
use tokio::time::{sleep, timeout};

use super::args::StorageArgs;
use super::departure::Roles;
use super::faults::{ANY_WRITER, Fault};
use super::handle::{Client, PATIENCE, connect, persevere, persevere_for};
use super::matrix::{Answer, Departure, Operation, Run, Target};
use super::mounts::Mounts;
use super::nodes;
use super::report::Findings;
use super::writer::{Handles, Writer};
use crate::checker::versions::Versions;
use crate::client::random;
use crate::cluster::{Cluster, is_running};
use crate::rng::Rng;

/// How long the writers get to reach the fault. A longer stall would make the share fail first.
const REACH_LIMIT: Duration = Duration::from_secs(5);
/// The time in which a node can wrongly acknowledge a held call, or send the calls behind it.
const GRACE: Duration = Duration::from_millis(500);

/// Returns the findings for each load of the run.
///
/// # Errors
/// This machine cannot provide the storage. Failures of the cluster are findings.
pub(super) async fn run(
    args: &StorageArgs,
    run: &Run,
    directory: &Path,
) -> anyhow::Result<Vec<Findings>> {
    let mut mounts = Mounts::new(run.scenario.on, directory).await?;
    let mut findings = vec![Findings::default(); run.loads.len()];
    if run.loads.iter().any(|load| load.write.is_journaled()) {
        std::fs::create_dir(mounts.blocked_directory())?;
    }
    let result = async {
        let mut cluster = nodes::start(args, &mounts).await?;
        let result = judge(args, run, (&mut cluster, &mut mounts), &mut findings).await;
        (0..nodes::NODES).for_each(|index| _ = cluster.kill(index));
        mounts.disk.lock().release();
        if let Some(logs) = &args.logs {
            let file = logs.join(format!("{}.log", run.scenario).replace(' ', "_"));
            let kept =
                std::fs::create_dir_all(logs).and_then(|()| nodes::keep_logs(&cluster, &file));
            kept.with_context(|| format!("cannot write {}", file.display()))?;
        }
        result
    };
    if let Err(error) = result.await {
        findings
            .iter_mut()
            .for_each(|findings| findings.fail(&error));
    }
    // The mounts end with the namespace.
    std::mem::forget(mounts);
    Ok(findings)
}

async fn judge(
    args: &StorageArgs,
    run: &Run,
    (cluster, mounts): (&mut Cluster, &mut Mounts),
    findings: &mut [Findings],
) -> anyhow::Result<()> {
    let writers = create_writers(cluster, run)
        .await
        .context("creating the files")?;
    let leader = persevere(async || cluster.leader().await.context("no leader")).await?;
    let roles = Roles::new(leader, args.seed);
    tracing::info!(?roles, "the files are created");
    let trial = Trial {
        args,
        run,
        cluster,
        mounts,
        roles,
        writers: &writers,
    };
    // Whatever was acknowledged before a failure is judged, too.
    let result = trial.perform(findings).await;
    let fenced = nodes::is_fenced(mounts, cluster.nodes[roles.old].id);
    tracing::info!(fenced, "the power is cut");
    nodes::power_cycle(cluster, mounts).await?;
    persevere(async || nodes::close_old_handles(cluster, roles.new).await)
        .await
        .context("connecting after the remount")?;
    let checks = writers
        .iter()
        .zip(findings)
        .map(async |(writer, findings)| {
            findings.fenced = fenced;
            findings.acknowledged = writer.blocks_where(Versions::has_changed).len();
            let verified = persevere(async || {
                let tree = connect(cluster, roles.new, &writer.share).await?;
                let wrong = writer.verify(&tree).await;
                tree.session.connection.sever();
                Ok(wrong?)
            });
            match verified.await.context("reading after the remount") {
                Ok(wrong) => findings.wrong_blocks = wrong,
                Err(error) => findings.fail(&error),
            }
        });
    join_all(checks).await;
    result
}

async fn create_writers(cluster: &Cluster, run: &Run) -> anyhow::Result<Vec<Writer>> {
    let mut writers: Vec<_> = (0..)
        .zip(&run.loads)
        .map(|(id, load)| Writer::new(id, *load))
        .collect();
    for writer in &writers {
        persevere(async || {
            Ok(writer
                .create_files(&connect(cluster, 0, &writer.share).await?)
                .await?)
        })
        .await?;
    }
    let is_layered = |writer: &Writer| writer.load.write == Operation::Layer;
    if writers.iter().any(is_layered) {
        let share = nodes::shadow_copy(cluster).await?;
        for writer in writers.iter_mut().filter(|writer| is_layered(writer)) {
            writer.share.clone_from(&share);
        }
    }
    Ok(writers)
}

/// The part of a run in which the storage has its fault.
struct Trial<'a> {
    args: &'a StorageArgs,
    run: &'a Run,
    cluster: &'a Cluster,
    mounts: &'a Mounts,
    roles: Roles,
    writers: &'a [Writer],
}

impl<'a> Trial<'a> {
    async fn perform(&self, findings: &mut [Findings]) -> anyhow::Result<()> {
        let (scenario, id) = (self.run.scenario, self.cluster.nodes[self.roles.old].id);
        let opened = try_join_all(self.writers.iter().map(|writer| self.open(writer))).await;
        let (mut clients, mut handles): (Vec<_>, Vec<_>) =
            opened.context("opening the files")?.into_iter().unzip();
        self.mounts.sync().await?;
        self.mounts.disk.lock().fault = Some(Fault {
            answer: scenario.answer,
            target: self.run.target,
            mount: self.mounts.of_node(id),
            rng: Rng::new(self.args.seed),
        });
        tracing::info!("the fault begins");
        join_all(self.writers.iter().map(|writer| self.begin_merge(writer))).await;
        if !scenario.answer.holds() {
            let all = self.writers.iter().zip(&mut clients).zip(&mut handles);
            let rounds =
                all.map(|((writer, client), handles)| self.early_rounds(writer, client, handles));
            timeout(2 * PATIENCE, join_all(rounds))
                .await
                .context("requests got no response")?;
        }
        let last_round = async {
            if scenario.answer == Answer::LostCache {
                // A device loses its cache with the power. Until then, no further sync may help.
                self.mounts.disk.lock().lose_cache(id);
            } else {
                let all = self.writers.iter().zip(&handles);
                join_all(all.map(|(writer, handles)| writer.round(handles))).await;
            }
        };
        tokio::select! {
            biased;
            never = last_round.then(|()| pending()) => never,
            result = self.depart(&mut clients, &handles, findings) => result,
        }
    }

    async fn open(&self, writer: &Writer) -> anyhow::Result<(Client<'a>, Handles)> {
        let app_instance =
            (self.run.scenario.leave == Departure::AppInstance).then(|| Guid(random()));
        let mut plan = writer.load.write.plan(writer.id);
        plan.options |= CreateOptions::WRITE_THROUGH;
        if self.run.scenario.leave == Departure::ClientClose {
            // A CLOSE that waits too long loses its connection, and this client does not repeat it.
            plan.timeout = PATIENCE / 2;
        }
        let mut client = Client::new(self.cluster, &writer.share, plan, app_instance);
        let mut open = async || Ok(writer.open(&mut client, self.roles).await?);
        let mut handles = persevere(&mut open).await?;
        if writer.load.write.is_journaled() {
            let path = writer.load.write.path(writer.id);
            self.mounts.block(&path)?;
            let connection = &handles.moving.tree.session.connection;
            connection.sever();
            connection.closed().await;
            handles = persevere(open).await?;
            ensure!(self.mounts.has_journal(&path), "{path} has got no journal");
        }
        if writer.load.write == Operation::Merge {
            writer.round(&handles).await;
        }
        Ok((client, handles))
    }

    /// Ends the recovery of a writer's file, and waits until its merge has met the fault.
    async fn begin_merge(&self, writer: &Writer) {
        if writer.load.write != Operation::Merge {
            return;
        }
        let path = writer.load.write.path(writer.id);
        self.mounts.unblock(&path);
        let has_met_it = async || {
            let hits = self.mounts.disk.lock().hits(writer.id);
            ensure!(hits > 0 || !self.mounts.has_journal(&path));
            Ok(())
        };
        _ = persevere_for(REACH_LIMIT, has_met_it).await;
    }

    /// Sends all rounds but the last, which is in flight while the handle leaves.
    async fn early_rounds(&self, writer: &Writer, client: &mut Client<'_>, handles: &mut Handles) {
        for _ in 1..writer.rounds {
            // After a failed append, writes wait for a merge, which the fault may keep from ending.
            let limit = if writer.load.write.is_journaled() {
                REACH_LIMIT
            } else {
                Duration::MAX
            };
            if timeout(limit, writer.round(handles)).await.is_err() {
                return;
            }
            if handles.moving.tree.session.connection.is_closed() {
                let open = async || Ok(writer.open(client, self.roles).await?);
                // A node may stop serving a share whose storage fails.
                let Ok(reopened) = persevere_for(REACH_LIMIT, open).await else {
                    return;
                };
                *handles = reopened;
            }
        }
    }

    async fn depart(
        &self,
        clients: &mut [Client<'_>],
        handles: &[Handles],
        findings: &mut [Findings],
    ) -> anyhow::Result<()> {
        let scenario = self.run.scenario;
        if scenario.answer.holds() {
            let all_are_held = async || {
                ensure!(self.writers.iter().all(|writer| self.hits(writer) > 0));
                Ok(())
            };
            // The other writers are reported as untested.
            _ = persevere_for(REACH_LIMIT, all_are_held).await;
            sleep(GRACE).await;
        }
        for (writer, findings) in self.writers.iter().zip(&mut *findings) {
            findings.hits = self.hits(writer);
        }
        if scenario.leave == Departure::PowerLoss {
            return Ok(());
        }
        tracing::info!("the handles leave");
        tokio::select! {
            Err(error) = nodes::supervise(self.cluster, self.mounts, self.roles.old, scenario) => Err(error),
            result = self.move_handles(clients, handles, findings) => result,
        }
    }

    fn hits(&self, writer: &Writer) -> usize {
        let disk = self.mounts.disk.lock();
        match (self.run.scenario.answer, self.run.target) {
            (Answer::LostCache, _) => writer.blocks_where(Versions::has_changed).len(),
            // A journal write names no writer: count the changes that it has held up or failed.
            (_, Target::WholeDevice) => disk
                .hits(ANY_WRITER)
                .min(writer.blocks_where(Versions::is_in_doubt).len()),
            (_, Target::Files | Target::DeviceData) => disk.hits(writer.id),
        }
    }

    /// The fault lasts until all clients have written at the new node, or the time to hold is over.
    async fn move_handles(
        &self,
        clients: &mut [Client<'_>],
        handles: &[Handles],
        findings: &mut [Findings],
    ) -> anyhow::Result<()> {
        let (leave, hold) = (self.run.scenario.leave, Duration::from_secs(self.args.hold));
        leave.begin(self.cluster, self.mounts, self.roles).await?;
        let all = self.writers.iter().zip(clients).zip(handles).zip(findings);
        let moves = all.map(async |(((writer, client), handles), findings)| {
            let blocks = match self.run.scenario.answer {
                Answer::LostCache => Vec::new(),
                answer => writer.blocks_to_write(answer.holds()),
            };
            leave.react(client, &handles.moving).await;
            let moved = persevere_for(hold + PATIENCE, async || {
                let handle = client.attach(self.roles.new).await?;
                Ok(writer.write_after_move(&handle, &blocks).await?)
            });
            if let Err(error) = moved.await {
                findings.fail(&error.context("continuing at the new node"));
            }
        });
        let clients = async {
            let mut moves = pin!(maybe_done(join_all(moves)));
            _ = timeout(hold, &mut moves).await;
            tracing::info!("the fault ends");
            self.mounts.disk.lock().release();
            // Another client's open waits for the merge.
            let unblocked = self.mounts.unblock_all();
            let afterwards = async {
                sleep(GRACE).await;
                match self.args.no_fence {
                    true => self.end_without_fence().await,
                    false => Ok(()),
                }
            };
            let ((), ended) = tokio::join!(moves, afterwards);
            unblocked.map_err(anyhow::Error::from).and(ended)
        };
        let (accompanied, unblocked) =
            tokio::join!(leave.accompany(self.cluster, self.roles), clients);
        accompanied?;
        unblocked?;
        match self.args.no_fence {
            true => Ok(()),
            false => leave.end().await,
        }
    }

    /// The late changes have landed. A node that was cut off returns, and the death of a process
    /// that has abandoned a change is confirmed: its files wait for that.
    async fn end_without_fence(&self) -> anyhow::Result<()> {
        let (leave, old) = (self.run.scenario.leave, &self.cluster.nodes[self.roles.old]);
        leave.end().await?;
        if leave == Departure::LostLease || leave == Departure::ConfirmDead {
            self.cluster.mend().await?;
        }
        if !self.run.scenario.on.is_on_device() && !is_running(old.pid) {
            // It is refused if a new process of the node serves by now.
            let id = old.id.to_string();
            let confirm = ["node", "confirm-dead", &id, "--yes"];
            self.cluster.command(self.roles.new, &confirm).await?;
        }
        Ok(())
    }
}
