//! A dynamic disk is served from its failover journal, and a second fault comes at a random moment.
//! The disk was once longer, and lies in another kind of pool in each run.

use std::{
    collections::BTreeMap,
    sync::Mutex,
    time::{Duration, Instant},
};

use anyhow::ensure;
use futures::{TryFutureExt as _, TryStreamExt as _, stream::FuturesUnordered};
use smb_proto::fsctl::code;
use tokio::time::sleep;
use tokio_util::sync::CancellationToken;

use super::{
    Row,
    lab::{Lab, NODES, PATIENCE},
};
use crate::{
    client::{Mount, OpenPlan, PersistentFile},
    failover::{run::wait, writer::region},
    rng::Rng,
};

/// Requests in flight. Each has its own part of the disk's end, and the last part grows.
const DEPTH: u64 = 32;
const PART_BYTES: u64 = 200_003;
/// Ceph recovers so many objects of 4 MiB in a few seconds.
const START: u64 = (24 << 30) - 1_000_000;
const DIRECTORIES: [&str; 3] = ["replicated", "namespace", "erasure"];
/// Verbs of the lab for the machine with the journal.
const SECOND_FAULTS: [&str; 8] = [
    "none",
    "power-off",
    "crash",
    "freeze",
    "drain",
    "power-off-all",
    "restart-server",
    "cut-osd",
];

struct Disk {
    file: PersistentFile,
    /// When each write was acknowledged, and by which node.
    writes: Mutex<Vec<(Instant, u64)>>,
    stop: CancellationToken,
}

impl Disk {
    fn writes(&self) -> std::sync::MutexGuard<'_, Vec<(Instant, u64)>> {
        self.writes
            .lock()
            .unwrap_or_else(std::sync::PoisonError::into_inner)
    }

    fn node(&self) -> u64 {
        self.writes().last().map_or(0, |(_, node)| *node)
    }

    async fn written(&self) -> anyhow::Result<()> {
        let enough = self.writes().len() + 64;
        wait(PATIENCE, || self.writes().len() > enough).await
    }

    /// Returns what the part must contain.
    async fn work(&self, part: u64, mut rng: Rng) -> anyhow::Result<Vec<u8>> {
        let (start, grows) = (START + part * PART_BYTES, part == DEPTH - 1);
        let mut expected = vec![0; usize::try_from(PART_BYTES)?];
        while self
            .stop
            .run_until_cancelled(sleep(Duration::from_millis(rng.between(0, 300))))
            .await
            .is_some()
        {
            let (size, length, kind) = (
                expected.len() as u64,
                rng.between(1, 40_000),
                rng.between(0, 9),
            );
            let at = if grows && kind < 3 {
                size + rng.between(0, 9000)
            } else {
                rng.between(0, size - length)
            };
            let (range, offset) = (
                usize::try_from(at)?..usize::try_from(at + length)?,
                start + at,
            );
            match kind {
                0..=3 => {
                    expected.resize(expected.len().max(range.end), 0);
                    rng.fill(&mut expected[range.clone()]);
                    let by = self
                        .file
                        .write(offset, expected[range].to_vec().into())
                        .await?;
                    self.writes().push((Instant::now(), by.node_id));
                }
                4 => {
                    self.file
                        .fsctl(
                            code::SET_ZERO_DATA,
                            [offset, offset + length]
                                .map(u64::to_le_bytes)
                                .as_flattened(),
                        )
                        .await?;
                    expected[range].fill(0);
                }
                5 => self.file.flush().await?,
                _ => ensure!(
                    self.file.read(offset, length.try_into()?).await? == expected[range],
                    "wrong data at {offset}, {length} bytes"
                ),
            }
            if grows {
                let (found, size) = (
                    self.file.standard_information().await?.end_of_file,
                    start + expected.len() as u64,
                );
                ensure!(found == size, "the size is {found}, not {size}");
            }
        }
        Ok(expected)
    }

    async fn faults(
        &self,
        lab: &Lab,
        (path, second): (&str, &str),
        mut rng: Rng,
        row: &mut Row,
    ) -> anyhow::Result<String> {
        self.written().await?;
        let (victim, began) = (self.node(), Instant::now());
        lab.run(&["power-off", &victim.to_string()]).await?;
        wait(PATIENCE, || self.node() != victim).await?;
        row.first_write_s.push(began.elapsed().as_secs_f64());
        let (holder, first) = (self.node().to_string(), self.writes().len());
        lab.run(&["start", &victim.to_string()]).await?;
        // Half of the faults aim at the merge, which is short.
        let (after, most) =
            [("served", 2000), ("merging", 150)][usize::from(rng.between(0, 1) == 1)];
        let delay = Duration::from_millis(rng.between(0, most))
            .as_secs_f64()
            .to_string();
        let phase = lab
            .run(&["second-fault", &holder, path, after, &delay, second])
            .await?;
        self.written().await?;
        lab.run(&["await-merges"]).await?;
        self.written().await?;
        self.stop.cancel();
        let pause = self.writes()[first - 1..]
            .windows(2)
            .map(|pair| pair[1].0 - pair[0].0)
            .max();
        Ok(format!(
            "{path}: {second} when {}, longest later pause {:.2?}",
            phase.trim(),
            pause.unwrap_or_default()
        ))
    }
}

pub(super) async fn run(lab: &Lab, number: usize, row: &mut Row) -> anyhow::Result<()> {
    let (path, mut rng) = (
        format!("{}/disk-{number}", DIRECTORIES[number % DIRECTORIES.len()]),
        Rng::new(number as u64),
    );
    lab.run(&[
        "make-shrunk-file",
        &path,
        &(START + DEPTH * PART_BYTES).to_string(),
    ])
    .await?;
    let mount =
        Mount::connect_at(lab.mount_options(), usize::try_from(rng.next())? % NODES).await?;
    let file =
        PersistentFile::open(&mount, OpenPlan::virtual_disk(&path.replace('/', "\\"))).await?;
    file.fsctl(code::SET_SPARSE, &[]).await?;
    file.lock(region(0)).await?;
    let disk = Disk {
        file,
        writes: Mutex::default(),
        stop: CancellationToken::new(),
    };
    // Unlike `try_join_all`, which keeps the order of many futures, this reports an error at once.
    let parts = Vec::from_iter((0..DEPTH).map(|part| {
        disk.work(part, Rng::new(rng.next()))
            .map_ok(move |data| (part, data))
    }));
    let parts = FuturesUnordered::from_iter(parts).try_collect::<BTreeMap<_, _>>();
    let (expected, note) = tokio::try_join!(
        parts,
        disk.faults(
            lab,
            (&path, SECOND_FAULTS[number % SECOND_FAULTS.len()]),
            rng,
            row
        )
    )?;
    disk.file.unlock(region(0)).await?;
    disk.file.close().await?;
    mount.unmount().await?;
    let copy = tempfile::NamedTempFile::new()?;
    std::fs::write(&copy, Vec::from_iter(expected.into_values()).concat())?;
    lab.run(&[
        "compare-freshly",
        &path,
        &START.to_string(),
        &copy.path().to_string_lossy(),
    ])
    .await?;
    row.blocks += disk.writes().len();
    eprintln!("{note}");
    Ok(())
}
