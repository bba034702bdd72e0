//! What everyday work costs a cluster with a fence and with clients at two nodes: the processor time
//! of all servers, and the entries of the Raft log.

mod operations;

use std::path::PathBuf;

use anyhow::Context as _;
use futures::future::try_join_all;
use serde_json::json;

use self::operations::{OF_TURN, Operation, Worker};
use super::beside::ShareRoots;
use super::opens::{target, tree};
use super::printer::ratio;
use super::turns::in_turn;
use super::{BenchOptions, Section, Target, cost};
use crate::cluster::{Cluster, ClusterOptions, PLAIN_SHARE, busy_seconds};

/// Where the clients work.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Place {
    /// One client works in its own folder. That of the other node is idle.
    Own,
    /// The same in a folder of 50,000 names.
    Large,
    /// The clients of both nodes work at once, each in its own folder.
    Apart,
    /// They work at once in one folder.
    Together,
}

const ROWS: [(&str, Operation, Place); 12] = [
    ("new file", Operation::NewFile, Place::Own),
    ("first read", Operation::FirstRead, Place::Own),
    ("save", Operation::Save, Place::Own),
    ("lock beside 3,000", Operation::Lock, Place::Own),
    ("large: other case", Operation::OtherCase, Place::Large),
    ("large: search", Operation::Search, Place::Large),
    ("large: cold search", Operation::ColdSearch, Place::Large),
    ("large: save", Operation::Save, Place::Large),
    ("two folders: new file", Operation::NewFile, Place::Apart),
    ("two folders: save", Operation::Save, Place::Apart),
    ("shared: new file", Operation::NewFile, Place::Together),
    ("shared: save", Operation::Save, Place::Together),
];

/// A cluster that is measured.
struct Servers {
    /// The share at a follower, and at another node. The peer may have only one address.
    targets: Vec<Target>,
    directory: PathBuf,
    /// None: the peer.
    cluster: Option<Cluster>,
}

/// The cost of one operation.
#[derive(Clone, Copy, Debug)]
struct Cost {
    microseconds: f64,
    /// The part of that time that nodes without a working client have spent.
    elsewhere: Option<f64>,
    entries: Option<f64>,
}

/// Measures and prints.
pub(super) async fn everyday(options: &BenchOptions) -> anyhow::Result<()> {
    let (printer, roots) = (options.printer, ShareRoots::new(options)?);
    printer.section(
        Section::Everyday,
        &["Processor time of all servers in µs for one operation, encrypted. Ours has a fence, and clients at two nodes.",
          "In brackets: Raft log entries, the part of the time at nodes without a working client, and ours to that server."],
    );
    let other = (options.against.clone()).map(|program| ("other build", Some(program)));
    let mut all = Vec::new();
    for (name, program) in std::iter::once(("ours", options.cluster.program.clone())).chain(other) {
        let cluster = ClusterOptions {
            program,
            storage: Some(roots.storage(name)?),
            ..options.cluster.clone()
        };
        all.push(Servers::start(name, &cluster, roots.share(name, PLAIN_SHARE)).await?);
    }
    match options.peer.clone().zip(options.peer_directory.clone()) {
        Some((peer, directory)) => all.push(Servers {
            targets: std::iter::once(peer.clone())
                .chain(
                    options
                        .second_peer
                        .map(|address| Target { address, ..peer }),
                )
                .collect(),
            directory,
            cluster: None,
        }),
        None => printer.absent(
            Section::Everyday,
            "peer",
            "none was named (--peer, --peer-directory)",
        ),
    }
    let mut idle = Vec::new();
    for target in all.iter_mut().flat_map(|it| &mut it.targets) {
        target.identity.encrypt = true;
        idle.push(tree(target).await?);
    }
    for (name, operation, place) in ROWS.into_iter().filter(|it| options.scale.has_row(it.0)) {
        let able: Vec<&Servers> = all
            .iter()
            .filter(|it| it.targets.len() >= place.clients())
            .collect();
        let costs = measure(&able, operation, place, options.scale.small_files).await?;
        print(options, name, &able, &costs);
    }
    for cluster in all.into_iter().filter_map(|it| it.cluster) {
        cluster.stop().await?;
    }
    Ok(())
}

impl Place {
    const fn clients(self) -> usize {
        match self {
            Self::Own | Self::Large => 1,
            Self::Apart | Self::Together => 2,
        }
    }
}

impl Servers {
    async fn start(
        name: &str,
        options: &ClusterOptions,
        directory: PathBuf,
    ) -> anyhow::Result<Self> {
        let cluster = Cluster::start(options).await?;
        // The usual fence, and the only level that needs no program.
        let (code, said) = cluster
            .command(0, &["cluster", "set", "fence=ceph"])
            .await?;
        anyhow::ensure!(code == Some(0), "cluster set: {said}");
        let leader = cluster.leader().await.context("no leader")?;
        let at = |index| Target {
            name: name.to_owned(),
            share: PLAIN_SHARE.to_owned(),
            ..target(&cluster, index)
        };
        Ok(Self {
            targets: vec![at(leader + 1), at(leader + 2)],
            directory,
            cluster: Some(cluster),
        })
    }

    /// Starts the clients of a row in new folders below `top`.
    async fn workers(
        &self,
        top: &str,
        (operation, place): (Operation, Place),
        count: u32,
    ) -> anyhow::Result<Vec<Worker>> {
        let mut workers = Vec::new();
        for (client, target) in self.targets.iter().take(place.clients()).enumerate() {
            let folder = if place == Place::Apart { client } else { 0 }.to_string();
            let on_disk = self.directory.join(top).join(&folder);
            operations::prepare(&on_disk, operation, place == Place::Large, count)?;
            let folder = format!("{top}\\{folder}");
            workers.push(
                Worker::start(tree(target).await?, operation, (&folder, on_disk), client).await?,
            );
        }
        Ok(workers)
    }

    /// The processor seconds so far: of all servers, and of the nodes beyond the first `clients`.
    fn busy(&self, clients: usize) -> [f64; 2] {
        let Some(cluster) = &self.cluster else {
            return [cost::samba_processes().filter_map(busy_seconds).sum(), 0.0];
        };
        let is_used = |address| {
            self.targets
                .iter()
                .take(clients)
                .any(|it| it.address == address)
        };
        let sum = |with_used: bool| {
            let nodes = cluster
                .nodes
                .iter()
                .filter(|it| with_used || !is_used(it.smb));
            nodes.filter_map(|it| busy_seconds(it.pid)).sum()
        };
        [sum(true), sum(false)]
    }

    async fn entries(&self) -> anyhow::Result<Option<f64>> {
        let Some(cluster) = &self.cluster else {
            return Ok(None);
        };
        cost::log_entries(cluster).await.map(Some)
    }
}

/// Has each server do `count` operations for each client, in turns, after one turn that does not
/// count. Only a server's own turns count as its time, so that waiting for the others costs nothing.
async fn measure(
    all: &[&Servers],
    operation: Operation,
    place: Place,
    count: u32,
) -> anyhow::Result<Vec<Cost>> {
    let turns = (count / OF_TURN / if place == Place::Large { 2 } else { 1 }).max(1);
    let top = format!("{operation:?}-{place:?}-{}", std::process::id());
    let (mut workers, mut first_entries) = (Vec::new(), Vec::new());
    for servers in all {
        let mut own = servers
            .workers(&top, (operation, place), (turns + 1) * OF_TURN)
            .await?;
        try_join_all(own.iter_mut().map(Worker::take_turn)).await?;
        workers.push(own);
        first_entries.push(servers.entries().await?);
    }
    let mut seconds = vec![[0.0; 2]; all.len()];
    for index in (0..turns).flat_map(|turn| in_turn(all.len(), turn as usize)) {
        let before = all[index].busy(place.clients());
        try_join_all(workers[index].iter_mut().map(Worker::take_turn)).await?;
        let after = all[index].busy(place.clients());
        seconds[index] = [0, 1].map(|it| seconds[index][it] + after[it] - before[it]);
    }
    let (operations, mut costs) = (
        f64::from(turns * OF_TURN) * place.clients() as f64,
        Vec::new(),
    );
    for ((servers, [total, elsewhere]), first) in all.iter().zip(seconds).zip(first_entries) {
        let entries = servers.entries().await?.zip(first);
        costs.push(Cost {
            microseconds: total * 1e6 / operations,
            elsewhere: entries.map(|_| elsewhere / total),
            entries: entries.map(|(last, first)| (last - first) / operations),
        });
    }
    for worker in workers.into_iter().flatten() {
        worker.tree.session.log_off().await?;
    }
    for servers in all {
        std::fs::remove_dir_all(servers.directory.join(&top))?;
    }
    Ok(costs)
}

fn print(options: &BenchOptions, row: &str, all: &[&Servers], costs: &[Cost]) {
    let (mut text, mut values) = (format!("{row:<22}"), serde_json::Map::new());
    for (index, (servers, cost)) in all.iter().zip(costs).enumerate() {
        let name = &servers.targets[0].name;
        let notes = [
            cost.entries.map(|it| format!("{it:.2}")),
            cost.elsewhere.map(|it| format!("{:.0} %", it * 100.0)),
            (index > 0).then(|| ratio(costs[0].microseconds, cost.microseconds)),
        ];
        let notes = Vec::from_iter(notes.into_iter().flatten()).join(", ");
        text += &format!("   {name} {:.0} ({notes})", cost.microseconds);
        let value = json!({"microseconds": cost.microseconds, "entries": cost.entries, "elsewhere": cost.elsewhere});
        values.insert(name.clone(), value);
    }
    options.printer.row(
        Section::Everyday,
        &text,
        json!({"what": row, "cost": values}),
    );
}
