//! Everyday requests to one node beside smbd: signed, plain and encrypted.

use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use serde_json::json;
use smb_proto::message::create::CreateRequest;
use smb_proto::message::lock::{LockElement, LockFlags};
use smb_types::{FileId, ShareAccess};
use tokio::task::JoinSet;

use super::beside::{Servers, WITH_CA};
use super::files::rename;
use super::opens::{OpenClass, tree};
use super::printer::{Printer, median, ratio};
use super::turns::in_turn;
use super::{BenchOptions, Scale, Section, Target};
use crate::client::{ClientError, Tree, Try};

const CONNECTIONS: [usize; 2] = [1, 4];
/// Requests of a connection under way at one time; opens and echoes come one by one.
const UNDER_WAY: usize = 4;
/// How long one server is measured before the next one has its turn.
const TURN: Duration = Duration::from_millis(100);
/// Bytes of the file that is read and written.
const FILE_BYTES: u64 = 8 << 20;

/// What protects requests and answers.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Protection {
    Signed,
    Plain,
    Encrypted,
}

impl Protection {
    const EVERY: [Self; 3] = [Self::Signed, Self::Plain, Self::Encrypted];

    const fn word(self) -> &'static str {
        match self {
            Self::Signed => "signed",
            Self::Plain => "plain",
            Self::Encrypted => "encrypted",
        }
    }

    /// The server, as a client with this protection meets it.
    fn at(self, target: &Target) -> Target {
        let mut protected = target.clone();
        protected.identity.sign = self == Self::Signed;
        protected.identity.encrypt = self == Self::Encrypted;
        protected
    }
}

/// What is asked for again and again.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum What {
    Read(u32),
    Write(u32),
    OpenClose,
    Lock,
    Rename,
    Echo,
    LogOn,
}

impl What {
    const EVERY: [Self; 11] = [
        Self::OpenClose,
        Self::Lock,
        Self::Rename,
        Self::Read(4 << 10),
        Self::Write(4 << 10),
        Self::Read(64 << 10),
        Self::Write(64 << 10),
        Self::Read(1 << 20),
        Self::Write(1 << 20),
        Self::Echo,
        Self::LogOn,
    ];

    fn name(self) -> String {
        match self {
            Self::Read(bytes) => format!("READ {} KiB", bytes >> 10),
            Self::Write(bytes) => format!("WRITE {} KiB", bytes >> 10),
            Self::OpenClose => "open and close".to_owned(),
            Self::Lock => "lock and unlock".to_owned(),
            Self::Rename => "open and rename".to_owned(),
            Self::Echo => "ECHO".to_owned(),
            Self::LogOn => "session set-up".to_owned(),
        }
    }

    /// Whether it is about a file, and so measured with `ca` on, too.
    const fn is_of_file(self) -> bool {
        !matches!(self, Self::Echo | Self::LogOn)
    }

    const fn under_way(self) -> usize {
        match self {
            Self::Read(_) | Self::Write(_) => UNDER_WAY,
            Self::OpenClose | Self::Lock | Self::Rename | Self::Echo | Self::LogOn => 1,
        }
    }
}

/// Measures and prints.
pub(super) async fn rows(options: &BenchOptions) -> anyhow::Result<()> {
    let (printer, scale) = (options.printer, &options.scale);
    printer.section(
        Section::Rows,
        &["Requests per second to one node, what is read in the page cache; medians of rounds in turns with smbd.",
          "In brackets: ours to the other's. With ca, handles are persistent: opens, locks and writes are on disk before their answers."],
    );
    let mut servers = Servers::start(Section::Rows, options).await?;
    servers.add_continuously_available();
    servers.let_plain().await?;
    let rows = Protection::EVERY
        .into_iter()
        .flat_map(|protection| What::EVERY.map(|what| (protection, what)))
        .filter(|(protection, what)| {
            format!("{} {}", protection.word(), what.name()).contains(&scale.row)
        });
    for (protection, what) in rows {
        let targets: Vec<Target> = (servers.targets.iter())
            .map(|(target, _)| protection.at(target))
            .filter(|target| {
                target.name != WITH_CA || (protection == Protection::Signed && what.is_of_file())
            })
            .collect();
        for connections in CONNECTIONS {
            let rates = rates(&targets, what, connections, scale).await?;
            print(printer, &targets, (protection, what, connections), &rates);
        }
    }
    servers.stop().await
}

fn print(printer: Printer, targets: &[Target], row: (Protection, What, usize), rates: &[Vec<f64>]) {
    let (protection, what, connections) = row;
    let medians: Vec<f64> = rates.iter().map(|rounds| median(rounds)).collect();
    let ours = medians.first().copied().unwrap_or_default();
    let mut text = format!(
        "{:<9} {:<15} {connections} conn.",
        protection.word(),
        what.name()
    );
    for (place, (target, rate)) in targets.iter().zip(&medians).enumerate() {
        text += &format!("   {} {rate:.0}", target.name);
        if place > 0 {
            text += &format!(" ({})", ratio(ours, *rate));
        }
    }
    let named: serde_json::Map<_, _> = (targets.iter().zip(&medians))
        .map(|(target, rate)| (target.name.clone(), json!(rate)))
        .collect();
    let values = json!({
        "what": what.name(),
        "protection": protection.word(),
        "connections": connections,
        "per_second": named,
    });
    printer.row(Section::Rows, &text, values);
}

/// Requests per second on all connections together: by server, then by round.
async fn rates(
    targets: &[Target],
    what: What,
    connections: usize,
    scale: &Scale,
) -> anyhow::Result<Vec<Vec<f64>>> {
    let mut workers = vec![Vec::new(); targets.len()];
    for (target, workers) in targets.iter().zip(&mut workers) {
        for number in 0..connections {
            workers.push(Worker::prepare(target, what, number).await?);
        }
    }
    let round = Duration::from_secs_f64(scale.seconds);
    let (mut rates, mut turns) = (vec![Vec::new(); targets.len()], 0..);
    for _ in 0..scale.rounds {
        let mut sums = vec![(0, Duration::ZERO); targets.len()];
        let count = usize::try_from(round.as_millis().div_ceil(TURN.as_millis()))?;
        for turn in turns.by_ref().take(count.max(1)) {
            for place in in_turn(targets.len(), turn) {
                let began = Instant::now();
                sums[place].0 += work(&workers[place], began + TURN).await?;
                sums[place].1 += began.elapsed();
            }
        }
        for (rates, (done, took)) in rates.iter_mut().zip(sums) {
            rates.push(f64::from(done) / took.as_secs_f64());
        }
    }
    for worker in workers.iter().flatten() {
        worker.tree.close(worker.file, Try::default()).await?;
        worker.tree.session.log_off().await?;
    }
    Ok(rates)
}

/// One turn of one server; returns the number of requests.
async fn work(workers: &[Arc<Worker>], until: Instant) -> anyhow::Result<u32> {
    let mut lanes = JoinSet::new();
    for worker in workers {
        for lane in 0..worker.what.under_way() {
            lanes.spawn(Arc::clone(worker).work(lane as u64, until));
        }
    }
    let mut done = 0;
    while let Some(ended) = lanes.join_next().await {
        done += ended??;
    }
    Ok(done)
}

/// One connection with its file.
struct Worker {
    target: Target,
    tree: Tree,
    what: What,
    request: CreateRequest,
    file: FileId,
    data: Bytes,
    /// Of the file that is renamed to and fro.
    names: [String; 2],
}

impl Worker {
    async fn prepare(target: &Target, what: What, number: usize) -> anyhow::Result<Arc<Self>> {
        let tree = tree(target).await?;
        let class = if target.name == WITH_CA {
            OpenClass::Persistent
        } else {
            OpenClass::Plain
        };
        // Each with a CreateGuid of its own.
        let [mut first, request] = [(); 2].map(|()| class.request(&format!("row-{number}.bin")));
        if matches!(what, What::Read(_)) {
            // As Windows opens what it copies or runs, and Hyper-V its disks.
            first.share_access = ShareAccess::READ;
        }
        let file = tree.create(&first, Try::default()).await?.file_id;
        let bytes = match what {
            What::Read(bytes) | What::Write(bytes) => bytes,
            _ => 0,
        };
        let data = Bytes::from(vec![7; usize::try_from(bytes)?]);
        if matches!(what, What::Read(_)) {
            for offset in (0..FILE_BYTES).step_by(data.len()) {
                tree.write(file, offset, data.clone(), Try::default())
                    .await?;
            }
        }
        Ok(Arc::new(Self {
            target: target.clone(),
            tree,
            what,
            request,
            file,
            data,
            names: [format!("here-{number}"), format!("there-{number}")],
        }))
    }

    /// Sends one request after the other; returns their number.
    async fn work(self: Arc<Self>, lane: u64, until: Instant) -> anyhow::Result<u32> {
        let (tree, file, again) = (&self.tree, self.file, Try::default());
        let [mut from, mut to] = self.names.each_ref();
        let mut done = 0;
        while Instant::now() < until {
            let block = u64::from(done) * UNDER_WAY as u64 + lane;
            let offset = block * self.data.len() as u64 % FILE_BYTES;
            match self.what {
                What::Read(bytes) => drop(tree.read(file, offset, bytes, again).await?),
                What::Write(_) => tree.write(file, offset, self.data.clone(), again).await?,
                What::OpenClose => {
                    let opened = tree.create(&self.request, again).await?;
                    tree.close(opened.file_id, again).await?;
                }
                What::Lock => lock_and_unlock(tree, file).await?,
                What::Rename => {
                    rename(tree, from, to).await?;
                    (from, to) = (to, from);
                }
                What::Echo => tree.session.echo().await?,
                What::LogOn => {
                    super::opens::tree(&self.target)
                        .await?
                        .session
                        .log_off()
                        .await?
                }
            }
            done += 1;
        }
        Ok(done)
    }
}

async fn lock_and_unlock(tree: &Tree, file_id: FileId) -> Result<(), ClientError> {
    let locked = LockFlags::EXCLUSIVE | LockFlags::FAIL_IMMEDIATELY;
    for flags in [locked, LockFlags::UNLOCK] {
        let lock = LockElement {
            offset: 0,
            length: 1,
            flags,
        };
        tree.lock(file_id, &[lock], (0, 0), Try::default()).await?;
    }
    Ok(())
}
